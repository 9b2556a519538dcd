"""The Python twins of entries.c and blake3.c: loops over packed entries (see modtree/codec).

A *plain file* is a valid entry that no rule of the protocol treats specially. It is a regular file of at most one small
chunk, without extended attributes, hard links or set-id bits. It is no pointer, has no conflict copy's name, and can't
have been restricted (`modtree.opened_directory`). A *plain deletion* is the same but for its kind: a tombstone that is
no move, and whose only attribute names the deleted content. Both are *plain entries*. The loops hand any other back.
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
_RECORD = struct.Struct(">H12sI")
_OWNERS, _TIME, _DOTS_AT = slice(1, 12), slice(12, 24), 62
_FORMAT = _FILE = 1
_TOMBSTONE, _NAME = 0, 16
BEFORE_NAME = b"\0\x13\0\0\0\x10user.l2sync.content"
"""The packed attribute of a tombstone that names the deleted content, up to its value."""
_DIGEST, _CHUNK_RECORD, _COMMON = 32, 36, 14
_MAX_NAME, _MAX_PATH, _MAX_DEPTH, _MAX_DOTS, _MAX_REPLICAS = 255, 4095, 128, 126, 4
_POINTER_STRIDE, _NO_OWNER, _NO_NUMBER = 256, 0xFFFFFFFF, 0xFFFE
_NO_NAMES = frozenset((b"", b".", b".."))


class _PlainFile(NamedTuple):
    """If ``is_deleted``, ``chunks`` is the attribute, and ``size`` the time of the deletion."""

    is_deleted: bool
    path: bytes
    size: int
    chunks: bytes
    author: bytes
    dot: tuple[int, int]
    dots: list[tuple[int, int]]


def _parse_plain(packed: object) -> _PlainFile | None:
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
        has_content = (xattrs, chunks, tail[:-_NAME]) == (1, 0, BEFORE_NAME) and not size >> 32
    else:
        has_size = int.from_bytes(tail[_DIGEST:], "big") == size <= MAX_SMALL_FILE
        has_content = has_size and (kind, xattrs, chunks, len(tail)) == (_FILE, 0, size > 0, _CHUNK_RECORD * (size > 0))
    if version != _FORMAT or chunk_at > len(packed) or not has_content:
        return None
    if rdev or target_length or group_length or _NO_OWNER in (uid, gid):
        return None
    if mode > 0o777 or not (mode & 0o077 or count == 1) or not 0 <= seconds < MAX_SECONDS or ns >= _SECOND:
        return None
    dots, author = list(_DOT.iter_unpack(packed[dots_at:chunk_at])), packed[author_at:dots_at]
    file = _PlainFile(is_deleted, packed[_HEAD.size : author_at], size, tail, author, (replica, counter), dots)
    return file if author.isascii() and _has_plain_version(file) and _is_plain_path(file.path) else None


def _has_plain_version(file: _PlainFile) -> bool:
    counters, (replica, counter) = dict(file.dots), file.dot
    if not (counter % _POINTER_STRIDE and counter <= counters.get(replica, 0)) or len(counters) > _MAX_DOTS:
        return False
    return sorted(counters.items()) == file.dots and min(counters.values()) > 0 and max(counters.values()) < 1 << 63


def _is_plain_path(path: bytes) -> bool:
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
    files = list(map(_parse_plain, entries))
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
    """Compare two packed plain entries at each position. Returns a byte of flags for each pair; 0 for any other pair.

    `AFTER`: the entry's version vector includes the other's, and more. `BEFORE`: the reverse. `INDEPENDENT`: neither
    includes the other's dot. `SAME_RIGHTS`: kind, mode, user and group are equal. `IDENTICAL`: all bytes are.
    """
    return bytes([_compare(*pair) for pair in zip(entries, others, strict=True)])


def _compare(packed: Any, other: Any) -> int:
    a, b = _parse_plain(packed), _parse_plain(other)
    if a is None or b is None:
        return 0
    covers, is_covered = _includes(a, b.dots), _includes(b, a.dots)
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


def _includes(file: _PlainFile, dots: list[tuple[int, int]]) -> bool:
    counters = dict(file.dots)
    return all(counters.get(replica, 0) >= counter for replica, counter in dots)


def join_versions(entries: Iterable[object], others: Iterable[object], /) -> list[bytes | None]:
    """Each packed plain entry with the join of its version vector and the other's; None for any other pair."""
    return [_join(*pair) for pair in zip(entries, others, strict=True)]


