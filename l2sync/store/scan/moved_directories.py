"""Finds the directories that were moved and are otherwise unchanged, without reading a file (decision 167)."""

from __future__ import annotations

import stat
from collections.abc import Iterable, Iterator, Set
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import asdict

from l2sync.modtree import Kind, Observation, TreePath, ancestors, covers, parent
from l2sync.modtree.codec import pack_moved
from l2sync.modtree.moves import MovedDirectory, at_path
from l2sync.modtree.packed_observations import PackedObservations, Seen
from l2sync.native.batch_loops import inspect_entries, inspect_small
from l2sync.native.entries_twin import NO_DOT
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signed_identity, signed_mode
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index

from .moved_rows import MovedRows


class FoundMove(NamedTuple):
    """A moved directory, and the signature of each of its members."""

    seen: MovedDirectory
    signatures: list[bytes]

    def covers(self, path: TreePath) -> bool:
        """Whether a path is at or below its old or its new path."""
        return covers(self.seen.source, path) or covers(self.seen.path, path)


def find_moves(
    beneath: Beneath,
    index: Index,
    ignore: IgnoreMatcher,
    paths: Set[TreePath],
    renamed: Set[TreePath],
    reported: Iterable[TreePath],
) -> Iterator[FoundMove]:
    """The moves from some of a scan's ``paths`` to those that were ``renamed``. Raises sqlite3.Error.

    ``reported``: the paths of earlier results that the index lacks. No move that concerns one is a unit.
    """
    with Directories(beneath) as directories:
        statuses = ((path, directories.seen(path)) for path in sorted(renamed))
        targets = {one.st_ino: path for path, one in statuses if one is not None and stat.S_ISDIR(one.st_mode)}
        known = {path: sig for path, _, sig in index.signatures(paths)} if targets else {}
        for source, sig in known.items():
            target = targets.get(signed_identity(sig)) if stat.S_ISDIR(signed_mode(sig)) else None
            if target is None or target in known or not _has_left(directories, index, source):
                continue
            if ignore.any_above(target) or ignore(target, True) or index.with_alive_below([target]):
                continue
            tops = (source + b"/", target + b"/")
            if any((path + b"/").startswith(tops) for path in reported):
                continue
            rows = MovedRows(index, source, target)
            with suppress(OSError):  # the ordinary scan meets the same error, and reports it
                if rows.are_usual(ignore, ignore.has_rules_for) and (found := rows.signatures(beneath, target, ignore)):
                    yield _found_move(rows, found)


def _has_left(directories: Directories, index: Index, path: TreePath) -> bool:
    """Whether nothing is at a path, while the directories above it are those of the index."""
    if not path or not directories.is_gone(path):
        return False
    above = index.rows((parent(path), *ancestors(path)))
    statuses = ((directories.seen(one), above.get(one)) for one in ancestors(path))
    return all(status and row and status.st_ino == signed_identity(row.signature) for status, row in statuses)


def _found_move(moved: MovedRows, signatures: list[bytes]) -> FoundMove:
    rows, paths = list(moved.rows.values()), moved.new_paths
    stored = [row.packed for row in rows]
    chunks = [one or b"" for one in inspect_small(stored)[2]]
    packed = pack_moved(stored, chunks, paths, NO_DOT[0], [NO_DOT[1]] * len(paths), "")
    is_plain = [old and new for old, new in zip(inspect_small(stored)[0], inspect_entries(packed)[0], strict=True)]
    items: list[Seen] = [
        file if plain else at_path(row.entry(), path)
        for file, plain, row, path in zip(packed, is_plain, rows, paths, strict=True)
    ]
    order = sorted(range(len(rows)), key=[row.kind is Kind.LINK for row in rows].__getitem__)
    old_paths = list(moved.rows)[::-1]
    members = PackedObservations(
        [items[at] for at in order] + [Observation(path, Kind.TOMBSTONE) for path in old_paths],
        [paths[at] for at in order] + old_paths,
    )
    seen = MovedDirectory(**asdict(members[0]), source=old_paths[-1], members=members)
    return FoundMove(seen, [signatures[at] for at in order] + [b""] * len(rows))
