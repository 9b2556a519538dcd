"""The time before which kept versions need no former rows, also if the index is lost (decision 142).

The file `.l2sync/settled` has it. An earlier time, or none, only keeps more files as unverified.
"""

from __future__ import annotations

import os
from contextlib import suppress

from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.tree_root import System

_FILE = b"settled"
_READ = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC
_WRITE = os.O_WRONLY | os.O_CREAT | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC
_DIGITS = 20


class SettledTime:
    """That of one tree, in ns since 1970. It doesn't hold for versions that a probe names. Nothing raises OSError."""

    def __init__(self) -> None:
        self._in_file: int | None = None
        self.newest_ns = 0
        """When the latest version was kept."""

    def note_kept(self, kept_ns: int) -> None:
        """Call this for each version that is found or kept. The clock may be behind its time."""
        self.newest_ns = max(self.newest_ns, kept_ns)

    def note_settled(self, home: System) -> bool:
        """All versions are settled, or a probe names them. Returns whether the time has advanced."""
        return self.get(home) <= self.newest_ns and self._write(home, self.newest_ns + 1, is_durable=False)

    def before_keeping(self, home: System, kept_ns: int) -> None:
        """If the clock was set back, set the time back to that of a new version, until the next `note_settled`."""
        if self.get(home) > kept_ns and not self._write(home, kept_ns, is_durable=True):
            with suppress(OSError):  # a full copy-on-write file system
                os.unlink(_FILE, dir_fd=home.private)

    def get(self, home: System) -> int:
        """The time; 0 if there is none."""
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
