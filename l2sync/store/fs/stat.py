"""Reads the result of stat: a path's kind and signature, and whether it matches an entry."""

from __future__ import annotations

import os
import stat
import struct
from operator import attrgetter
from typing import Protocol, TypeAlias

from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, Kind, Observation, TreePath

from .timestamp_range import TimestampRange
from .xattrs import Attributes, Xattrs, access_list

Owned: TypeAlias = tuple[int, int, int, int, int]
"""Device, inode, mode, user and group of a directory."""
_SIGNATURE = struct.Struct(">QQqIqIIII")
_WITHOUT_CTIME = struct.Struct(">QQqI12xIII")
_CTIME = slice(28, 40)
_RACY_BYTE = 36
_RACY_BIT = 0x80
"""The flag of a racy signature: the top bit of the ctime's nanoseconds, which no status has."""
_CHANGING = attrgetter("st_size", "st_mtime_ns", "st_ctime_ns", "st_mode", "st_uid", "st_gid")
_KINDS = {
    stat.S_IFREG: Kind.FILE,
    stat.S_IFDIR: Kind.DIR,
    stat.S_IFLNK: Kind.LINK,
    stat.S_IFIFO: Kind.FIFO,
    stat.S_IFCHR: Kind.CHAR,
    stat.S_IFBLK: Kind.BLOCK,
}
_TYPE_BITS = tuple(next((bits for bits, one in _KINDS.items() if one is kind), 0) for kind in Kind)
"""Type bits of a mode, by kind. It is a tuple because hashing a member of an enumeration takes long."""
DEVICES = (Kind.CHAR, Kind.BLOCK)
SPECIAL = (*DEVICES, Kind.FIFO)
"""Kinds that are only kept in sync if a tree's options say so.

Sockets never are: they mean nothing without their process.
"""


class Shows(Protocol):
    """What a file system shows of the attributes that a file was given."""

    @property
    def xattrs(self) -> Xattrs: ...

    @property
    def times(self) -> TimestampRange: ...


def kind_of(status: os.stat_result, special: bool = True) -> Kind | None:
    """The kind of a file; None for sockets, and for FIFOs and devices unless ``special``."""
    kind = _KINDS.get(stat.S_IFMT(status.st_mode))
    return None if not special and kind in SPECIAL else kind


def is_regular(status: os.stat_result) -> bool:
    """Whether the status is that of a regular file."""
    return stat.S_ISREG(status.st_mode)


def signature(status: os.stat_result) -> bytes:
    """A file's signature: inode, size, mtime, ctime, mode and owner. It changes whenever the file does.

    The device number is left out, since it changes from boot to boot. A directory has 0 as its inode, and its
    inode number as its size; the ctime shows changes of extended attributes.
    """
    directory, mtime, ctime = stat.S_ISDIR(status.st_mode), status.st_mtime_ns, status.st_ctime_ns
    return _SIGNATURE.pack(
        0 if directory else status.st_ino,
        status.st_ino if directory else status.st_size,
        mtime // SECOND,  # 64 bits of ns would end in the year 2262
        mtime % SECOND,
        ctime // SECOND,
        ctime % SECOND,
        status.st_mode,
        status.st_uid,
        status.st_gid,
    )


def as_racy(signed: bytes) -> bytes:
    """A signature with the flag for racy: see `timestamp_granularity`. It equals that of no status."""
    return signed[:_RACY_BYTE] + bytes([signed[_RACY_BYTE] | _RACY_BIT]) + signed[_RACY_BYTE + 1 :]


def outdated_signature(entry: Observation, status: os.stat_result) -> bytes:
    """A racy signature for a file that a user has changed since it held the entry. It still names the inode."""
    times = (*divmod(entry.mtime_ns, SECOND), *divmod(status.st_ctime_ns, SECOND))
    mode = _TYPE_BITS[entry.kind] | entry.mode
    return as_racy(_SIGNATURE.pack(status.st_ino, entry.size, *times, mode, entry.uid, entry.gid))


def is_racy(signed: bytes) -> bool:
    """Whether a signature that is not empty has the flag of `as_racy`."""
    return bool(signed[_RACY_BYTE] & _RACY_BIT)


