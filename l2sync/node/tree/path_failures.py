"""The paths of one tree that have failed: no faulty file holds up others (decision 52).

There are two kinds. A version that can't be put in place here is in the pending set. A path that can't be read here is
scanned again when its back-off has ended.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from heapq import nsmallest
from typing import Literal, NamedTuple

from l2sync.base.backoff import Backoff
from l2sync.base.display_path import display_path
from l2sync.base.in_use import IN_USE
from l2sync.modtree import Entry, TreePath
from l2sync.node.api import NodeSettings

from .pending_set import PendingSet, Reason

_UNSENDABLE = b"unsendable"
"""Stands for a version: the path can be read, but its entry can't be sent."""
MAX_NAMED = 5
"""Limit of the waiting paths that a sentence names."""
Doing = Literal["apply", "read"]
"""What has failed: to put another node's version in place, or to read what is here."""


@dataclass(slots=True)
class PathFailure:
    """The failure to read one path; times in ns. ``version`` is `_UNSENDABLE` or empty."""

    reason: str
    version: bytes
    backoff: Backoff[int]
    retry_at: int


class WaitingPaths(NamedTuple):
    """The paths that wait for files to be closed on one node: the first ones by name, and the number of all."""

    first: tuple[TreePath, ...]
    total: int

    def sentence(self, where: str) -> str:
        """In words. ``where``: "here", or "on" and a node's name."""
        more = f" and {self.total - len(self.first):,} more" if self.total > len(self.first) else ""
        return f"open for writing {where}, so changes wait: {', '.join(map(display_path, self.first))}{more}"


class FailedPath(NamedTuple):
    """A failure with its path and kind, for reports."""

    path: TreePath
    doing: Doing
    reason: str
    retry_at: int | None

    @property
    def in_use(self) -> bool:
        """Whether the path waits for a file to be closed."""
        return self.reason == IN_USE

    def retry_s(self, now: int) -> int | None:
        """Seconds until the next try; None if no time is set."""
        return None if self.retry_at is None else max(0, round((self.retry_at - now) / 1e9))


@dataclass(slots=True)
class PathFailures:
    """All failures of one tree: the faults among the ``pending`` entries, and the paths that are ``unreadable``."""

    settings: NodeSettings
    pending: PendingSet
    unreadable: dict[TreePath, PathFailure] = field(default_factory=dict)
    waiting_elsewhere: dict[int, WaitingPaths] = field(default_factory=dict)
    """What waits on peers, by their sessions."""

    def __len__(self) -> int:
        return len(self.pending.faults()) + len(self.unreadable)

    def summary(self) -> str:
        """The number of failures of each kind, in words."""
        parts = []
        if faults := self.pending.faults():
            parts.append(f"{entries_text(len(faults))} cannot be updated here")
        if self.unreadable:
            parts.append(f"{entries_text(len(self.unreadable))} cannot be read here")
        return ", ".join(parts)

    def all(self) -> Iterator[FailedPath]:
        """All failures, ordered by path."""
        for path in sorted(self.pending.faults().keys() | self.unreadable.keys()):
            yield from self.of(path)

    def of(self, path: TreePath) -> Iterator[FailedPath]:
        """The failures of one path."""
        if waits := [record.wait for record in self.pending.at(path) if record.wait is not None and record.is_fault]:
            yield FailedPath(path, "apply", waits[-1].text, waits[-1].retry_at)
        if (failure := self.unreadable.get(path)) is not None:
            yield FailedPath(path, "read", failure.reason, failure.retry_at)

    # --- putting in place -------------------------------------------------------------------------

    def waiting(self) -> list[TreePath]:
        """The paths that wait for a file to be closed."""
        in_use = (
            record for record, wait in self.pending.waiting() if wait.reason is Reason.IN_USE and not wait.retry_at
        )
        return list(dict.fromkeys(record.path for record in in_use))

    def waiting_here(self) -> WaitingPaths | None:
        """A summary of `waiting`; None if no path waits."""
        paths = self.waiting()
        return WaitingPaths(tuple(nsmallest(MAX_NAMED, paths)), len(paths)) if paths else None

    # --- reading ----------------------------------------------------------------------------------

    def cannot_read(self, paths: Mapping[TreePath, str], now: int) -> list[TreePath]:
        """Record all paths that scans can't read now. Returns those that can be read again."""
        healed = [path for path, failure in self.unreadable.items() if path not in paths and not failure.version]
        for path in healed:
            del self.unreadable[path]
        for path, reason in paths.items():
            if (known := self.unreadable.get(path)) is None:
                self._note(path, reason, b"", now)
            else:
                known.reason, known.version = reason, b""
        return healed

    def note_unsendable(self, path: TreePath, reason: str, now: int) -> None:
        """An entry exceeds the limits and can't be sent. This failure stays until the path has another version."""
        self._note(path, reason, _UNSENDABLE, now)

    def note_sent(self, path: TreePath) -> None:
        """A version of the path was sent."""
        if path in self.unreadable and self.unreadable[path].version:
            del self.unreadable[path]

    def without_content(self, path: TreePath) -> bool:
        """Whether the path can't be read, so that other nodes can't get its content."""
        return path in self.unreadable and not self.unreadable[path].version

    def withholds(self, entry: Entry) -> bool:
        """Whether an entry isn't sent for want of its content."""
        return bool(entry.chunks) and self.without_content(entry.path)

    # --- time -------------------------------------------------------------------------------------

    def to_look_at(self, now: int) -> list[TreePath]:
        """The unreadable paths that are due for a scan. Their next wait is twice as long."""
        due = [failure for failure in self.unreadable.items() if failure[1].retry_at <= now]
        for _, failure in due:
            failure.retry_at = now + failure.backoff.fail()
        return [path for path, _ in due]

    def next_deadline(self) -> int | None:
        """When `to_look_at` returns something (ns); None if no path is unreadable."""
        return min(failure.retry_at for failure in self.unreadable.values()) if self.unreadable else None

    def _note(self, path: TreePath, reason: str, version: bytes, now: int) -> None:
        before = self.unreadable.get(path)
        backoff = Backoff(self.settings.retry_first, self.settings.retry_most)
        if before is not None and before.version == version:
            backoff = before.backoff
        self.unreadable[path] = PathFailure(reason, version, backoff, now + backoff.fail())


def entries_text(count: int) -> str:
    """A number of entries in words."""
    return "1 entry" if count == 1 else f"{count:,} entries"
