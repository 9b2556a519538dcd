"""Finds content among the kept versions by its hash. Who doesn't know the hash gets nothing."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from l2sync.base.time_units import SECOND
from l2sync.modtree import Kind, TreePath, chunk_hash, name
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.tree_root import Beneath

from .kept import Kept
from .retention import Retention

_MAX_CANDIDATES = 16
"""The versions that are read for one chunk, of each kind of likeness."""


class WantedChunk(NamedTuple):
    """A chunk of a former file, whose path, size and time tell where to look."""

    path: TreePath
    size: int
    mtime_ns: int
    offset: int
    length: int
    hash: bytes


class KeptContent:
    """Reads chunks from kept versions, during one operation in the tree's thread."""

    def __init__(self, beneath: Beneath, retention: Retention) -> None:
        self._beneath, self._retention = beneath, retention
        self._alike: dict[tuple[int, bytes | int], list[Kept]] | None = None

    def read(self, wanted: WantedChunk) -> bytes | None:
        """The chunk; None if no version has it. Never raises OSError."""
        if not 0 <= wanted.offset < wanted.offset + wanted.length <= wanted.size:
            return None
        for kept in self._candidates(wanted):
            try:
                fd = self._beneath.open(kept.place, READ)
                try:
                    data = os.pread(fd, wanted.length, wanted.offset)
                finally:
                    os.close(fd)
            except OSError:
                continue
            if chunk_hash(data) == wanted.hash:
                return data
        return None

    def _candidates(self, wanted: WantedChunk) -> Iterator[Kept]:
        """Those of the path, then those that the file may have become by a rename, or had as hard links."""
        yield from _nearest([one for one in self._retention.of_path(wanted.path) if one.size == wanted.size], wanted)
        if self._alike is None:
            self._alike = {}
            for kept in self._retention.newest_first():
                if kept.kind is Kind.FILE:
                    for key in (name(kept.path), kept.mtime_ns, kept.mtime_ns // SECOND):
                        self._alike.setdefault((kept.size, key), []).append(kept)
        for key in (wanted.mtime_ns, name(wanted.path), wanted.mtime_ns // SECOND):
            yield from islice(self._alike.get((wanted.size, key), ()), _MAX_CANDIDATES)


def _nearest(versions: list[Kept], wanted: WantedChunk) -> Iterable[Kept]:
    """A version has the file's time, unless only that was changed before it was replaced."""
    if len(versions) > 1:
        versions.sort(key=lambda one: abs(one.mtime_ns - wanted.mtime_ns))
    return versions[: _MAX_CANDIDATES**2]
