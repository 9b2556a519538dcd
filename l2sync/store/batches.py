"""The batches that other hosts have sent: staged, committed and recorded in the index."""

from __future__ import annotations

import time
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, TypeAlias

from l2sync.base.commit_outcome import Outcome
from l2sync.modtree import ROOT, Chunk, Entry, Kind, Target, TreePath
from l2sync.modtree.moves import MoveTargets
from l2sync.modtree.packed_entries import PackedEntries, PackedTargets

from .commit.applier import Applier
from .commit.confinements import Confinements
from .commit.directory_move import DirectoryMove
from .commit.open_files import OpenFiles
from .commit.outcomes import CommitResult, Refusal, outcomes_of, refusals
from .fs.fsync import sync_tree
from .fs.open_directories import Directories
from .fs.stat import is_racy, signed_size
from .fs.timestamp_granularity import flag_if_racy
from .fs.tree_root import Beneath, System
from .history.opened_directories import note_openings
from .history.versions import Versions
from .ignore.matcher import IgnoreMatcher
from .index.index import Index, Row
from .index.index_rows import SignedEntries
from .index.journal import Noted
from .index.restricted_files import RestrictedFiles
from .recovery.interrupted_commits import InterruptedCommits
from .root.mounts import clean
from .root.privileges import Privileges
from .root.root_guard import Paused, RootGuard
from .samba_acls import acl_refusals
from .scan.scan_session import ScanSession
from .staging.deferred_free import LARGE, DeferredFree
from .staging.free_space import Reservations
from .staging.io_threads import IoThreads
from .staging.pending_io import sync_overlapped
from .staging.prepare import Preparation, StagingResult
from .staging.reusable_staging import ReusableStaging
from .staging.spare_files import SpareFiles
from .staging.staged_directories import StagedDirectories
from .staging.staging import StagedBatch
from .staging.swap import Swapper
from .staging.sweep import sweep
from .watch.watcher import OwnArrivals

BatchKey: TypeAlias = tuple[int, int]
_REST = "~rest"
"""Ends the label of a second journal. It names the paths of a batch at which an error ended the commit."""


