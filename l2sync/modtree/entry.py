"""Entries: what is at a path, and in which version."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from itertools import groupby
from typing import NamedTuple, TypeAlias

import msgspec
from blake3 import blake3

from .acl import ACCESS_ACL, acl_entries, with_entries
from .chunk_lengths import SHORTEST_CHUNK, equal_lengths, fresh_length
from .paths import TreePath
from .version import VersionVector

_HASH = 32
CHUNK_RECORD = _HASH + 4
_NOTHING = VersionVector()
_FOUND = "?"
_MOST_AUTHOR = 255
MOVED = 1 << 40
"""A flag in the size of a tombstone, beside the time: the path was moved, and its content isn't lost (decision 83)."""
POINTER_STRIDE = 256
"""The counter of a write is a multiple of this if the write is a pointer, and only then (decision 121).

Earlier releases keep such a counter as any other. One in so many of their own writes passes for a pointer, which can
only delay it.
"""
_RECORD = struct.Struct(">32sI")
CONTENT_NAME = b"user.l2sync.content"
"""An extended attribute that exists only in entries, never on files: see `with_name` and `deleted_content`."""
DELETED_NAME = 16
"""The length of the name in a tombstone (bytes): the start of the deleted file's `Observation.data`."""
_UNNAMED = bytes(DELETED_NAME)
OWNER_NAMES = b"trusted.l2sync.owners"
"""Another attribute that exists only in entries: the names of their users and groups. See `owner_names`."""
_OF_LIST = 16
"""The length of the digest at its start (bytes), which names the list of chunks that it belongs to."""


class Kind(IntEnum):
    """The kind of a path."""

    TOMBSTONE = 0
    FILE = 1
    DIR = 2
    LINK = 3
    FIFO = 4
    CHAR = 5
    BLOCK = 6
    SOCKET = 7


TOMBSTONE, FILE, DIR, LINK = Kind.TOMBSTONE, Kind.FILE, Kind.DIR, Kind.LINK
"""For code that runs for each entry: looking up a member of an enumeration takes as long as a function call."""


class Chunk(NamedTuple):
    """A chunk of a file's content: its BLAKE3-256 hash, and its length in bytes."""

    hash: bytes
    length: int


def pack_chunks(chunks: list[Chunk]) -> bytes:
    """Pack chunks as the records in an entry: hash (32 bytes), length (u32)."""
    return b"".join(chunk.hash + chunk.length.to_bytes(4, "big") for chunk in chunks)


def unpack_chunks(packed: bytes) -> list[Chunk]:
    """The reverse of `pack_chunks`."""
    return list(map(Chunk._make, _RECORD.iter_unpack(packed)))


Xattrs: TypeAlias = tuple[tuple[bytes, bytes], ...]


class Observation(msgspec.Struct, frozen=True):
    """What a scan found at a path. A tombstone means that nothing is there.

    Times are in ns since the epoch, sizes in bytes. ``mode`` has the twelve permission bits, ``chunks`` packed records.
    The ``size`` of a tombstone is the time of the deletion (s since 1970), with the flag `MOVED` for a move. The size
    of a lingering directory is that of its tombstone plus 1.
    """

    path: TreePath
    kind: Kind
    mode: int = 0
    uid: int = 0
    gid: int = 0
    mtime_ns: int = 0
    size: int = 0
    target: bytes = b""
    rdev: int = 0
    xattrs: Xattrs = ()
    link_group: bytes = b""
    chunks: bytes = b""

    def chunk_list(self) -> list[Chunk]:
        """The chunks of the content, in order."""
        return unpack_chunks(self.chunks)

    def chunk_runs(self) -> Iterator[tuple[Chunk, int]]:
        """The chunks in order, each with the number of its repetitions: a hole is thousands of equal chunks."""
        for record, alike in groupby(_RECORD.iter_unpack(self.chunks)):
            yield Chunk._make(record), sum(1 for _ in alike)

    @property
    def only_hash(self) -> bytes | None:
        """The hash of content with exactly one chunk, which is the usual case; else None. It builds no list."""
        return self.chunks[:_HASH] if len(self.chunks) == CHUNK_RECORD else None

    @property
    def deleted(self) -> bool:
        """Whether this is a tombstone."""
        return self.kind is TOMBSTONE

    @property
    def attributes(self) -> Xattrs:
        """The extended attributes without `CONTENT_NAME`, which isn't stored on files."""
        return self.xattrs and tuple(one for one in self.xattrs if one[0] != CONTENT_NAME)

    @property
    def content(self) -> bytes:
        """A hash (32 bytes) of the content without the attributes. For a file it depends on how the content is cut."""
        head = b"%d %d %d %d " % (self.kind, self.size, self.rdev, len(self.target))
        return blake3(head + self.target + self.chunks).digest()

    @property
    def data(self) -> bytes:
        """A hash (32 bytes) of the content that doesn't depend on how it is cut into chunks (decision 88)."""
        told = next((value for name, value in self.xattrs if name == CONTENT_NAME), b"")
        # Older agents have set the attribute on files, where it may outlive the content that it names.
        fits = len(told) == _OF_LIST + _HASH and told[:_OF_LIST] == _digest(self.chunks)
        return told[_OF_LIST:] if fits else self.content

    def same_content(self, other: Observation) -> bool:
        """Whether both have the same content: bytes, link target or device."""
        return (
            self.kind is other.kind
            and (self.size == other.size or self.kind is Kind.DIR)
            and self.target == other.target
            and self.rdev == other.rdev
            # only an attribute can say that other chunks make up the same bytes
            and (self.chunks == other.chunks or (bool(self.xattrs or other.xattrs) and self.data == other.data))
        )

    def look(self) -> tuple[object, ...]:
        """Everything that is visible on disk, without the version. If two are equal, nothing has to be written."""
        return (
            self.kind,
            self.mode,
            self.uid,
            self.gid,
            self.mtime_ns,
            0 if self.kind is DIR else self.size,
            self.target,
            self.rdev,
            self.attributes,
            self.link_group,
            self.data if self.kind is FILE and self.size > SHORTEST_CHUNK else self.chunks,
        )


