"""Composes the next batch that this node sends: which lane is due, and which entries it takes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import TypeAlias

from l2sync.cluster import LockEntry
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    TreePath,
    base_of,
    directories_above,
    is_patch,
    pack_entry,
)
from l2sync.modtree.moves import Move
from l2sync.modtree.order import is_ordered, paths_in_order
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries
from l2sync.modtree.patches import pack_move
from l2sync.modtree.subtree_parts import Part, pack_part
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.rights.closed_ancestors import closed_ancestors
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.node.tree.unsent_changes import MAX_URGENT

from .batch_locks import lock_paths
from .batch_pacing import BatchPacing
from .batch_packing import pack_sendable
from .moved_directories import split_unusual_moves
from .new_subtrees import is_scanning, links_of_unit, ordinary_part, unit_ends
from .ordinary_order import choose
from .outgoing_batch import Lane, OutgoingBatch
from .pointer_batches import choose_pointers
from .refused_paths import RefusedPaths

_BRIEF = 250_000_000
"""A batch that takes longer to send (ns) locks no directories in place of its files: other changes would wait."""
_MOST_WAITING = 32
"""Limit of a tree's uncommitted batches, including those that wait for users' locks."""


@dataclass(frozen=True, slots=True)
class NextBatch:
    """The entries of a new batch. ``packed`` has them as they are sent, and then their `closed_ancestors`."""

    entries: PackedEntries
    packed: list[bytes]
    lock_paths: list[bytes]
    fresh: bool
    """Whether all entries are new changes made here."""
    lane: Lane
    precedes_pointers: bool
    move: Move | None = None
    """If it is a moved directory: that. ``entries`` has its tops."""
    is_part: bool = False
    """Whether it is a part of a new subtree."""


_BehindLocks: TypeAlias = dict[tuple[int, int], dict[TreePath, bool]]
"""By the key of a user's lock: paths, as in `UnsentChanges.named`."""


