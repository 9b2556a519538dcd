"""Finds content among the kept versions by its hash."""

from __future__ import annotations

import os
from typing import NamedTuple

from l2sync.modtree import Kind, TreePath, chunk_hash
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.tree_root import Beneath

from .kept import Kept
from .retention import Retention

_MAX_OF_PATH = 4
"""The versions of the chunk's own path that are tried first."""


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
        self._by_size: dict[int, list[Kept]] | None = None
        self._hashes: dict[tuple[int, int, int], dict[bytes, Kept]] = {}
        """By the size of a file and a chunk's offset and length: the version that has each hash there."""

    def read(self, wanted: WantedChunk, search: bool) -> bytes | None:
        """The chunk; None if it isn't found. Never raises OSError.

        ``search``: read all versions of the file's size, since it may have been moved, or have had other hard links.
        """
        if not 0 <= wanted.offset < wanted.offset + wanted.length <= wanted.size:
            return None
        for kept in self._search(wanted) if search else self._of_path(wanted):
            if chunk_hash(data := self._read(kept, wanted)) == wanted.hash:
                return data
        return None

    def _of_path(self, wanted: WantedChunk) -> list[Kept]:
        versions = [one for one in self._retention.of_path(wanted.path) if one.size == wanted.size]
        if len(versions) > 1:
            versions.sort(key=lambda one: abs(one.mtime_ns - wanted.mtime_ns))
        return versions[:_MAX_OF_PATH]

    def _search(self, wanted: WantedChunk) -> list[Kept]:
        if self._by_size is None:
            self._by_size = {}
            for kept in self._retention:
                if kept.kind is Kind.FILE:
                    self._by_size.setdefault(kept.size, []).append(kept)
        if (key := (wanted.size, wanted.offset, wanted.length)) not in self._hashes:
            self._hashes[key] = {chunk_hash(self._read(one, wanted)): one for one in self._by_size.get(wanted.size, ())}
        found = self._hashes[key].get(wanted.hash)
        return [] if found is None else [found]

    def _read(self, kept: Kept, wanted: WantedChunk) -> bytes:
        try:
            fd = self._beneath.open(kept.place, READ)
            try:
                return os.pread(fd, wanted.length, wanted.offset)
            finally:
                os.close(fd)
        except OSError:
            return b""
