"""The Python twins of entries.c and blake3.c: loops over packed entries (see modtree/codec).

A *small entry* is a valid entry without hard links, set-id bits or a conflict copy's name: a regular file of at most
one small chunk without extended attributes, or a tombstone that has at most the attribute for the deleted content.

A *plain entry* is a small one that no rule of the protocol treats specially: a *plain file*, which is no pointer, or a
*plain deletion*, which is no pointer and names its content. The loops hand any other back.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any, NamedTuple, TypeAlias

from blake3 import blake3

from .frame_run import Buffer

Run: TypeAlias = tuple[bytes, list[bytes], list[bytes], list[bytes]]
"""A directory, and the names, records and digests of files in it."""

MAX_SMALL_FILE = 128 << 10
_SECOND = 1_000_000_000
MAX_SECONDS = ((1 << 63) - 1) // _SECOND
"""Earlier times fit 64 bits of ns."""
IDENTICAL, AFTER, BEFORE, INDEPENDENT, SAME_DOT, SAME_CONTENT, SAME_TIME, SAME_RIGHTS = (1 << bit for bit in range(8))
"""The flags of `compare_entries`."""
NO_DOT = (0, 1)
"""Stands for the dot of a scanned file until the node has given it one."""
_HEAD = struct.Struct(">BBHIIqIQQQQHHBBBHI")
_DOT = struct.Struct(">QQ")
_RECORD = struct.Struct(">H12s")
_OWNERS, _TIME, _DOTS_AT = slice(1, 12), slice(12, 24), 62
_FORMAT = _FILE = 1
_TOMBSTONE, _NAME = 0, 16
BEFORE_NAME = b"\0\x13\0\0\0\x10user.l2sync.content"
"""The packed attribute of a tombstone that names the deleted content, up to its value."""
_DIGEST, _CHUNK_RECORD, _COMMON = 32, 36, 14
_MAX_NAME, _MAX_PATH, _MAX_DEPTH, _MAX_DOTS, _MAX_REPLICAS = 255, 4095, 128, 126, 12
_POINTER_STRIDE, _NO_OWNER, _NO_NUMBER = 256, 0xFFFFFFFF, 0xFFFE
_NO_NAMES = frozenset((b"", b".", b".."))


class _SmallEntry(NamedTuple):
    """If ``is_deleted``, ``chunks`` is the attribute, and ``size`` the time of the deletion."""

    is_deleted: bool
    path: bytes
    size: int
    chunks: bytes
    author: bytes
    dot: tuple[int, int]
    dots: list[tuple[int, int]]
    mode: int

    @property
    def is_plain(self) -> bool:
        is_named = not self.is_deleted or (bool(self.chunks) and not self.size >> 32)
        return is_named and self.dot[1] % _POINTER_STRIDE != 0

    @property
    def merges_simply(self) -> bool:
        """Whether it is plain, and can't have been restricted (`modtree.restriction_marks`)."""
        return self.is_plain and bool(self.mode & 0o077 or len(self.dots) == 1)


def _parse_plain(packed: object) -> _SmallEntry | None:
    return file if (file := _parse_small(packed)) and file.is_plain else None