def _join(packed: Any, other: Any) -> bytes | None:
    a, b = _parse_plain(packed), _parse_plain(other)
    if a is None or b is None:
        return None
    dots = [_DOT.pack(*dot) for dot in dict(sorted(a.dots + b.dots)).items()]
    head = packed[:_DOTS_AT], bytes((len(dots),)), packed[_DOTS_AT + 1 : _HEAD.size]
    return b"".join((*head, a.path, a.author, *dots, a.chunks))


def by_directory(paths: Iterable[bytes], /) -> list[tuple[bytes, list[bytes]]]:
    """Divide paths, in their order, into runs with one parent: that directory, and the last names."""
    parts = (path.rpartition(b"/") for path in paths)
    return [(above, [name for _, _, name in run]) for above, run in groupby(parts, lambda part: part[0])]


def make_records(
    entries: Iterable[bytes], numbers: Mapping[bytes, int | None], /
) -> tuple[list[Run], int, list[bytes]]:
    """Make the narrow records (see modtree/compact/records) and the digests of plain entries, in runs with one parent.

    Also returns the files' size, and the other entries. ``numbers``: that of each common part; None if it gets none.
    """
    runs, size, others = list[Run](), 0, list[bytes]()
    for packed in entries:
        file = _parse_plain(packed)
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


def _record_of(packed: bytes, file: _PlainFile, numbers: Mapping[bytes, int | None]) -> bytes | None:
    (replicas, counters), count = zip(*file.dots, strict=True), len(file.dots)
    if count > _MAX_REPLICAS or file.dot not in file.dots or max(counters) >> 32:
        return None
    shape = struct.pack(f">BBB{count}Q", file.dots.index(file.dot), 0, count, *replicas)
    if (number := numbers[packed[_OWNERS] + shape + file.author]) is None:
        return None
    if not 0 <= number < _NO_NUMBER:
        raise ValueError("a number beyond its bounds")
    content = file.chunks[-_NAME:] if file.is_deleted else file.chunks[:_DIGEST]
    return _RECORD.pack(number, packed[_TIME], file.size) + struct.pack(f">{count}I", *counters) + content


def expand_records(paths: list[Any], records: list[bytes], commons: list[bytes], /) -> list[bytes | None]:
    """The packed entry of each path, by its record; None unless that is the narrow record of a regular file.

    A tombstone that names the deleted content counts as one. ``commons``: the common parts, by their numbers.
    """
    return [_expand_record(path, record, commons) for path, record in zip(paths, records, strict=True)]


def _expand_record(path: bytes, record: bytes, commons: list[bytes]) -> bytes | None:
    if len(path) > _MAX_PATH or len(record) < _RECORD.size:
        return None
    number, time, size = _RECORD.unpack_from(record)
    if number >= len(commons) or len(common := commons[number]) < _COMMON or common[0] > _FILE:
        return None
    writer, wide, count = common[_COMMON - 3 : _COMMON]
    author_at, hash_at = _COMMON + 8 * count, _RECORD.size + 4 * count
    if wide or not writer < count <= _MAX_REPLICAS or not 0 <= len(common) - author_at <= _MAX_NAME:
        return None
    is_deleted = common[0] == _TOMBSTONE
    if len(record) != hash_at + (_NAME if is_deleted else _DIGEST * (size > 0)):
        return None
    replicas = struct.unpack_from(f">{count}Q", common, _COMMON)
    dots = list(map(_DOT.pack, replicas, struct.unpack_from(f">{count}I", record, _RECORD.size)))
    lengths = struct.pack(
        ">HHBBBHI", len(path), 0, len(common) - author_at, 0, count, is_deleted, size > 0 and not is_deleted
    )
    head = bytes((_FORMAT,)), common[: _COMMON - 3], time, struct.pack(">QQ", size, 0), dots[writer], lengths
    chunk = record[hash_at:] + size.to_bytes(4, "big") if size else b""
    return b"".join((*head, path, common[author_at:], *dots, BEFORE_NAME + record[hash_at:] if is_deleted else chunk))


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
