"""Keeps new files out of scans while they are open for writing, so that no host sees them half-written (decision 122).

The kernel is asked at each scan, so it doesn't matter how a file was found, or whether its events were seen.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Set
from contextlib import suppress

from l2sync.modtree import Kind, TreePath, name
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import is_regular, signed_ctime, signed_inode, signed_size
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import WriterTest, is_open_for_writing
from l2sync.store.index.index import Index, Row
from l2sync.store.root.root_identity import birth_time

from .scan_result import Deferral, Delay, Logs, ScanResult, met_logs

LOG = Deferral(Delay.OPEN)
"""The outcome of a log: it is open, but its wait is over."""
_MAX_LOGS = 4096
_WHILE_OPEN = 1 << 63
_REOPEN_NS = 10_000_000_000
"""For how long the name of a rotated log may be vacant, and its next file still counts as that log."""


class OpenFiles:
    """Tells which open files of one tree are new, and which are logs. It remembers neither.

    A file with new content waits until it is closed, or for ``limit_ns``: one that was just created, also in place of
    another, or truncated. Any other open file is a *log*: it is read as it is, and so are its successors after a
    rotation.
    """

    def __init__(self, index: Index, reported: Callable[[TreePath], bytes]) -> None:
        """``reported`` returns the signature of a path that was reported and isn't in the index yet; else nothing."""
        self.limit_ns = 0
        """The longest wait; 0: no file waits."""
        self.writers = WriterTest()
        """The tree's test for writers, with its warning."""
        self._index = index
        self._reported = reported

    def is_recent(self, status: os.stat_result) -> bool:
        """Whether a file was written so lately that it waits if it is open."""
        return bool(self.limit_ns) and time.time_ns() - status.st_mtime_ns < self.limit_ns

    def wait(
        self, path: TreePath, status: os.stat_result, directory: int, row: Row | None, last: Deferral | None, logs: Logs
    ) -> Deferral | None:
        """The deferral of a changed regular file; `LOG` or None if it is to be read. Raises sqlite3.Error.

        ``directory``: descriptor of its directory. ``row``: the path's row in the index. ``last``: its last outcome.
        """
        waited = last if last is not None and last.delay is Delay.OPEN and self.limit_ns else None
        if not (waited or self.is_recent(status)) or (birth := _birth_if_open(path, directory)) is None:
            return None
        if time.monotonic_ns() < logs.get(path, 0):
            return LOG
        since = waited.since if waited and waited.inode == status.st_ino else self._new_since(path, status, birth, row)
        if since is None or time.monotonic_ns() - since >= self.limit_ns:
            return LOG
        return Deferral(Delay.OPEN, since, status.st_ino, since + self.limit_ns)

    def logs_in(self, found: ScanResult, logs: Logs) -> set[TreePath]:
        """The logs that a scan has met, and the other names of those that have changed. Raises sqlite3.Error."""
        rows = self._index.rows(logs.keys() & found.signatures.keys()).values() if logs else ()
        inodes = {signed_inode(row.signature) for row in rows} - {0}
        new = (path for path, (sig, _) in found.signatures.items() if signed_inode(sig) in inodes) if inodes else ()
        return met_logs(found).union(new, *map(self._index.sharing, inodes))

    def _new_since(self, path: TreePath, status: os.stat_result, birth: int, row: Row | None) -> int | None:
        """When the file's content began, on the monotonic clock (ns); None if it continues content that is known."""
        if row is not None and (row.kind is Kind.DIR or (row.alive and not row.signature)):
            return None  # the content of a directory is reported as deleted now, and a file's past is unknown
        known = [self._reported(path), *(mate.signature for mate in self._index.sharing(status.st_ino).values())]
        # Inode numbers are reused at once. A file that was born after a signature was taken is another one.
        same = [sig for sig in known if signed_inode(sig) == status.st_ino and birth <= (signed_ctime(sig) or 0)]
        if any(signed_size(sig) <= status.st_size for sig in same):
            return None
        age = max(0, time.time_ns() - birth) if birth and not same else 0
        return time.monotonic_ns() - age


def logs_after(before: Logs, met: Set[TreePath], paths: Set[TreePath] | None, beneath: Beneath) -> Logs:
    """The logs after a scan of these paths (None: the whole tree), which has ``met`` some. Closed files are none."""
    now = time.monotonic_ns()
    logs = {path: until for path, until in before.items() if now < until and path not in met}
    logs |= dict.fromkeys(met, _WHILE_OPEN)
    if scanned := set(logs) if paths is None else logs.keys() & paths | met:
        with Directories(beneath) as directories:
            for path in sorted(scanned):
                until = logs.pop(path)
                with suppress(OSError):
                    if (status := directories.stat(path)) is None:
                        logs[path] = min(until, now + _REOPEN_NS)
                    elif is_regular(status) and _birth_if_open(path, directories.holder(path)) is not None:
                        logs[path] = until
    return logs if len(logs) <= _MAX_LOGS else dict(list(logs.items())[-_MAX_LOGS:])


def _birth_if_open(path: TreePath, directory: int) -> int | None:
    """The birth time of a file that is open for writing, in ns since 1970 (0: unknown); None if it isn't open.

    A file counts as open if the test fails.
    """
    try:
        fd = os.open(name(path), READ, dir_fd=directory)
    except OSError:
        return None  # reading the file meets the same error, and reports it
    try:
        return birth_time(fd) if is_open_for_writing(fd) else None
    except OSError:
        return 0
    finally:
        os.close(fd)