def _parse_small(packed: object) -> _SmallEntry | None:
    if type(packed) is not bytes or len(packed) < _HEAD.size:
        return None
    (
        version, kind, mode, uid, gid, seconds, ns, size, rdev, replica, counter,
        path_length, target_length, author_length, group_length, count, xattrs, chunks,
    ) = _HEAD.unpack_from(packed)  # fmt: skip
    author_at = _HEAD.size + path_length
    dots_at = author_at + author_length
    chunk_at = dots_at + count * _DOT.size
    is_deleted, tail = kind == _TOMBSTONE, packed[chunk_at:]
    if is_deleted:
        has_content = (xattrs, chunks, tail[:-_NAME]) == (1, 0, BEFORE_NAME) or not (xattrs or chunks or tail)
    else:
        has_size = int.from_bytes(tail[_DIGEST:], "big") == size <= MAX_SMALL_FILE
        has_content = has_size and (kind, xattrs, chunks, len(tail)) == (_FILE, 0, size > 0, _CHUNK_RECORD * (size > 0))
    if version != _FORMAT or chunk_at > len(packed) or not has_content:
        return None
    if rdev or target_length or group_length or _NO_OWNER in (uid, gid):
        return None
    if mode > 0o777 or not 0 <= seconds < MAX_SECONDS or ns >= _SECOND:
        return None
    dots, author = list(_DOT.iter_unpack(packed[dots_at:chunk_at])), packed[author_at:dots_at]
    file = _SmallEntry(is_deleted, packed[_HEAD.size : author_at], size, tail, author, (replica, counter), dots, mode)
    return file if author.isascii() and _has_valid_version(file) and _is_ordinary_path(file.path) else None


def _has_valid_version(file: _SmallEntry) -> bool:
    counters, (replica, counter) = dict(file.dots), file.dot
    if not 0 < counter <= counters.get(replica, 0) or len(counters) > _MAX_DOTS:
        return False
    return sorted(counters.items()) == file.dots and min(counters.values()) > 0 and max(counters.values()) < 1 << 63


def _is_ordinary_path(path: bytes) -> bool:
    names = path.split(b"/")
    if len(path) > _MAX_PATH or len(names) > _MAX_DEPTH or 0 in path or not _NO_NAMES.isdisjoint(names):
        return False
    first = names[0]  # each spelling of the private directory's name has a 2, and one of the three other marks
    is_public = b"2" not in first or (not first.startswith(b".") and b"~" not in first and first.isascii())
    return is_public and max(map(len, names)) <= _MAX_NAME and b".conflict-" not in names[-1]


def pack_scanned(path: bytes, mode: int, uid: int, gid: int, mtime_ns: int, size: int, chunks: bytes) -> bytes | None:
    """A scanned file as a packed entry with `NO_DOT` as its version, and no author; None if the path is too long."""
    if len(path) > _MAX_PATH:
        return None
    attributes = mode, uid, gid, *divmod(mtime_ns, _SECOND)
    head = _HEAD.pack(_FORMAT, _FILE, *attributes, size, 0, *NO_DOT, len(path), 0, 0, 0, 1, 0, bool(chunks))
    return head + path + _DOT.pack(*NO_DOT) + chunks


def hash_each(buffers: Iterable[Buffer], /) -> list[bytes]:
    """The BLAKE3 hash of each buffer."""
    return [blake3(data).digest() for data in buffers]


def inspect_entries(entries: Iterable[object], /) -> tuple[list[Any], list[Any], list[Any], list[Any]]:
    """The paths, sizes, chunk lists and authors of packed entries. Each is None for anything but a plain entry.

    A deletion has the size 0, and None as its chunk list.
    """
    return _columns(list(map(_parse_plain, entries)))


def inspect_small(entries: Iterable[object], /) -> tuple[list[Any], list[Any], list[Any], list[Any]]:
    """As `inspect_entries`, for all small entries."""
    return _columns(list(map(_parse_small, entries)))


def _columns(files: list[_SmallEntry | None]) -> tuple[list[Any], list[Any], list[Any], list[Any]]:
    return (
        [file and file.path for file in files],
        [file and file.size * (not file.is_deleted) for file in files],
        [file.chunks if file and not file.is_deleted else None for file in files],
        [file and file.author.decode() for file in files],
    )


def highest_counters(entries: Iterable[object], /) -> dict[int, int]:
    """The highest counter of each replica in the versions of those entries that are packed and plain."""
    highest = dict[int, int]()
    for file in filter(None, map(_parse_plain, entries)):
        for replica, counter in file.dots:
            highest[replica] = max(counter, highest.get(replica, 0))
    return highest


