"""Fills staged files from local ones.

Blocks are shared if the file system can, else many chunks are copied at a time.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator

from l2sync.modtree import Chunk, chunk_hash
from l2sync.store.fs.reflink import CloneRange, runs, share
from l2sync.store.fs.sparse import SparseRegions, erase, write_all

from .staging import StagedBatch, StagedFile

_WINDOW = 512 << 10
"""Bytes that are read, checked and written at a time. They fit in the cache of a processor."""


class LocalCopier:
    """Copies chunks from local files. A chunk whose hash is wrong stays missing."""

    def __init__(self, batch: StagedBatch) -> None:
        self._batch = batch
        self._shares = True
        """Whether files can share blocks here. True until the first failure."""
        self._room = memoryview(b"")

    def take(self, source: int, wanted: Iterable[tuple[int, int, bytes]]) -> None:
        """Copy chunks (offset, number, hash) from an open file, except those with several places. Raises OSError."""
        for file, pieces in self._by_file(wanted):
            try:
                if self._shares:
                    self._share_all(source, file, pieces)
                for window in windows(piece for piece in pieces if self._batch.awaits(piece.number)):
                    self._copy(source, file, window)
            except OSError as error:
                self._batch.absorb_error(error, file)

    def keep_matching(self, file: StagedFile, pieces: Iterable[tuple[int, Chunk]]) -> None:
        """Compare chunks (offset, chunk) with what a recycled file holds there. Offsets must rise.

        Those that it holds are no longer missing. The others are erased, because zeros are never written.
        """
        try:
            fd = self._batch.descriptor(file)
            holes, good = SparseRegions(fd, os.fstat(fd)), list[int]()
            for offset, chunk in pieces:
                if holes.holds(offset, chunk.length):
                    continue
                number = self._batch.numbers[chunk.hash]
                if chunk_hash(self._read(fd, offset, chunk.length)) != chunk.hash:
                    erase(fd, offset, chunk.length)
                elif self._batch.only_place(number) is not None:
                    good.append(number)
            if good:
                self._batch.filled(file, fd, good)
        except OSError as error:
            self._batch.absorb_error(error, file)
            if file.entry.path in self._batch.files:  # another one was given up in its place
                self._batch.give_up(file.entry.path, error.strerror or str(error))

    def _by_file(self, wanted: Iterable[tuple[int, int, bytes]]) -> list[tuple[StagedFile, list[CloneRange]]]:
        found: dict[bytes, tuple[StagedFile, list[CloneRange]]] = {}
        numbers = set[int]()
        for offset, number, digest in wanted:
            place = self._batch.only_place(number)
            if place is not None and number not in numbers:  # a chunk may stand in the source twice
                numbers.add(number)
                file, target = place
                _, pieces = found.setdefault(file.name, (file, []))
                pieces.append(CloneRange(number, offset, target, self._batch.lengths[number], digest))
        return list(found.values())

    def _share_all(self, source: int, file: StagedFile, pieces: list[CloneRange]) -> None:
        for run in runs(pieces, (os.fstat(source).st_size, file.entry.size)):
            if self._shares:
                self._share(source, file, run)

    def _share(self, source: int, file: StagedFile, run: list[CloneRange]) -> None:
        """Share a run of blocks, then check each chunk where it is now."""
        fd = self._batch.descriptor(file)
        try:
            share(source, fd, run)
        except OSError:
            self._shares = False  # the file system can't, or the file has shrunk: the copy finds out
            return
        for piece in run:
            data = os.pread(fd, piece.length, piece.target)
            if chunk_hash(data) == piece.hash:
                self._batch.filled(file, fd, [piece.number])
            else:  # a chunk with holes is written without its zeros, so nothing may be left there
                os.pwrite(fd, bytes(piece.length), piece.target)

    def _copy(self, source: int, file: StagedFile, window: list[CloneRange]) -> None:
        data = self._read(source, window[0].offset, sum(piece.length for piece in window))
        good, at = [], 0
        for piece in window:
            part = data[at : at + piece.length]
            at += piece.length
            if chunk_hash(part) == piece.hash:
                good.append((piece, part))
        if not good:
            return
        fd = self._batch.descriptor(file)
        if len(good) == len(window):
            write_all(fd, data, window[0].target)
        else:
            for piece, part in good:
                write_all(fd, part, piece.target)
        self._batch.filled(file, fd, [piece.number for piece, _ in good])

    def _read(self, source: int, offset: int, length: int) -> memoryview:
        """Read a part of a file, as far as it can be read. The result is valid until the next call."""
        if len(self._room) < length:
            self._room = memoryview(bytearray(max(length, _WINDOW)))
        try:
            return self._room[: os.preadv(source, [self._room[:length]], offset)]
        except OSError:
            return self._room[:0]


def windows(pieces: Iterable[CloneRange]) -> Iterator[list[CloneRange]]:
    """Group chunks that follow each other in both files, so that each group is copied at once."""
    window: list[CloneRange] = []
    size = 0
    for piece in pieces:
        if window:
            last = window[-1]
            follows = (last.offset + last.length, last.target + last.length) == (piece.offset, piece.target)
            if not follows or size + piece.length > _WINDOW:
                yield window
                window, size = [], 0
        window.append(piece)
        size += piece.length
    if window:
        yield window
