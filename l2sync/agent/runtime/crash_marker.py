"""Records which tree the agent works on, so that the next agent knows what this one was killed at.

An agent may be killed because memory is short, by the watchdog, or by a fault in a C library. If one tree causes that
at each start, no tree would ever be in sync. So such a tree is left alone (decision 52).

The marks are bytes of a file that is mapped into memory. They survive the process, and cost next to nothing. They are
void after a crash of the whole host, which says nothing about a tree.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Callable
from enum import IntEnum
from pathlib import Path
from typing import TypeVar

from l2sync.store.fs.descriptor import opened

T = TypeVar("T")
TOO_OFTEN = 3
"""A tree is left alone if the agent was killed so often at the same kind of work, without ever finishing it."""
_BOOT = Path("/proc/sys/kernel/random/boot_id")
_ID = 36
_KINDS = 16


class Work(IntEnum):
    """A kind of work on a tree. The number is the position of its mark in the file."""

    READ_INDEX = 0
    SCAN = 1
    STAGE = 2
    COMMIT = 3
    READ = 4
    TELL = 5


_WORDS = {
    Work.READ_INDEX: "read its index",
    Work.SCAN: "scanned it",
    Work.STAGE: "received changes for it",
    Work.COMMIT: "committed changes to it",
    Work.READ: "read files of it",
    Work.TELL: "processed a result from it",
}


class CrashMarker:
    """The marks of one tree: for each kind of work, whether it is under way, and how many agents were killed at it."""

    def __init__(self, place: Path, boot: bytes | None = None) -> None:
        """Open the file, and count the work that the previous agent has left unfinished. Raises OSError."""
        boot = (_BOOT.read_bytes() if boot is None else boot)[:_ID].ljust(_ID)
        with opened(os.open(place, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)) as fd:
            os.ftruncate(fd, _ID + 2 * _KINDS)
            self._notes = mmap.mmap(fd, _ID + 2 * _KINDS)
        for kind in Work:
            if self._notes[_ID + kind] and self._notes[:_ID] == boot:
                self._notes[_ID + _KINDS + kind] = min(self._notes[_ID + _KINDS + kind] + 1, 255)
            self._notes[_ID + kind] = 0
        self._notes[:_ID] = boot
        self._ending = False

    @property
    def suspicion(self) -> str | None:
        """The reason to leave the tree alone; None if there is none."""
        for kind in Work:
            if (ends := self._notes[_ID + _KINDS + kind]) >= TOO_OFTEN:
                return f"the agent was killed {ends} times in a row while it {_WORDS[kind]}"
        return None

    def do(self, kind: Work, job: Callable[[], T]) -> T:
        """Run a job with its mark set. An exception clears the mark, too: the agent has survived the job."""
        if self._ending:
            return job()
        self._notes[_ID + kind] = 1
        try:
            return job()
        finally:
            self._notes[_ID + kind] = self._notes[_ID + _KINDS + kind] = 0

    def end(self) -> None:
        """Clear all marks for good, because the agent is stopping. If it is killed now, no tree is to blame."""
        self._ending = True
        for kind in Work:
            self._notes[_ID + kind] = 0