def compare_entries(entries: Iterable[object], others: Iterable[object], /) -> bytes:
    """Compare two packed small entries at each position. Returns a byte of flags for each pair.

    That is 0 for any other pair, and for concurrent vectors unless both entries are `merges_simply`.
    `AFTER`: the entry's version vector includes the other's, and more. `BEFORE`: the reverse. `INDEPENDENT`: neither
    includes the other's dot. `SAME_RIGHTS`: kind, mode, user and group are equal. `IDENTICAL`: all bytes are.
    """
    return bytes([_compare(*pair) for pair in zip(entries, others, strict=True)])


def _compare(packed: Any, other: Any) -> int:
    a, b = _parse_small(packed), _parse_small(other)
    if a is None or b is None:
        return 0
    covers, is_covered = _includes(a, b.dots), _includes(b, a.dots)
    if not (covers or is_covered or (a.merges_simply and b.merges_simply)):
        return 0
    facts = {
        IDENTICAL: packed == other,
        AFTER: covers and not is_covered,
        BEFORE: is_covered and not covers,
        INDEPENDENT: not (_includes(a, [b.dot]) or _includes(b, [a.dot])),
        SAME_DOT: a.dot == b.dot,
        SAME_CONTENT: a.chunks == b.chunks,
        SAME_TIME: packed[_TIME] == other[_TIME],
        SAME_RIGHTS: packed[_OWNERS] == other[_OWNERS],
    }
    return sum(flag for flag, holds in facts.items() if holds)


def _includes(file: _SmallEntry, dots: list[tuple[int, int]]) -> bool:
    counters = dict(file.dots)
    return all(counters.get(replica, 0) >= counter for replica, counter in dots)


def join_versions(entries: Iterable[object], others: Iterable[object], /) -> list[bytes | None]:
    """Each packed small entry with the join of its version vector and the other's; None for any other pair."""
    return [_join(*pair) for pair in zip(entries, others, strict=True)]


def _join(packed: Any, other: Any) -> bytes | None:
    a, b = _parse_small(packed), _parse_small(other)
    if a is None or b is None:
        return None
    dots = [_DOT.pack(*dot) for dot in dict(sorted(a.dots + b.dots)).items()]
    head = packed[:_DOTS_AT], bytes((len(dots),)), packed[_DOTS_AT + 1 : _HEAD.size]
    return b"".join((*head, a.path, a.author, *dots, a.chunks))


def by_directory(paths: Iterable[bytes], /) -> list[tuple[bytes, list[bytes]]]:
    """Divide paths, in their order, into runs with one parent: that directory, and the last names."""
    parts = (path.rpartition(b"/") for path in paths)
    return [(above, [name for _, _, name in run]) for above, run in groupby(parts, lambda part: part[0])]


def find_names(listing: bytes | bytearray, names: Iterable[bytes], /) -> list[int]:
    """The position of each name in a listing of different names between slashes, such as ``/a/b/``; -1 if absent."""
    positions = {name: at for at, name in enumerate(bytes(listing).split(b"/")[1:-1])}
    return [positions.get(name, -1) for name in names]


def make_records(
    entries: Iterable[bytes], numbers: Mapping[bytes, int | None], /
) -> tuple[list[Run], int, list[bytes]]:
    """Make the short records (see modtree/compact/records) and the digests of small entries, in runs with one parent.

    Also returns the files' size, and the other entries. ``numbers``: that of each common part; None if it gets none.
    """
    runs, size, others = list[Run](), 0, list[bytes]()
    for packed in entries:
        file = _parse_small(packed)
        if file is None or (record := _record_of(packed, file, numbers)) is None:
            others.append(packed)
            continue
        directory, _, name = file.path.rpartition(b"/")
        if not runs or runs[-1][0] != directory:
            runs.append((directory, [], [], []))
        runs[-1][1].append(name)
        runs[-1][2].append(record)
        runs[-1][3].append(blake3(packed).digest())
        size += 0 if file.is_deleted else file.size
    return runs, size, others


