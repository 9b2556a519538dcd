"""Files that another host has sent, and that could not be put in place here.

One of them may be the new name of a moved file. Then its old name stays until it is in place, or this host would have
the file under neither (decision 127). After a restart, new names come again before the deletions that follow them.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from itertools import chain, islice
from typing import NamedTuple

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath, VersionVector, ancestors, name, parent
from l2sync.modtree.renames import likeness
from l2sync.store.index.index import Index

from .job import Job

LIFETIME = 900 * 10**9
_MAX_UNPLACED = 1 << 17


class _Unplaced(NamedTuple):
    version: VersionVector
    likenesses: tuple[int, int]
    """Of the first and of the last version that has failed: a file may be written after its move."""
    reason: str
    failed_at: int


class UnplacedFiles:
    """The failed versions of one tree's paths. Its methods raise sqlite3.Error."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self.paths = BoundedDict[TreePath, _Unplaced](_MAX_UNPLACED)

    def note(self, entries: Iterable[Entry], failed: Mapping[TreePath, str]) -> None:
        """Remember those of the entries that have failed, each with its reason."""
        for entry in entries if failed else ():
            if entry.path in failed and not entry.deleted:
                known, last = self.lacking(entry.path), likeness(entry)
                first = last if known is None else known.likenesses[0]
                self.paths[entry.path] = _Unplaced(
                    entry.version, (first, last), failed[entry.path], time.monotonic_ns()
                )

    def forget(self, applied: Iterable[Entry]) -> None:
        """These entries are in place."""
        for entry in applied if self.paths else ():
            if (known := self.paths.get(entry.path)) is not None and entry.version.covers(known.version):
                del self.paths[entry.path]

    def lacking(self, path: TreePath) -> _Unplaced | None:
        """The failure of a path, unless this host has that content there, or no longer expects it."""
        if (known := self.paths.get(path)) is None or known.failed_at < time.monotonic_ns() - LIFETIME:
            return None
        mine = self._index.entry(path)
        has_it = mine is not None and not mine.deleted and likeness(mine) in known.likenesses
        return None if has_it or (mine is not None and mine.version.covers(known.version)) else known


class KeptNames:
    """The old names that one commit leaves as they are. ``failed``: its failures, which are added to as it goes on."""

    def __init__(self, unplaced: UnplacedFiles, entries: Iterable[Entry], failed: dict[TreePath, str]) -> None:
        self._unplaced, self._failed = unplaced, failed
        self._entries = {entry.path: entry for entry in entries}
        self._noted: int | None = None
        """How many of the commit's failures are known here; None before the first moved file."""
        self._candidates: dict[int | bytes, list[TreePath]] = {}
        """Failed paths by their likeness. In a failed directory also by name, in case they were written since."""
        self._above: dict[TreePath, str] = {}

    def reason(self, job: Job) -> str | None:
        """Why a job must not remove what stands at its path; None if it may."""
        # The source of a rename onto another file is no move, since something is lost. But it is ordered as one.
        if job.path in self._above or job.before is None or not (job.entry.deleted and job.entry.is_pointer):
            return self._above.get(job.path)
        self._catch_up()
        has_name = job.entry.moved and job.before.kind is not Kind.DIR
        by_name = self._candidates.get(name(job.path), ()) if has_name else ()
        for new in chain(self._candidates.get(likeness(job.before), ()), by_name):
            is_coming = new in self._entries and new not in self._failed
            if not is_coming and (failure := self._unplaced.lacking(new)) is not None:
                reason = f"its deletion waits for the new name {display_path(new)}: {failure.reason}"
                self._above.update(dict.fromkeys(ancestors(job.path), reason))
                return reason
        return None

    def _catch_up(self) -> None:
        news = list(islice(reversed(self._failed), len(self._failed) - (self._noted or 0)))
        self._unplaced.note(filter(None, map(self._entries.get, news)), self._failed)
        known = self._unplaced.paths
        for path in known if self._noted is None else filter(known.__contains__, news):
            names = (name(path),) if path and parent(path) in known else ()
            for key in (*set(known[path].likenesses), *names):
                self._candidates.setdefault(key, []).append(path)
        self._noted = len(self._failed)
