"""Turns the results of scans into new versions of this node, and has unreadable files scanned again."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.modtree import ROOT, Kind, Observation, TreePath, ancestors, finder, looks_new
from l2sync.modtree.moves import with_moves_split
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.modtree.tree import known_paths
from l2sync.node.api import ContinueScan, DiskEvent, JoinMark, Observed, Persist, Rescan, ScanParts
from l2sync.node.api.scan_parts import SCAN_PARTS
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.deletions.deletion_guard import unversioned
from l2sync.node.deletions.deletion_hold import HoldManager
from l2sync.node.joining.tree_join import TreeJoin
from l2sync.node.peers.digest_announcer import DigestAnnouncer
from l2sync.node.safety.tombstone_gc import TombstoneGc
from l2sync.node.tree.shared_tree import INITIAL_SCAN, InitialScan, SharedTree

_VERSIONS_AT_ONCE = 1000
_PATIENCE = 5 * SECOND
"""ns for which a first scan waits to learn which other nodes have the tree."""


def _in_order(shared: SharedTree, seen: Sequence[Observation]) -> Sequence[Observation]:
    """Order the observations so that a directory's deletion comes after those of its content."""
    if len(seen) <= _VERSIONS_AT_ONCE or not any(one.deleted for one in PackedObservations.of(seen).exceptions):
        return seen  # all of them become versions at once
    closed = {one.path for one in seen if one.deleted and shared.tree.has_children(one.path)}
    last = sorted((one for one in seen if one.path in closed), key=lambda one: one.path, reverse=True)
    return [one for one in seen if one.path not in closed] + last


def _with_usual_moves(shared: SharedTree, event: Observed) -> Observed:
    """A result whose moved directories are split if the deletion guard, or a state of the tree, has to see all."""
    seen = PackedObservations.of(event.observations)
    if shared.takes_units and not any(one.deleted for one in seen.exceptions):
        return event
    split, renamed = with_moves_split(seen)
    return replace(event, observations=split, renamed=event.renamed | renamed) if renamed else event


def _was_unread(shared: SharedTree, path: TreePath) -> bool:
    return not shared.unread.isdisjoint((path, *ancestors(path)))


@dataclass(slots=True)
class _Author:
    """Whose versions the first scan of an unknown tree makes. ``name`` is None until that is known."""

    name: str | None = None
    decide_by: int | None = None
    """When it is decided at the latest (ns)."""