class BatchComposer:
    """Decides when a tree's next batch is due, and which of the unsent changes go into it.

    Invariant: each `Lane` of a tree has at most ``batches_in_flight`` uncommitted batches that don't wait for a user's
    lock. ``batches`` are all outgoing batches of this node.
    """

    def __init__(
        self, context: Context, batches: Mapping[int, OutgoingBatch], refused_paths: RefusedPaths, pacing: BatchPacing
    ) -> None:
        self.ctx = context
        self._pacing = pacing
        self._batches = batches
        self._refused_paths = refused_paths
        self._behind_locks = PerTree[_BehindLocks](lambda _: {})
        """Unsent changes under users' locks for which a batch waits already. More batches would wait, too, and take the
        places of all others."""

    def compose(self, shared: SharedTree, now: int) -> NextBatch | None:
        """Take the next batch out of ``shared.unsent``; None if none is due."""
        self._name_changes(shared)
        split_unusual_moves(self.ctx, shared)
        chosen: Sequence[Entry]
        subtrees = shared.unsent.subtrees
        while not unit_ends(shared):
            if (lane := self._next_lane(shared, now)) is None:
                return None
            if lane is Lane.POINTERS:
                settings = self.ctx.settings
                most = min(links_of_unit(shared), settings.batch_entries) if subtrees else settings.batch_entries
                if not most:
                    break
                lock_over = partial(_lock_over, self.ctx.cluster.lock_manager.users(shared.name_tag))
                found = choose_pointers(shared, most, settings.batch_bytes, lock_over)
                if isinstance(found, Move):
                    return _batch_of_move(shared, found)
                chosen, fresh = found
                over = next((lock_over(entry) for entry in chosen if entry.kind is not Kind.DIR), None)
            else:
                chosen, fresh = self._choose_express(shared) if lane is Lane.EXPRESS else self._choose_ordinary(shared)
                chosen = self._without_contested(shared, chosen, lane) if fresh else chosen
                chosen, over = self._split_by_lock(shared, chosen, fresh)
                if over is not None and over.key in self._awaited_locks(shared):
                    self._put_behind(shared, over, chosen, fresh)
                    continue
            entries = _without_unwanted(self.ctx, shared, PackedEntries.of(chosen))
            if shared.first_merge is not None:
                entries = entries.select([not shared.withholds(path) for path in entries.paths])
            part = None
            if lane is Lane.ORDINARY:
                entries, part = ordinary_part(self.ctx, shared, entries, fresh)
            elif lane is Lane.POINTERS and subtrees and entries:
                part = subtrees.add_part(entries)
            subtrees.unsent.difference_update(entry.path for entry in entries.exceptions)
            # Patches go out for new changes only: a peer that lacks an entry may lack its earlier version too.
            some, left_out = pack_sendable(entries.exceptions, partial(self._pack, shared) if fresh else pack_entry)
            for path, reason in left_out.items():
                shared.path_failures.note_unsendable(path, reason, now)
            if entries := entries.without(left_out):
                by_path = {entry.path: encoded for entry, encoded in some}
                packed = [item if isinstance(item, bytes) else by_path[item.path] for item in entries.items]
                return self._batch_of(shared, entries, packed, over, fresh, lane, part)
        return _last_part(shared)

    def _batch_of(
        self,
        shared: SharedTree,
        entries: PackedEntries,
        packed: list[bytes],
        over: LockEntry | None,
        fresh: bool,
        lane: Lane,
        part: Part | None,
    ) -> NextBatch:
        pointers = shared.unsent.pointers
        for path in entries.paths if shared.path_failures.unreadable else ():
            shared.path_failures.note_sent(path)
        size = shared.delta_bases.unknown_bytes(entries) if fresh else sum(entries.sizes)
        paths = lock_paths(entries, exact=size > self._pacing.carries(_BRIEF))
        if over is not None and not over.covers(paths):
            paths = list(over.paths)
        before = len(pointers.blockers)
        if lane is Lane.POINTERS:
            pointers.sent(entries)
        elif before:
            pointers.blockers.difference_update(entries.paths)
        packed += [encoded for _, encoded in pack_sendable(closed_ancestors(shared, entries))[0]]
        packed += [pack_part(part)] if part is not None else ()
        return NextBatch(entries, packed, paths, fresh, lane, len(pointers.blockers) < before, is_part=part is not None)

    def _next_lane(self, shared: SharedTree, now: int) -> Lane | None:
        """The lane that has a batch to send now; None if none has."""
        unsent, flying = shared.unsent, self._uncommitted(shared)
        if unsent.urgent:
            unsent.urgent.intersection_update([path for path in unsent.urgent if path in unsent.named])
        if unsent.urgent and unsent.subtrees:
            unsent.urgent -= {path for path in unsent.urgent if unsent.subtrees.holds(path)}
        may_overtake = unsent.urgent and self._has_room(flying, Lane.EXPRESS) and self._would_wait(shared, flying)
        if may_overtake and _overtaking(shared, flying):
            return Lane.EXPRESS
        if unsent.pointers:
            if not unsent.pointers.group and self._may_group(shared) and self._ripe(shared, now):
                self._group(shared, flying)
            if self._group_is_free(shared, flying):
                return Lane.POINTERS
        if unsent.named and self._has_room(flying, Lane.ORDINARY) and self._ripe(shared, now):
            return Lane.ORDINARY
        return None

    # --- ordinary and small changes ---------------------------------------------------------------

    def _choose_ordinary(self, shared: SharedTree) -> tuple[Sequence[Entry], bool]:
        for path in self._under_way(shared):
            shared.unsent.named.pop(path, None)
        chosen, fresh = choose(shared, self.ctx.settings.batch_entries, self.ctx.settings.batch_bytes)
        pointers = shared.unsent.pointers
        if pointers.owes_pointers():
            chosen = chosen.unpacking(chosen.deleted).unpacking_at(set(shared.tree.with_children(chosen.paths)))
        if pointers.pending:
            chosen = chosen.unpacking(list(map(pointers.has, chosen.paths)))
        return chosen.filter_exceptions(lambda entry: not _intercept(shared, entry, fresh)), fresh

    def _would_wait(self, shared: SharedTree, flying: list[OutgoingBatch]) -> bool:
        """Whether the urgent changes would wait for large ones in the ordinary lane."""
        unsent = shared.unsent
        if unsent.subtrees or len(unsent.named) > MAX_URGENT or not self._has_room(flying, Lane.ORDINARY):
            return True
        if any(batch.lane is Lane.ORDINARY and not self._pacing.is_small(batch) for batch in flying):
            return True
        return not self._is_little(shared, unsent.named.keys() - unsent.urgent)

    def _is_little(self, shared: SharedTree, paths: Iterable[TreePath]) -> bool:
        """Whether the files at these paths are so small together that nothing waits long for them."""
        files = (entry for path in paths if (entry := shared.tree.get(path)) is not None and entry.kind is Kind.FILE)
        return sum(entry.size for entry in files) <= self.ctx.settings.push_bytes

    def _choose_express(self, shared: SharedTree) -> tuple[list[Entry], bool]:
        """Take the urgent changes, with the directories above them that receivers may still lack."""
        unsent, paths = shared.unsent, _overtaking(shared, self._uncommitted(shared))
        unsent.urgent -= paths
        above = directories_above(paths)
        batches = (batch for batch in self._batches.values() if batch.shared is shared)
        paths.update(*(above.intersection(batch.entries.paths) for batch in batches))
        paths.update(path for path in above if path in unsent.named or unsent.walk)
        entries = [entry for path in sorted(paths) if (entry := shared.tree.get(path)) is not None]
        entries = [
            entry
            for entry in entries
            if entry.kind is Kind.DIR or (entry.path in unsent.named and entry.path not in above)
        ]
        for entry in entries:
            unsent.named.pop(entry.path, None)
        entries = [entry for entry in entries if entry.kind is Kind.DIR or not _intercept(shared, entry, True)]
        return [entry for entry in entries if not shared.path_failures.withholds(entry)], True

    # --- pointers ---------------------------------------------------------------------------------

    def _may_group(self, shared: SharedTree) -> bool:
        """Whether all changes that pointers may follow are known by name."""
        in_batches = {path for batch in self._uncommitted(shared) for path in batch.withdrawn}
        if shared.unsent.pointers.awaits_successors(shared.tree, self.ctx.now, in_batches):
            return False
        return not is_scanning(shared)

    def _group(self, shared: SharedTree, flying: list[OutgoingBatch]) -> None:
        """Make a group of the waiting pointers. It follows all ordinary changes that are uncommitted now."""
        named, pointers = shared.unsent.named, shared.unsent.pointers
        if pointers.copies:
            shared.offer(sorted(pointers.copies.intersection(shared.tree.conflicts)), self.ctx.now)
            pointers.copies.clear()
        if pointers.maybe_missed:
            paths, pointers.maybe_missed = sorted(pointers.maybe_missed), set()
            shared.offer(
                (path for path in paths if (entry := shared.tree.get(path)) and not entry.deleted), self.ctx.now
            )
        ordered = {path: pointers.waiting[path] for path in paths_in_order(shared.tree, pointers.waiting)}
        pointers.waiting = {}
        pointers.blockers = {path for paths in self._behind_locks[shared].values() for path in paths}
        idle = not (flying or pointers.blockers or self.ctx.cluster.lock_manager.users(shared.name_tag))
        if idle and self._fit_one_batch(shared, ordered):
            # One batch can bring both, because a commit puts its pointers in place last.
            ordered = dict(sorted(named.items())) | ordered
            named.clear()
        pointers.group = ordered
        pointers.blockers.update(named)
        for batch in flying:
            batch.precedes_pointers = batch.lane is not Lane.POINTERS

    def _fit_one_batch(self, shared: SharedTree, pointers: Collection[TreePath]) -> bool:
        """Whether pointers may travel with the ordinary changes that they follow.

        A link may not with files: a receiver has to know whether those have failed.
        """
        named = shared.unsent.named
        if len(named) + len(pointers) > MAX_URGENT or not self._is_little(shared, [*named, *pointers]):
            return False
        return not (_any_is(shared, pointers, Kind.LINK) and _any_is(shared, named, Kind.FILE))

    def _group_is_free(self, shared: SharedTree, flying: list[OutgoingBatch]) -> bool:
        """Whether the current group of pointers has nothing more to wait for."""
        named, pointers = shared.unsent.named, shared.unsent.pointers
        if not pointers.group or any(batch.precedes_pointers for batch in flying):
            return False
        behind = self._behind_locks[shared].values()
        if any(path in named or any(path in paths for paths in behind) for path in pointers.blockers):
            return False
        pointers.blockers.clear()
        # They are committed in order. So a later batch must hold no lock that an earlier one waits for.
        earlier = [batch for batch in flying if batch.lane is Lane.POINTERS]
        return len(earlier) < self.ctx.settings.batches_in_flight and all(batch.locked for batch in earlier)

    # --- users' locks -----------------------------------------------------------------------------

    def _awaited_locks(self, shared: SharedTree) -> set[tuple[int, int]]:
        """The users' locks that a batch of this tree waits for."""
        held_up = self.ctx.cluster.lock_manager.held_up
        return {lock.key for batch in self._uncommitted(shared) if (lock := held_up(batch.number)) is not None}

    def _put_behind(self, shared: SharedTree, lock: LockEntry, entries: Sequence[Entry], fresh: bool) -> None:
        behind = self._behind_locks[shared].setdefault(lock.key, {})
        for entry in entries:
            (behind if lock.covers((entry.path,)) else shared.unsent.named)[entry.path] = fresh

    def behind_locks(self, shared: SharedTree) -> int:
        """The number of changes that wait for a user's lock, and are in no batch yet."""
        return sum(map(len, self._behind_locks[shared].values()))

    def free_unlocked(self, shared: SharedTree) -> None:
        """Have those changes sent whose lock no batch waits for any more."""
        behind = self._behind_locks[shared]
        for key in behind.keys() - self._awaited_locks(shared) if behind else ():
            shared.unsent.named.update(behind.pop(key))

    # --- what is due ------------------------------------------------------------------------------

    def deadlines(self) -> list[int]:
        """When the next batch of each tree is due (ns). Without receivers, none is: their pings will tell of them."""
        if not self.ctx.acquainted():
            return []
        times = []
        for shared in self.ctx.trees.values():
            waits = shared.unsent and shared.scanned and shared.paused is None and self._waits_for_time(shared)
            if waits and any(self.ctx.sharing(shared)):
                times.append(max(shared.unsent.ripe_at, self.ctx.timed_at + 1_000_000))
        return times

    def _waits_for_time(self, shared: SharedTree) -> bool:
        """Whether something can be sent without the end of a batch or a scan."""
        unsent = shared.unsent
        if unsent.pointers.waiting and not unsent.pointers.group and self._may_group(shared):
            return True
        return bool(unsent.named or unsent.walk) and self._has_room(self._uncommitted(shared), Lane.ORDINARY)

    def _uncommitted(self, shared: SharedTree) -> list[OutgoingBatch]:
        return [batch for batch in self._batches.values() if batch.shared is shared and not batch.released]

    def _under_way(self, shared: SharedTree) -> set[TreePath]:
        """Unsent paths whose current version is in an uncommitted batch."""
        named = shared.unsent.named
        return {
            entry.path
            for batch in self._uncommitted(shared)
            if not named.keys().isdisjoint(batch.entries.paths)
            for entry in batch.entries
            if entry.path in named and shared.tree.get(entry.path) == entry
        }

    def _name_changes(self, shared: SharedTree) -> None:
        """Name unsent changes up to the size of a batch."""
        if shared.unsent.walk and len(shared.unsent.named) < self.ctx.settings.batch_entries:
            shared.unsent.sweep_on(shared.tree, shared.replica)
            if not shared.unsent:
                shared.unsent.all_sent(shared.counter)

    def _has_room(self, flying: list[OutgoingBatch], lane: Lane) -> bool:
        """Whether a lane can have one more uncommitted batch."""
        same = [batch for batch in flying if batch.lane is lane]
        if len(same) < self.ctx.settings.batches_in_flight:
            return True
        # A batch may wait for a user's lock for hours. It must not hold up other batches.
        moving = sum(self.ctx.cluster.lock_manager.held_up(b.number) is None for b in same)
        return moving < self.ctx.settings.batches_in_flight and len(flying) < _MOST_WAITING

    def _ripe(self, shared: SharedTree, now: int) -> bool:
        unsent = shared.unsent
        if now >= unsent.ripe_at or any(unsent.named.values()) or any(unsent.pointers.waiting.values()):
            return True
        return len(unsent.named) >= self.ctx.settings.batch_entries

    def _without_contested(self, shared: SharedTree, entries: Sequence[Entry], lane: Lane) -> Sequence[Entry]:
        """Put back the files that a peer is sending, each for one transfer: small changes must not wait with them."""
        sent = self.ctx.cluster.lock_manager.sent_by_peers(shared.name_tag) if len(entries) <= MAX_URGENT else {}
        if not ((unsent := shared.unsent).put_back or sent):
            return entries
        due = {
            entry.path for entry in entries if unsent.put_back.pop(entry.path, None) not in (None, sent.get(entry.path))
        }
        files = [entry for entry in entries if entry.kind is Kind.FILE]
        free = (entry.path for entry in files if not (entry.link_group or shared.tree.has_children(entry.path)))
        if len(later := {path: sent[path] for path in free if path in sent and path not in due}) == len(files):
            return entries
        unsent.put_back |= later
        unsent.named |= dict.fromkeys(later, True)
        unsent.urgent.update(later if lane is Lane.EXPRESS else ())
        return [entry for entry in entries if entry.path not in later]

    def _split_by_lock(
        self, shared: SharedTree, entries: Sequence[Entry], fresh: bool
    ) -> tuple[Sequence[Entry], LockEntry | None]:
        """Keep only entries under one user's lock, and return them with that lock; or else those under no lock.

        The others stay unsent. In one batch, entries that wait for a lock would hold up all others, and with
        them a command that holds the lock and flushes.
        """
        if not (users := self.ctx.cluster.lock_manager.users(shared.name_tag)):
            return entries, None
        locked = {
            entry.path: _lock_over(users, entry) for entry in entries if entry.deleted or entry.kind is not Kind.DIR
        }
        if not locked:
            return entries, None
        # The last path decides: deletions in a directory are sent before the deletion of the directory.
        over = locked[max(locked)]
        for path, lock in locked.items():
            if lock is not over:
                shared.unsent.named[path] = fresh
        return [entry for entry in entries if locked.get(entry.path, over) is over], over

    def _pack(self, shared: SharedTree, entry: Entry) -> bytes:
        """Pack an entry that has just changed. It becomes a patch only if all receivers have the version before.

        Else a large file that changes faster than receivers can commit it would never be sent in full.
        """
        packed = shared.delta_bases.pack(entry)
        if is_patch(packed) and self._may_be_lacked(shared, base_of(packed)[0]):
            return pack_entry(entry)
        return packed

    def _may_be_lacked(self, shared: SharedTree, path: TreePath) -> bool:
        """Whether a receiver may lack the last version of a path: it is on its way, or could not be put in place."""
        if self._refused_paths.has(shared, path):
            return True
        if any(shared.parts.excluded_by(peer)(path) for peer, _ in self.ctx.sharing(shared)):
            return True  # without the whole entry, that peer could not number the chunks of the batch's other files
        flying = (batch for batch in self._batches.values() if batch.shared is shared and batch.lacking())
        return any(path in batch.entries.paths for batch in flying)


