"""What files held when they left the tree. That tells a write through a mount from a `touch` (decision 142)."""

from __future__ import annotations

import contextlib
import struct
from functools import cached_property

import msgspec

from l2sync.modtree import Entry, InvalidPath, Kind, TreePath, covers, name, parent, tree_path
from l2sync.modtree.bounds import excess
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.holdings import content_digest, read_again
from l2sync.store.fs.openat import DIRECTORY, stat_beneath
from l2sync.store.fs.stat import signed_inode
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index, Row
from l2sync.store.staging.annexes import Annex
from l2sync.store.staging.old_file_watches import watches_of
from l2sync.store.staging.retired_files import MountSnapshot, Stamp, retired_digest, stamp_of

from .logged_content import LoggedContent

_NOTE = msgspec.msgpack.Decoder(tuple[bytes, int, bytes])
"""Path, size and chunks."""


class FormerContent:
    """Knows old files by the index's former rows; after a restart, by the notes in their probes or the undo log."""

    def __init__(
        self, index: Index, beneath: Beneath, mounts: MountSnapshot, former: list[tuple[TreePath, Row]]
    ) -> None:
        """``former``: paths and rows, oldest first."""
        self._beneath, self._mounts, self._former = beneath, mounts, former
        self._logged = LoggedContent(index, beneath)
        self._logged_paths: dict[tuple[System, int], TreePath] = {}
        """By inode."""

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
        if (digest := retired_digest(child)) is not None:
            return content_digest(child, directory, system.xattrs) == digest
        status = stat_beneath(directory, child)
        entry = _own_entry(self._rows(system, key), stamp, status.st_ino) or self._noted(system, status.st_ino)
        path = TreePath(key) if isinstance(key, bytes) else None
        if entry is None and (entry := self._logged.find(system, path, child, directory, stamp)) is not None:
            self._logged_paths[system, status.st_ino] = entry.path
        if entry is None:
            return False if watches_of(self._beneath).is_unwritten(status) is False else None
        if entry.size != status.st_size:
            return False
        read = read_again(child, directory, entry, self._beneath.home.xattrs, wait=False)
        return read is not None and read.chunks == entry.chunks

    def path_of(self, system: System, inode: int) -> TreePath | None:
        """The last path of an old file. Raises OSError."""
        entry = rows[-1].entry() if (rows := self._rows(system, inode)) else self._noted(system, inode)
        return self._logged_paths.get((system, inode)) if entry is None else entry.path

    def note_pinned(self, system: System, is_first: bool) -> None:
        """Add to the probes what is known of their files, which may stay pinned for months. Raises OSError.

        ``is_first``: since the agent started. Then the undo log is asked, too.
        """
        if not (self._former or is_first):
            return
        references, notes = self._mounts.references(system), dict[int, bytes]()
        for inode in references.pinned_inodes:
            if rows := self._rows(system, inode):
                notes[inode] = _note(rows[-1].entry())
        for place in references.unnoted() if is_first else ():
            with contextlib.suppress(OSError), opened(system.open(parent(place), DIRECTORY)) as fd:
                status = stat_beneath(fd, name(place))
                if status.st_ino in references.pinned_inodes and status.st_ino not in notes:
                    entry = self._logged.find(system, None, name(place), fd, stamp_of(status))
                    notes[status.st_ino] = b"" if entry is None else _note(entry)
        references.add_notes(notes)

    def _noted(self, system: System, inode: int) -> Entry | None:
        if (note := self._mounts.references(system).note_of(inode)) is not None:
            with contextlib.suppress(ValueError, InvalidPath, struct.error):
                path, size, chunks = _NOTE.decode(note)
                entry = Entry(path=tree_path(path), kind=Kind.FILE, size=size, chunks=chunks)
                if sum(chunk.length for chunk in entry.chunk_list()) == size and not excess(entry):
                    return entry
        return None


def _note(entry: Entry) -> bytes:
    return msgspec.msgpack.encode((entry.path, entry.size, entry.chunks))


def _own_entry(rows: list[Row], stamp: Stamp, inode: int) -> Entry | None:
    """The entry of an old file, among rows that are oldest first. `tar` changes its inode, and `touch` its stamp."""
    entries = [row.entry() for row in rows]
    by_inode = [one for one, row in zip(entries, rows, strict=True) if signed_inode(row.signature) == inode]
    by_stamp = [one for one in (*entries, *by_inode) if (one.size, one.mtime_ns) == stamp]
    return next(reversed(by_stamp or by_inode), None)