class Batches:
    """The batches under way in one tree, each from its staging to its last commit.

    The caller has checked the tree, and hands in its root. Errors of the whole tree are OSError or sqlite3.Error.
    """

    def __init__(
        self,
        index: Index,
        guard: RootGuard,
        trust: Privileges,
        ignore: IgnoreMatcher,
        versions: Versions,
        scans: ScanSession,
    ) -> None:
        self._index = index
        self._guard = guard
        self._trust = trust
        self._ignore = ignore
        self._versions = versions
        self._scans = scans
        self._staged: dict[BatchKey, StagedBatch] = {}
        self.first_parts: dict[BatchKey, BatchKey] = {}
        """For batches that are about to be prepared: the batch whose staged directories they may use."""
        self._reusable_staging = ReusableStaging(index)
        self.reservations = Reservations(guard.root, index, self._staged, self._reusable_staging, versions)
        self.confinements = Confinements()
        self.restricted = RestrictedFiles(index)
        self.open_files = OpenFiles(index)
        self.spares = SpareFiles(index)
        """Replaced copies of large busy files."""
        self.freeing = DeferredFree(self.spares.adopt)
        """Removes the files that commits replace."""
        self.interrupted = InterruptedCommits(index, versions)
        """The commits that ended half-way."""
        self.former: list[tuple[TreePath, Row]] = []
        """The rows that recent commits have replaced. They tell a retired file's path and content."""
        self._unswept_bytes = 0
        self.arrivals = OwnArrivals()
        self.threads: IoThreads | None = None
        """If set, staging may go on after `prepare` and `store` have returned: see `pending`."""
        self.syncing: Container[TreePath] | None = None
        """The paths of a commit that waits for its sync. Other batches may be staged then, and nothing else is done."""

    @property
    def any_staged(self) -> bool:
        """Whether a batch is staged, and not committed."""
        return bool(self._staged)

    def prepare(
        self, beneath: Beneath, key: BatchKey, entries: Iterable[Entry], chunks: list[Chunk]
    ) -> Callable[[Beneath], StagingResult | None]:
        """Begin to stage a batch as far as local files hold its content. Returns what does the next step of that.

        The last step returns the numbers of the chunks that are missing; the others return None.
        """
        entries = PackedEntries.of(entries)
        self._end(key, keep=False)
        batch = self._staged[key] = StagedBatch(beneath, _label(key), self.reservations.reserve, self.threads)
        first = self._staged.get(self.first_parts.pop(key)) if key in self.first_parts else None
        if first is not None and first.beneath is beneath and first.directories.is_shared:
            batch.directories = first.directories
        refused = self._refused(entries, beneath)
        entries = entries.without(refused)
        batch.journaled = self._index.journal.write(batch.label, entries)
        directories = Directories(beneath)
        preparation = Preparation(
            self._index, batch, directories, self._reusable_staging, self.spares, self.reservations
        )
        steps = preparation.steps(entries, chunks, lambda: self._others(batch), self.syncing or ())

        def step(now: Beneath) -> StagingResult | None:
            if self._of(key, now) is not batch:
                return StagingResult([], dict.fromkeys(entries.paths, "writing its received copy was interrupted"))
            try:
                with directories:
                    next(steps)
            except StopIteration as end:
                self._check_room(batch)
                return StagingResult(end.value.missing, end.value.failed | refused)
            return None

        return step

    def store(self, beneath: Beneath, key: BatchKey, chunks: Iterable[tuple[int, bytes | memoryview]]) -> None:
        """Write received chunks to the staging area.

        They are durable once the batch is complete. An unknown batch is ignored.
        """
        if (batch := self._of(key, beneath)) is None:
            return
        batch.write_many(list(chunks))
        batch.received = True
        self._check_room(batch)
        if batch.complete:
            batch.io.begin_sync()

    def merge(self, key: BatchKey, later: Iterable[BatchKey]) -> None:
        """Give a batch the files of later ones, and end those. Its commit reports a file that was lost as lacking."""
        first = self._staged.get(key)
        for other in later:
            part = self._staged.get(other)
            if first is not None and part is not None and part.beneath is first.beneath and part.beneath.plain:
                with suppress(OSError):
                    first.absorb(part)
                    part.directories = StagedDirectories(part.fd, part.label)
            self._end(other, keep=part is not None and part.received and bool(part.files))

    def _unshare(self, batch: StagedBatch) -> None:
        """Split a batch's unit. If other batches use its staged directories, the files of all get flat names."""
        staged = batch.directories
        parts = [batch, *(one for one in self._staged.values() if one.directories is staged and one is not batch)]
        if len(parts) > 1:
            for part in parts:
                part.flatten(part.files)
                part.directories = StagedDirectories(part.fd, part.label)
            staged.remove()
        for part in parts:
            part.directories.is_shared = False

    def pending(self, key: BatchKey) -> list[Future[Any]]:
        """The writes and syncs that a commit of this batch would have to wait for."""
        return self._staged[key].io.running() if key in self._staged else []

    def commit(
        self,
        swapper: Swapper,
        key: BatchKey,
        targets: Iterable[Target],
        last: bool,
        special: bool,
        unmapped: Sequence[Refusal],
        is_planned: bool,
    ) -> CommitResult:
        """Put the targets in place on disk, and record them in the index. The ``last`` commit of a batch ends it.

        ``special``: whether FIFOs and device nodes are kept in sync as well. ``unmapped``: further targets, whose
        owners are unknown here. ``is_planned``: as in `Applier`.
        """
        beneath, targets = swapper.beneath, PackedTargets.of(targets)
        if (staged := self._of(key, beneath)) is not None:
            self._unshare(staged)
            staged.settle()
            self._check_room(staged)
        # Before the journal is written, because recovery would adopt what the journal names (decision 61).
        entries = targets.entries()
        refused = self._refused(entries, beneath)
        if key[1] == 0 and staged is None:  # a restore gives the root back what it had on this host
            refused.pop(ROOT, None)
        admitted = entries.without(refused)
        self._guard.before_commit(beneath)
        if (batch := self._of(key, beneath)) is None:
            batch = self._staged[key] = StagedBatch(beneath, _label(key), self.reservations.reserve, self.threads)
        # Before the disk is changed: after a crash, recovery finishes the commit by the journal (decision 82).
        batch.journaled |= self._index.journal.write(batch.label, _not_noted(admitted, batch.journaled))
        note_openings(self._index, [target for target in targets.exceptions if target.entry.path not in refused])
        interrupted = self.interrupted.journals
        self.open_files.release(beneath, admitted.paths)
        started = time.time_ns()
        try:
            with self._versions.keeping(beneath, _without(targets, refused)) as keeping:
                rules, note, scans, own = self._ignore, self._guard.note, self._scans, self.arrivals
                index, freeing, confined = self._index, self.freeing, self.confinements
                applier = Applier(
                    swapper, index, rules, special, batch, note, own, keeping, freeing, scans, confined, is_planned
                )
                applier.note_refused([*unmapped, *refusals(entries, refused)])
                result, records = applier.run(admitted, partial(self._sync, beneath, admitted.paths))
            self.former += applier.known.items()
            refreshed = applier.refreshed
            if tick := beneath.long_tick:
                records = records._replace(signatures=[flag_if_racy(sig, started, tick) for sig in records.signatures])
                refreshed = {path: flag_if_racy(sig, started, tick) for path, sig in refreshed.items()}
            if applier.outcomes.broken_off:
                interrupted.add(rest := batch.label + _REST)
                self._index.journal.write(rest, applier.outcomes.broken_off)
            self.open_files.forget(records.entries.paths)
            self.open_files.note(beneath, applier.outcomes.blocked)
            # The content of waiting paths stays staged, so that it need not be sent again.
            waiting = [path for path in self.open_files.paths if path in batch.files]
            skipped = (path for path, outcome in outcomes_of(result).items() if outcome is Outcome.SKIPPED)
            batch.targeted.update(entries.without({*result.changed, *skipped}).chunks)
            unused = _unused(batch) if last and not waiting else []
            closed = batch.label if last and not (waiting or unused or batch.label in interrupted) else None
            # After the files are durable: else the index would name what a power failure undoes. Closes the journal.
            self._index.put(records, batch=closed, known=applier.known, noted=batch.journaled)
        except BaseException:
            interrupted.add(batch.label)
            raise
        self.confinements.note_applied(targets.exceptions, result.applied)
        self.restricted.note(records.entries)
        self._scans.committed(records, applier.known)
        self.arrivals.unconfirmed -= _confirmed(records)
        with suppress(Paused):  # the next operation raises it
            self._guard.changed()
        self._index.set_signatures(refreshed.items())
        self._unswept_bytes += sum(signed_size(row.signature) for row in applier.known.values() if row.signature)
        if self._unswept_bytes >= LARGE:  # retired files take other programs' space, and their owners' quota
            self._unswept_bytes = 0
            sweep(beneath)
        self.spares.note_commit(beneath, records.exceptions(), (file.inode for file in batch.files.values()))
        if last and waiting:
            self._reusable_staging.forget(beneath, waiting)
            self._end(key, keep=True)
        elif unused:
            batch.files = {path: batch.files[path] for path in unused}
            self._end(key, keep=True)
        elif last:
            self._staged.pop(key).close()
        self._reusable_staging.committed(beneath, records.entries)
        self._versions.thin(beneath, time.time_ns())
        return result

    def move(self, beneath: Beneath, key: BatchKey, targets: MoveTargets) -> CommitResult:
        """As `commit`, by one rename. If that isn't possible, nothing is applied, and the batch doesn't end."""
        entries, move = targets.entries(), DirectoryMove(beneath, self._index, targets, self._guard.note)
        is_unusual = self._scans.receive or not self._scans.seen.keys().isdisjoint(entries.paths)
        if (batch := self._of(key, beneath)) is None or is_unusual or self._refused(entries, beneath):
            return CommitResult()
        if not (self._index.owners.is_numeric and move.is_possible(self._ignore)):
            return CommitResult()
        self._guard.before_commit(beneath)
        noted = self._index.journal.write(batch.label, entries)  # recovery adopts what the rename has put in place
        try:
            if not move.run():
                return CommitResult()
            if not move.is_confirmed:
                self.arrivals.unconfirmed.update(entry.path for entry in entries.exceptions if entry.kind is Kind.DIR)
            records = SignedEntries(entries, [move.signatures.get(path, b"") for path in entries.paths])
            self._index.put(records, batch=batch.label, known=move.known, noted=noted)
        except BaseException:
            self.interrupted.journals.add(batch.label)
            raise
        self.restricted.note(entries)
        with suppress(Paused):  # the next operation raises it
            self._guard.changed()
        self._staged.pop(key).close()
        return CommitResult(entries)

    def _refused(self, entries: PackedEntries, beneath: Beneath) -> dict[TreePath, str]:
        return self._trust.refused(entries, beneath) | acl_refusals(entries, self._index, beneath)

    def _sync(self, beneath: Beneath, paths: Iterable[TreePath]) -> None:
        """Make all that a commit has changed at these paths durable. Raises OSError."""
        if self.threads is None or not beneath.plain or beneath.has_fuse:
            sync_tree(beneath, paths)
            return
        self.syncing = set(paths)
        try:
            sync_overlapped(beneath.sync, self.threads)
        finally:
            self.syncing = None

    def discard(self, key: BatchKey) -> None:
        """Forget a batch. Its received chunks are kept for a while, in case another batch needs the same content."""
        batch = self._staged.get(key)
        self.first_parts.pop(key, None)
        self._end(key, keep=batch is not None and batch.received)

    def discard_all(self) -> None:
        """Forget all batches, as `discard` does."""
        for key in list(self._staged):
            self.discard(key)

    def close(self) -> None:
        """Close the staging directories. Unfinished batches stay in the journal and on disk, for the next start."""
        for batch in self._staged.values():
            self._unshare(batch)
            batch.close(keep=batch.received)
        self._staged.clear()
        self.spares.clear()

    def recover(self, swapper: Swapper) -> None:
        """Finish or adopt what a crash interrupted, and find the staged files that can be used again."""
        self._reusable_staging.recover(swapper.beneath, self.interrupted.recover(swapper))

    def clean(self, beneath: Beneath, fresh: list[System]) -> None:
        """Remove what a killed agent has staged on file systems that are new in the tree. Empties the list."""
        labels = frozenset(batch.label for batch in self._staged.values())
        labels |= self.interrupted.rescue(beneath, labels)
        while fresh:
            clean(fresh.pop(), keep=labels)

    def _others(self, batch: StagedBatch) -> list[StagedBatch]:
        return [other for other in self._staged.values() if other is not batch and other.beneath is batch.beneath]

    def _check_room(self, batch: StagedBatch) -> None:
        """After a file was given up because the disk was full: raise Paused if no other file would fit."""
        if batch.ran_out is not None and self.syncing is None:  # the check may close the root, which the commit uses
            self._guard.note(batch.ran_out)
            batch.ran_out = None
            self._guard.check()

    def _of(self, key: BatchKey, beneath: Beneath) -> StagedBatch | None:
        batch = self._staged.get(key)
        if batch is not None and batch.beneath is not beneath:
            self._end(key, keep=False)  # the root was opened anew, and the batch was staged under the old one
            return None
        return batch

    def _end(self, key: BatchKey, keep: bool) -> None:
        if (batch := self._staged.pop(key, None)) is not None:
            self._unshare(batch)
            batch.close(keep)
            if keep:
                self._reusable_staging.keep(batch)
            if batch.label not in self.interrupted.journals:
                self._index.journal.close(batch.label)