def has_attributes(signed: bytes, inode: int, size: int, attributes: tuple[int, int, int, int]) -> bool:
    """Whether a signature is that of a regular file with this inode and size; mode, user, group and mtime (ns)."""
    mode, uid, gid, mtime_ns = attributes
    wanted = (inode, size, mtime_ns // SECOND, mtime_ns % SECOND, stat.S_IFREG | mode, uid, gid)
    return bool(signed) and _WITHOUT_CTIME.unpack(signed) == wanted


def same_signature(one: os.stat_result, other: os.stat_result) -> bool:
    """Whether two states of one open regular file have the same signature."""
    return _CHANGING(one) == _CHANGING(other)


def without_ctime(signed: bytes) -> bytes:
    """A signature without the ctime: it doesn't change if a hard link is added or removed."""
    return signed[: _CTIME.start] + signed[_CTIME.stop :]


def signed_mtime(signed: bytes) -> int | None:
    """The modification time in a signature, in ns; None if the signature is empty."""
    if not signed:
        return None
    seconds, ns = _SIGNATURE.unpack(signed)[2:4]
    return int(seconds) * SECOND + int(ns)


def signed_ctime(signed: bytes) -> int | None:
    """The ctime in a signature, in ns; None if the signature is empty."""
    if not signed:
        return None
    seconds, ns = _SIGNATURE.unpack(signed)[4:6]
    return int(seconds) * SECOND + (int(ns) & ~(_RACY_BIT << 24))


def signed_inode(signed: bytes) -> int:
    """The inode in a signature; 0 for a directory or an empty signature."""
    return int.from_bytes(signed[:8], "big")


def signed_size(signed: bytes) -> int:
    """The size in a signature; 0 for a directory or an empty signature."""
    return int.from_bytes(signed[8:16], "big") if signed_inode(signed) else 0


def signed_identity(signed: bytes) -> int:
    """The inode number in a signature, also of a directory; 0 if it is unknown, as for a directory until 0.3.0."""
    return signed_inode(signed) or int.from_bytes(signed[8:16], "big")


def signed_mode(signed: bytes) -> int:
    """The mode in a signature, with the file type; 0 if the signature is empty."""
    return int.from_bytes(signed[40:44], "big")


def signed_owner(signed: bytes) -> tuple[int, int, int] | None:
    """Mode, user and group in a signature; None if the signature is empty."""
    if not signed:
        return None
    mode, uid, gid = _SIGNATURE.unpack(signed)[6:]
    return stat.S_IMODE(mode), int(uid), int(gid)


def owned(status: os.stat_result) -> Owned:
    """What identifies a directory, and says who may enter it. It must not change between its stat and its listing."""
    return status.st_dev, status.st_ino, status.st_mode, status.st_uid, status.st_gid


def owner_of(status: os.stat_result) -> tuple[int, int, int]:
    """Mode, user and group of a status."""
    return stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid


def same_attributes(entry: Observation, status: os.stat_result, system: Shows) -> bool:
    """Whether a status has the entry's kind, mode, owner, time, and size or device number, as the file system shows
    them.

    Raises OSError.
    """
    entry = system.xattrs.shown(entry)
    return (
        status.st_mode == _TYPE_BITS[entry.kind] | entry.mode
        and status.st_uid == entry.uid
        and status.st_gid == entry.gid
        and (entry.kind is not Kind.FILE or status.st_size == entry.size)
        and (entry.kind not in DEVICES or status.st_rdev == entry.rdev)
        and system.times.same(entry.mtime_ns, status.st_mtime_ns)
    )


def lets_in_others(before: Observation, seen: Observation) -> bool:
    """Whether a directory's owner, mode or access list may now let in somebody whom it didn't let in before."""
    if seen.mode & ~before.mode & 0o777 or (seen.uid, seen.gid) != (before.uid, before.gid):
        return True
    return access_list(seen) != access_list(before)


def same_content(entry: Entry, other: Entry | None) -> bool:
    """Whether both are regular files with the same content."""
    return other is not None and entry.kind is Kind.FILE and entry.same_content(other)


def observation(
    path: TreePath, status: os.stat_result, target: bytes = b"", chunks: bytes = b"", xattrs: Attributes = ()
) -> Observation:
    """Make an observation from a status and what was read. Raises ValueError for kinds that are never kept in sync."""
    if (kind := kind_of(status)) is None:
        raise ValueError("a file type that is not synced")
    return Observation(
        path=path,
        kind=kind,
        mode=stat.S_IMODE(status.st_mode),
        uid=status.st_uid,
        gid=status.st_gid,
        mtime_ns=status.st_mtime_ns,
        size=status.st_size if kind is Kind.FILE else 0,
        target=target,
        rdev=status.st_rdev if kind in DEVICES else 0,
        xattrs=xattrs,
        chunks=chunks,
    )
