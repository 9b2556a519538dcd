"""Finds the paths that are in the index but no longer in the tree, during a scan of the whole tree."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from l2sync.modtree import TreePath
from l2sync.store.index.index import Index


class MissingSet:
    """Has one bit for each row of the index, so that a tree of any size takes little memory."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._met = bytearray(index.most_rows // 8 + 1)

    def known(self, paths: Iterable[TreePath]) -> dict[TreePath, bytes]:
        """The signatures of the paths that are in the index. They count as found."""
        found = {}
        for path, number, sig in self._index.signatures(paths):
            self._met[number >> 3] |= 1 << (number & 7)
            found[path] = sig
        return found

    def missing(self) -> Iterator[TreePath]:
        """The paths that are in the index and were never asked for, parents first."""
        yield from sorted(p for p, number in self._index.numbers() if not self._met[number >> 3] & 1 << (number & 7))
