"""Reads the new small files of a large scan, each through one descriptor (decision 43).

The checks, and their order, are those of `OpenFiles` and `hash_file`. A file that meets anything unusual is left to
these.
"""

from __future__ import annotations

import os

from l2sync.modtree import SHORTEST_CHUNK, Kind, Observation, TreePath, chunk_hash, name
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.stat import same_signature
from l2sync.store.fs.timestamp_granularity import wait_for_the_tick
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import is_open_for_writing

from .scan_options import ScanOptions

MIN_FILES = 16
"""A scan with fewer such files gains nothing by this."""
_OPEN = READ | os.O_NOATIME
_FILE = Kind.FILE


class SmallFiles:
    """Reads files of one chunk and one name for one scan."""

    def __init__(self, beneath: Beneath, options: ScanOptions) -> None:
        self._beneath = beneath
        self._open_files, self._hasher = options.open_files, options.hasher
        self._count = 0

    def read(self, path: TreePath, status: os.stat_result, directory: int) -> Observation | None:
        """Read a regular file that the index lacks. None unless it is as ``status`` says, before and after."""
        size = status.st_size
        if not 0 < size <= SHORTEST_CHUNK or status.st_nlink != 1:
            return None
        self._count += 1
        if self._count < MIN_FILES or (self._hasher is not None and self._hasher.tracks(path)):
            return None
        try:
            system = self._beneath.system(path)
            fd = os.open(name(path), _OPEN, dir_fd=directory)
        except OSError:
            return None
        try:
            opened = os.fstat(fd)
            if not (os.path.samestat(opened, status) and same_signature(opened, status)):
                return None
            if self._open_files is not None and self._open_files.is_recent(status) and is_open_for_writing(fd):
                return None
            if not system.fine_times:
                wait_for_the_tick(status)
            xattrs = system.xattrs.read(fd)
            data = os.pread(fd, size, 0)
            if len(data) != size or not same_signature(os.fstat(fd), status):
                return None
        except OSError:
            return None
        finally:
            os.close(fd)
        mode, chunks = status.st_mode & 0o7777, chunk_hash(data) + size.to_bytes(4, "big")
        return Observation(
            path, _FILE, mode, status.st_uid, status.st_gid, status.st_mtime_ns, size, b"", 0, xattrs, b"", chunks
        )
