"""What files held when they left the tree. That tells a write through a mount from a `touch` (decision 142)."""

from __future__ import annotations

import contextlib
import errno
import os
import struct
from collections.abc import Container
from functools import cached_property

import msgspec

from l2sync.modtree import Entry, InvalidPath, Kind, TreePath, covers, name, pack_entry, parent, tree_path
from l2sync.modtree.bounds import excess
from l2sync.store.fs.chunker import Unsettled, hash_file
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.holdings import content_digest, read_again
from l2sync.store.fs.openat import DIRECTORY, stat_beneath
from l2sync.store.fs.stat import signature, signed_inode, signed_mtime, signed_size
from l2sync.store.fs.statx import refresh_status
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.former_rows import Former, FormerRows
from l2sync.store.index.index import Index, Row
from l2sync.store.private_area import RETIRED_AREA
from l2sync.store.staging.annexes import Annex
from l2sync.store.staging.old_file_watches import watches_of
from l2sync.store.staging.retired_names import Stamp, is_exempt, retired_digest, stamp_of
from l2sync.store.staging.sweep import MountSnapshot

from .kept import AREA as VERSIONS
from .unverified_files import UnverifiedFiles

_NOTE = msgspec.msgpack.Decoder(tuple[bytes, int, bytes])
"""Path, size and chunks."""


class FormerContent:
    """Knows old files by their former rows, or by the notes in their probes."""

    def __init__(self, beneath: Beneath, mounts: MountSnapshot, former: FormerRows) -> None:
        self._beneath, self._mounts, self._former = beneath, mounts, former.rows
        self._table = former
        self._watches = watches_of(beneath)
        self._unverified = UnverifiedFiles()

    @cached_property
    def _all_rows(self) -> dict[bytes | int | None, list[Former]]:
        rows = dict[bytes | int | None, list[Former]]()
        for one in self._former:
            for key in (one[0], signed_inode(one[1].signature)):
                rows.setdefault(key, []).append(one)
        return rows

    def _entry(self, system: System, inode: int, stamp: Stamp, path: bytes | None = None) -> Entry | None:
        """The entry of an inode. Its number alone says least: that is reused, and subvolumes share numbers."""
        rows = self._all_rows.get(inode, [])[::-1]
        alike = (row.entry() for _, row in rows if signed_stamp(row) == stamp)
        touched = (row.entry() for at, row in rows if at == path or (path is None and self._is_in(system, at)))
        return next(alike, None) or self._noted(system, inode) or next(touched, None)

    def _is_in(self, system: System, path: TreePath) -> bool:
        with contextlib.suppress(OSError):  # its file system is gone
            return covers(system.top, path) if isinstance(system, Annex) else self._beneath.system(path) is system
        return False

    def is_intact(self, system: System, key: bytes | int, child: bytes, directory: int, stamp: Stamp) -> bool | None:
        """Whether an open directory's child has its former content; None if that is unknown. Raises OSError.

        ``key``: its former path or inode. `touch` changes a file's stamp.
        """
        refresh_status(child, directory)  # NFS and FUSE may still show the ctime from before its probe
        if (digest := retired_digest(child)) is not None:
            return content_digest(child, directory, system.xattrs) == digest
        status = stat_beneath(directory, child)
        if isinstance(key, int):
            entry = self._entry(system, key, stamp) or self._noted(system, status.st_ino)
        else:
            entry = self._entry(system, status.st_ino, stamp, key)
        if entry is not None and self._holds(child, directory, entry, stamp):
            return True
        # Another file of its path may have had its stamp. So these rows can only show that it is intact.
        is_certain = isinstance(key, int) or (entry is not None and entry.path == key)
        others = () if is_certain else self._all_rows.get(key, ())
        if any(signed_stamp(row) == stamp and self._holds(child, directory, row.entry(), stamp) for _, row in others):
            return True
        return False if entry is not None or self._watches.is_broken(status) else None

    def is_retired_intact(self, system: System, inode: int, child: bytes, directory: int, stamp: Stamp) -> bool | None:
        """As `is_intact`, for a retired file. After None, nothing is lost with it if it has its stamp."""
        intact = self.is_intact(system, inode, child, directory, stamp)
        if intact is None and stamp_of(stat_beneath(directory, child)) == stamp:
            self.keep_unverified(system, TreePath(RETIRED_AREA + b"/" + child), directory)
        return intact

    def keep_unverified(self, system: System, place: TreePath, directory: int, exempt: Container[bytes] = ()) -> None:
        """Call this before a file whose former content is unknown is taken as it is. Raises OSError.

        ``directory``: its open directory. ``exempt``: the places of the versions that need no verification.
        """
        if parent(place) == RETIRED_AREA:
            is_needed = not is_exempt(name(place))
        else:  # a file in the quarantine has its digest in its directory's name
            is_needed = place.startswith(VERSIONS + b"/") and place not in exempt
        status = stat_beneath(directory, name(place))
        if is_needed and status.st_size and not self._watches.is_unbroken(status):
            self._unverified.add(system, place, directory)

    def add_copy(self, path: TreePath, inode: int, stamp: Stamp, copy: os.stat_result) -> bool:
        """Give a kept version's entry to its copy, in a new row. Returns False if that is unknown. Raises OSError."""
        if (entry := self._entry(self._beneath.home, inode, stamp, path)) is None:
            return False
        self._table.add([new := (path, self._table.row_of(pack_entry(entry), signature(copy)))])
        for key in (path, copy.st_ino):
            self._all_rows.setdefault(key, []).append(new)
        return True

    def _holds(self, child: bytes, directory: int, entry: Entry, stamp: Stamp) -> bool:
        if entry.size != stat_beneath(directory, child).st_size:
            return False
        read = read_again(child, directory, entry, self._beneath.home.xattrs, wait=False)
        if read is None and stamp_of(stat_beneath(directory, child)) == stamp:  # a chmod, say
            raise OSError(errno.EAGAIN, "it has changed while it was read")
        return read is not None and read.chunks == entry.chunks

    def path_of(self, system: System, inode: int, stamp: Stamp) -> TreePath | None:
        """The last path of an old file. Raises OSError."""
        return None if (entry := self._entry(system, inode, stamp)) is None else entry.path

    def note_pinned(self, system: System, is_first: bool, exempt: Container[bytes]) -> None:
        """Add to the probes what their files held, since they may stay pinned for months. Raises OSError.

        ``is_first``: whether this is the first check of the file system since the agent started. ``exempt``: as for
        `keep_unverified`.
        """
        if not (self._former or is_first or self._watches.has_new):
            return
        references, notes = self._mounts.references(system), dict[int, bytes]()
        for place, inode in references.pinned_files():
            if (inode not in self._all_rows and references.note_of(inode) is not None) or retired_digest(name(place)):
                continue
            with contextlib.suppress(OSError, Unsettled), opened(system.open(parent(place), DIRECTORY)) as fd:
                if (status := stat_beneath(fd, name(place))).st_ino != inode:
                    continue
                if (entry := self._entry(system, inode, stamp_of(status))) is None:
                    entry = _as_read(system, name(place), fd)
                    if self._watches.is_broken(status):
                        continue
                    self.keep_unverified(system, place, fd, exempt)
                notes[inode] = _note(entry)
        references.add_notes(notes)

    def _noted(self, system: System, inode: int) -> Entry | None:
        if (note := self._mounts.references(system).note_of(inode)) is not None:
            with contextlib.suppress(ValueError, InvalidPath, struct.error):
                path, size, chunks = _NOTE.decode(note)
                entry = Entry(path=tree_path(path), kind=Kind.FILE, size=size, chunks=chunks)
                if sum(chunk.length for chunk in entry.chunk_list()) == size and not excess(entry):
                    return entry
        return None


