"""The paths of one tree that have failed, and when each is tried again: no faulty file holds up others (decision 52).

There are two kinds. A version that can't be put in place here is accepted again when its wait is over and a peer sends
it. A path that can't be read here is scanned again. A version that waits for a file to be closed is of the first kind,
and its wait is over when the disk says so.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from heapq import nsmallest
from typing import Literal, NamedTuple

from l2sync.base.backoff import Backoff
from l2sync.base.display_path import display_path
from l2sync.base.in_use import IN_USE
from l2sync.modtree import Entry, TreePath
from l2sync.modtree.renames import likeness
from l2sync.node.api import NodeSettings

_UNTELLABLE = b"untellable"
"""Stands for a version: the path can be read, but its entry can't be sent."""
_CLOSED = "it was open for writing, and is updated as soon as a peer sends it again"
MAX_NAMED = 5
"""Limit of the waiting paths that a sentence names."""
Doing = Literal["apply", "read"]
"""What has failed: to put another node's version in place, or to read what is here."""


@dataclass(slots=True)
class PathFailure:
    """The failure of one path; times in ns. ``version`` names the version that failed; empty if there was none.

    ``deletion``: another node has deleted the path, and it can't be removed here.
    """

    reason: str
    version: bytes
    backoff: Backoff[int]
    retry_at: int
    deletion: bool = False
    likenesses: tuple[int, ...] = ()
    """The `likeness` of the first and of the last content that has failed: a file may be written after its move."""

    @property
    def in_use(self) -> bool:
        """Whether the path waits for a file to be closed. Then ``retry_at`` means nothing."""
        return self.reason == IN_USE

    def retry_s(self, now: int) -> int | None:
        """Seconds until the next try; None if no time is set."""
        return None if self.in_use else max(0, round((self.retry_at - now) / 1e9))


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
    failure: PathFailure


@dataclass(slots=True)
class PathFailures:
    """All failures of one tree: ``failing`` can't be put in place here, ``unreadable`` can't be read or sent."""

    settings: NodeSettings
    failing: dict[TreePath, PathFailure] = field(default_factory=dict)
    unreadable: dict[TreePath, PathFailure] = field(default_factory=dict)
    waiting_elsewhere: dict[int, WaitingPaths] = field(default_factory=dict)
    """What waits on peers, by their sessions."""

    def __len__(self) -> int:
        return len(self.failing) + len(self.unreadable)

    def summary(self) -> str:
        """The number of failures of each kind, in words."""
        parts = []
        if self.failing:
            parts.append(f"{entries_told(len(self.failing))} cannot be updated here")
        if self.unreadable:
            parts.append(f"{entries_told(len(self.unreadable))} cannot be read here")
        return ", ".join(parts)

    def all(self) -> Iterator[FailedPath]:
        """All failures, ordered by path."""
        told = [FailedPath(path, "apply", failure) for path, failure in self.failing.items()]
        told += [FailedPath(path, "read", failure) for path, failure in self.unreadable.items()]
        yield from sorted(told, key=lambda one: one.path)

    def of(self, path: TreePath) -> Iterator[FailedPath]:
        """The failures of one path."""
        if path in self.failing:
            yield FailedPath(path, "apply", self.failing[path])
        if path in self.unreadable:
            yield FailedPath(path, "read", self.unreadable[path])

    # --- putting in place -------------------------------------------------------------------------

    def cannot_apply(self, path: TreePath, reason: str, version: bytes, now: int, deletion: bool = False) -> None:
        """A version could not be put in place. If it had failed before, the wait until the next try doubles."""
        self._note(self.failing, path, reason, version, now)
        self.failing[path].deletion = deletion

    def cannot_place(self, entry: Entry, reason: str, version: bytes, now: int) -> None:
        """As `cannot_apply`, for an entry that may be the new name of a moved file."""
        before = self.failing[entry.path].likenesses if entry.path in self.failing else ()
        self.cannot_apply(entry.path, reason, version, now, entry.deleted)
        self.failing[entry.path].likenesses = () if entry.deleted else (*before[:1], likeness(entry))

    def applied(self, paths: Iterable[TreePath], now: int) -> None:
        """These paths are in place. If one had failed, it may be a new name that a failed deletion waits for."""
        ended = [self.failing.pop(path) for path in paths if path in self.failing] if self.failing else []
        for failure in self.failing.values() if any(not one.deletion for one in ended) else ():
            if failure.deletion:
                failure.retry_at = min(failure.retry_at, now)

    def held_back(self, path: TreePath, version: bytes, now: int) -> bool:
        """Whether this version has failed here and its wait is not over."""
        failure = self.failing.get(path)
        return failure is not None and failure.version == version and (failure.in_use or now < failure.retry_at)

    def waiting(self) -> list[TreePath]:
        """The paths that wait for a file to be closed."""
        return [path for path, failure in self.failing.items() if failure.in_use]

    def waiting_here(self) -> WaitingPaths | None:
        """A summary of `waiting`; None if no path waits."""
        paths = self.waiting()
        return WaitingPaths(tuple(nsmallest(MAX_NAMED, paths)), len(paths)) if paths else None

    def closed(self, paths: Iterable[TreePath], now: int) -> list[TreePath]:
        """The files of these paths have been closed: accept their versions. Returns those that were waiting."""
        ended = [path for path in paths if path in self.failing and self.failing[path].in_use]
        for path in ended:
            self.failing[path].reason, self.failing[path].retry_at = _CLOSED, now
        return ended

    # --- reading ----------------------------------------------------------------------------------

    def cannot_read(self, paths: Mapping[TreePath, str], now: int) -> list[TreePath]:
        """Record all paths that scans can't read now. Returns those that can be read again."""
        healed = [path for path, failure in self.unreadable.items() if path not in paths and not failure.version]
        for path in healed:
            del self.unreadable[path]
        for path, reason in paths.items():
            if (known := self.unreadable.get(path)) is None:
                self._note(self.unreadable, path, reason, b"", now)
            else:
                known.reason, known.version = reason, b""
        return healed

    def cannot_tell(self, path: TreePath, reason: str, now: int) -> None:
        """An entry exceeds the limits and can't be sent. This failure stays until the path has another version."""
        self._note(self.unreadable, path, reason, _UNTELLABLE, now)

    def told(self, path: TreePath) -> None:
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

    def retry_now(self, now: int) -> None:
        """Accept all failed versions at the next occasion: after a full scan, or a pause."""
        for failure in self.failing.values():
            failure.retry_at = min(failure.retry_at, now)

    def to_look_at(self, now: int) -> list[TreePath]:
        """The unreadable paths that are due for a scan. Their next wait is twice as long."""
        due = [failure for failure in self.unreadable.items() if failure[1].retry_at <= now]
        for _, failure in due:
            failure.retry_at = now + failure.backoff.fail()
        return [path for path, _ in due]

    def next_deadline(self) -> int | None:
        """When `to_look_at` returns something (ns); None if no path is unreadable."""
        return min(failure.retry_at for failure in self.unreadable.values()) if self.unreadable else None

    def _note(self, where: dict[TreePath, PathFailure], path: TreePath, reason: str, version: bytes, now: int) -> None:
        before = where.get(path)
        backoff = Backoff(self.settings.retry_first, self.settings.retry_most)
        if before is not None and before.version == version:
            backoff = before.backoff
        where[path] = PathFailure(reason, version, backoff, now + backoff.fail())


def entries_told(count: int) -> str:
    """A number of entries in words."""
    return "1 entry" if count == 1 else f"{count:,} entries"
