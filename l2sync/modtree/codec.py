"""Entries as bytes, for frames, the index and digests. All numbers are big-endian.

`ENTRY` declares the format. `pack_entry` and `unpack_entry` do the same by hand, because it is faster (decision 5).
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise, starmap

from construct import Array, Bytes, Const, Int8ub, Int16ub, Int32ub, Int64sb, Int64ub, Struct, this

from l2sync.base.time_units import SECOND
from l2sync.native.batch_loops import hash_each, inspect_small
from l2sync.native.entries_twin import BEFORE_NAME, NO_DOT

from .bounds import excess
from .chunk_lengths import MOST_CHUNK
from .entry import CHUNK_RECORD, DELETED_NAME, FILE, MOVED, TOMBSTONE, Entry, Kind, Observation
from .paths import InvalidPath, TreePath, is_ordinary, tree_path
from .rights_version import ChangedInPlace
from .version import MOST_COUNT, MOST_DOTS, VersionVector

FORMAT = 1
CODED_HEAD = struct.Struct(">BBHIIqIQQQQHHBBBHI")
"""The fields before the path in a packed entry."""
KIND_AT = 1
"""The offset of the kind in a packed entry."""
RIGHTS_AT = slice(2, 12)
"""The bytes of mode, owner and group in a packed entry."""
USER_AT, TIME_AT = slice(4, 8), slice(12, 24)
"""Those of its owner, and of its modification time."""
_DOT = struct.Struct(">QQ")
_ATTRIBUTES = struct.Struct(">2xHIIqI")
_AFTER_ATTRIBUTES = struct.Struct(">QQQQHHBBBHI")
_LENGTHS_AND_COUNTS = struct.Struct(">HHBBBHI")
_DOT_AT, _PATH_LENGTH, _COUNTS = 40, slice(56, 58), slice(61, CODED_HEAD.size)
AUTHOR_LENGTH_AT, DOT_COUNT_AT, PATH_AT = 60, 62, CODED_HEAD.size
_IN_PLACE = _DOT.pack(NO_DOT[0], NO_DOT[1] + 1)
_XATTR = struct.Struct(">HI")
_LENGTHS = struct.Struct(">32xI")
"""The length in a chunk's record, without the hash."""
NAMESPACES = (b"user.", b"trusted.", b"security.", b"system.posix_acl_access", b"system.posix_acl_default")
"""The names of an entry's extended attributes have to begin with one of these."""

ENTRY = Struct(
    "format" / Const(FORMAT, Int8ub),
    "kind" / Int8ub,
    "mode" / Int16ub,
    "uid" / Int32ub,
    "gid" / Int32ub,
    "mtime" / Int64sb,
    "mtime_ns" / Int32ub,
    "size" / Int64ub,
    "rdev" / Int64ub,
    "dot_replica" / Int64ub,
    "dot_counter" / Int64ub,
    "path_length" / Int16ub,
    "target_length" / Int16ub,
    "author_length" / Int8ub,
    "link_group_length" / Int8ub,
    "version_count" / Int8ub,
    "xattr_count" / Int16ub,
    "chunk_count" / Int32ub,
    "path" / Bytes(this.path_length),
    "target" / Bytes(this.target_length),
    "author" / Bytes(this.author_length),
    "link_group" / Bytes(this.link_group_length),
    "version" / Array(this.version_count, Struct("replica" / Int64ub, "counter" / Int64ub)),
    "xattrs"
    / Array(
        this.xattr_count,
        Struct(
            "name_length" / Int16ub,
            "value_length" / Int32ub,
            "name" / Bytes(this.name_length),
            "value" / Bytes(this.value_length),
        ),
    ),
    "chunks" / Array(this.chunk_count, Struct("hash" / Bytes(32), "length" / Int32ub)),
)
"""The declaration of a packed entry. Tests compare `pack_entry` and `unpack_entry` with it."""


_KINDS = {int(kind): kind for kind in Kind}


class MalformedEntry(ValueError):
    """Bytes that are no entry, or an entry with invalid values."""