def _overtaking(shared: SharedTree, flying: Iterable[OutgoingBatch]) -> set[TreePath]:
    """The urgent paths of which no older version waits for its lock. Another would only lengthen that queue."""
    waiting = (batch.entries.paths for batch in flying if not batch.locked and len(batch.entries) <= MAX_URGENT)
    return shared.unsent.urgent.difference(*waiting)


def _last_part(shared: SharedTree) -> NextBatch:
    """The batch that ends a unit. It has no entries, so it locks the unit's first directory."""
    paths = list[bytes](islice(shared.unsent.subtrees.sent, 1))
    packed = [pack_part(shared.unsent.subtrees.end())]
    return NextBatch(NO_ENTRIES, packed, paths or [ROOT], True, Lane.ORDINARY, False, is_part=True)


def _batch_of_move(shared: SharedTree, move: Move) -> NextBatch:
    pointers, tops = shared.unsent.pointers, PackedEntries.of([move.entries[0], move.entries[-1]])
    del pointers.moves[move.target]
    for path in tops.paths:
        pointers.discard(path)
    pointers.sent(tops)
    packed = [pack_move(tops[0], move.source, move.digest), pack_entry(tops[1])]
    packed += [encoded for _, encoded in pack_sendable(closed_ancestors(shared, tops))[0]]
    return NextBatch(tops, packed, sorted(tops.paths), True, Lane.POINTERS, False, move)