class Entry(Observation, frozen=True, dict=True):
    """An observation with its version: who wrote it (``author``, ``dot``), and which writes it includes.

    Its ``__dict__``, which comparisons ignore, is for `OwnerMap`.
    """

    version: VersionVector = _NOTHING
    author: str = ""
    dot: tuple[int, int] = (0, 0)

    @property
    def deleted_at(self) -> int | None:
        """The time of the deletion (s since 1970, by that host's clock); None if it is alive, or the time unknown."""
        return self.size & ~MOVED or None if self.deleted else None

    @property
    def moved(self) -> bool:
        """Whether the path was deleted by a move to another path in the tree."""
        return self.deleted and bool(self.size & MOVED)

    @property
    def is_pointer(self) -> bool:
        """Whether this is a symbolic link or a part of a rename, which becomes visible only after all older changes."""
        if self.kind is LINK or (self.kind is TOMBSTONE and self.size & MOVED):
            return True
        return self.dot[1] % POINTER_STRIDE == 0 and self.dot[1] > 0

    @property
    def found(self) -> bool:
        """Whether the version was only found, and its writer is unknown (decision 72).

        A node finds files when it joins a tree in which other nodes already have content.
        """
        return self.author.startswith(_FOUND)

    @property
    def host(self) -> str:
        """The name of the node that wrote or found the version."""
        return host_of(self.author)

    @property
    def lingers(self) -> bool:
        """Whether this is a deleted directory that remains while something in it is alive (decision 63)."""
        return self.kind is DIR and self.size > 0

    def same_state(self, other: Observation) -> bool:
        """Whether both are equal on disk."""
        return self.look() == other.look()


def with_name(seen: Observation, usual: bytes) -> Observation:
    """Add the attribute `CONTENT_NAME` to a file whose chunks depend on its history.

    The attribute makes `Observation.data` equal to that of a fresh copy. ``usual``: the chunks of such a copy.
    """
    name = msgspec.structs.replace(seen, chunks=usual).content
    value = _digest(seen.chunks) + name
    return msgspec.structs.replace(seen, xattrs=tuple(sorted((*seen.attributes, (CONTENT_NAME, value)))))


def _digest(chunks: bytes) -> bytes:
    return blake3(chunks).digest(length=_OF_LIST)


def to_entry(seen: Observation, old: Entry | None, replica: int, counter: int, author: str) -> Entry:
    """Make the new version of a path from an observation and its ``old`` entry.

    A tombstone keeps the attributes of the old entry, so that a deleted directory can be restored as it was.
    """
    mode, uid, gid, mtime, xattrs = seen.mode, seen.uid, seen.gid, seen.mtime_ns, seen.xattrs
    if old is not None and seen.deleted:
        mode, uid, gid, mtime = tombstone_mode(old), old.uid, old.gid, old.mtime_ns
        # A move loses no content, so its tombstone needn't name any.
        xattrs = owner_xattrs(old) if seen.size & MOVED and old.kind in (FILE, LINK) else tombstone_xattrs(old)
    return Entry(
        path=seen.path,
        kind=seen.kind,
        mode=mode,
        uid=uid,
        gid=gid,
        mtime_ns=mtime,
        size=seen.size,
        target=seen.target,
        rdev=seen.rdev,
        xattrs=xattrs,
        link_group=seen.link_group,
        chunks=seen.chunks,
        version=VersionVector(((replica, counter),)) if old is None else old.version.advance(replica, counter),
        author=author,
        dot=(replica, counter),
    )


