"""What protected each kept version: the permissions of the directories above it, in ``.l2sync/ancestors/``.

A record is a file, named by a hash of the version's path and ID. It is written before the version gets its name, and
removed after it. Equal records are hard links of one file. A missing or damaged record counts as unknown (decision
131).

Format: the byte 1; then for the root and each directory down to the version, and for a file itself, mode, uid, gid and
the lengths of its two access control lists (each a big-endian u32), followed by these lists.
"""

from __future__ import annotations

import contextlib
import os
import stat
import struct
from collections.abc import Iterable, Mapping

from blake3 import blake3

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import ROOT, Kind, TreePath, parent
from l2sync.modtree.access import Access
from l2sync.store.fs.access import read_access
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.sparse import write_all
from l2sync.store.fs.stat import owner_of
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index, Row
from l2sync.store.private_area import RECORD_AREA
from l2sync.store.staging.checked_directories import indexed_access

from .exposure import agent_only, stricter

_FORMAT = b"\x01"
_LEVEL = struct.Struct(">5I")
_CREATE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_MAX_SHARED = 64
"""Number of different records that are remembered, so that later ones can be links."""


def record_name(place: TreePath) -> bytes:
    """The name of the record of the version that lies at ``place``."""
    return blake3(place).hexdigest(16).encode()


class RecordBuilder:
    """Builds the records of one operation from the index.

    The index has the directories as they were before the operation, also after a crash in its middle, and it has the
    access control lists that this host can't store. ``former``: earlier permissions that count as well.
    """

    def __init__(self, beneath: Beneath, index: Index, former: Mapping[TreePath, Access]) -> None:
        self._former = former
        self._beneath = beneath
        self._index = index
        self._built: dict[TreePath, bytes] = {}

    def of_directory(self, path: TreePath) -> bytes:
        """The record of a directory and all above it. Raises OSError, sqlite3.Error."""
        missing = list[TreePath]()
        while path not in self._built:
            missing.append(path)
            if path == ROOT:
                break
            path = parent(path)
        record = self._built.get(path, _FORMAT)
        for level in reversed(missing):
            record = self._built[level] = record + _pack(self._access(level))
        return record

    def of_file(self, path: TreePath, status: os.stat_result, row: Row | None = None) -> bytes:
        """The record of a file or link. A file's ends with its own permissions, which a `chmod -R` may change."""
        record = self.of_directory(parent(path))
        if not stat.S_ISREG(status.st_mode):
            return record
        row = row or self._index.row(path)
        indexed = indexed_access(row) if row is not None and row.kind is Kind.FILE else None
        if indexed is not None and indexed.acl:  # the kept version may lack the list
            return record + _pack(indexed)
        return self.of_plain_file(parent(path), owner_of(status))

    def of_plain_file(self, directory: TreePath, owner: tuple[int, int, int]) -> bytes:
        """The record of a regular file with this mode, user and group, and without an access control list."""
        return self.of_directory(directory) + _pack(Access(*owner))

    def _access(self, path: TreePath) -> Access:
        row = self._index.row(path)
        if row is not None and row.kind is Kind.DIR:
            access = indexed_access(row)
            return stricter(access, self._former[path]) if path in self._former else access
        return read_access(self._beneath.fd, self._beneath.home.xattrs) if path == ROOT else agent_only()


class RecordWriter:
    """Writes the records of one tree. ``area`` is always a descriptor of `RECORD_AREA`."""

    def __init__(self) -> None:
        self.shared = BoundedDict[bytes, bytes](_MAX_SHARED)
        """By content: the name of the newest file that has it."""

    def write(self, record: bytes, child: bytes, area: int) -> bool:
        """Store a record. Returns whether it is a new file, not yet durable. Raises FileExistsError, OSError."""
        source = self.shared.pop(record, None)
        linked = source is not None and _link(source, child, area)
        if not linked:
            with opened(os.open(child, _CREATE, 0o600, dir_fd=area)) as fd:
                write_all(fd, record, 0)
        self.shared[record] = child
        return not linked


def read_record(beneath: Beneath, place: TreePath) -> list[Access]:
    """The permissions in the record of the version at ``place``, the root's first; empty if it is missing or damaged.

    Raises OSError.
    """
    try:
        with open(beneath.open(RECORD_AREA + b"/" + record_name(place), READ), "rb") as file:
            record = file.read()
    except FileNotFoundError:
        return []
    levels, at = [], len(_FORMAT)
    while at + _LEVEL.size <= len(record):
        mode, uid, gid, first, second = _LEVEL.unpack_from(record, at)
        lists = at + _LEVEL.size
        at = lists + first + second
        levels.append(Access(mode, uid, gid, record[lists : lists + first], record[lists + first : at]))
    return levels if record.startswith(_FORMAT) and at == len(record) else []


def record_sizes(beneath: Beneath) -> dict[bytes, int]:
    """The size of each record in bytes, by its name. Never raises OSError."""
    with contextlib.suppress(OSError), opened(beneath.open(RECORD_AREA, DIRECTORY)) as area, os.scandir(area) as found:
        return {os.fsencode(one.name): one.stat(follow_symlinks=False).st_size for one in found}
    return {}


def remove_records(beneath: Beneath, names: Iterable[bytes]) -> None:
    """Remove the records of these names. Never raises OSError."""
    with contextlib.suppress(OSError), opened(beneath.open(RECORD_AREA, DIRECTORY)) as area:
        for child in names:
            with contextlib.suppress(OSError):
                os.unlink(child, dir_fd=area)


def _link(source: bytes, child: bytes, area: int) -> bool:
    try:
        os.link(source, child, src_dir_fd=area, dst_dir_fd=area)
    except OSError:  # the source has expired or has too many links, or the file system has none
        return False
    return True


def _pack(access: Access) -> bytes:
    lists = access.acl, access.default_acl
    return _LEVEL.pack(access.mode, access.uid, access.gid, *map(len, lists)) + b"".join(lists)
