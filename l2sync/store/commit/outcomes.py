"""The jobs of a commit, and how they end. An error at one path ends that path's job, and the others go on."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.commit_outcome import Outcome
from l2sync.base.in_use import IN_USE
from l2sync.modtree import ROOT, Entry, Kind, TreePath, ancestors, parent
from l2sync.modtree.redirects import has_followed, is_vacated
from l2sync.modtree.renames import likeness
from l2sync.store.fs.in_use import InUse
from l2sync.store.fs.openat import NOT_THERE, Swapped
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Row
from l2sync.store.root.root_guard import Paused
from l2sync.store.scan.scan_session import ScanSession
from l2sync.store.staging.checked_directories import NotAsIndexed
from l2sync.store.staging.swap import Raced

from .job import Job


class _WithOutcomes:
    """Has the slot for `outcomes_of`. It is no field of `CommitResult`, since those are part of the public API."""

    __slots__ = ("_outcomes",)
    _outcomes: dict[TreePath, Outcome]

    def __post_init__(self) -> None:
        self._outcomes = {}


@dataclass(slots=True)
class CommitResult(_WithOutcomes):
    """The result of a commit.

    ``applied``: entries that are on disk now. ``changed``: paths that a user has changed, to be scanned. ``failed``:
    paths that could not be put in place, with the reason.
    """

    applied: Sequence[Entry] = field(default_factory=list)
    changed: list[TreePath] = field(default_factory=list)
    failed: dict[TreePath, str] = field(default_factory=dict)


def outcomes_of(result: CommitResult) -> dict[TreePath, Outcome]:
    """Why each target of a commit is not in place."""
    return result._outcomes  # noqa: SLF001


class Refusal(NamedTuple):
    """An entry that this host does not accept, and why."""

    entry: Entry
    reason: str


def refusals(entries: Iterable[Entry], reasons: Mapping[TreePath, str]) -> list[Refusal]:
    """Those of the entries for whose paths there is a reason."""
    return [Refusal(entry, reasons[entry.path]) for entry in entries if entry.path in reasons] if reasons else []


class Blocked(NamedTuple):
    """Why a path waits: ``file``, at or below it, is open for writing. ``mtime_ns``: of the version that waits."""

    file: TreePath
    mtime_ns: int


class Outcomes:
    """The open jobs of one commit, by path, and the results of the others.

    ``known``: the index' rows of the paths and of the directories above them. ``note`` is called for errors of
    the tree's own file system. ``scans``: knows the paths at which scans fail, and what the index lacks yet.
    """

    def __init__(
        self, beneath: Beneath, known: Mapping[TreePath, Row], note: Callable[[OSError], object], scans: ScanSession
    ) -> None:
        self._beneath, self._known, self._note, self._scans = beneath, known, note, scans
        self.lacks_file = False
        """Whether a file was left out that no user has replaced. It comes again, and pointers must not overtake it."""
        self.jobs: dict[TreePath, Job] = {}
        self.result = CommitResult()
        self._changed: set[TreePath] = set()
        self._unmoved: set[int] = set()
        """The `likeness` of each file that was to follow a partial host's rename, and was left out."""
        self.ended: list[Job] = []
        """Jobs whose targets are in place."""
        self.blocked: dict[TreePath, Blocked] = {}
        """Paths that wait for a file to be closed. They count as failed."""
        self.broken_off: list[Entry] = []
        """Entries whose job an error ended.

        They may be in place or half done: the next scan finds out (decision 82).
        """

    def in_order(self) -> list[Job]:
        """The open jobs, by path: parents come first."""
        return [self.jobs[path] for path in sorted(self.jobs)]

    def each(self, jobs: Iterable[Job], step: Callable[[Job], object]) -> None:
        """Take a step with each of these jobs that is still open."""
        for job in jobs:
            if job.path in self.jobs:
                self.attempt(job, step)

    def attempt(self, job: Job, step: Callable[[Job], object]) -> None:
        """Take a step with a job. An error ends the job, unless it concerns the whole tree: Paused, sqlite3.Error."""
        try:
            step(job)
        except (Raced, Swapped) as error:
            other = error.path if isinstance(error, NotAsIndexed) else None
            # A reported change may never get into the index: it may be held, or the tree only receives.
            self.change(job, is_below=isinstance(error, Swapped) and other not in self._scans.seen)
            if other is not None and other != parent(job.path) and other not in self._changed:
                self.result.changed.append(other)  # the scan of a path covers only its parent
                self._changed.add(other)
        except InUse as error:
            self.wait(job, error.below)
        except (ValueError, OverflowError) as error:  # the file system can't store such an entry
            self.fail(job, str(error))
        except Paused, sqlite3.Error:
            raise
        except OSError as error:
            if error.errno in NOT_THERE and parent(job.path) in self.blocked:
                self.blocked[job.path] = self.blocked[parent(job.path)]  # an open file is where its directory is to be
                self.fail(job, IN_USE)
                return
            self.broken_off.append(job.entry)
            if (top := self._on(job.path)) is None:
                self._note(error)
            above = self.result.failed.get(parent(job.path))
            if error.errno in NOT_THERE and above is not None:
                self.skip(job, f"the directory above it could not be made: {above.rpartition(': ')[2]}")
            elif error.errno in NOT_THERE and (parent(job.path) in self._changed or self._lost_above(job.path)):
                self.change(job)
            else:
                where = f" (on what is mounted at {os.fsdecode(top)})" if top else ""
                self.fail(job, (error.strerror or str(error)) + where)
        except Exception as error:  # an error at one path must not end the others (decision 52)
            self.broken_off.append(job.entry)
            self.fail(job, f"an error in l2sync: {type(error).__name__}: {error}")

    def _on(self, path: TreePath) -> TreePath | None:
        """Where the path's file system is mounted; None for the file system of the root."""
        try:
            system = self._beneath.system(path)
        except OSError:
            return ROOT
        return system.top if system.nested else None

    def _lost_above(self, path: TreePath) -> bool:
        """Whether the directory above is in the index but not on disk: a user has removed it."""
        row = self._known.get(parent(path))
        return path != ROOT and row is not None and row.kind is Kind.DIR and parent(path) not in self.result.failed

    def change(self, job: Job, is_below: bool = False) -> None:
        """End a job because a user has changed its path, or a directory that it ``is_below``. It will be scanned."""
        self.result.changed.append(job.path)
        self._changed.add(job.path)
        is_below_failure = any(path in self.result.failed for path in ancestors(job.path))
        outcomes_of(self.result)[job.path] = Outcome.SKIPPED if is_below and is_below_failure else Outcome.CHANGED
        if has_followed(job.entry):
            self._unmoved.add(likeness(job.entry))
        elif (is_below or not (job.before or job.status)) and job.entry.kind not in (Kind.DIR, Kind.TOMBSTONE):
            is_below_fault = is_below_failure or any(path in self._scans.unreadable for path in ancestors(job.path))
            self.lacks_file |= not is_below_fault  # else it may be left out for ever
        self.jobs.pop(job.path, None)

    def lack_content(self, job: Job) -> None:
        """End a job because the local file that was to supply its content has changed. The entry comes again.

        A file that follows a rename has no other source. If it is busy, it must not hold up that rename for ever.
        """
        self.change(job)
        outcomes_of(self.result)[job.path] = Outcome.NO_CONTENT
        self.lacks_file |= not has_followed(job.entry)

    def skip(self, job: Job, failure: str | None = None) -> None:
        """End a job because it depends on one that has ended early. ``failure``: the reason, if that has failed."""
        if failure is None:
            self.change(job)
        else:
            self.fail(job, failure)
        outcomes_of(self.result)[job.path] = Outcome.SKIPPED

    def is_unmoved(self, job: Job) -> bool:
        """Whether a job would remove the old name of a file that has not followed a rename."""
        return job.before is not None and is_vacated(job.entry) and likeness(job.before) in self._unmoved

    def wait(self, job: Job, below: bytes = b"") -> None:
        """End a job because its file is open for writing, or the file at this path relative to its directory."""
        file = TreePath(job.path + b"/" + below) if below else job.path
        self.blocked[job.path] = Blocked(file, job.entry.mtime_ns)
        self.fail(job, IN_USE)

    def fail(self, job: Job, reason: str) -> None:
        """End a job that can't be done."""
        self.refuse(job.path, reason)
        self.jobs.pop(job.path, None)

    def refuse(self, path: TreePath, reason: str) -> None:
        """Record the failure of a target, which need not have a job."""
        self.result.failed[path] = reason
        outcomes_of(self.result)[path] = Outcome.IN_USE if reason == IN_USE else Outcome.FAILED
