"""Finds hard links, and labels the entries of paths that share an inode (decision 11).

A label means nothing by itself. Entries with the same label and equal content and attributes stand for one inode. As
long as the disk groups the paths as the index does, the labels stay, whoever chose them.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Container, Hashable, Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import msgspec
from blake3 import blake3

from l2sync.modtree import Entry, Observation, TreePath
from l2sync.native.batch_loops import inspect_small
from l2sync.store.fs.stat import signed_inode
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index, Row

from .file_reader import observed
from .inode_spaces import InodeSpaces

_LABEL = 16


class Name(NamedTuple):
    """One name of an inode: the label that the index has for it, and whether it named the same inode before."""

    path: TreePath
    inode: Hashable
    label: bytes
    stayed: bool
    state: tuple[object, ...] = ()
    """Content and attributes, without the label."""


def shared_key(entry: Entry | None) -> tuple[object, ...] | None:
    """A key that is equal for entries of the same inode. None for an entry without a label."""
    return entry.look() if entry is not None and entry.link_group else None


def labels(names: Iterable[Name], taken: Callable[[bytes, list[TreePath]], bool]) -> dict[TreePath, bytes]:
    """Choose the labels, so that equal labels mean one inode. The label is empty for a path that never was a hard link.

    ``taken`` says whether a label is used by other paths than the given ones.
    """
    inodes: dict[Hashable, list[Name]] = {}
    for one in sorted(names, key=lambda one: one.path):
        inodes.setdefault(one.inode, []).append(one)
    found: dict[TreePath, bytes] = {}
    kept = _kept_labels(inodes)
    for inode, together in inodes.items():
        paths = [one.path for one in together]
        if inode in kept:
            label = max(kept[inode])[1]
        elif len(together) > 1:
            label = _fresh(paths, taken)
        else:
            label = b""
        found.update(dict.fromkeys(paths, label))
    return found


class _Claim(NamedTuple):
    """An inode's claim to a label: its names with it that stayed, all of them, and the first. The greatest wins."""

    stayed: int
    names: int
    first: TreePath


def _kept_labels(inodes: dict[Hashable, list[Name]]) -> dict[Hashable, list[tuple[int, bytes]]]:
    """The labels that each inode may keep, each after the number of its names that have it.

    A new inode leaves a label to those that had it before. Several of these may keep it if their content or attributes
    differ. Else the one with most of the paths does.
    """
    claims: dict[bytes, dict[Hashable, _Claim]] = {}
    for inode, together in inodes.items():
        for one in together:
            if one.label:
                rivals = claims.setdefault(one.label, {})
                stayed, count, first = rivals.get(inode, (0, 0, one.path))
                rivals[inode] = _Claim(stayed + one.stayed, count + 1, first)
    kept: dict[Hashable, list[tuple[int, bytes]]] = {}
    for label, rivals in claims.items():
        ranked = sorted(rivals, key=rivals.__getitem__)
        best_by_state = {inodes[inode][0].state: inode for inode in ranked if rivals[inode].stayed}
        for inode in best_by_state.values() or ranked[-1:]:
            kept.setdefault(inode, []).append((rivals[inode].names, label))
    return kept


def _fresh(paths: list[TreePath], taken: Callable[[bytes, list[TreePath]], bool]) -> bytes:
    """Make a label from the paths, so that nodes which find the same links by themselves agree on it."""
    digests = (blake3(b"%d\0" % salt + b"\0".join(paths)).digest(length=_LABEL) for salt in itertools.count())
    return next(digest for digest in digests if not taken(digest, paths))


@dataclass(slots=True)
class Sighting:
    """A path that was scanned."""

    seen: Observation
    signature: bytes
    row: Row | None
    """The path's row in the index; None if nothing should stand there."""
    before: Entry | None
    """The entry in that row."""


class LinkedNames:
    """The paths of a scan that have, or had, other names. They are labelled at its end, when all of them are known."""

    def __init__(self, index: Index, beneath: Beneath) -> None:
        self._index = index
        self._beneath = beneath
        self._spaces = InodeSpaces(beneath)
        self._met: dict[TreePath, Sighting] = {}

    def meet(self, path: TreePath, sighting: Sighting) -> None:
        """Add a path."""
        self._met[path] = sighting

    def linked_names(self, gone: Collection[TreePath] = ()) -> dict[TreePath, Row]:
        """Other paths that shared an inode or a label with these, or a label with ``gone``, with their index rows."""
        found: dict[TreePath, Row] = {}
        # Each inode and each label is looked up once, however many of its names were met.
        inodes = {self._inode(path, sighting.signature): path for path, sighting in self._met.items()}
        for path in inodes.values():
            found |= self._spaces.beside(path, self._index.sharing(signed_inode(self._met[path].signature)))
        rows = list(self._index.rows(gone).values()) if gone else []
        plain = inspect_small([row.packed for row in rows])[0]
        former = [row for row, path in zip(rows, plain, strict=True) if path is None]  # a small entry has no label
        for label in set(map(_label, (*former, *(sighting.row for sighting in self._met.values())))) - {b""}:
            found |= self._index.labelled(label)
        return {path: row for path, row in found.items() if path not in self._met and not self._beneath.closed(path)}

    def settle(self, elsewhere: Container[TreePath]) -> Iterator[Sighting]:
        """Yield the paths with their labels, and other names whose label changes.

        ``elsewhere``: names that no longer count.
        """
        mates = {path: row for path, row in self.linked_names().items() if row.signature and path not in elsewhere}
        names = [
            Name(path, self._inode(path, row.signature), _label(row), True, _state(row.entry()))
            for path, row in mates.items()
        ]
        for path, sighting in self._met.items():
            inode, row = self._inode(path, sighting.signature), sighting.row
            stayed = row is not None and bool(row.signature) and self._inode(path, row.signature) == inode
            names.append(Name(path, inode, _label(row), stayed, _state(sighting.seen)))
        given = labels(names, self._taken)
        for path, row in mates.items():
            entry = row.entry()
            if entry.link_group != given[path]:
                yield Sighting(_with_label(observed(entry), given[path]), row.signature, row, entry)
        for path, sighting in self._met.items():
            sighting.seen = _with_label(sighting.seen, given[path])
            yield sighting

    def _inode(self, path: TreePath, signature: bytes) -> Hashable:
        return self._spaces.of(path), signed_inode(signature)

    def _taken(self, label: bytes, paths: list[TreePath]) -> bool:
        return bool(self._index.labelled(label).keys() - paths)


def _label(row: Row | None) -> bytes:
    return row.entry().link_group if row is not None else b""


def _state(seen: Observation) -> tuple[object, ...]:
    return _with_label(seen, b"").look()


def _with_label(seen: Observation, label: bytes) -> Observation:
    return msgspec.structs.replace(seen, link_group=label)