def _without_unwanted(ctx: Context, shared: SharedTree, entries: PackedEntries) -> PackedEntries:
    """The entries to send, without those that this node, or all of its receivers, exclude."""
    entries = shared.ignored.as_compared(entries)
    if own := shared.setup.exclude:  # the late recovery of a commit may have adopted some
        entries = entries.select([not own(path) for path in entries.paths])
    rules = {shared.parts.excluded_by(peer) for peer, _ in ctx.sharing(shared)}
    if not rules or not all(rules):
        return entries
    return entries.select([not all(exclude(path) for exclude in rules) for path in entries.paths])


def _intercept(shared: SharedTree, entry: Entry, own: bool) -> bool:
    """As `PointerQueue.intercept`. While pointers are owed, it also takes all that a catch-up sends in order."""
    pointers = shared.unsent.pointers
    if pointers.intercept(entry, own):
        return True
    if not (pointers.owes_pointers() and is_ordered(shared.tree, entry)):
        return False
    pointers.regroup()  # it may be older than some of the group
    pointers.add(entry.path, own)
    return True


def _lock_over(users: Iterable[LockEntry], entry: Entry) -> LockEntry | None:
    """The first of these users' locks that covers an entry."""
    return next((lock for lock in users if lock.covers((entry.path,))), None)


def _any_is(shared: SharedTree, paths: Iterable[TreePath], kind: Kind) -> bool:
    return any((entry := shared.tree.get(path)) is not None and entry.kind is kind for path in paths)
