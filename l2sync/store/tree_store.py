"""One tree on disk, with its index. The node's disk requests are carried out here, by one thread at a time."""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from concurrent.futures import Future
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from l2sync.modtree import Chunk, Entry, Kind, ModTree, Observation, Target, TreePath, ancestors, covers, unpack_entry
from l2sync.modtree.moves import MoveTargets
from l2sync.modtree.packed_entries import PackedEntries, PackedTargets, is_deletion
from l2sync.modtree.packed_observations import PackedObservations

from .batches import Batches, BatchKey
from .commit.leftovers import amended, blocked_directories, lingering_targets
from .commit.outcomes import CommitResult, refusals
from .commit.read_chunks import read_chunks
from .commit.rebase import rebased
from .fs.tree_root import Beneath
from .fs.usable_space import usable_space
from .history.ancestor_records import RecordWriter
from .history.mounted_files import Notice
from .history.opened_directories import forget_openings
from .history.quarantine import set_aside
from .history.versions import Versions
from .ignore.excluded_rows import forget_excluded
from .ignore.ignored_rows import forget_ignored, without_ignored
from .ignore.matcher import IgnoreMatcher
from .ignore.root_paths import root_paths
from .index.index import Index
from .index.owner_switch import open_index, take_over
from .index.positions import drop_positions
from .index.undo_log import RowKind
from .live_databases import LiveDatabases
from .options import TreeOptions, exclude_of
from .recovery.upgrade_from_030 import UpgradeFrom030
from .root.ballast import SIZE as BALLAST_SIZE
from .root.ballast import restore_ballast
from .root.marker import MARKER, hide_from_git
from .root.mounts import Mounts, View
from .root.privileges import Privileges
from .root.root_guard import Paused, RootGuard
from .scan.explain import Seen, look_at
from .scan.file_sizes import FileSizes
from .scan.mapped_writes import flag_suspects, flag_written_files
from .scan.scan_request import ScanReport, ScanRequest
from .scan.scan_result import Deferral, Delay, ScanResult, unpack_files
from .scan.scan_session import ScanSession
from .scan.stat_sweep import differing
from .staging.free_space import margin_of
from .staging.io_threads import IoThreads, Meanwhile
from .staging.prepare import StagingResult
from .staging.sweep import sweep
from .tree_access import TreeAccess
from .tree_history import TreeHistory
from .watch.watcher import OwnArrivals, take_closed_files


