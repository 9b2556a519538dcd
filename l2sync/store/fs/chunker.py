"""Cuts a file into chunks, each named by its BLAKE3 hash.

The chunks have one length, and the last ones ever half of it. So the cuts follow from the file's size, and the hashes
of a hole's chunks are known, wherever it ends.

If bytes are inserted or removed, everything after them moves. Then the old cuts are tried from both ends of the file,
and only what lies between is new. That part is cut by its content, so that these cuts are found again after the next
insertion (decision 36).

So a file's cuts depend on its history, and those of a copy don't. A file that is cut differently from a copy therefore
has the name of its content as an attribute, too (decision 88).
"""

from __future__ import annotations

import errno
import os
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from enum import Enum, auto
from itertools import groupby
from typing import NamedTuple, TypeAlias

from l2sync.modtree import (
    CHUNK_RECORD,
    MOST_CHUNK,
    PIECE,
    ROOT,
    SHORTEST_CHUNK,
    Chunk,
    Kind,
    Observation,
    chunk_hash,
    excess,
    most_chunks,
    of_pieces,
    pack_chunks,
    unpack_chunks,
    with_name,
    zeros_hash,
)
from l2sync.modtree.chunk_lengths import MOST_CHUNKS, equal_lengths, fresh_length

from .cdc import Range, cut_by_content, usual_length
from .sparse import SparseRegions, large_holes
from .stat import is_regular, owner_of, same_signature
from .timestamp_granularity import wait_for_the_tick
from .xattrs import Attributes, Xattrs

_BY_CONTENT = 8
"""From this many chunk lengths on, a changed range is cut by its content. A shorter one is cheap to send again."""
MOST_CUTS = 4 * MOST_CHUNKS
"""Number of chunks above which a file is cut anew, or is expected to be."""

LEAST_PART = 16 << 20
"""Number of bytes that are worth a thread of their own."""
_MOST_THREADS = 4

READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
"""Flags to open files for reading. Non-blocking, in case a FIFO has taken the file's place."""


_A_WRITE_S = 0.001
"""Time (s) that a write takes at the most between its new mtime and its new size: the kernel sets the time first."""


Keep: TypeAlias = Callable[[bytes, bytes | memoryview], None]
"""Is given the hash and the bytes of each chunk that is read, by any thread."""


class Unsettled(Exception):
    """The file changed while it was read."""


class May(Enum):
    """What may happen to a file while it is read.

    Its owner and mode must stay, and it must not get shorter (decision 123).
    """

    NOTHING = auto()
    GROW = auto()
    """It may get longer. What was read, up to the first size, is the file as it was then."""
    CHANGE = auto()
    """Its content may change, too. Each chunk is as it was at some moment, not all at the same one."""


class Read(NamedTuple):
    """The result of reading a file. ``status`` is from before the reading, and its size is that of the content.

    ``moved``: the file has changed meanwhile, in an allowed way.
    """

    status: os.stat_result
    chunks: bytes
    xattrs: Attributes
    moved: bool = False


def chunk_size(size: int, before: Observation | None = None) -> int:
    """The chunk length for a file of ``size`` bytes, in bytes.

    The length of the version before is kept if it gives at most twice the wanted number of chunks, and at least a
    sixteenth. So a growing file keeps the hashes of its chunks.
    """
    best = fresh_length(size)
    if before is not None and before.kind is Kind.FILE and len(before.chunks) > CHUNK_RECORD:
        kept = _length_of(before.chunk_list())
        if best <= kept * 2 and kept <= best * 16 and 2 * size <= kept * most_chunks(size):
            return kept
    return best


def common(some: list[int], others: list[int]) -> int:
    """The number of equal lengths at the beginning of both lists."""
    pairs = enumerate(zip(some, others, strict=False))
    return next((at for at, (one, other) in pairs if one != other), min(len(some), len(others)))


def _length_of(chunks: list[Chunk]) -> int:
    """The chunk length that was used for these chunks. If they were cut by content, none may have reached it."""
    longest, length = max(chunk.length for chunk in chunks), SHORTEST_CHUNK
    while length < longest:
        length *= 2
    return length


