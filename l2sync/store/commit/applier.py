"""Puts a batch's targets in place on disk.

Each file is the old one or the new one at any time, and no user's change is lost.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import compress

from l2sync.base.commit_outcome import Outcome
from l2sync.base.display_path import display_path
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    Order,
    TreePath,
    covers,
    directories_above,
    name,
    parent,
)
from l2sync.modtree.access import Access
from l2sync.modtree.opened_directory import opens, takes_away
from l2sync.modtree.packed_entries import Item, PackedEntries
from l2sync.modtree.packed_merge import Comparison, Relation
from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.in_use import InUse, has_writer
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import SPECIAL, kind_of, outdated_signature, signature
from l2sync.store.history.exposure import lets_more_through, opened_level
from l2sync.store.history.versions import Keeping
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index, Row, compare_with_rows, has_packed_rows
from l2sync.store.index.index_rows import SignedEntries
from l2sync.store.samba_acls import acl_refusal
from l2sync.store.scan.reported_paths import ReportedPaths
from l2sync.store.scan.scan_session import ScanSession
from l2sync.store.staging.checked_directories import indexed_access
from l2sync.store.staging.deferred_free import DeferredFree
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Keep, Raced, Swapper
from l2sync.store.watch.watcher import OwnArrivals

from .confinements import Confinements
from .content_sources import ContentSources
from .directories import NOT_EMPTY, CommitDirectories, Unsynced
from .forwarding import Forwarding
from .hidden_directories import HiddenDirectories
from .job import Job
from .late_writers import LateWriters
from .link_plan import LinkPlan
from .masked_writes import MaskedWrites
from .new_directories import NewDirectories
from .new_files import NewFiles
from .new_rights import NewRights
from .old_files import OldFiles
from .outcomes import CommitResult, Outcomes, Refusal, outcomes_of
from .precondition import Precondition, PreconditionCheck
from .step_plan import StepPlan
from .touched_directories import TouchedDirectories
from .unshare import SharedInodes
from .unsynced_entries import UnsyncedEntries

_IN_THE_WAY = "an ignored or special file, which is not synced, is in the way: move it away"
_UNLINKED = b""
"""Stands for the staged name of a follower whose leader can't be linked into the staging area."""


class _Delayed(Unsynced):
    """A directory stays closed because another target of the commit has failed."""