class LocalChanges(Component):
    """Takes the results of scans. Versions are made in portions, so that the node can do other work in between."""

    def __init__(
        self,
        context: Context,
        hold_manager: HoldManager,
        digest_announcer: DigestAnnouncer,
        tree_join: TreeJoin,
        tombstone_gc: TombstoneGc,
    ) -> None:
        self.ctx = context
        self._hold_manager = hold_manager
        self._digest_announcer = digest_announcer
        self._tree_join = tree_join
        self._tombstone_gc = tombstone_gc
        self._authors = PerTree(lambda _: _Author())

    def busy(self, shared: SharedTree) -> bool:
        """Whether a local change has no version yet, or was not sent."""
        return bool(shared.found or shared.unsent)

    def handle_timer(self, now: int) -> None:
        """Make versions of the next changes, and have unreadable files scanned again."""
        for shared in self.ctx.trees.values():
            if shared.found:
                self.go_on(shared, now)
                self._digest_announcer.changed()
            if shared.paused is None and (unreadable := shared.path_failures.to_look_at(now)):
                self.ctx.emit(Rescan(shared.name, tuple(unreadable)))

    def next_deadline(self) -> int | None:
        """When to go on (ns); None if all changes have versions and all files can be read."""
        times: list[int | None] = []
        for shared in self.ctx.trees.values():
            if shared.found:
                author = self._authors[shared]
                known = not shared.first or author.name is not None or self.ctx.knows_company()
                times.append(self.ctx.timed_at if known else author.decide_by)
            if shared.path_failures.unreadable and shared.paused is None:
                times.append(shared.path_failures.next_deadline())
        return earliest(times) if times else None

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """A scan has ended, or has reported a part of its results."""
        if not isinstance(event, Observed):
            return
        healed = shared.path_failures.cannot_read(event.unreadable, now)
        event, held = _with_usual_moves(shared, event), shared.holds.whole_tree is not None
        if event.unwatched and not held and not shared.receives_only:
            event = self._come_back(shared, event, now)
        if not held and (shared.receives_only or shared.local_only.known):
            self._looked(shared, event)
        shared.renamed |= event.renamed
        shared.unsent.subtrees.awaited = frozenset(event.deferred)
        shared.rewritten |= event.rewritten
        if event.observations:
            shared.new_names = event.new_names
        unguarded = self._is_private(shared, event)
        admitted = event.observations if unguarded else self._hold_manager.admit(shared, event, now)
        shared.found.extend(_in_order(shared, admitted))
        if shared.holds.whole_tree is not None and not shared.found:  # so no more marks are held than paths exist
            shared.renamed -= {one.path for one in event.observations if one.deleted}
        if event.whole and shared.initial_scan is InitialScan.SCANNING:
            shared.initial_scan = INITIAL_SCAN.enter(shared.initial_scan, InitialScan.REPORTED)
        if event.more:
            shared.scan_parts = SCAN_PARTS.enter(shared.scan_parts, ScanParts.REPORTED)
        elif shared.scan_parts is ScanParts.SCANNING:
            shared.scan_parts = SCAN_PARTS.enter(shared.scan_parts, ScanParts.NONE)
        self._note_unread(shared, event)
        self.go_on(shared, now)
        rejoin = shared.stale_rejoin  # a comparison tells what may be sent of the paths that it covers
        shared.offer([path for path in healed if path in shared.tree and not (rejoin and rejoin.covers(path))], now)
        if event.whole:
            shared.pending.retry_failed(now)

    def _note_unread(self, shared: SharedTree, event: Observed) -> None:
        is_new = (shared.joining and not shared.sends_only) or shared.has_lost_state
        if is_new or shared.unread:
            deferred = [path for path in event.deferred if (is_new and not shared.scanned) or _was_unread(shared, path)]
            failing = [path for path in event.unreadable if is_new or _was_unread(shared, path)]
            known = ((path, shared.tree.get(path)) for path in (*failing, *deferred))
            shared.still_unread = {path for path, entry in known if entry is None or entry.kind is Kind.DIR}
            shared.unread |= shared.still_unread

    def _observe(self, shared: SharedTree, some: PackedObservations, author: str, now: int) -> PackedEntries:
        day = self.ctx.day(now)
        if not shared.unread:
            return shared.observe(some, author, now, day)
        made = NO_ENTRIES
        for is_found, group in groupby(some, lambda one: _was_unread(shared, one.path) and one.path not in shared.tree):
            run = list(group)
            if is_found:
                self._tree_join.found_late(shared, [one.path for one in run])
                self._tombstone_gc.resume(shared)
            made += shared.observe(run, finder(author) if is_found and not shared.sends_only else author, now, day)
        return made

    def _is_private(self, shared: SharedTree, event: Observed) -> bool:
        """Whether a scan's results concern only files that no other node knows. Their deletion needs no guard."""
        holds = shared.holds
        if not shared.joining or shared.setup.last_in_sync_s is not None or holds.whole_tree or holds.deletions:
            return False
        known = map(shared.tree.get, PackedObservations.of(event.observations).paths)
        author = finder(self.ctx.name)
        return all(old is None or (old.author == author and shared.withholds(old.path)) for old in known)

    def _looked(self, shared: SharedTree, event: Observed) -> None:
        """A path that a scan covers and doesn't report equals the tree again: it is no local change any more."""
        found = {one.path for one in event.observations} | event.unreadable.keys()
        local_only = shared.local_only
        if event.more:
            local_only.portions |= found
        elif event.whole or event.looked is None:
            if event.whole:
                local_only.looked_at(None, found | local_only.portions)
            local_only.portions.clear()
        elif below := local_only.looked_at(event.looked, found):
            self.ctx.emit(Rescan(shared.name, tuple(below) if len(below) < _VERSIONS_AT_ONCE else None))

    def _come_back(self, shared: SharedTree, event: Observed, now: int) -> Observed:
        """Files that vanished while ignored or unreadable come back from other nodes (decision 73)."""
        gone = {seen.path: seen for seen in event.observations if seen.path in event.unwatched}
        known = ((seen, shared.tree.get(path)) for path, seen in gone.items())
        made = tuple(unversioned(seen, old) for seen, old in known if old is not None)
        for entry in made:
            shared.tree.put(entry)
        shared.changed_at = now
        self.ctx.emit(Persist(shared.name, made, shared.counter))
        self.ctx.notify("absence_passed_over", tree=shared.name, count=len(made))
        return replace(event, observations=tuple(one for one in event.observations if one.path not in gone))

    def _author(self, shared: SharedTree, now: int) -> str | None:
        """The author of the versions that scans make now; None while this node can't tell.

        Files that a scan finds were not just written. If others have the tree already, a newcomer's files don't beat
        theirs, and neither does an empty directory that was made to be filled (decision 72).
        """
        author, found = self._authors[shared], self.ctx.name if shared.sends_only else finder(self.ctx.name)
        if shared.setup.join is JoinMark.EXPECTED:
            author.name = found
        if not shared.first or not shared.found:
            return shared.author(self.ctx.name)
        if author.name is None:
            if author.decide_by is None:
                author.decide_by = now + _PATIENCE
            if not self.ctx.knows_company() and now < author.decide_by:
                return None
            empty = shared.initial_scan is InitialScan.REPORTED and [one.path for one in shared.found] == [ROOT]
            author.name = found if self._tree_join.classify(shared) or empty else self.ctx.name
        return author.name

    def go_on(self, shared: SharedTree, now: int) -> None:
        """Make versions of the next portion of what scans found. The rest follows after other work that is due."""
        if (author := self._author(shared, now)) is None:
            return
        some = shared.found.take(_VERSIONS_AT_ONCE)
        if shared.receives_only:
            shared.local_only.note(shared.tree, some)
        else:
            paths = known_paths(shared.tree, some.paths) if shared.first else ()
            known = {path: shared.tree.get(path) for path in paths}
            if made := self._observe(shared, some, author, now):
                # A file may be changed while the first scan goes on. Its whole portion is told then.
                rescanned = made.unpacking_at(known).exceptions
                changed = any((old := known.get(one.path)) and looks_new(old, one) for one in rescanned)
                self.ctx.emit(Persist(shared.name, made, shared.counter, silent=shared.first and not changed))
        if shared.found:
            return
        if shared.holds.whole_tree is None:  # what is held keeps its marks: no later scan has the events
            shared.renamed = {path for path in shared.renamed if path in shared.local_only.known}
            shared.rewritten = {path for path in shared.rewritten if path in shared.local_only.known}
        if shared.initial_scan is InitialScan.REPORTED:
            shared.initial_scan = INITIAL_SCAN.enter(shared.initial_scan, InitialScan.DONE)
        if shared.unread and shared.scanned and shared.scan_parts is ScanParts.NONE:
            shared.unread &= shared.still_unread
        if shared.scan_parts is ScanParts.REPORTED:
            shared.scan_parts = SCAN_PARTS.enter(shared.scan_parts, ScanParts.SCANNING)
            self.ctx.emit(ContinueScan(shared.name))