def pack_entry(entry: Entry) -> bytes:
    """Pack an entry.

    Raises MalformedEntry if a value doesn't fit its field. Use `fault` to check whether it can be unpacked again.
    """
    seconds, ns = divmod(entry.mtime_ns, SECOND)
    dots = entry.version.dots
    try:
        author = entry.author.encode()
        if dots == (entry.dot,) and not (entry.xattrs or entry.target or entry.link_group):  # the same, but faster
            head = CODED_HEAD.pack(
                FORMAT, entry.kind, entry.mode, entry.uid, entry.gid, seconds, ns, entry.size, entry.rdev, *entry.dot,
                len(entry.path), 0, len(author), 0, 1, 0, len(entry.chunks) // CHUNK_RECORD,
            )  # fmt: skip
            return b"".join((head, entry.path, author, _DOT.pack(*entry.dot), entry.chunks))
        parts = [
            CODED_HEAD.pack(
                FORMAT,
                entry.kind,
                entry.mode,
                entry.uid,
                entry.gid,
                seconds,
                ns,
                entry.size,
                entry.rdev,
                *entry.dot,
                len(entry.path),
                len(entry.target),
                len(author),
                len(entry.link_group),
                len(dots),
                len(entry.xattrs),
                len(entry.chunks) // CHUNK_RECORD,
            ),
            entry.path,
            entry.target,
            author,
            entry.link_group,
        ]
        parts += [_DOT.pack(*dot) for dot in dots]
        for attribute, value in entry.xattrs:
            parts += (_XATTR.pack(len(attribute), len(value)), attribute, value)
    except (struct.error, UnicodeError) as error:
        raise MalformedEntry(f"an entry that cannot be packed: {error}") from error
    parts.append(entry.chunks)
    return b"".join(parts)


def pack_scanned(file: Observation) -> bytes:
    """Pack a regular file without extended attributes or hard links as a scan's loop does. Raises MalformedEntry."""
    attributes = file.mode, file.uid, file.gid, *divmod(file.mtime_ns, SECOND)
    lengths = len(file.path), 0, 0, 0, 1, 0, len(file.chunks) // CHUNK_RECORD
    try:
        head = CODED_HEAD.pack(FORMAT, FILE, *attributes, file.size, 0, *NO_DOT, *lengths)
    except struct.error as error:
        raise MalformedEntry(f"an entry that cannot be packed: {error}") from error
    return head + file.path + _DOT.pack(*NO_DOT) + file.chunks


def unpack_scanned(packed: bytes) -> Observation:
    """The reverse of `pack_scanned`, and of `as_changed_in_place`."""
    _, _, mode, uid, gid, seconds, ns, size, _, _, _, length, *_ = CODED_HEAD.unpack_from(packed)
    form = ChangedInPlace if has_in_place_mark(packed) else Observation
    path, chunks = TreePath(packed[CODED_HEAD.size : (end := CODED_HEAD.size + length)]), packed[end + _DOT.size :]
    return form(path, FILE, mode, uid, gid, seconds * SECOND + ns, size, b"", 0, (), b"", chunks)


def as_changed_in_place(scanned: bytes) -> bytes:
    """A scanned file with the mark for `ChangedInPlace`. That is another counter in its vector, which is never used."""
    at = CODED_HEAD.size + int.from_bytes(scanned[_PATH_LENGTH])
    return scanned[:at] + _IN_PLACE + scanned[at + _DOT.size :]


def has_in_place_mark(scanned: bytes) -> bool:
    """Whether a scanned file is a result of `as_changed_in_place`."""
    return scanned.startswith(_IN_PLACE, CODED_HEAD.size + int.from_bytes(scanned[_PATH_LENGTH]))


def with_dots(
    scanned: Iterable[bytes], paths: Iterable[bytes], replica: int, counters: Iterable[int], author: str
) -> list[bytes]:
    """Make packed entries of scanned files, each with only its dot as its version. Raises MalformedEntry."""
    try:
        by, head = author.encode(), CODED_HEAD.size
        lengths, dots = struct.pack(">HB", 0, len(by)), [_DOT.pack(replica, counter) for counter in counters]
    except (struct.error, UnicodeError) as error:
        raise MalformedEntry(f"an entry that cannot be packed: {error}") from error
    return [
        b"".join((
            file[:_DOT_AT], dot, file[_PATH_LENGTH], lengths, file[_COUNTS], path, by, dot,
            file[head + len(path) + _DOT.size :],
        ))
        for file, path, dot in zip(scanned, paths, dots, strict=True)
    ]  # fmt: skip


def pack_moved(
    files: Iterable[bytes],
    chunk_lists: Iterable[bytes],
    paths: Iterable[bytes],
    replica: int,
    counters: Iterable[int],
    author: str,
) -> list[bytes]:
    """Pack small files at other paths, each with only its new dot as its version. Raises MalformedEntry."""
    try:
        by, lengths, dots = author.encode(), _LENGTHS_AND_COUNTS.pack, [_DOT.pack(replica, one) for one in counters]
        return [
            b"".join(
                (file[:_DOT_AT], dot, lengths(len(path), 0, len(by), 0, 1, 0, chunks != b""), path, by, dot, chunks)
            )
            for file, chunks, path, dot in zip(files, chunk_lists, paths, dots, strict=True)
        ]
    except (struct.error, UnicodeError) as error:
        raise MalformedEntry(f"an entry that cannot be packed: {error}") from error


