"""Limits how often a file is reported that is written all the time (decision 123).

Each report costs every node a hash of the whole file, and may cost a receiver a copy of it. So a large file is reported
at a bounded rate, and not faster than receivers commit it, until it rests or a user asks.
"""

from __future__ import annotations

import os
import time
from collections.abc import Mapping

from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, TreePath
from l2sync.store.fs.stat import signed_ctime, signed_inode

from .scan_result import Deferral, Delay

LARGE = 64 << 20
"""Size (bytes) from which on reports are limited, and what a slow receiver is expected to copy in two seconds."""
HASHED = 1 << 30
"""Bytes of one file that are hashed every two seconds at the most, not counting holes."""
BULK = 1 << 20
"""Size (bytes) from which on a half-written file is worth holding back."""
REST = SECOND
"""Time (ns) after the last write from which on a file is at rest."""
MIN_PAUSE = SECOND
"""Time (ns) between two reports of a busy file at the least."""
PATIENCE = 3 * SECOND // 2
"""Time (ns) for which a file must not change while it is read. After that it is taken as it is read."""
WITHHELD = 10 * SECOND
"""Time (ns) for which an opened directory isn't reported while something in it can't be scanned."""


def too_soon(told: bytes, status: os.stat_result, under_way: bool) -> bool:
    """Whether a large or busy file must wait: it is being written, and was reported a short time ago.

    ``told``: the signature then. ``under_way``: a receiver has not committed that version yet.
    """
    changed = signed_ctime(told)
    if changed is None or signed_inode(told) != status.st_ino:
        return False
    since = status.st_ctime_ns - changed
    pause = max(MIN_PAUSE, 2 * SECOND * status.st_blocks * 512 // HASHED)
    if under_way:
        pause = max(pause, 2 * SECOND * status.st_size // LARGE)
    return 0 <= since < pause and 0 <= time.time_ns() - status.st_ctime_ns < REST


def being_copied(before: Entry | None, status: os.stat_result, settle_ns: int) -> bool:
    """Whether a file must wait: most of it is new, and it was written less than ``settle_ns`` ago.

    The watcher can't tell: the kernel reports a write when it ends, and `cp` writes a whole file with one call. A file
    that grows by little, as a log does, doesn't wait. Nor does one that was only renamed: that leaves its mtime.
    """
    if status.st_size < BULK or status.st_nlink > 1:
        return False
    grew_by_little = before is not None and before.size <= status.st_size <= 2 * before.size
    now = time.time_ns()
    return not grew_by_little and all(0 <= now - at < settle_ns for at in (status.st_ctime_ns, status.st_mtime_ns))


def deferred_for(deferred: Mapping[TreePath, Deferral], duration: int) -> set[TreePath]:
    """The paths that scans have deferred for this long (ns), except open files."""
    now = time.monotonic_ns()
    return {path for path, one in deferred.items() if one.delay is not Delay.OPEN and now - one.since >= duration}
