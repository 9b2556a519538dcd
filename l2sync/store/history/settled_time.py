"""The time before which kept versions need no former rows, also if the index is lost (decision 142).

The file `.l2sync/settled` has it. An earlier time, or none, only keeps more files as unverified.
"""

from __future__ import annotations

import os
import sqlite3
from contextlib import suppress

from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.tree_root import System
from l2sync.store.index.index import Index

_FILE = b"settled"
_READ = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC
_WRITE = os.O_WRONLY | os.O_CREAT | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC
_DIGITS = 20
_TRIMMED = "versions_trimmed"
"""The index's key of a later time, which holds only for the versions that have no origin in the index."""


class SettledTime:
    """That of one tree, in ns since 1970. It doesn't hold for versions that a probe names. Nothing raises OSError."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._in_file: int | None = None
        self._newest_ns = 0

    def get(self, home: System) -> int:
        """The time; 0 if there is none."""
        return max(self._read(home), self._trimmed_ns)

    def note_kept(self, kept_ns: int) -> None:
        """Call this for each version that is found or kept. The clock may be behind its time."""
        self._newest_ns = max(self._newest_ns, kept_ns)

    def note_settled(self, home: System) -> bool:
        """All versions are settled, or a probe names them. Returns whether the time has advanced."""
        return self._read(home) <= self._newest_ns and self._write(home, self._newest_ns + 1, is_durable=False)

    def note_trimmed(self) -> None:
        """As `note_settled`, except for versions with an origin in the index."""
        self._set_trimmed(self._newest_ns + 1)

    def before_keeping(self, home: System, kept_ns: int) -> None:
        """If the clock was set back, set the time back to that of a new version, until the next `note_settled`."""
        if self._trimmed_ns > kept_ns:
            self._set_trimmed(kept_ns)
        if self._read(home) > kept_ns and not self._write(home, kept_ns, is_durable=True):
            with suppress(OSError):  # a full copy-on-write file system
                os.unlink(_FILE, dir_fd=home.private)

    @property
    def _trimmed_ns(self) -> int:
        return int(text) if (text := self._index.meta(_TRIMMED) or "").isdecimal() else 0

    def _read(self, home: System) -> int:
        if self._in_file is None:
            self._in_file = 0
            with suppress(OSError), opened(os.open(_FILE, _READ, dir_fd=home.private)) as fd:
                self._in_file = int(text) if (text := os.read(fd, _DIGITS)).isdigit() else 0
        return self._in_file

    def _write(self, home: System, time_ns: int, is_durable: bool) -> bool:
        self._in_file = None
        with suppress(OSError), opened(os.open(_FILE, _WRITE, 0o600, dir_fd=home.private)) as fd:
            os.pwrite(fd, b"%0*d\n" % (_DIGITS, time_ns), 0)
            if is_durable:
                os.fsync(fd)
            return True
        return False

    def _set_trimmed(self, time_ns: int) -> None:
        with suppress(sqlite3.OperationalError):  # a full disk
            self._index.set_meta(_TRIMMED, str(time_ns))