def is_made_of(packed: bytes, chunks: bytes, scanned: bytes) -> bool:
    """Whether a packed plain entry with this chunk list shows a scanned file at its path."""
    return packed[:_DOT_AT] == scanned[:_DOT_AT] and scanned.endswith(chunks)


def pack_deletions(
    files: Sequence[bytes], replica: int, counters: Iterable[int], author: str, wall: int
) -> list[bytes]:
    """Pack the tombstones of packed small files as `to_entry` makes them, each with only its dot as its version.

    ``wall``: the time of the deletion (s since 1970), with `MOVED` for a move. Raises MalformedEntry.
    """
    paths, sizes, chunks, _ = inspect_small(files)
    if is_named := not wall & MOVED:
        digests = hash_each([b"%d %d 0 0 %b" % (FILE, size, one) for size, one in zip(sizes, chunks, strict=True)])
    names = [BEFORE_NAME + digest[:DELETED_NAME] for digest in digests] if is_named else [b""] * len(files)
    start, rest, dot = bytes((FORMAT, TOMBSTONE)), _AFTER_ATTRIBUTES.pack, _DOT.pack
    try:
        by = author.encode()
        return [
            start + file[len(start) : _ATTRIBUTES.size]
            + rest(wall, 0, replica, counter, len(path), 0, len(by), 0, 1, is_named, 0)
            + path + by + dot(replica, counter) + name
            for file, path, name, counter in zip(files, paths, names, counters, strict=True)
        ]  # fmt: skip
    except (struct.error, UnicodeError) as error:
        raise MalformedEntry(f"an entry that cannot be packed: {error}") from error


def is_moved_away(tombstone: bytes) -> bool:
    """`Entry.moved`, for a packed tombstone."""
    return bool(int.from_bytes(tombstone[_ATTRIBUTES.size : _ATTRIBUTES.size + 8]) & MOVED)


def packed_dot(packed: bytes) -> tuple[int, int]:
    """The dot of a packed entry."""
    return _DOT.unpack_from(packed, _DOT_AT)


def packed_version(packed: bytes, chunks: bytes) -> Iterator[tuple[int, int]]:
    """The dots in the version of a packed small file that has this chunk list, or of a plain deletion."""
    end = len(packed) - (len(chunks) if packed[KIND_AT] else len(BEFORE_NAME) + DELETED_NAME)
    return _DOT.iter_unpack(packed[end - _DOT.size * packed[DOT_COUNT_AT] : end])


def with_version(packed: bytes, chunks: bytes, dots: Mapping[int, int]) -> bytes:
    """A packed small file that has this chunk list, with another version vector."""
    start = len(packed) - len(chunks) - _DOT.size * packed[DOT_COUNT_AT]
    vector = starmap(_DOT.pack, sorted(dots.items()))
    return b"".join((packed[:DOT_COUNT_AT], bytes((len(dots),)), packed[DOT_COUNT_AT + 1 : start], *vector, chunks))


def packed_attributes(packed: bytes) -> tuple[int, int, int, int]:
    """The mode, user, group and modification time (ns) of a packed entry."""
    mode, uid, gid, seconds, ns = _ATTRIBUTES.unpack_from(packed)
    return mode, uid, gid, seconds * SECOND + ns


def unpack_entry(data: bytes, offset: int = 0, sound: bool = False) -> tuple[Entry, int]:
    """Unpack the entry at ``offset``; returns it and the offset of its end. ``sound``: it was checked before.

    Raises MalformedEntry if it is malformed, or exceeds a limit.
    """
    try:
        entry, end = _unpack(data, offset)
        if not sound:
            _check(entry)
    except MalformedEntry:
        raise
    except (struct.error, ValueError) as error:
        raise MalformedEntry(f"no entry: {error}") from error
    return entry, end


def _unpack(data: bytes, offset: int) -> tuple[Entry, int]:
    (
        version, kind, mode, uid, gid, seconds, ns, size, rdev, replica, counter,
        path_len, target_len, author_len, group_len, dots, xattrs, chunks,
    ) = CODED_HEAD.unpack_from(data, offset)  # fmt: skip
    if version != FORMAT or ns >= SECOND or kind not in _KINDS:
        raise MalformedEntry("an entry of another format, or with a field beyond its bounds")
    at = offset + CODED_HEAD.size
    path = data[at : (at := at + path_len)]
    target = data[at : (at := at + target_len)]
    author = data[at : (at := at + author_len)].decode()
    group = data[at : (at := at + group_len)]
    version_end = at + dots * _DOT.size
    vector = (_DOT.unpack_from(data, at),) if dots == 1 else tuple(_DOT.iter_unpack(data[at:version_end]))
    at = version_end
    if len(vector) != dots or (dots > 1 and any(a > b for a, b in pairwise(vector))):
        raise MalformedEntry("a version vector that is cut off or not in order")
    attributes = []
    for _ in range(xattrs) if xattrs else ():
        name_len, value_len = _XATTR.unpack_from(data, at)
        at += _XATTR.size
        attributes.append((data[at : at + name_len], data[at + name_len : at + name_len + value_len]))
        at += name_len + value_len
    packed = data[at : (at := at + chunks * CHUNK_RECORD)]
    if at > len(data):
        raise MalformedEntry("an entry that is cut off")
    entry = Entry(
        TreePath(path), _KINDS[kind], mode, uid, gid, seconds * SECOND + ns, size, target, rdev, tuple(attributes),
        group, packed, VersionVector(vector), author, (replica, counter),
    )  # fmt: skip
    return entry, at