class TreeStore:
    """The operations on one tree that the node's disk requests name.

    Each method runs in the tree's own thread, unless it says "any thread". A method that needs the tree raises Paused
    while the tree can't be used. What is on disk becomes durable before the index names it.
    """

    def __init__(self, index: Index, guard: RootGuard, options: TreeOptions, node_name: str, name: str) -> None:
        self.options = options
        self.held = False
        """Whether the tree waits for a user's decision. Set by `health`."""
        self.outdated = False
        """Whether the index was older than the tree when it was opened: it was restored from a backup, for instance."""
        self.notes: tuple[str, ...] = ()
        """Warnings about the opening of the tree. They are part of `warnings`."""
        self.index = index
        """All entries that the agent knows of the tree, with the signatures of their files."""
        self.guard = guard
        """Decides whether the tree's root can be trusted now."""
        self.ignore_rules = IgnoreMatcher(
            options.patterns, options.ignore_file, index, exclude_of(options), options.withheld, root_paths(guard.root)
        )
        """The rules in force: those of the configuration, and those of ignore files in the tree."""
        self.trust = Privileges(options.privileged, index, options.withheld, name)
        """Decides which entries of other hosts are refused."""
        self._mounts = Mounts(name, guard.root, index, options.cross_mounts)
        self._versions = Versions(index, options.keep_versions_ns, options.keep_versions_bytes, options.keep_deleted_ns)
        self._scans = ScanSession(index, guard, self._mounts, self.ignore_rules, options.devices, self._versions)
        self._scans.receive = options.receive
        self._last = ScanReport([], False, {}, {}, frozenset(), ScanResult())
        """The last report of `scan`, `look_at` or `look_on`, with all deferrals. The agent uses `run_scan`."""
        self.open_files = self._scans.open_files
        """Decides which open files wait until they are closed."""
        self.open_files.limit_ns = options.close_wait_ns
        self.hashing = self._scans.hashing
        """Busy files, and readings in the background."""
        self.ignored = self._scans.ignored
        """The ignored directories, for the watcher."""
        self._batches = Batches(index, guard, self.trust, self.ignore_rules, self._versions, self._scans)
        self.freeing = self._batches.freeing
        """Large files that commits have replaced or removed, and whose space is still to be freed.

        Every operation that writes frees them first (decision 46).
        """
        self._upgrade = UpgradeFrom030(index, self.ignored)
        guard.subscribe(self._relieve, self._distrust)
        self._databases = LiveDatabases(index, self.ignore_rules)
        self._access = TreeAccess(
            index,
            guard,
            self._mounts,
            self.trust,
            self.ignored,
            self._batches,
            options.copies_aside,
            self.open_files.writers,
            self._upgrade,
        )
        self.history = TreeHistory(
            self._access, index, guard.root, self._versions, self.trust, self.ignore_rules, node_name
        )
        """Kept versions and conflicts, for those who bring them back and settle them."""

    @classmethod
    def open(cls, name: str, root: Path, state_dir: Path, options: TreeOptions, node_name: str) -> TreeStore:
        """Open the index at ``<state_dir>/trees/<name>.db`` (made if missing), and finish what a crash interrupted.

        A root that can't be used raises nothing: `health` reports it. Raises sqlite3.Error and OSError for the index.
        """
        place = index_place(state_dir, name, options.owners_by_name)
        if options.owners_by_name:
            take_over(index_place(state_dir, name), place)
        index = open_index(place, options.owners_by_name, None if options.receive else node_name)
        try:
            store = cls(index, RootGuard(root, index, name), options, node_name, name)
            try:
                with suppress(Paused):
                    store._begin()
            except ValueError:
                if not store.mend():
                    raise
                with suppress(Paused):
                    store._begin()
        except BaseException:
            index.close()  # the caller may move a damaged index away
            raise
        return store

    def reconfigure(self, options: TreeOptions) -> None:
        """Change the options, except `receive`, `owners_by_name`, `cross_mounts` and `copies_aside`."""
        if options.privileged != self.options.privileged:
            self.trust.configure(options.privileged)
        self.options = options
        self.trust.withheld = options.withheld
        self.ignore_rules.configure(options.patterns, options.ignore_file, options.withheld)
        self.ignored.changed()
        self._scans.devices = options.devices
        self.open_files.limit_ns = options.close_wait_ns
        self._versions.keep_ns, self._versions.most = options.keep_versions_ns, options.keep_versions_bytes
        self._versions.deleted_ns = options.keep_deleted_ns

    take_up = reconfigure
    """The name under which it was released."""

    def _relieve(self, beneath: Beneath) -> None:
        """The file system is full: free what is kept only for a while."""
        self._upgrade.migrate(beneath)
        sweep(beneath)
        self._batches.reservations.free_caches(beneath, self.room[1], BALLAST_SIZE)
        self._batches.spares.clear()
        self.hashing.busy.clear()

    def _distrust(self) -> None:
        """Other users may have the private directory's files open: write to none of them again."""
        self._batches.spares.clear()
        self._versions.records = RecordWriter()
        if self._batches.any_staged:  # until `health`, so that no later batch overtakes them
            self.guard.suspended = "other users had access to the received files in .l2sync, so these are fetched again"

    def _restore_extras(self, beneath: Beneath) -> None:
        """Make the files of the private directory that the sync itself doesn't need."""
        hide_from_git(beneath.home)
        restore_ballast(beneath.home, self.room[0])

    def _begin(self) -> None:
        beneath = self.guard.check()
        if self.guard.fallen_back():
            self.new_replica()  # a new lineage, because the counter has fallen (decision 37)
            self.outdated = True
        with self._access.entered(beneath):
            self._access.recover(beneath)
        self._batches.interrupted.take_adopted()  # the node has not read the index yet, so it learns them from there
        self._mounts.remounted()
        self._restore_extras(beneath)

    @property
    def replica(self) -> int:
        """The replica number: this index's own writes are counted under it."""
        return self.index.replica

    @property
    def counter(self) -> int:
        """The number of this replica's last write."""
        return self.index.counter

    def known(self) -> ModTree:
        """All that the index holds. Entries that can't be read are forgotten first: see `mend`. Raises ValueError."""
        try:
            return self._read_index()
        except ValueError, struct.error:
            if not self.mend():
                raise
            return self._read_index()

    def _read_index(self) -> ModTree:
        self.index.undo_log.set_part("\n".join(exclude_of(self.options)))
        forget_excluded(self.index, self.ignore_rules.exclude)
        return ModTree.of_packed(self.index.packed(), self.options.copies_aside)

    def load(self) -> Iterator[Entry]:
        """Every entry of the index, tombstones included, in no order."""
        return (unpack_entry(packed)[0] for packed in self.index.packed())

    def mend(self) -> int:
        """Forget the entries of the index that can't be read. They are scanned again. Returns their number."""
        return self._access.mend()

    def new_replica(self, replica: int | None = None, counter: int = 0) -> int:
        """Count writes under this replica from now on (None: a new random one). Returns the replica. Raises Paused."""
        with self._access.index_errors():
            chosen = self.index.renew(replica, counter)
            self.guard.wrote()
            return chosen

    def health(self) -> str | None:
        """Check the tree. Returns why it is paused, or None."""
        self.held, self.guard.suspended = False, None
        self.freeing.finish()
        self.hashing.busy.expire()
        self._scans.content.expire()
        try:
            with self._access.index_errors():
                beneath = self._access.check()
                self._upgrade.migrate(beneath)
                self._batches.spares.expire(beneath)
                if self._versions.expired(time.time_ns()):
                    self._versions.thin(beneath, time.time_ns())
                free, size = self.room
                if (lacking := 2 * margin_of(size) - free) > 0:  # other programs need space, too
                    self._versions.give_up(beneath, size, lacking)
                self._versions.evictions.save()
                self.index.undo_log.trim(self.options.keep_versions_ns // 1_000_000)
                self._restore_extras(beneath)
                self._batches.restricted.check()
                if self.open_files.writers.recheck(beneath, MARKER):
                    with self._access.trusted():
                        pass  # entering the tree probes its file systems
                with self.open_files.writers.operation(beneath):
                    self._databases.check(beneath)
                    if not self._mounts.view.crossed:
                        self._settle_old_files(beneath)
                if self._mounts.view.crossed:
                    with self._access.trusted() as beneath:  # entering the tree opens its other file systems
                        for system in beneath.systems[1:]:
                            with suppress(OSError):
                                restore_ballast(system, usable_space(os.fstatvfs(system.fd)))
                        self._settle_old_files(beneath)
        except Paused as paused:
            self.hashing.clear()  # its descriptors would keep the file system from being unmounted
            self.held = paused.held
            return paused.reason
        return None

    def _settle_old_files(self, beneath: Beneath) -> None:
        self._access.mounted.settle(beneath, self._versions, self._batches.former)
        self._upgrade.recheck(beneath)

    @property
    def paused_until(self) -> int | None:
        """When a user's pause ends, in seconds since 1970; 0: never by itself; None: there is none. Any thread."""
        return self.guard.paused_until

    def pause(self, until: int | None) -> None:
        """Set `paused_until`, also for later runs. Raises Paused if the index can't be written."""
        self.freeing.finish()
        if until is not None:
            self._batches.spares.clear()
            with suppress(Paused), self._access.trusted() as beneath:
                sweep(beneath)
        with self._access.index_errors():
            self.index.undo_log.set_presence(RowKind.ALONE if until is None else RowKind.STOPPED)
            self.guard.pause(until)

    def take_news(self) -> list[str]:
        """What was done, since the last call, about private directories that somebody had moved or removed."""
        news = self.guard.news + self._mounts.news
        self.guard.news.clear()
        self._mounts.news.clear()
        return news

    def accounts_added(self) -> bool:
        """Whether a user or group has appeared since the last call, for lack of which a path has failed."""
        return self.index.owners.accounts_added()

    def remounted(self) -> bool:
        """Whether something was mounted or unmounted within the tree since the last call. See `mounts`."""
        if self._mounts.stale:
            with suppress(Paused), self._access.trusted():
                pass  # entering the tree reads the mount table
        return self._mounts.remounted()

    @property
    def mounts(self) -> View:
        """The file systems that are mounted within the tree. Any thread."""
        return self._mounts.view

    def allow_mount(self, path: TreePath) -> str | None:
        """Accept what is, or is no longer, mounted at ``path``, as an administrator says.

        Returns what that means for the tree; None if it was accepted before. Raises NotCrossed, Paused.
        """
        with self._access.trusted() as beneath:
            told = self._mounts.allow(path, beneath)
            if told is not None:  # the administrator vouches that what is missing there was deleted (decision 73)
                self.index.set_blind({one for one in self.index.blind if not covers(path, one)})
            return told

    @property
    def together(self) -> int | None:
        """When the tree was last in sync, in seconds since 1970."""
        return self.index.together

    @property
    def lost(self) -> bool:
        """Whether the tree was kept in sync before, but its index is lost."""
        return self.guard.lost

    def note_together(self, wall: int | None) -> None:
        """Note that the tree is in sync. ``wall``: seconds since 1970; None if the time isn't known."""
        with self._access.index_errors():
            if wall is not None:
                self.index.set_meta("together", str(wall))
                forget_openings(self.index, wall)
            self.index.set_meta("lost", "")
            self.index.undo_log.set_filling(False)
            self.guard.lost = False

    @property
    def kept(self) -> tuple[int, int, int] | None:
        """The numbers that `note_kept` stored last."""
        told = (self.index.meta("kept") or "").split()
        return (int(told[0]), int(told[1]), int(told[2])) if told else None

    def note_kept(self, kept: tuple[int, int, int] | None) -> None:
        """Store the numbers that describe the held deletions; None if none are held."""
        with self._access.index_errors():
            self.index.set_meta("kept", " ".join(map(str, kept or ())))

    def forget(self, digests: Mapping[TreePath, bytes]) -> None:
        """Remove these paths from the index, each only if its entry still has this digest."""
        with self._access.index_errors():
            digests = forget_ignored(self.index, self.ignore_rules.in_force(), digests)
            if any(row.alive for row in self.index.rows(digests).values()):
                drop_positions(self.index)
            self.index.forget(digests, digests)

    def set_aside(
        self, digests: Mapping[TreePath, bytes], buried: Iterable[TreePath] = ()
    ) -> tuple[list[Path], dict[TreePath, str]]:
        """Move what stands at these paths to `.l2sync/aside`, one for each file system, and out of the index.

        ``digests``: those of the entries that the node knows there. A path that has another entry by now stays as it
        is, and the directories above it stand. ``buried``: paths that stay in the index. Returns the directories that
        were filled, and the paths that could not be moved, with the reason: the next scan reports these as new.
        Raises Paused.
        """
        with self._access.swapping() as swapper:
            drop_positions(self.index)
            changed = self.index.changed(digests)
            standing = changed.union(*map(ancestors, changed))
            done = set_aside(swapper, [path for path in digests if path not in standing])
            self.index.forget(digests.keys() - changed - set(buried))
            return [self.guard.root / os.fsdecode(place) for place in done.places], done.left

    def accept(self) -> None:
        """Accept what stands at the root as the tree, as a user says. Raises Paused."""
        with self._access.index_errors():
            drop_positions(self.index)
            self.guard.accept()

    def explain(self, path: TreePath) -> Seen:
        """What stands at a path now, and whether it is ignored. Any thread, at any time."""
        seen = look_at(self.guard.root, self.ignore_rules, self.options.devices, path, self._mounts.view)
        return seen if seen.status is None else replace(seen, named_ids=self.index.owners.named_ids(seen.status))

    @property
    def unsettled(self) -> set[TreePath]:
        """Paths that changed while they were scanned. They are to be scanned again soon."""
        return {path for path, one in self._last.deferred.items() if one.delay is not Delay.OPEN}

    @property
    def unreadable(self) -> dict[TreePath, str]:
        """Paths that could not be scanned, with the reason.

        Every scan of the whole tree tries them again; sooner is no use.
        """
        return self._scans.unreadable

    @property
    def unwitnessed(self) -> frozenset[TreePath]:
        """Paths that the last scan found missing, and that were ignored or unreadable before.

        Nobody saw a user delete them (decision 73).
        """
        return self._last.unwatched

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about the tree as a whole. Any thread."""
        notes = self.notes + self.options.warnings + self._access.notes + self._upgrade.warnings
        rights = self._batches.confinements.warnings + self._batches.restricted.warnings
        return notes + self.ignore_rules.warnings + self._databases.warnings + rights

    @property
    def room(self) -> tuple[int, int]:
        """Free and total bytes of the tree's file system, as `health` last found them. Any thread."""
        return self.guard.room

    @property
    def carried(self) -> list[str]:
        """Namespaces of extended attributes that the file system can't store. They are carried in the index instead."""
        return self._scans.carried

    def scan(self, paths: Iterable[TreePath] | None) -> list[Observation]:
        """Scan these paths (None: the whole tree).

        Returns what differs from the index, parents first, durable on disk.
        """
        return self._run(ScanRequest(None if paths is None else set(paths), in_parts=False))[0]

    def look_at(
        self, paths: Iterable[TreePath], at_once: bool = False, attributes_only: Set[TreePath] = frozenset()
    ) -> tuple[list[Observation], bool]:
        """As `scan`, but return only the first portion of new directories, and whether `look_on` has more.

        ``at_once``: report large files too that are being written. Else these are reported less often.
        ``attributes_only``: directories among the paths that need not be listed, as the watcher tells.
        """
        return self._run(ScanRequest(set(paths), at_once=at_once, attributes_only=frozenset(attributes_only)))

    def look_on(self, anew: bool) -> tuple[list[Observation], bool]:
        """Scan the whole tree, in portions where the index knows nothing yet.

        ``anew``: start a scan. Else continue the one that is under way, also if `look_at` began it. Returns what was
        found, parents first and durable on disk, and whether there is more. Persist each portion before the next call.
        """
        return self._run(ScanRequest(None, continues=not anew))

    def _run(self, request: ScanRequest) -> tuple[list[Observation], bool]:
        """Scan for a caller that keeps no deferrals."""
        before, scanned = self._last.deferred, frozenset() if request.continues else request.paths
        report = self._scan(replace(request, deferred=before, logs=self._last.logs))
        left: dict[TreePath, Deferral] = {} if scanned is None else {p: before[p] for p in before.keys() - scanned}
        self._last = report._replace(deferred={**left, **report.deferred})
        return list(report.observations), report.more

    def _scan(self, request: ScanRequest) -> ScanReport:
        if request.paths is None and request.in_parts and not request.continues:
            with self._access.index_errors():
                self._scans.begin()
        with self._access.held(), self._access.swapping() as swapper:  # held for the request's interludes
            beneath = swapper.beneath
            self._batches.interrupted.adopt(swapper)
            self._flag_closed_files(beneath)
            if request.paths is None and not request.continues:
                flag_written_files(beneath, self.index, self._scans.seen)
            return self._scans.run(beneath, request, self.options.settle_ns)

    def _flag_closed_files(self, beneath: Beneath) -> None:
        flag_suspects(beneath, self.index, self._scans.seen, take_closed_files(self._batches.arrivals.watcher))

    def take_scan_result(self) -> ScanResult:
        """All that the last scan, or its last portion, has found, beyond its observations. It is returned once."""
        details, self._last = self._last.details, self._last._replace(details=ScanResult())
        return unpack_files(details)

    def take_adopted(self) -> tuple[Entry, ...]:
        """The entries of interrupted commits that scans have adopted since the last call (decision 82).

        They are in the index already. The node must learn of them before it gets the results of the same scan.
        """
        return tuple(self.index.owners.all_portable(list(self._batches.interrupted.take_adopted())))

    def persist(self, entries: Iterable[Entry], counter: int, silent: bool = False) -> None:
        """Write entries and the counter to the index, durably, with the signatures that the last scan read.

        ``silent``: nobody has changed them now, so that no event tells of them.
        """
        with self._access.index_errors(), self._scans.recording(self.index.owners.own(entries)) as (records, rows):
            if not all(entry.version.dots for entry in records.entries.exceptions):
                drop_positions(self.index)
            self.index.put(records, counter, known=rows, silent=silent)
            self._batches.spares.check_access(records.entries)
            self.guard.wrote()
            with suppress(Paused):  # the next operation raises it
                self.guard.changed()

    def checked_once(self) -> AbstractContextManager[None]:
        """A block in which the tree is checked once, for the staging and the commit of one batch. Raises Paused."""
        self.freeing.finish()
        return self._access.held()

    def prepare(self, key: BatchKey, entries: Iterable[Entry], chunks: list[Chunk]) -> StagingResult:
        """Stage a batch as far as local files hold its content. Returns the numbers of the chunks that are missing."""
        step = self.prepare_in_steps(key, entries, chunks)
        while (result := step()) is None:
            pass
        return result

    def prepare_in_steps(
        self, key: BatchKey, entries: Iterable[Entry], chunks: list[Chunk]
    ) -> Callable[[], StagingResult | None]:
        """As `prepare`, but do nothing yet (any thread). Call what is returned until it gives the result.

        Between two calls, any operation may run that is not on this batch.
        """
        begun: Callable[[Beneath], StagingResult | None] | None = None
        refused: dict[TreePath, str] = {}
        entries = PackedEntries.of(entries)

        def step() -> StagingResult | None:
            nonlocal begun
            self._free()
            with self._access.trusted() as beneath:
                if begun is None:
                    local, unmapped = self.index.owners.incoming(entries, self.index.entry)
                    refused.update(unmapped)
                    begun = self._batches.prepare(beneath, key, local, chunks)
                staged = begun(beneath)
                return staged and StagingResult(staged.missing, staged.failed | refused)

        return step

    def store(self, key: BatchKey, chunks: Iterable[tuple[int, bytes | memoryview]]) -> None:
        """Write received chunks to the staging area.

        They are durable once the batch is complete. An unknown batch is ignored.
        """
        self._free()
        with self._access.trusted() as beneath:
            self._batches.store(beneath, key, chunks)

    def _free(self) -> None:
        if self._batches.syncing is None:  # else the commit has yet to say which replaced files become spares
            self.freeing.finish()

    def commit(self, key: BatchKey, targets: Iterable[Target], last: bool = True) -> CommitResult:
        """Put the targets in place on disk, and record them in the index. The ``last`` commit of a batch ends it."""
        return self._commit(key, targets, last, is_planned=False)

    def _commit(self, key: BatchKey, targets: Iterable[Target], last: bool, is_planned: bool) -> CommitResult:
        self.freeing.finish()
        targets = PackedTargets.of(targets)
        known = (one.expected for one in targets.exceptions if one.expected is not None)
        replaces = any(old.kind is Kind.FILE for old in known)
        replaces = replaces or not all(map(is_deletion, filter(None, targets.expected)))
        with self._access.replacing() if replaces else self._access.swapping() as swapper:
            beneath = swapper.beneath
            self._flag_closed_files(beneath)
            local, refused = self.index.owners.targets(rebased(targets, self.index), self.index.entry)
            unmapped = refusals(map(self.index.owners.local, targets.entries() if refused else ()), refused)
            result = self._batches.commit(swapper, key, local, last, self.options.devices, unmapped, is_planned)
            flag_suspects(beneath, self.index, self._scans.seen, set(result.changed))
            applied = self.index.owners.all_portable(result.applied)
            result.applied = applied if targets.files else list(applied)
            return result

    def _move(self, key: BatchKey, targets: MoveTargets) -> CommitResult:
        with self._access.swapping() as swapper:
            self._flag_closed_files(swapper.beneath)
            return self._batches.move(swapper.beneath, key, targets)

    def closed(self, paths: Iterable[TreePath]) -> list[TreePath]:
        """Those of the paths that no longer wait for a file to be closed. Raises Paused."""
        with self._access.trusted() as beneath:
            open_files = self._batches.open_files
            open_files.release(beneath, list(open_files.paths))
            return [path for path in paths if path not in open_files.paths]

    def note_databases(self, paths: Iterable[TreePath]) -> None:
        """Look for running databases among the paths of a scan: see `warnings`."""
        if self._databases.note(paths):
            with suppress(Paused), self._access.trusted() as beneath:
                self._databases.check(beneath)

    def discard(self, key: BatchKey) -> None:
        """Forget a batch. Its received chunks are kept for a while, in case another batch needs the same content."""
        with self._access.index_errors():
            self._batches.discard(key)

    def start_over(self) -> None:
        """Forget all batches, and the scan that is under way: the node has started anew.

        Received chunks are kept as by `discard`.
        """
        with self._access.index_errors():
            self._batches.discard_all()
            self._scans.begin()

    def read_chunks(self, wanted: Iterable[tuple[int, TreePath, int, int, bytes]]) -> list[tuple[int, bytes | None]]:
        """Read chunks (number, path, offset, length, hash) of the tree's files.

        None stands for a chunk that is gone.
        """
        with self._access.trusted() as beneath:
            return read_chunks(beneath, wanted, self._scans.cannot_read, self.hashing.busy, self._scans.content)

    def close(self) -> None:
        """Close everything. Unfinished batches stay in the journal and on disk, for the next start."""
        self.hashing.background.unsubscribe()
        self.hashing.clear()
        self._batches.close()
        self.freeing.finish()
        self.guard.close()
        self._mounts.close()
        self.index.close()


def run_scan(store: TreeStore, request: ScanRequest) -> ScanReport:
    """Scan a tree, in its thread. Raises Paused, OSError. It is no method, because `TreeStore` is exported."""
    report = store._scan(request)  # noqa: SLF001
    store.note_databases([*PackedObservations.of(report.observations).paths, *report.deferred])
    return report


def run_commit(
    store: TreeStore, key: BatchKey, targets: Iterable[Target], last: bool, is_planned: bool = False
) -> tuple[CommitResult, tuple[TreePath, ...]]:
    """As `TreeStore.commit`, but an ignored file counts as changed, and a deleted directory lingers for such files.

    The second result has those directories. ``is_planned``: as in `Applier`.
    """
    if isinstance(targets, MoveTargets):
        return store._move(key, targets), ()  # noqa: SLF001
    targets, ignored = without_ignored(rules := store.ignore_rules.in_force(), targets)
    result = store._commit(key, targets, last, True) if is_planned else store.commit(key, targets, last)  # noqa: SLF001
    result.changed += ignored
    store._scans.note_commit(PackedEntries.of(result.applied), blocked_directories(targets, result))  # noqa: SLF001
    if store.ignore_rules.has_nested_files:
        store.ignore_rules.note_commit(targets.entries(), PackedEntries.of(result.applied), result.failed)
    if not rules or not (lingering := lingering_targets(targets, result)):
        return result, ()
    second = store.commit((key[0], 0), lingering)  # the batch may have ended
    return amended(result, lingering, second), tuple(entry.path for entry in second.applied)


def stage_with(store: TreeStore, key: BatchKey, first: BatchKey) -> None:
    """Let a batch that is about to be prepared use the new directories of ``first``. Any thread."""
    store._batches.first_parts[key] = first  # noqa: SLF001


def merge_staged(store: TreeStore, key: BatchKey, later: Iterable[BatchKey]) -> None:
    """See `Batches.merge`. Raises Paused."""
    with store._access.index_errors():  # noqa: SLF001
        store._batches.merge(key, later)  # noqa: SLF001


def stage_in_background(store: TreeStore, meanwhile: Meanwhile) -> Callable[[BatchKey], list[Future[Any]]]:
    """Let other threads write and sync staged files. Returns `Batches.pending`, which is for the tree's thread.

    ``meanwhile``: see `IoThreads`. Each commit has to be in `TreeStore.checked_once` then, which keeps the root open.
    """
    store._batches.threads = IoThreads(meanwhile)  # noqa: SLF001
    return store._batches.pending  # noqa: SLF001


def has_room_again(store: TreeStore) -> bool:
    """Whether a file would fit now that was refused for lack of space. It says so once."""
    reservations = store._batches.reservations  # noqa: SLF001
    with suppress(Paused, OSError), store._access.index_errors():  # noqa: SLF001
        return reservations.awaited is not None and reservations.has_room_again(store.guard.check())
    return False


def retention_warnings(store: TreeStore) -> tuple[str, ...]:
    """How far back the kept versions reach, if that is less than is configured. Any thread."""
    return store._versions.evictions.warnings(store.options.keep_versions_ns, time.time_ns())  # noqa: SLF001


def mount_notices(store: TreeStore) -> tuple[Notice, ...]:
    """What users should know of files that are bind-mounted, faults first. Any thread."""
    return store._access.mounted.notices  # noqa: SLF001


def written_through_mounts(store: TreeStore) -> frozenset[TreePath]:
    """The paths that the last `TreeStore.health` has found changed, and of which no watcher tells. Any thread."""
    return store._access.mounted.unreported  # noqa: SLF001


def own_arrivals(store: TreeStore) -> OwnArrivals:
    """What the commits of a tree share with its watcher."""
    return store._batches.arrivals  # noqa: SLF001


def unreported_paths(store: TreeStore) -> set[TreePath] | None:
    """The paths at which a scan of the whole tree could find something new; None if only that scan can tell."""
    with suppress(Paused), store._access.trusted() as beneath, suppress(OSError):  # noqa: SLF001
        return differing(beneath, store.index, store._scans.seen.packed) if beneath.plain else None  # noqa: SLF001
    return None


def file_sizes(store: TreeStore) -> FileSizes:
    """A walk that lists the sizes of a tree's files. Any thread, at any time."""
    return FileSizes(store.guard.root, store.ignore_rules, store.mounts)


def index_place(state_dir: Path, name: str, owners_by_name: bool = False) -> Path:
    """Path of the index of the tree ``name``. No tree's name has a plus sign."""
    return state_dir / "trees" / f"{name}{'+names' * owners_by_name}.db"
