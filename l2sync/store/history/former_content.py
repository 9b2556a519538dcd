"""What files held when they left the tree. That tells a write through a mount from a `touch` (decision 142)."""

from __future__ import annotations

import contextlib
import struct
from functools import cached_property

import msgspec

from l2sync.modtree import Entry, InvalidPath, Kind, TreePath, covers, tree_path
from l2sync.modtree.bounds import excess
from l2sync.store.fs.holdings import read_again
from l2sync.store.fs.openat import stat_beneath
from l2sync.store.fs.stat import signed_inode
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Row
from l2sync.store.staging.annexes import Annex, old_file_areas
from l2sync.store.staging.retired_files import MountSnapshot, Stamp

_NOTE = msgspec.msgpack.Decoder(tuple[bytes, int, bytes])
"""Path, size and chunks."""


class FormerContent:
    """Knows old files by the index's former rows, or by the notes in their probes, which outlast a restart."""

    def __init__(self, beneath: Beneath, mounts: MountSnapshot, former: list[tuple[TreePath, Row]]) -> None:
        """``former``: paths and rows, oldest first."""
        self._beneath, self._mounts, self._former = beneath, mounts, former

    @cached_property
    def _all_rows(self) -> dict[bytes | int | None, list[tuple[TreePath, Row]]]:
        rows = dict[bytes | int | None, list[tuple[TreePath, Row]]]()
        for path, row in self._former:
            for key in (path, signed_inode(row.signature)) if row.kind is Kind.FILE else ():
                rows.setdefault(key, []).append((path, row))
        return rows

    def _rows(self, system: System, key: bytes | int) -> list[Row]:
        """The rows of a path, or of an inode of this file system."""
        rows = list[Row]()
        for path, row in self._all_rows.get(key, ()):
            with contextlib.suppress(OSError):  # its file system is gone
                is_in = covers(system.top, path) if isinstance(system, Annex) else self._beneath.system(path) is system
                if path == key or is_in:
                    rows.append(row)
        return rows

    def is_intact(self, system: System, key: bytes | int, child: bytes, directory: int, stamp: Stamp) -> bool | None:
        """Whether an open directory's child has its former content; None if that is unknown. Raises OSError.

        ``key``: its former path or inode.
        """
        status = stat_beneath(directory, child)
        entry = _own_entry(self._rows(system, key), stamp, status.st_ino) or self._noted(system, status.st_ino)
        if entry is None:
            return None
        if entry.size != status.st_size:
            return False
        read = read_again(child, directory, entry, self._beneath.home.xattrs, wait=False)
        return read is not None and read.chunks == entry.chunks

    def path_of(self, system: System, inode: int) -> TreePath | None:
        """The last path of an old file. Raises OSError."""
        entry = rows[-1].entry() if (rows := self._rows(system, inode)) else self._noted(system, inode)
        return None if entry is None else entry.path

    def note_pinned(self) -> None:
        """Add to the probes what the rows say of their files, which may stay pinned for months. Raises OSError."""
        for system in old_file_areas(self._beneath) if self._former else ():
            if inodes := (references := self._mounts.references(system)).pinned_inodes:
                entries = {inode: rows[-1].entry() for inode in inodes if (rows := self._rows(system, inode))}
                references.add_notes(
                    {inode: msgspec.msgpack.encode((one.path, one.size, one.chunks)) for inode, one in entries.items()}
                )

    def _noted(self, system: System, inode: int) -> Entry | None:
        if (note := self._mounts.references(system).note_of(inode)) is not None:
            with contextlib.suppress(ValueError, InvalidPath, struct.error):
                path, size, chunks = _NOTE.decode(note)
                entry = Entry(path=tree_path(path), kind=Kind.FILE, size=size, chunks=chunks)
                if sum(chunk.length for chunk in entry.chunk_list()) == size and not excess(entry):
                    return entry
        return None


def _own_entry(rows: list[Row], stamp: Stamp, inode: int) -> Entry | None:
    """The entry of an old file, among rows that are oldest first. `tar` changes its inode, and `touch` its stamp."""
    entries = [row.entry() for row in rows]
    by_inode = [one for one, row in zip(entries, rows, strict=True) if signed_inode(row.signature) == inode]
    by_stamp = [one for one in (*entries, *by_inode) if (one.size, one.mtime_ns) == stamp]
    return next(reversed(by_stamp or by_inode), None)