def unfit(seen: Observation) -> str | None:
    """The reason why an observation can't become an entry; None if it can."""
    if _is_small_file(seen):
        return None
    if (reason := excess(seen)) is not None:
        return reason
    try:
        _check_look(seen)
    except MalformedEntry as error:
        return str(error)
    return None


def fault(entry: Entry) -> str | None:
    """The reason why `unpack_entry` would refuse this entry; None if it wouldn't. Call it before an entry is stored."""
    try:
        _check(entry)
    except MalformedEntry as error:
        return str(error)
    return None


def _check(entry: Entry) -> None:
    """Check an entry completely. Raises MalformedEntry."""
    if not _is_small_file(entry):
        if (reason := excess(entry)) is not None:
            raise MalformedEntry(f"an entry beyond its bounds: {reason}")
        _check_look(entry)
    if entry.version.dots != (entry.dot,) or not 0 < entry.dot[1] <= MOST_COUNT:
        _check_version(entry)


def _is_small_file(seen: Observation) -> bool:
    """A quick test that most files of one chunk pass. What passes it is within its bounds, and passes `_check_look`."""
    return (
        seen.kind is FILE
        and 0 < seen.size <= MOST_CHUNK
        and seen.chunks[32:] == seen.size.to_bytes(4, "big")
        and 0 <= seen.mode <= 0o7777
        and not (seen.target or seen.rdev or seen.xattrs)
        and is_ordinary(seen.path)
    )


def _check_look(entry: Observation) -> None:
    try:
        tree_path(entry.path)
    except InvalidPath as error:
        raise MalformedEntry(f"no entry: {error}") from error
    if not 0 <= entry.mode <= 0o7777:
        raise MalformedEntry("a mode of more than twelve bits")
    if _content_length(entry.chunks) != (entry.size if entry.kind is Kind.FILE else 0):
        raise MalformedEntry("chunks that do not add up to the size")
    if entry.kind not in (Kind.FILE, Kind.TOMBSTONE, Kind.DIR) and entry.size:
        raise MalformedEntry("a size where no content is")
    if (entry.kind is Kind.LINK) != bool(entry.target) or b"\0" in entry.target:
        raise MalformedEntry("a link without a target, or a target without a link")
    if entry.rdev and entry.kind not in (Kind.CHAR, Kind.BLOCK):
        raise MalformedEntry("a device number of no device")
    if entry.xattrs:
        _check_xattrs(entry)
    if not entry.path and (entry.kind is not Kind.DIR or entry.size):
        raise MalformedEntry("a root that is no directory")


def _check_version(entry: Entry) -> None:
    dots = entry.version.dots
    for _, count in dots:
        if not 0 < count <= MOST_COUNT:
            raise MalformedEntry("a count of writes that nobody gets to")
    if len(dots) > 1 and any(a[0] == b[0] for a, b in pairwise(dots)):
        raise MalformedEntry("a version that counts a writer twice")
    full = len(dots) >= MOST_DOTS
    nobodys = entry.dot == (0, 0) and not dots
    unseen = not entry.dot[1] or (entry.version.counter(entry.dot[0]) < entry.dot[1] and not full)
    if unseen and not nobodys:
        raise MalformedEntry("a version that has not seen its own last write")


def _content_length(chunks: bytes) -> int:
    if not chunks:
        return 0
    lengths = _LENGTHS.iter_unpack(chunks) if len(chunks) > CHUNK_RECORD else (_LENGTHS.unpack(chunks),)
    total = 0
    for (length,) in lengths:
        if not 0 < length <= MOST_CHUNK:
            raise MalformedEntry("a chunk that is empty, or longer than any")
        total += length
    return total


def _check_xattrs(entry: Observation) -> None:
    """Check that the names are sorted, and in the allowed namespaces."""
    if any(a[0] >= b[0] for a, b in pairwise(entry.xattrs)):
        raise MalformedEntry("extended attributes out of order")
    if any(not name.startswith(NAMESPACES) or b"\0" in name for name, _ in entry.xattrs):
        raise MalformedEntry("an extended attribute that nobody keeps")