def add_former_row(index: Index, former: FormerRows, system: System, child: bytes, directory: int) -> None:
    """Add the row of a file that the index may lack: one that a command replaces, or a copy. Never raises OSError."""
    with contextlib.suppress(OSError, Unsettled):
        signed = signature(status := stat_beneath(directory, child))
        sharing = index.sharing(status.st_ino)
        if not (rows := [one for one in sharing.items() if one[1].signature == signed]):
            entry = _as_read(system, child, directory)
            row = former.row_of(pack_entry(entry), signed)
            rows = [(path, row) for path in sharing or [entry.path]]  # it takes the place of their outdated rows
        former.add(rows)


def signed_stamp(row: Row) -> Stamp:
    """The stamp that a row's file showed."""
    return signed_size(row.signature), signed_mtime(row.signature) or 0


def _as_read(system: System, child: bytes, directory: int) -> Entry:
    """The entry of a file whose path is unknown. Raises OSError, Unsettled."""
    status, chunks, *_ = hash_file(child, directory, system.xattrs, wait=False)
    path = TreePath(b"inode-%d" % status.st_ino)
    return Entry(path=path, kind=Kind.FILE, size=status.st_size, mtime_ns=status.st_mtime_ns, chunks=chunks)


def _note(entry: Entry) -> bytes:
    return msgspec.msgpack.encode((entry.path, entry.size, entry.chunks))