def _record_of(packed: bytes, file: _SmallEntry, numbers: Mapping[bytes, int | None]) -> bytes | None:
    (replicas, counters), count = zip(*file.dots, strict=True), len(file.dots)
    if count > _MAX_REPLICAS or file.dot not in file.dots:
        return None
    is_wide = max(file.size, *counters) >> 32 > 0
    shape = struct.pack(f">BBB{count}Q", file.dots.index(file.dot), is_wide, count, *replicas)
    if (number := numbers[packed[_OWNERS] + shape + file.author]) is None:
        return None
    if not 0 <= number < _NO_NUMBER:
        raise ValueError("a number beyond its bounds")
    content = file.chunks[-_NAME:] if file.is_deleted else file.chunks[:_DIGEST]
    return _RECORD.pack(number, packed[_TIME]) + _numbers(count, is_wide).pack(file.size, *counters) + content


def _numbers(count: int, is_wide: bool) -> struct.Struct:
    """A record's size and its counters."""
    return struct.Struct(f">{1 + count}{'Q' if is_wide else 'I'}")


def expand_records(paths: list[Any], records: list[bytes], commons: list[bytes], /) -> list[bytes | None]:
    """The packed entry of each path, by its record; None unless that is a short record of a file or a tombstone.

    ``commons``: the common parts, by their numbers.
    """
    return [_expand_record(path, record, commons) for path, record in zip(paths, records, strict=True)]


def _expand_record(path: bytes, record: bytes, commons: list[bytes]) -> bytes | None:
    if len(path) > _MAX_PATH or len(record) < _RECORD.size:
        return None
    number, time = _RECORD.unpack_from(record)
    if number >= len(commons) or len(common := commons[number]) < _COMMON or common[0] > _FILE:
        return None
    writer, wide, count = common[_COMMON - 3 : _COMMON]
    author_at, numbers = _COMMON + 8 * count, _numbers(count, wide > 0)
    if not writer < count <= _MAX_REPLICAS or not 0 <= len(common) - author_at <= _MAX_NAME:
        return None
    if len(record) < (hash_at := _RECORD.size + numbers.size):
        return None
    (size, *counters), content = numbers.unpack_from(record, _RECORD.size), record[hash_at:]
    if is_deleted := common[0] == _TOMBSTONE:
        if len(content) not in (0, _NAME):
            return None
    elif size >> 32 or len(content) != _DIGEST * (size > 0):
        return None
    dots = list(map(_DOT.pack, struct.unpack_from(f">{count}Q", common, _COMMON), counters, strict=True))
    counts = is_deleted and bool(content), size > 0 and not is_deleted
    lengths = struct.pack(">HHBBBHI", len(path), 0, len(common) - author_at, 0, count, *counts)
    head = bytes((_FORMAT,)), common[: _COMMON - 3], time, struct.pack(">QQ", size, 0), dots[writer], lengths
    tail = content and (BEFORE_NAME + content if is_deleted else content + size.to_bytes(4, "big"))
    return b"".join((*head, path, common[author_at:], *dots, tail))


def bucket_digests(names: Sequence[bytes], digests: bytes, /) -> bytes:
    """The buckets of a directory's children (see modtree/tree), in order: the number (one byte) and digest of each.

    ``digests``: those of the children, side by side.
    """
    if len(digests) != _DIGEST * len(names) or any(len(name) > _MAX_NAME for name in names):
        raise ValueError("not one digest for each name, or a name that is too long")
    each = (digests[at : at + _DIGEST] for at in range(0, len(digests), _DIGEST))
    children = sorted([(blake3(name).digest(1), name, digest) for name, digest in zip(names, each, strict=True)])
    parts = list[bytes]()
    for bucket, some in groupby(children, lambda child: child[0]):
        hashed = b"".join([len(name).to_bytes(2, "big") + name + digest for _, name, digest in some])
        parts += (bucket, blake3(hashed).digest())
    return b"".join(parts)
