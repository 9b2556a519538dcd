"""The file that tells the next run which writes in a tree's index are provisional (decision 37).

It is no part of the index, because it is written before each commit of a batch, which must not wait for a sync. It is
one line of constant length, overwritten in place. That survives the process at once, and a power failure after `sync`.
"""

from __future__ import annotations

import os
import re
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from l2sync.base.wakeups import Urgency
from l2sync.store.fs.descriptor import opened

from .worker import Worker

_LINE = re.compile(rb"([0-9a-f]{16}) ([0-9]{20})\n")


class LastFinalFile:
    """``NAME.final`` in a directory: a replica id and the number of its last final write, or zeros for none."""

    def __init__(self, directory: Path, tree: str) -> None:
        self._path = directory / f"{tree}.final"
        self._unwritten: bytes | None = None
        self._dirty = self._sync_queued = False

    def read(self) -> tuple[int, int] | None:
        """The recorded dot; None if there is none, or the file is missing or damaged. Raises OSError."""
        try:
            match = _LINE.fullmatch(self._path.read_bytes())
        except FileNotFoundError:
            return None
        return (int(match[1], 16), int(match[2])) if match and int(match[1], 16) else None

    def discard(self) -> None:
        """Remove the file durably, if there is one. Raises OSError."""
        with suppress(FileNotFoundError):
            self._path.unlink()
            self._sync_directory()

    def record(self, dot: tuple[int, int] | None, worker: Worker) -> None:
        """Write a dot, and have a worker sync it. After an error, the next run merely reissues more than it has to."""
        self._unwritten = b"%016x %020d\n" % (dot or (0, 0))
        with suppress(OSError):
            self._write()
        if not self._sync_queued and not worker.closed:
            self._sync_queued = True
            worker.post(self._sync_written, lambda _: None, Urgency.SOON)

    def sync(self) -> None:
        """Make the last dot durable. Call it in a thread, and `record` nothing meanwhile. Raises OSError."""
        self._write()
        if self._dirty:
            self._sync_written()
            self._sync_directory()  # the file may be new
            self._dirty = False

    def _write(self) -> None:
        if self._unwritten is None:
            return
        with _opened(self._path, os.O_WRONLY | os.O_CREAT) as fd:
            os.pwrite(fd, self._unwritten, 0)
            if os.fstat(fd).st_size > len(self._unwritten):
                os.ftruncate(fd, len(self._unwritten))
        self._unwritten, self._dirty = None, True

    def _sync_written(self) -> None:
        self._sync_queued = False
        with _opened(self._path, os.O_WRONLY) as fd:
            os.fdatasync(fd)

    def _sync_directory(self) -> None:
        with _opened(self._path.parent, os.O_RDONLY | os.O_DIRECTORY) as fd:
            os.fsync(fd)


def _opened(path: Path, flags: int) -> AbstractContextManager[int]:
    return opened(os.open(path, flags | os.O_CLOEXEC, 0o600))