def _unused(batch: StagedBatch) -> list[TreePath]:
    """The paths whose received content outlasts the last commit.

    Their entries were withdrawn, deferred, or met a change: they or their successors come again.
    """
    untargeted = batch.by_content.keys() - batch.targeted
    files = batch.files.items() if batch.received and (untargeted or not batch.complete) else ()
    return [path for path, file in files if file.made and (file.left or file.chunks in untargeted)]


def _confirmed(records: SignedEntries) -> set[TreePath]:
    """The paths that were found as their entries say: deleted, or with a signature that is not racy."""
    rows = zip(records.entries.paths, records.signatures, records.entries.deleted, strict=True)
    return {path for path, sig, is_deleted in rows if (not is_racy(sig) if sig else is_deleted)}


def _without(targets: PackedTargets, paths: Container[TreePath]) -> Iterator[Target]:
    """The targets at all other paths. They are unpacked only if somebody iterates over them."""
    for target in targets:
        if target.entry.path not in paths:
            yield target


def _not_noted(entries: PackedEntries, noted: Mapping[TreePath, Noted | bytes]) -> PackedEntries:
    """The entries of a commit that the batch's journal lacks."""
    known = [row.entry if isinstance(row, Noted) else row for row in map(noted.get, entries.paths)]
    return entries.select([version != item for version, item in zip(known, entries.items, strict=True)])


def _label(key: BatchKey) -> str:
    """The name of a batch's staging directory, as shown to people."""
    return f"{key[0]:016x}-{key[1]}"