class Cutter:
    """Reads an open file once, and makes the records of its chunks.

    Methods raise Unsettled as soon as the file has changed in a way that ``may`` forbids, so that a large file that is
    being written isn't read to its end.
    """

    def __init__(
        self,
        fd: int,
        status: os.stat_result,
        may: May = May.NOTHING,
        keep: Keep | None = None,
        stop: threading.Event | None = None,
    ) -> None:
        """``stop``: when it is set, the reading ends as if the file had changed."""
        self._keep = keep
        self._stop = stop
        self._fd = fd
        self._status = status
        self._may = may
        self.moved = False
        """Whether the file has changed, in an allowed way."""

    def equally(self, start: int, end: int, length: int) -> bytes:
        """The records of the chunks from ``start`` to ``end``, all of one length except the last ones."""
        if 0 < end - start <= min(length, SHORTEST_CHUNK):
            return self._recorded(self._digest(self._read(start, end - start)), end - start)
        return self.by(start, equal_lengths(end - start, length))

    def by(self, start: int, lengths: Iterable[int]) -> bytes:
        """The records of chunks of these lengths, from ``start`` on. A large file is read by several threads."""
        parts = _parts(start, list(lengths))
        if len(parts) < 2:
            return b"".join(self._by(*part) for part in parts)
        with ThreadPoolExecutor(len(parts)) as pool:
            return b"".join(pool.map(lambda part: self._by(*part), parts))

    def _by(self, start: int, lengths: list[int]) -> bytes:
        records, holes = [], SparseRegions(self._fd, self._status)
        for length, alike in groupby(lengths):
            left = sum(1 for _ in alike)
            while left:
                count = max(1, min(left, holes.holds(start, length)))  # all chunks of a hole are equal
                records.append(self._record(start, length, holes) * count)
                start += count * length
                left -= count
        return b"".join(records)

    def around_a_change(self, before: list[Chunk], length: int) -> bytes:
        """The records of a file that had these chunks before it got longer or shorter."""
        (head, start), (tail, behind) = self._ends(before)
        if head == len(before) and [chunk.length for chunk in before] == equal_lengths(start, length):
            return self._grown(before, length)
        while tail and (behind < start or head + tail > len(before)):
            behind += before[-tail].length
            tail -= 1
        # Short chunks beside the change are cut anew with it, or their number would grow with each change.
        while head and before[head - 1].length < length // 2:
            head -= 1
            start -= before[head].length
        while tail and before[-tail].length < length // 2:
            behind += before[-tail].length
            tail -= 1
        kept = before[len(before) - tail :]
        by_content = behind - start >= _BY_CONTENT * length and usual_length(length) * MOST_CUTS >= behind - start
        between = self.by_content if by_content else self.equally
        return pack_chunks(before[:head]) + between(start, behind, length) + pack_chunks(kept)

    def _grown(self, before: list[Chunk], length: int) -> bytes:
        """The records of a file that was only appended to. It is cut as if it had always had this size."""
        lengths = equal_lengths(self._status.st_size, length)
        alike = common([chunk.length for chunk in before], lengths)
        return pack_chunks(before[:alike]) + self.by(sum(lengths[:alike]), lengths[alike:])

    def _ends(self, before: list[Chunk]) -> tuple[tuple[int, int], tuple[int, int]]:
        """As `_same`, from both ends of the file; for a large file, both at the same time."""
        size = self._status.st_size
        if size < 2 * LEAST_PART:
            return self._same(before, 0, size), self._same(before[::-1], size, 0)
        with ThreadPoolExecutor(1) as pool:
            ending = pool.submit(self._same, before[::-1], size, 0)
            return self._same(before, 0, size), ending.result()

    def by_content(self, start: int, end: int, length: int) -> bytes:
        """The records of the chunks from ``start`` to ``end``, cut by content, none longer than ``length``.

        Large holes have no content, so they are cut evenly, and aren't read.
        """
        records = list[bytes]()
        for begin, stop in large_holes(self._fd, self._status, start, end, max(min(length, PIECE), SHORTEST_CHUNK)):
            stop -= (stop - begin) % SHORTEST_CHUNK
            records += (self._by_content(start, begin, length), self.equally(begin, stop, length))
            start = stop
        return b"".join((*records, self._by_content(start, end, length)))

    def _by_content(self, start: int, end: int, length: int) -> bytes:
        records, at = [], start
        for data in cut_by_content(Range(self._fd, start, end), length) if start < end else ():
            records.append(self._recorded(self._digest(data), len(data)))
            at += len(data)
        if at != end:
            raise Unsettled
        return b"".join(records)

    def _same(self, chunks: list[Chunk], at: int, limit: int) -> tuple[int, int]:
        """How many of these chunks the file still has, one after the other, from ``at`` towards ``limit``; and where
        they end.
        """
        count, way = 0, 1 if limit >= at else -1
        for chunk in chunks:
            end = at + way * chunk.length
            if (end - limit) * way > 0:
                break
            record = self._record(min(at, end), chunk.length, SparseRegions(self._fd, self._status))
            if record[:32] != chunk.hash:
                break
            count, at = count + 1, end
        return count, at

    def _record(self, offset: int, length: int, holes: SparseRegions) -> bytes:
        digest = zeros_hash(length) if holes.holds(offset, length) else self._hash(offset, length, holes)
        return self._recorded(digest, length)

    def _hash(self, offset: int, length: int, holes: SparseRegions) -> bytes:
        """The hash of a chunk that isn't a hole as a whole. Pieces of a long chunk that are holes aren't read."""
        if length <= PIECE or self._keep is not None:
            return self._digest(self._read(offset, length))
        found, end = list[bytes](), offset + length
        while offset < end:
            piece = min(PIECE, end - offset)
            count = min((end - offset) // piece, holes.holds(offset, piece))
            found += [zeros_hash(piece)] * count or [chunk_hash(self._read(offset, piece))]
            offset += max(1, count) * piece
        return of_pieces(found)

    def _digest(self, data: bytes | memoryview) -> bytes:
        digest = chunk_hash(data)
        if self._keep is not None:
            self._keep(digest, data)
        return digest

    def _read(self, offset: int, length: int) -> bytes:
        data = os.pread(self._fd, length, offset)
        while len(data) < length:
            more = os.pread(self._fd, length - len(data), offset + len(data))
            if not more:
                raise Unsettled
            data += more
        return data

    def _recorded(self, digest: bytes, length: int) -> bytes:
        self.check()
        return digest + length.to_bytes(4, "big")

    def check(self) -> None:
        """Raise Unsettled if the file has changed in a way that isn't allowed."""
        if self._stop is not None and self._stop.is_set():
            raise Unsettled
        now = os.fstat(self._fd)
        if same_signature(now, self._status):
            return
        if self._may is May.GROW and now.st_size == self._status.st_size:
            time.sleep(_A_WRITE_S)
            now = os.fstat(self._fd)
        if not self._allowed(now):
            raise Unsettled
        self.moved = True

    def _allowed(self, now: os.stat_result) -> bool:
        before = self._status
        if self._may is May.NOTHING or owner_of(now) != owner_of(before):
            return False
        longer = now.st_size - before.st_size
        return longer > 0 or (longer == 0 and self._may is May.CHANGE)


def _parts(start: int, lengths: list[int]) -> list[tuple[int, list[int]]]:
    """Divide chunks among threads: for each, the offset where it begins, and the lengths."""
    total = sum(lengths)
    threads = max(1, min(_MOST_THREADS, len(os.sched_getaffinity(0)), total // LEAST_PART))
    parts: list[tuple[int, list[int]]] = [(start, [])]
    done = 0
    for length in lengths:
        if done * threads >= total * len(parts):
            parts.append((start + done, []))
        parts[-1][1].append(length)
        done += length
    return parts


def cut(cutter: Cutter, size: int, before: Observation | None) -> bytes:
    """Cut an open file of ``size`` bytes. Returns the packed chunk records. Raises Unsettled, OSError."""
    length = chunk_size(size, before)
    if size <= SHORTEST_CHUNK or before is None or before.kind is not Kind.FILE or len(before.chunks) <= CHUNK_RECORD:
        return cutter.equally(0, size, length)
    known = before.chunk_list()
    if length != _length_of(known) or (len(known) > MOST_CUTS and length < MOST_CHUNK):
        return cutter.equally(0, size, length)
    if size == before.size:
        return cutter.by(0, [chunk.length for chunk in known])
    chunks = cutter.around_a_change(known, length)
    return chunks if len(chunks) <= CHUNK_RECORD * most_chunks(size) else cutter.equally(0, size, length)


def named(fd: int, status: os.stat_result, chunks: bytes, attributes: Attributes) -> Attributes:
    """The file's attributes, with the name of its content if it is cut differently from a new copy (decision 88).

    There is no name if the file changes meanwhile, since it will be scanned again soon. Raises OSError.
    """
    size = status.st_size
    usual, known = equal_lengths(size, chunk_size(size)), unpack_chunks(chunks)
    alike = common([chunk.length for chunk in known], usual)
    if alike == len(usual):
        return attributes
    seen = Observation(path=ROOT, kind=Kind.FILE, size=size, xattrs=attributes, chunks=chunks)
    try:
        rest = Cutter(fd, status).by(sum(usual[:alike]), usual[alike:])
    except Unsettled:
        return attributes
    told = with_name(seen, pack_chunks(known[:alike]) + rest)
    return told.xattrs if excess(told) is None else attributes


def hash_file(
    child: bytes,
    directory: int,
    xattrs: Xattrs,
    before: Observation | None = None,
    like: Observation | None = None,
    wait: bool = True,
    may: May = May.NOTHING,
    keep: Keep | None = None,
    stop: threading.Event | None = None,
) -> Read:
    """Read a file once: its status, its packed chunk records and its extended attributes.

    ``before``: the version before. ``like``: a version that the file may hold; if it is as long, its cuts are used.
    ``keep`` and ``stop``: see `Cutter`.

    Raises Unsettled if the file changed in a way that ``may`` forbids, or isn't a regular file any more; OSError for
    other errors.
    """
    try:
        fd = _open(child, directory)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ELOOP, errno.ENXIO):
            raise Unsettled from error
        raise
    try:
        status = os.fstat(fd)
        if not is_regular(status):
            raise Unsettled
        if wait:
            wait_for_the_tick(status)
        attributes = xattrs.read(fd)
        cutter = Cutter(fd, status, may, keep, stop)
        if like is not None and like.size == status.st_size:
            chunks = cutter.by(0, [chunk.length for chunk in like.chunk_list()])
        else:
            chunks = cut(cutter, status.st_size, before)
            if status.st_size > SHORTEST_CHUNK and not cutter.moved:
                attributes = named(fd, status, chunks, attributes)
        if not chunks:
            cutter.check()
        return Read(status, chunks, attributes, cutter.moved)
    finally:
        os.close(fd)


def _open(child: bytes, directory: int) -> int:
    try:
        return os.open(child, READ | os.O_NOATIME, dir_fd=directory)
    except PermissionError:  # some file systems refuse O_NOATIME even to root
        return os.open(child, READ, dir_fd=directory)