class Applier:
    """One commit: it puts the targets of a batch in place, step by step.

    A file is replaced only if the index knows it. An error at one path ends that path's job, and the
    others go on. `run` returns after all of it is durable on disk, so that the index can record it.

    ``is_planned``: whether the node's planner takes up what is skipped. The pointers then end at the first link or
    deletion after a failure, since only the planner knows which of those depend on it.
    """

    def __init__(
        self,
        swapper: Swapper,
        index: Index,
        ignore: IgnoreMatcher,
        special: bool,
        batch: StagedBatch,
        note: Callable[[OSError], object],
        arrivals: OwnArrivals,
        keeping: Keeping | None,
        freeing: DeferredFree | None,
        scans: ScanSession,
        confined: Confinements,
        is_planned: bool,
    ) -> None:
        self._is_planned = is_planned
        self._receive, self._reported = scans.receive, ReportedPaths() if scans.receive else scans.seen
        self._swapper = swapper
        self._beneath = beneath = swapper.beneath
        self._keeping = keeping
        self._freeing = freeing
        self._index = index
        self._ignore = ignore
        self._special = special
        self._batch = batch
        self._directories = Directories(beneath, fixed=True)
        self._unsynced = UnsyncedEntries(beneath, index, self._directories, ignore, special, scans.receive, confined)
        self.known: dict[TreePath, Row] = {}
        """The rows that the index has of the targets' paths and of the directories above them."""
        self.outcomes = Outcomes(beneath, self.known, note, scans)
        self._jobs, self._ended, self._result = self.outcomes.jobs, self.outcomes.ended, self.outcomes.result
        self._wanted_directories: dict[TreePath, Entry] = {}
        self._refused: list[Entry] = []
        self._outdated: list[TreePath] = []
        """The files that were to be removed, replaced or narrowed, and are still here (decision 131)."""
        self._writes = MaskedWrites(self._directories)
        self._written = TouchedDirectories(
            beneath, self._directories, self.known, self._jobs, self._wanted_directories, note
        )
        self._new_files = NewFiles(batch, arrivals, self._writes)
        self._new_rights = NewRights(beneath, arrivals, self._writes)
        self._new_directories = NewDirectories(batch, self._directories, self._new_files, arrivals, self.outcomes)
        self._old_files = OldFiles(
            swapper, batch, self.outcomes, keeping, self._written.enter, self._new_files, self._writes, arrivals
        )
        self._late_writers = LateWriters(swapper, batch, self.outcomes, freeing)
        self._forwarding = Forwarding(batch, self._written.enter)
        self._order = StepPlan(())
        self._hidden = HiddenDirectories(swapper, batch, self._directories, self.outcomes, ())
        self._records: list[tuple[Entry, bytes]] = []
        self._packed_records: list[tuple[Item, bytes]] = []
        self.refreshed: dict[TreePath, bytes] = {}
        """New signatures of files that stay as they are, but whose number of links has changed."""
        self._plan()

    def _plan(self) -> None:
        """Build the parts that depend on the jobs."""
        self._links = LinkPlan(self._swapper, self._jobs, self._index, self._batch, self._directories, self._writes)
        self._commit_directories = CommitDirectories(
            self._swapper,
            self._index,
            self._batch,
            self._directories,
            self._jobs,
            # A bound method would make a reference cycle.
            partial(_standing, self._ended, self._new_files, self._new_rights, self._new_directories),
            self._ignore,
            self._special,
            self._unsynced,
        )
        self._sources = ContentSources(
            self._swapper, self._batch, self._index, self._directories, self._jobs, self._links, self._writes
        )
        self._judge = PreconditionCheck(
            self._beneath, self._directories, self._links, self._sources, self._ignore, self._special, self._writes
        )

    def note_refused(self, refusals: Sequence[Refusal]) -> None:
        """These targets of the commit are refused. Others may depend on them."""
        self.known.update(self._index.rows([entry.path for entry, _ in refusals]))
        for entry, reason in refusals:
            self.outcomes.refuse(entry.path, reason)
            self._refused.append(entry)
            if entry.kind is Kind.DIR and _would_close(entry, self.known.get(entry.path)):
                self._wanted_directories[entry.path] = entry

    def run(self, entries: PackedEntries, sync_all: Callable[[], None]) -> tuple[CommitResult, SignedEntries]:
        """Put the entries in place. Returns the result, and the entries with their signatures for the index.

        ``sync_all``: as `Beneath.sync`, for the end of a large commit.
        """
        with self._directories, contextlib.closing(self._writes):
            self._make_jobs(entries)
            self._plan()
            # Directories are checked before anything is put into them, because that changes their signatures.
            for job in self.outcomes.in_order():
                if job.entry.kind is Kind.DIR or job.was_directory:
                    self.outcomes.attempt(job, self._check_directory)
            directories = [job for job in self.outcomes.in_order() if job.entry.kind is Kind.DIR]
            self._new_directories.select(directories if self._order.has_only_links else ())
            jobs = self._supply_all()
            with self._batch.exchanging(), contextlib.closing(self._late_writers):
                self._change_names(jobs)
                shared = SharedInodes(
                    self._swapper, self.outcomes, self._sources, self._links, self._batch, self._directories
                )
                shared.separate()
            if unapplied := {*self._result.failed, *self._result.changed}:
                left = (entry for entry in (*self._refused, *entries) if entry.path in unapplied)
                self._outdated = [entry.path for entry in left if _is_outdated(self.known.get(entry.path), entry)]
            # Directories get their attributes last, because every change in them sets their times. They close from
            # the deepest up; those that have to wait for one above then open from the top down.
            directories = [job for job in self.outcomes.in_order() if job.entry.kind is Kind.DIR]
            self.outcomes.each(reversed(directories), self._finish_directory)
            suspended = self._commit_directories.suspended
            self.outcomes.each((job for job in directories if job.path in suspended), self._finish_directory)
            self._written.restore({job.path for job in self._ended})
            self._writes.note_last_change()
            if (self._keeping is not None and not self._keeping.sync_each()) or not self._written.sync_each():
                sync_all()
            signed = self._signed(entries)  # after the sync: the index names only what is durable (decision 32)
        self._result.applied = signed.entries
        return self._result, signed

    def _supply_all(self) -> list[Job]:
        """Stage the content that is still lacking. Returns the jobs that are left, in order."""
        jobs = self.outcomes.in_order()
        standing = [job for job in jobs if job.entry.kind not in (Kind.DIR, Kind.TOMBSTONE)]
        # Content is durable in the staging area before any name changes: a crash leaves no half file.
        self.outcomes.each((job for job in standing if not self._links.follows(job)), self.supply)
        if self._order.needed and self.outcomes.lacks_file:
            late = (job for job in jobs if job.entry.deleted or self._order.concerns(job.entry))
            self.outcomes.each(late, self.outcomes.skip)
            jobs = self.outcomes.in_order()
        self._batch.sync()
        return jobs

    def _change_names(self, jobs: list[Job]) -> None:
        """Make, replace and remove all names."""
        if self._order.needed:
            self._hidden = HiddenDirectories(self._swapper, self._batch, self._directories, self.outcomes, jobs)
        with contextlib.closing(self._hidden):
            directories = [job for job in jobs if job.entry.kind is Kind.DIR]
            with contextlib.closing(self._new_directories):
                self._new_directories.fill(self._links)
                self.outcomes.each(directories, self.make_directory)
            self._take_steps()

    def _take_steps(self) -> None:
        early, ordered = self._order.steps(self._jobs, self._hidden.top_of, self._links)
        following = [job for job in early if self._links.follows(job) and not job.entry.deleted]
        self._place_all([job for job in early if not self._links.follows(job) and not job.entry.deleted])
        # Hard links come before deletions, so that a renamed link is never missing under both names.
        self.outcomes.each(following, self._follow)
        deletions = [job for job in reversed(early) if job.entry.deleted]
        self.outcomes.each(self._old_files.remove(self._remove) + deletions, self._remove)
        if self._hidden.top_of and not self._written.sync_each():
            self._beneath.sync()  # else a power failure could leave a revealed directory half filled
        is_stopped = False
        for job in ordered:
            is_stopped = is_stopped or self.outcomes.lacks_file or self._may_depend_on_failure(job)
            self.outcomes.each([job] if is_stopped else (), self.outcomes.skip)
            if job.entry.kind is Kind.DIR:
                self.outcomes.each([job], self._reveal)
                self._hidden.drop(job.path)
            elif job.entry.deleted:
                self.outcomes.each([job], self._remove)
            else:
                self.outcomes.each([job], self._follow)

    def _may_depend_on_failure(self, job: Job) -> bool:
        is_dependent = job.entry.deleted or job.entry.kind is Kind.LINK
        return self._is_planned and is_dependent and bool(self._result.failed)

    def _place_all(self, jobs: list[Job]) -> None:
        """Put these jobs' targets in place, and the files that need no job."""
        taken = self._new_files.place(self._written.enter) + self._new_rights.apply(self._written.enter)
        self._written.needs_full_sync |= bool(self._new_rights.records)
        self._jobs.update((job.path, job) for job in taken)
        if left := taken + self._old_files.replace(self.place) + jobs:
            with contextlib.closing(self._forwarding.ahead_of(left)) as ready:
                self.outcomes.each(ready, self.place)

    # --- beginning --------------------------------------------------------------------------------

    def _make_jobs(self, entries: PackedEntries) -> None:
        paths = set(entries.paths)
        self.known.update(self._index.rows([*entries.paths, *directories_above(entries.paths) - paths]))
        rows = {path: row for path, row in self.known.items() if path in paths}
        # The node gives a reported path a version. If a user has removed it since, a scan must report that first.
        reported = (path for path in self._reported.keys() & paths if not self._reported[path][1].deleted)
        gone = set(filter(self._directories.is_gone, reported))
        self._order = StepPlan(entries.exceptions)
        concerned = entries.exceptions if self._order.has_only_links else entries
        ordered = {entry.path for entry in concerned if self._order.concerns(entry)}
        rewritten, known_paths = list[Job](), set(rows)
        if has_packed_rows(entries, rows):
            compared = self._take_same_state(compare_with_rows(entries, rows), rows)
            known_paths.difference_update(compress(compared.entries.paths, compared.having((Relation.RECREATE,))))
            entries = compared.entries
            if not self._order.needed:
                compared = self._new_rights.select(compared, rows, self._reported)
                entries = self._old_files.select(compared, rows, self._reported)
        for entry in self._new_files.take(entries, known_paths | ordered | gone):
            row = rows.get(entry.path)
            known = None if row is None else row.entry()
            before = None if known is None or known.deleted else known
            job = Job(entry, row, before)
            if entry.kind is Kind.SOCKET:
                self.outcomes.refuse(entry.path, "sockets are not synced")
            elif entry.kind in SPECIAL and not self._special:
                self.outcomes.refuse(
                    entry.path, "FIFOs and devices are not synced on this host: set devices = true for the tree"
                )
            elif entry.path in gone and not entry.deleted:
                self.outcomes.change(job)
            elif known is not None and _unseen_version(known, entry):
                self._result.changed.append(entry.path)
                outcomes_of(self._result)[entry.path] = Outcome.CHANGED
            elif job.alike_by_name and not self._passes(job, self._judge.check_name):
                continue  # it has failed, or a user has changed it
            elif row is not None and before is not None and before.same_state(entry):
                if entry.dot != before.dot and entry.kind is not Kind.DIR and not self._receive:
                    rewritten.append(job)
                else:  # if the user has changed the file, its signature still shows it
                    self._records.append((entry, row.signature))
            elif before is not None and not entry.deleted and (reason := acl_refusal(before, self._beneath)):
                self.outcomes.refuse(entry.path, reason)
            else:
                self._jobs[entry.path] = job
        if rewritten:
            self._take_rewritten(rewritten)
        done = {entry.path for entry, _ in self._records}  # files rely on any other directory, even one without a job
        directories = (entry for entry in entries.exceptions if entry.kind is Kind.DIR)
        self._wanted_directories |= {entry.path: entry for entry in directories if entry.path not in done}

    def _take_same_state(self, compared: Comparison, rows: Mapping[TreePath, Row]) -> Comparison:
        """Take the packed files of which only the version is new, as `_make_jobs` would. Returns all other entries."""
        paths, items = compared.entries.paths, compared.entries.items
        taken = set(compress(paths, compared.having((Relation.MERGED,))))
        found = self._directories.signatures(compress(paths, compared.having((Relation.REWRITE,))))
        taken.update([path for path, sig in found.items() if sig == rows[path].signature])
        taken -= self._reported.keys() & taken
        pairs = zip(paths, items, strict=True)
        self._packed_records = [(item, rows[path].signature) for path, item in pairs if path in taken]
        return compared.select([path not in taken for path in paths]) if taken else compared

    def _take_rewritten(self, jobs: list[Job]) -> None:
        """Take new writes that equal the files here, unless a user has changed those.

        That change would get a version that replaces the write, so it must be scanned first.
        """
        found = self._directories.signatures(job.path for job in jobs if job.path not in self._reported)
        for job in jobs:
            assert job.row is not None, "it equals the row's entry"
            if found.get(job.path) == job.row.signature or self._passes(job, self._verdict):
                self._records.append((job.entry, job.row.signature))

    def _passes(self, job: Job, check: Callable[[Job], object]) -> bool:
        """Whether a job that is not open yet passes a check. Else it is ended here."""
        self._jobs[job.path] = job
        self.outcomes.attempt(job, check)
        return self._jobs.pop(job.path, None) is not None

    def _check_directory(self, job: Job) -> None:
        above = self._jobs.get(parent(job.path)) if job.path and job.before is None and self._beneath.plain else None
        if above is not None and above.entry.kind is Kind.DIR and above.status is None:
            return  # the directory above is missing, too
        if self._may_proceed(job) and job.status is not None and kind_of(job.status) is Kind.DIR:
            self._directories.hold(job.path, job.status)
            self._commit_directories.note_attributes(job)

    def _verdict(self, job: Job) -> Precondition:
        """Check a job's precondition. If its path was changed, the job is ended here. Raises OSError."""
        verdict, seen = self._judge.verdict(job), self._reported.get(job.path)
        is_reported = seen and job.before and not job.before.same_state(seen[1]) and not job.commutes_with(*seen)
        if verdict is Precondition.FREE and is_reported:
            verdict = Precondition.CHANGED  # the report gets a version, and the target would look like a later write
        if verdict is Precondition.CHANGED and self._judge.unseen(job):
            if self._ignore.in_force().covers(job.path, job.entry.kind):
                self.outcomes.change(job)  # it was planned before the node had heard of the rule
            else:
                self.outcomes.fail(job, _IN_THE_WAY)
        elif verdict is Precondition.CHANGED:
            self.outcomes.change(job)
            if job.path != ROOT and self._has_writer(job):
                self.outcomes.wait(job)  # else the version would be sent again and again while the scan waits, too
        return verdict

    def _may_proceed(self, job: Job) -> bool:
        """Whether the job may go on. Else it is ended here, as changed, failed or done already. Raises OSError."""
        verdict = self._verdict(job)
        if verdict is not Precondition.DONE or job.entry.kind is Kind.DIR:
            return verdict is not Precondition.CHANGED
        if self._links.follows(job) and not self._links.joined(job):
            return True  # the content is there, but as a separate file: it still has to be linked
        job.staged = None  # it stands there already
        self._written.needs_full_sync = True
        self._ended.append(job)
        self._jobs.pop(job.path, None)
        return False

    def _has_writer(self, job: Job) -> bool:
        return job.status is not None and has_writer(name(job.path), self._directories.holder(job.path))

    def supply(self, job: Job) -> None:
        """Have a job's content in a staged file, if it needs one."""
        if job.keeps_content or self._sources.supply(job):
            return
        if job.path in self._batch.broken:
            self.outcomes.fail(job, self._batch.broken[job.path])
        else:
            self.outcomes.lack_content(job)

    # --- the steps --------------------------------------------------------------------------------

    def make_directory(self, job: Job) -> None:
        """Make one directory, or prepare the one that is there for what comes into it. Raises OSError or Raced."""
        if job.status is not None and kind_of(job.status) is Kind.DIR:
            self._written.needs_full_sync |= job.before is None
            self._commit_directories.narrow(job)
            return
        if self._new_directories.has_arrived(job):
            return
        if self._hidden.hides(job):
            self._hidden.make(job, self._written.enter)
            return
        directory = self._written.enter(parent(job.path))
        if self._new_directories.place(job, directory):
            self._written.needs_full_sync = True
            return
        if job.status is not None and not self._may_proceed(job):
            return
        if job.status is not None and (holder := self._written.enter_for(job.path)) != directory:
            # A conflict copy in the copy area has the name. It can't be exchanged with a directory of the tree.
            spare, area = self._batch.fresh_name(), self._batch.at(job.path)
            self._swapper.take(name(job.path), holder, spare, area, job.status, self._keep(job))
            job.status = None
        self._commit_directories.make(job, directory, self._keep(job))

    def _reveal(self, job: Job) -> None:
        directory = self._written.enter(parent(job.path))
        if job.status is None or self._may_proceed(job):
            self._hidden.reveal(job, directory, self._keep(job))

    def place(self, job: Job) -> None:
        """Put one target in place, whatever stands there. Raises OSError or Raced."""
        was_directory = job.was_directory
        if not was_directory and not self._may_proceed(job):
            return
        if was_directory and any(covers(job.path, path) for path in self.outcomes.blocked):
            self.outcomes.change(job)  # the exchange would take the open file's path away for a moment
            return
        if was_directory and self._keeps_name(job):
            return
        directory = self._written.enter_for(job.path)
        if job.staged is None:
            self._change_attributes(job, directory)
            self._written.needs_full_sync = True
        else:
            try:
                area, keep = self._batch.at(job.path) if job.area is None else job.area, self._keep(job)
                watch = partial(self._writes.watch_staged, job)
                if job.staged == _UNLINKED:
                    self._links.put_follower(job, directory, job.status, keep)
                elif copy := self._swapper.put(
                    job.staged, area, name(job.path), directory, job.status, keep, self._freeing, watch
                ):
                    job.inode, self._forwarding.needed = copy.st_ino, True
            except OSError as error:
                if error.errno not in NOT_EMPTY:
                    raise
                self._end_not_empty(job)
                return
            self._links.touch(job.status)
            if was_directory:
                self._directories.forget(job.path)
        self._ended.append(job)

    def _follow(self, job: Job) -> None:
        """Link a name to its leader's inode. If the leader has failed, the file gets its content like any other."""
        if not self._links.follows(job):
            return self.place(job)
        leader = self._links.leader(job)
        if leader in self._result.failed or leader in self._result.changed:
            self._links.lead(job)
            self.supply(job)
            self._batch.sync()
            if job.path in self._jobs:
                self.place(job)
            return None
        job.status = self._directories.stat(job.path)
        if self._links.joined(job):
            self._written.needs_full_sync = True
            self._ended.append(job)
            return None
        if self._has_writer(job):
            raise InUse  # before the link is made, which changes the leader's signature
        job.staged = self._links.stage(job) or _UNLINKED
        return self.place(job)

    def _change_attributes(self, job: Job, directory: int) -> None:
        assert job.status is not None and job.row is not None, "what keeps its content was seen"
        xattrs = self._beneath.system(job.path).xattrs
        with FileHandle(name(job.path), directory, None if job.sets_rights else job.status) as held:
            if not self._links.known_names(job, held.status):
                raise Raced
            if not job.sets_rights:
                self._writes.watch_file(job.path, held, signature(held.status))
                held.give(job.entry, xattrs)
                return
            there = held.attributes(xattrs)
            if not self._judge.has_indexed_rights(job, held, there, job.status):
                raise Raced
            # Unless the file is as its row has it, the next scan has to read it.
            self._writes.watch_file(job.path, held, job.row.signature)
            held.give_rights(job.entry, there, xattrs)

    def _keeps_name(self, job: Job) -> bool:
        """Whether a job ends because what it would remove has not followed a partial host's rename."""
        if is_unmoved := self.outcomes.is_unmoved(job):
            self.outcomes.change(job)
        return is_unmoved

    def _remove(self, job: Job) -> None:
        if (not (was_directory := job.was_directory) and not self._may_proceed(job)) or self._keeps_name(job):
            return
        directory = self._written.enter_for(job.path)
        if not was_directory:
            assert job.status is not None, "what is judged free to be removed was seen"
            area = self._batch.at(job.path)
            spare = self._batch.fresh_name()
            self._swapper.take(name(job.path), directory, spare, area, job.status, self._keep(job), self._freeing)
            self._links.touch(job.status)
        elif not self._commit_directories.remove(job, directory):
            self._end_not_empty(job)
            return
        elif self._keeping is not None:  # a restore relies on a directory being kept after its files
            self._late_writers.after_held(partial(self._keeping.directory, job.path, job.entry.host))
        self._ended.append(job)

    def _end_not_empty(self, job: Job) -> None:
        """End a job whose directory isn't empty: as changed if a scan would report what is in it, else as failed."""
        if (reason := self._commit_directories.why_not_empty(job)) is None:
            self.outcomes.change(job)
        else:
            self.outcomes.fail(job, reason)

    def _finish_directory(self, job: Job) -> None:
        try:
            if self._commit_directories.finish(job, partial(self._check_emptied, job)):
                self._written.note(job.path)
                self._ended.append(job)
        except _Delayed as error:
            self.outcomes.skip(job, str(error))
        except Unsynced as error:
            self.outcomes.fail(job, str(error))

    def _check_emptied(self, job: Job) -> None:
        """Raise OSError or Unsynced if a directory's new permissions would show what should be gone or closed.

        If a user has just changed that, it raises Raced: a scan settles it, and the directory needs no backoff.
        """
        if job.before is None or job.before.kind is not Kind.DIR:
            return
        if not lets_more_through(before := Access.of(job.before), after := Access.of(job.entry)):
            return
        self._written.check_closed(job.path)
        for path in (*self._result.failed, *self._result.changed):
            wanted, row = self._wanted_directories.get(path), self.known.get(path)
            if wanted is None or row is None or row.kind is not Kind.DIR or not covers(job.path, path):
                continue
            if lets_more_through(Access.of(wanted), indexed_access(row)):
                raise self._delayed_by(path, f"{display_path(path)} has its stricter ones")
        # As the node has ordered the stages: what is no opening there precedes the files, which then wait for it.
        for path in self._outdated if opens(job.before, job.entry) else ():
            if not covers(job.path, path) or opened_level([before], [after], indexed_access(self.known[path])) is None:
                continue
            if not has_writer(name(path), self._directories.holder(path)):  # that is a concurrent write
                raise self._delayed_by(path, f"{display_path(path[len(job.path) :].lstrip(b'/'))} is in sync")

    def _delayed_by(self, path: TreePath, until: str) -> Exception:
        return Raced() if path in self._result.changed else _Delayed(f"its wider permissions wait until {until}")

    def _is_kept(self, job: Job) -> bool:
        """Whether what a job replaces becomes a kept version."""
        if self._keeping is None or (job.before is not None and job.entry.same_content(job.before)):
            return False  # only attributes change, so no content is lost
        is_undone = job.before is not None and not job.before.version.dots  # by `restore`: no other host has it
        return not self._keeping.deletions_only or job.entry.deleted or is_undone

    def _keep(self, job: Job) -> Keep | None:
        if self._keeping is None or job.status is None or not self._is_kept(job):
            return self._late_writers.holding(job, None)
        return self._late_writers.holding(job, self._keeping.of(job.path, job.entry.host, job.row))

    # --- the end ----------------------------------------------------------------------------------

    def _signed(self, entries: PackedEntries) -> SignedEntries:
        """Those of the entries that are in place, with their signatures."""
        self._writes.settle()
        records, unusual = self._new_files.records(self._directories)
        self._records += self._new_directories.records
        for job in unusual + self._ended:
            self.record(job)
        self._refresh()
        items = dict(zip(entries.paths, entries.items, strict=True)) if self._records and entries.has_packed else {}
        repacked = [(items.get(entry.path, entry), sig) for entry, sig in self._records]
        deleted = [(item, b"") for item in self._old_files.deleted]
        packed = (*self._packed_records, *self._new_rights.records, *records, *deleted)
        return self._writes.flagged(SignedEntries.of([*repacked, *packed]))

    def record(self, job: Job) -> None:
        """Note one target for the index, with its signature if the path still has it. Raises nothing."""
        sig = b""
        if not job.entry.deleted:
            with contextlib.suppress(OSError):  # it can't be reached any more: the next scan reports it
                status = self._directories.stat(job.path)
                if status is not None and self._judge.is_so(job, status):
                    sig = self._writes.signature_for(job, status)
                elif status is not None and job.entry.kind is Kind.FILE and job.is_inode(status):
                    sig = outdated_signature(job.entry, status)  # so that a scan can tell a chown from a replacement
        self._records.append((job.entry, sig))

    def _refresh(self) -> None:
        """Take the new signatures of names whose inode gained or lost a link.

        That changes the ctime, but they need not be read again.
        """
        self.refreshed = self._links.refreshed(job.path for job in self._ended)
        if self.refreshed:
            self._records = [(entry, self.refreshed.pop(entry.path, sig)) for entry, sig in self._records]


def _would_close(directory: Entry, row: Row | None) -> bool:
    """Whether a directory's version may keep out a user who is let in now. Only the root takes files without a row."""
    if row is None:
        return directory.path == ROOT
    return row.kind is Kind.DIR and lets_more_through(Access.of(directory), indexed_access(row))


def _is_outdated(row: Row | None, wanted: Entry) -> bool:
    """Whether a row is that of a file or link which a newer version removes, replaces or narrows."""
    if row is None or not row.alive or row.kind is Kind.DIR:
        return False
    return not row.entry().version.covers(wanted.version) and takes_away(row.entry(), wanted)


def _unseen_version(known: Entry, entry: Entry) -> bool:
    """Whether the index holds a version that the entry has not seen. The entry must not replace it."""
    return known.version.compare(entry.version) in (Order.AFTER, Order.CONCURRENT) and not known.same_state(entry)


def _standing(
    ended: list[Job], new_files: NewFiles, new_rights: NewRights, new_directories: NewDirectories
) -> set[TreePath]:
    """The paths that a commit has put in place so far."""
    inner = (entry.path for entry, _ in new_directories.records)
    return {job.path for job in ended if not job.entry.deleted}.union(new_files.paths(), new_rights.paths, inner)