def tombstone_mode(old: Observation) -> int:
    """The mode that a path's tombstone keeps. That of a link would let all users write to a lingering directory."""
    return 0o755 if old.kind is LINK else old.mode


def tombstone_xattrs(old: Observation) -> Xattrs:
    """The attributes that a path's tombstone keeps, since it may turn into a directory.

    These are all of a directory: without its access list, the mode could allow too much. Else only the owners' names,
    the name of the content, and the digest of the list.
    """
    if old.kind is DIR or old.kind is TOMBSTONE:
        return old.xattrs
    name = old.data[:DELETED_NAME] if old.kind is not FILE or _has_portable_hash(old) else _UNNAMED
    return (*owner_xattrs(old), (CONTENT_NAME, name + _acl_digest(old)))


def _acl_digest(file: Observation) -> bytes:
    """Empty without an access control list. The order of its entries depends on a host's ids, and doesn't count."""
    if not file.xattrs or (acl := dict(file.xattrs).get(ACCESS_ACL)) is None:
        return b""
    return _digest(with_entries(acl, sorted(acl_entries(acl))))


def _has_portable_hash(file: Observation) -> bool:
    """Whether the bytes alone yield a file's `Observation.data`. One that changed while it was read may lack a name."""
    if len(file.chunks) <= CHUNK_RECORD and file.size <= SHORTEST_CHUNK:
        return True
    lengths = [length for _, length in _RECORD.iter_unpack(file.chunks)]
    return lengths == equal_lengths(file.size, fresh_length(file.size)) or file.data != file.content


def deleted_content(tombstone: Observation) -> bytes | None:
    """The start of the `Observation.data` of what a deletion took.

    None for a directory, a move, a file without a portable hash, and the deletions of 0.2.0.
    """
    name = dict(tombstone.xattrs).get(CONTENT_NAME, _UNNAMED)[:DELETED_NAME]
    return None if name == _UNNAMED else name


def had_other_acl(tombstone: Observation, file: Observation) -> bool:
    """Whether a deletion is known to have taken a file with another ACL. Both have the portable form."""
    value = dict(tombstone.xattrs).get(CONTENT_NAME)
    return value is not None and value[DELETED_NAME:] != _acl_digest(file)


def owner_xattrs(entry: Observation) -> Xattrs:
    """The attribute `OWNER_NAMES` alone, if the entry has it. It has to go wherever the entry's uid and gid go."""
    return entry.xattrs and tuple(one for one in entry.xattrs if one[0] == OWNER_NAMES)


def only_time(one: Observation, other: Observation) -> bool:
    """Whether both look the same, or are directories of which only the time differs. Changes inside do that."""
    if one.kind is other.kind is Kind.DIR:
        return (one.mode, one.uid, one.gid, one.attributes) == (other.mode, other.uid, other.gid, other.attributes)
    return one.look() == other.look()


def looks_new(old: Entry | None, entry: Entry) -> bool:
    """Whether users see that an entry replaced the ``old`` one."""
    if old is None or old.deleted:
        return entry.kind is not TOMBSTONE
    # Nearly all changes of a file change its time, and that is quicker to see.
    return (old.mtime_ns != entry.mtime_ns and entry.kind is not Kind.DIR) or not only_time(old, entry)


def host_of(author: str) -> str:
    """The name of the node in an entry's ``author``."""
    return author.removeprefix(_FOUND)


def finder(name: str) -> str:
    """The ``author`` of versions that this node has found, and whose writer is unknown."""
    return (_FOUND + name.removeprefix(_FOUND)).encode()[:_MOST_AUTHOR].decode(errors="ignore")


def lingering(tombstone: Entry) -> Entry:
    """Turn a tombstone into the directory that remains while something below it is alive. The version stays the same.

    If the path was a file, users who may read it may also enter the directory.
    """
    mode = tombstone.mode if tombstone.mode & 0o100 else tombstone.mode | (tombstone.mode & 0o444) >> 2 | 0o100
    return msgspec.structs.replace(tombstone, kind=Kind.DIR, mode=mode, size=tombstone.size + 1)


def as_written(entry: Entry) -> Entry:
    """The entry as its author wrote it: for a lingering directory the tombstone, for any other entry itself."""
    if entry.kind is DIR and entry.lingers:
        return msgspec.structs.replace(entry, kind=TOMBSTONE, size=entry.size - 1)
    return entry


def may_follow(entry: Entry, known: Entry) -> bool:
    """Whether an entry may replace the known one.

    It may if its version includes the known one. With equal versions, it may only turn a tombstone into a lingering
    directory, or back.
    """
    if known.version == entry.version:
        return known.lingers != entry.lingers
    return entry.version.covers(known.version)
