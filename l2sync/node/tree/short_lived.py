"""Recognises files that come and go, such as lock files, and the conflict copies that they leave (decision 126). Pure.

A *burst* is a series of versions of one path without a long gap. It begins with a deletion or a conflict copy.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import Entry, TreePath, has_copy_name, is_copy, is_discarded, original_path

from .conflict_copies import SMALL

MIN_DELETIONS = 2
MIN_VERSIONS = 6
"""A file is short-lived if its burst has that many deletions, or one deletion among that many versions.

Scans miss most deletions of a file that is made again at once. Somebody who removes a file to make room for its copy
does so once.
"""
MIN_DELETIONS_BY_AUTHOR = 5
"""A copy that isn't small is a leftover only if its own author has deleted the file that often in the burst."""
MAX_AT_ONCE = 100
"""While a tree has no conflict copy, larger sets of versions are skipped, so that bulk changes cost nothing."""
MAX_COPIES = 4096
"""The most copies that a burst remembers. Older ones are left to the slower rules of `CopyCleanup`."""
MAX_BURSTS = 4096
"""The most paths that are followed. Beyond that, the one that was quiet for longest is forgotten."""


class _Copy(NamedTuple):
    """What a burst remembers of a conflict copy."""

    path: TreePath
    size: int
    host: str
    uid: int


@dataclass(slots=True)
class _Burst:
    """One burst. ``changed_at``: in ns. ``dot``: of the newest version. ``deletions``: by host and file's owner."""

    changed_at: int = 0
    dot: tuple[int, int] = (0, 0)
    is_deleted: bool = False
    versions: int = 0
    deletions: dict[tuple[str, int], int] = field(default_factory=dict)
    copies: deque[_Copy] = field(default_factory=lambda: deque(maxlen=MAX_COPIES))

    def add_version(self, entry: Entry) -> None:
        self.is_deleted = is_discarded(entry)
        if entry.dot == self.dot:  # the same write, with a vector that a merge has extended
            return
        self.dot, self.versions = entry.dot, self.versions + 1
        if self.is_deleted:
            self.deletions[entry.host, entry.uid] = self.deletions.get((entry.host, entry.uid), 0) + 1

    def is_leftover(self, copy: _Copy) -> bool:
        """Whether nobody wants this copy. Only deletions of files with the copy's owner count, as in `CopyCleanup`."""
        if copy.size > SMALL:
            return self.deletions.get((copy.host, copy.uid), 0) >= MIN_DELETIONS_BY_AUTHOR
        deletions = sum(count for (_, uid), count in self.deletions.items() if uid == copy.uid)
        return deletions >= MIN_DELETIONS or (deletions > 0 and self.versions >= MIN_VERSIONS)


class ShortLivedFiles:
    """The bursts of one tree. ``gap``: the ns without a version that end a burst."""

    def __init__(self, gap: int) -> None:
        self._gap = gap
        self._bursts = BoundedDict[TreePath, _Burst](MAX_BURSTS)
        self._deleted = BoundedDict[TreePath, _Burst](MAX_BURSTS)
        """The bursts that have copies, and whose file is deleted now. Both are ordered by their newest version."""

    def note(self, entries: Sequence[Entry], has_copies: bool, now: int) -> None:
        """Record new versions, of this node or another. ``has_copies``: whether the tree has any conflict copy."""
        bursts = self._bursts
        while bursts and bursts[oldest := next(iter(bursts))].changed_at < now - self._gap:
            del bursts[oldest]
        if len(entries) > MAX_AT_ONCE and not has_copies:
            return
        for entry in entries:
            if has_copy_name(entry.path):
                if not entry.deleted and is_copy(entry):
                    self._extend(original_path(entry.path), entry, now)
            elif entry.deleted or entry.path in bursts:
                self._extend(entry.path, entry, now)

    def _extend(self, path: TreePath, entry: Entry, now: int) -> None:
        """Add a version of the file at ``path``, or a copy of it, to its burst."""
        burst = self._bursts[path] = self._bursts.pop(path, _Burst())
        burst.changed_at = now
        if entry.path == path:
            burst.add_version(entry)
        else:
            burst.copies.append(_Copy(entry.path, entry.size, entry.host, entry.uid))
        self._deleted.pop(path, None)
        if burst.is_deleted and burst.copies:
            self._deleted[path] = burst

    @property
    def quiet_since(self) -> int | None:
        """The time (ns) of the oldest deletion that may have leftovers; None if there is none."""
        return next((burst.changed_at for burst in self._deleted.values()), None)

    def take_leftovers(self, quiet_since: int) -> list[TreePath]:
        """Return, once, the copies of short-lived files that are deleted and have not changed after this time (ns)."""
        leftovers = list[TreePath]()
        while (since := self.quiet_since) is not None and since <= quiet_since:
            burst = self._deleted.pop(next(iter(self._deleted)))
            leftovers += [copy.path for copy in burst.copies if burst.is_leftover(copy)]
        return leftovers
