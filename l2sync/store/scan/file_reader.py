"""Reads the file at a path. Each inode is read once, however many names it has."""

from __future__ import annotations

import os

import msgspec

from l2sync.modtree import ROOT, Entry, Kind, Observation, TreePath, name
from l2sync.store.fs.chunker import May, Unsettled
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.openat import DIRECTORY, Swapped
from l2sync.store.fs.stat import observation, owned, signature
from l2sync.store.fs.timestamp_granularity import wait_for_the_tick
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.xattrs import Attributes
from l2sync.store.index.index import Index

from .file_hasher import FileHasher, Hashing
from .inode_spaces import InodeSpaces
from .scan_request import ScanRequest

_AT_ONCE = ScanRequest(None, at_once=True)


class FileReader:
    """Reads files for one scan."""

    def __init__(self, beneath: Beneath, index: Index, hasher: FileHasher | None = None) -> None:
        self._hasher = hasher or FileHasher(index, Hashing(), _AT_ONCE, partial_scan=False, sends=False, preview=True)
        self._beneath = beneath
        self._index = index
        self._spaces = InodeSpaces(beneath)
        self._read: dict[tuple[int, bytes], Observation] = {}
        """What was read of inodes with several names, by device and signature."""
        self._moving: dict[tuple[int, ...], tuple[Observation, bytes]] = {}
        """The same for files that changed while they were read, by inode and owner.

        All names of such a file are reported alike.
        """

    def read(
        self,
        path: TreePath,
        kind: Kind,
        status: os.stat_result,
        directory: int,
        before: Entry | None,
        may: May = May.GROW,
    ) -> tuple[Observation, bytes]:
        """Read a path. Returns what stands there, and its signature. ``directory``: descriptor of its directory, if
        open.

        The signature is from before the reading. If the file changed in a way that ``may`` allows, it differs from the
        signature now, so the next scan reads it again. Raises OSError, Unsettled.
        """
        if status.st_nlink == 1 or kind is Kind.DIR:
            return self.examine(path, kind, status, directory, before, may)
        sig = signature(status)
        moving = self._moving.get(owned(status))
        if moving is not None and moving[0].size <= status.st_size:
            return msgspec.structs.replace(moving[0], path=path, link_group=b""), moving[1]
        if (known := self._read.get((status.st_dev, sig))) is None:
            rows = self._spaces.beside(path, self._index.sharing(status.st_ino)).values()
            if mates := [row.entry() for row in rows if row.signature == sig]:
                known = observed(mates[0])
            else:
                # All names of an inode must get equal entries: cut into chunks alike, and with the same carried
                # attributes.
                like = before or next((row.entry() for row in rows if row.kind is kind), None)
                known, sig = self.examine(path, kind, status, directory, like, may)
            self._read[status.st_dev, sig] = known
        return msgspec.structs.replace(known, path=path, link_group=b""), sig

    def examine(
        self, path: TreePath, kind: Kind, status: os.stat_result, directory: int, before: Entry | None, may: May
    ) -> tuple[Observation, bytes]:
        """As `read`, whatever other names the inode has."""
        system = self._beneath.system(path)
        xattrs, wait = system.xattrs, not system.fine_times
        target, chunks, moved = b"", b"", False
        if kind is Kind.FILE:
            status, chunks, attributes, moved = self._hasher.hash(path, status, directory, system, before, may)
        else:
            if wait:
                wait_for_the_tick(status)
            if path == ROOT or directory < 0:
                attributes = self._of_directory(path, status)
            else:
                target, attributes = self.read_child(path, kind, status, directory)
        seen = observation(path, status, target, chunks, attributes)
        if before is not None:
            seen = xattrs.carried(seen, before)
        if before is not None and before.mtime_ns != seen.mtime_ns:
            seen = msgspec.structs.replace(seen, mtime_ns=system.times.seen(seen.mtime_ns, before.mtime_ns))
        if moved and status.st_nlink > 1:
            self._moving[owned(status)] = seen, signature(status)
        return seen, signature(status)

    def read_child(
        self, path: TreePath, kind: Kind, status: os.stat_result, directory: int
    ) -> tuple[bytes, Attributes]:
        """Target and extended attributes of the same inode that was checked.

        Else a file could be reported with one inode's owner and another one's access list.
        """
        if kind is Kind.DIR and not self._beneath.plain and self._beneath.top_status(path) is not None:
            return b"", self._of_directory(path, status)
        try:
            with FileHandle(name(path), directory, status) as held:
                target = held.target() if kind is Kind.LINK else b""
                return target, held.attributes(self._beneath.system(path).xattrs)
        except Swapped as error:
            raise Unsettled from error

    def _of_directory(self, path: TreePath, status: os.stat_result) -> Attributes:
        with opened(self._beneath.open(path, DIRECTORY)) as fd:
            if not same_thing(os.fstat(fd), status):
                raise Unsettled
            return self._beneath.system(path).xattrs.read(fd)


def observed(entry: Entry) -> Observation:
    """The observation that an entry was made from."""
    return Observation(**{field: getattr(entry, field) for field in Observation.__struct_fields__})
