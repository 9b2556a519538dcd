"""What files held when they left the tree. That tells a write through a mount from a `touch` (decision 142)."""

from __future__ import annotations

import contextlib
import struct
from functools import cached_property

import msgspec

from l2sync.modtree import Entry, InvalidPath, Kind, TreePath, covers, name, pack_entry, parent, tree_path
from l2sync.modtree.bounds import excess
from l2sync.store.fs.chunker import Unsettled, hash_file
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.holdings import content_digest, read_again
from l2sync.store.fs.openat import DIRECTORY, stat_beneath
from l2sync.store.fs.stat import signature, signed_inode, signed_mtime, signed_size
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.former_rows import Former, FormerRows
from l2sync.store.index.index import Index, Row
from l2sync.store.staging.annexes import Annex
from l2sync.store.staging.old_file_watches import watches_of
from l2sync.store.staging.retired_names import Stamp, retired_digest, stamp_of
from l2sync.store.staging.sweep import MountSnapshot

_NOTE = msgspec.msgpack.Decoder(tuple[bytes, int, bytes])
"""Path, size and chunks."""


class FormerContent:
    """Knows old files by their former rows, or by the notes in their probes."""

    def __init__(self, beneath: Beneath, mounts: MountSnapshot, former: FormerRows) -> None:
        self._beneath, self._mounts, self._former = beneath, mounts, former.rows
        self._watches = watches_of(beneath)

    @cached_property
    def _all_rows(self) -> dict[bytes | int | None, list[Former]]:
        rows = dict[bytes | int | None, list[Former]]()
        for one in self._former:
            for key in (one[0], signed_inode(one[1].signature)):
                rows.setdefault(key, []).append(one)
        return rows

    def _rows(self, system: System, key: bytes | int, stamp: Stamp | None = None) -> list[Row]:
        """The rows of a path, or of an inode of this file system. Its ``stamp`` tells it if its path has changed."""
        rows = list[Row]()
        for path, row in self._all_rows.get(key, ()):
            with contextlib.suppress(OSError):  # its file system is gone
                is_in = covers(system.top, path) if isinstance(system, Annex) else self._beneath.system(path) is system
                if path == key or is_in or signed_stamp(row) == stamp:
                    rows.append(row)
        return rows

    def _entry(self, system: System, key: bytes | int, stamp: Stamp, inode: int) -> Entry | None:
        rows = self._rows(system, key, stamp)
        if isinstance(key, bytes):  # a conflict's loser is kept under another path than it had
            rows += (row for _, row in self._all_rows.get(inode, ()) if signed_stamp(row) == stamp)
        return _own_entry(rows, stamp, inode) or self._noted(system, inode)

    def is_intact(self, system: System, key: bytes | int, child: bytes, directory: int, stamp: Stamp) -> bool | None:
        """Whether an open directory's child has its former content; None if that is unknown. Raises OSError.

        ``key``: its former path or inode.
        """
        if (digest := retired_digest(child)) is not None:
            return content_digest(child, directory, system.xattrs) == digest
        status = stat_beneath(directory, child)
        if (entry := self._entry(system, key, stamp, status.st_ino)) is None:
            return False if self._watches.is_broken(status) else None
        if entry.size != status.st_size:
            return False
        read = read_again(child, directory, entry, self._beneath.home.xattrs, wait=False)
        return read is not None and read.chunks == entry.chunks

    def path_of(self, system: System, inode: int, stamp: Stamp) -> TreePath | None:
        """The last path of an old file. Raises OSError."""
        return None if (entry := self._entry(system, inode, stamp, inode)) is None else entry.path

    def note_pinned(self, system: System, is_first: bool) -> None:
        """Add to the probes what their files held, since they may stay pinned for months. Raises OSError.

        ``is_first``: whether this is the first check of the file system since the agent started.
        """
        if not (self._former or is_first or self._watches.has_new):
            return
        references, notes = self._mounts.references(system), dict[int, bytes]()
        for inode in references.pinned_inodes:
            if rows := self._rows(system, inode):
                notes[inode] = _note(rows[-1].entry())
        for place in references.unnoted():
            with contextlib.suppress(OSError, Unsettled), opened(system.open(parent(place), DIRECTORY)) as fd:
                inode = (status := stat_beneath(fd, name(place))).st_ino
                if inode not in references.pinned_inodes or retired_digest(name(place)):
                    continue
                if (entry := self._entry(system, inode, stamp_of(status), inode)) is None:
                    entry = _as_read(system, name(place), fd)
                    if self._watches.is_broken(status):
                        continue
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


def remember(index: Index, former: FormerRows, system: System, child: bytes, directory: int) -> None:
    """Add the row of a file that a command replaces. The index may lack it. Never raises OSError."""
    with contextlib.suppress(OSError, Unsettled):
        signed = signature(status := stat_beneath(directory, child))
        rows = [one for one in index.sharing(status.st_ino).items() if one[1].signature == signed]
        if not rows:
            entry = _as_read(system, child, directory)
            rows = [(entry.path, former.row_of(pack_entry(entry), signed))]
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


def _own_entry(rows: list[Row], stamp: Stamp, inode: int) -> Entry | None:
    """The entry of an old file, among rows that are oldest first. `tar` changes its inode, and `touch` its stamp."""
    entries = [row.entry() for row in rows]
    by_inode = [one for one, row in zip(entries, rows, strict=True) if signed_inode(row.signature) == inode]
    by_stamp = [one for one in (*entries, *by_inode) if (one.size, one.mtime_ns) == stamp]
    return next(reversed(by_stamp or by_inode), None)
