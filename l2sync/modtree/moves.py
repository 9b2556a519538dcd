"""A moved directory as one unit (decision 167). Pure.

A move writes an entry at each new path, and a tombstone at each old one. All follow from the entries that were there,
so the origin sends only those of the two tops and a digest. A receiver with the same subtree derives the others.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress
from typing import NamedTuple, cast

from blake3 import blake3
from msgspec.structs import astuple, replace

from l2sync.native.batch_loops import inspect_small

from .attribute_clock import with_attribute_clock
from .codec import RIGHTS_AT, MalformedEntry, fault, pack_deletions, pack_moved, unpack_entry
from .entry import LINK, MOVED, POINTER_STRIDE, TOMBSTONE, Entry, Observation, to_entry
from .merge import Target
from .packed_entries import Item, PackedEntries, PackedTargets, as_entry, is_deletion
from .packed_merge import with_joined_versions
from .packed_observations import PackedObservations, Seen
from .paths import ROOT, TreePath, covers
from .rights_version import with_rights_version
from .tree import ModTree, packed_at

DIGEST_SIZE = 16


class MovedDirectory(Observation, frozen=True):
    """A directory that was at ``source``, and is unchanged but for its path.

    It stands for its ``members``: the observations of all new paths, links last, and then of all old ones.
    """

    source: TreePath = ROOT
    members: PackedObservations = PackedObservations.of(())


def with_moves_split(observations: Iterable[Observation]) -> tuple[PackedObservations, set[TreePath]]:
    """The observations with each `MovedDirectory` replaced by its members; and the new paths among those."""
    seen = PackedObservations.of(observations)
    if not any(isinstance(one, MovedDirectory) for one in seen.exceptions):
        return seen, set()
    items, paths, renamed = list[Seen](), list[TreePath](), set[TreePath]()
    for item, path in zip(seen.items, seen.paths, strict=True):
        members = item.members if isinstance(item, MovedDirectory) else PackedObservations([item], [path])
        items += members.items
        paths += members.paths
        renamed.update(members.paths[: len(members) // 2])
    return PackedObservations(items, paths), renamed


def at_path(seen: Observation, path: TreePath) -> Observation:
    """An observation of the same thing at another path. A lingering directory becomes an ordinary one."""
    moved = Observation(path, *astuple(seen)[1 : len(Observation.__struct_fields__)])
    return replace(moved, size=0) if isinstance(seen, Entry) and seen.lingers else moved


def in_order_of_writes(items: Sequence[Item]) -> list[Item]:
    """The living entries of a subtree, given by path, in the order in which a move writes their new paths."""
    is_link = [not isinstance(item, bytes) and item.kind is LINK for item in items]
    return [item for item, one in zip(items, is_link, strict=True) if not one] + list(compress(items, is_link))


class MoveTargets(PackedTargets):
    """The targets of a commit that moves the directory ``source`` to ``target``. Small pointers are packed, too."""

    __slots__ = ("source", "target")

    def __init__(self, move: Move) -> None:
        pairs = list(zip(move.entries.items, move.before, strict=True))
        others = (Target(new, (old and as_entry(old)) or None) for new, old in pairs if not isinstance(new, bytes))
        expected = [cast(bytes | None, old) for new, old in pairs if isinstance(new, bytes)]
        super().__init__(sorted(others, key=lambda one: one.entry.path), move.entries.packed(), expected)
        self.source, self.target = move.source, move.target


class Move(NamedTuple):
    """The entries that a move writes, in the order of their dots, and what each replaces. All are pointers.

    The first is that of ``target``, the last that of ``source``. Small ones are packed, and replace packed ones.
    """

    source: TreePath
    target: TreePath
    entries: PackedEntries
    before: list[Item | None]

    @property
    def digest(self) -> bytes:
        """That of all its entries."""
        return blake3(b"".join(self.entries.as_bytes())).digest(length=DIGEST_SIZE)


class Subtree:
    """What exists at and below ``source`` in a tree, and what the tree has at the same paths below ``target``."""

    def __init__(self, tree: ModTree, source: TreePath, target: TreePath) -> None:
        self._source, self._target = source, target
        old = [item for item in _items_at(tree, tree.paths(source)) if item is not None and not is_deletion(item)]
        self.entries = PackedEntries.of_small(in_order_of_writes(old))
        self.new_paths = [TreePath(target + path[len(source) :]) for path in self.entries.paths]
        self.replaced = _items_at(tree, self.new_paths)

    def move(self, replica: int, first: int, author: str, wall: int) -> Move:
        """Make the entries, with counters from ``first`` on. ``wall``: seconds since 1970. Raises MalformedEntry."""
        count = len(self.entries)
        counters = range(first, first + 2 * count * POINTER_STRIDE, POINTER_STRIDE)
        new = list(self._new_entries(replica, counters[:count], author))
        gone = list(self._tombstones(replica, counters[count:][::-1], author, wall | MOVED))
        entries = PackedEntries.of_small(new + gone[::-1], _unpack_checked)
        for entry in entries.exceptions:
            if (reason := fault(entry)) is not None:
                raise MalformedEntry(reason)
        return Move(self._source, self._target, entries, self.replaced + self.entries.items[::-1])

    def _new_entries(self, replica: int, counters: Sequence[int], author: str) -> Iterator[Item]:
        """As `SharedTree.observe` makes them one by one."""
        old, replaced = self.entries, self.replaced
        is_simple = [
            isinstance(item, bytes) and (known is None or _had_same_rights(known, item))
            for item, known in zip(old.items, replaced, strict=True)
        ]
        files, known = old.select(is_simple), list(compress(replaced, is_simple))
        paths, numbers = compress(self.new_paths, is_simple), compress(counters, is_simple)
        packed = pack_moved(files.as_bytes(), files.chunks, paths, replica, numbers, author)
        joined = iter(with_joined_versions(list(compress(packed, known)), cast(list[bytes], list(filter(None, known)))))
        simple = iter([new if before is None else next(joined) for new, before in zip(packed, known, strict=True)])
        for at, is_packed in enumerate(is_simple):
            if is_packed:
                yield next(simple)
                continue
            before = None if (item := replaced[at]) is None else as_entry(item)
            entry = to_entry(at_path(old[at], self.new_paths[at]), before, replica, counters[at], author)
            yield with_attribute_clock(with_rights_version(entry, before), before)

    def _tombstones(self, replica: int, counters: Sequence[int], author: str, size: int) -> Iterator[Item]:
        is_packed = [isinstance(item, bytes) for item in self.entries.items]
        files = self.entries.packed().as_bytes()
        packed = iter(
            with_joined_versions(pack_deletions(files, replica, compress(counters, is_packed), author, size), files)
        )
        for old, counter in zip(self.entries.items, counters, strict=True):
            if isinstance(old, bytes):
                yield next(packed)
            else:
                yield to_entry(Observation(old.path, TOMBSTONE, size=size), old, replica, counter, author)


def derive_move(tree: ModTree, new: Entry, gone: Entry, digest: bytes) -> Move | None:
    """The move whose tops have these entries, if this tree yields the same as the origin's did; else None."""
    if not gone.moved or covers(gone.path, new.path) or covers(new.path, gone.path):
        return None
    try:
        move = Subtree(tree, gone.path, new.path).move(*new.dot, new.author, gone.size & ~MOVED)
    except MalformedEntry:
        return None
    return move if move.entries and move.digest == digest else None


def _items_at(tree: ModTree, paths: list[TreePath]) -> list[Item | None]:
    """The entry of each path, packed if it is small."""
    packed = packed_at(tree, paths)
    rows = zip(paths, packed, inspect_small(packed)[0], strict=True)
    return [one if one is None or is_small else tree.get(path) for path, one, is_small in rows]


def _had_same_rights(known: Item, file: bytes) -> bool:
    return isinstance(known, bytes) and is_deletion(known) and known[RIGHTS_AT] == file[RIGHTS_AT]


def _unpack_checked(packed: bytes) -> Entry:
    return unpack_entry(packed)[0]
