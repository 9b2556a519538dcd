"""Composes the next batch that this node sends: which entries it has, how they are packed, and which paths it locks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from heapq import nsmallest
from typing import TypeAlias

from l2sync.cluster import LockEntry
from l2sync.modtree import (
    MOST_ENTRY,
    ROOT,
    SHORTEST_CHUNK,
    Entry,
    Kind,
    MalformedEntry,
    TreePath,
    base_of,
    covers,
    excess,
    is_patch,
    is_zeros,
    pack_entry,
    parent,
)
from l2sync.node.api import ScanParts
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.base.size_limited import portions
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.transfer import ChunkTable

from .outgoing_batch import OutgoingBatch
from .refused_paths import RefusedPaths

_PIECE_BYTES = 64 << 10
_PIECE_ENTRIES = 500
_MOST_LISTS = 4 << 20
"""Limit in bytes of all chunk lists in a batch of several entries. Receivers use about ten times as much memory."""
_MOST_LOCK_PATHS = 100
_MOST_LOCK_BYTES = 64 << 10
"""Limit in bytes of the paths in one lock. Peers bound those in all locks of a node (`LockTable.MOST_BYTES`)."""
_MOST_WAITING = 32
"""Limit of a tree's uncommitted batches, including those that wait for users' locks."""
LEAST_OF_MANY = 200
"""Least number of entries in a batch that is one of many."""


@dataclass(frozen=True, slots=True)
class NextBatch:
    """The entries of a new batch. ``packed`` has them as they are sent, in the same order."""

    entries: tuple[Entry, ...]
    packed: list[bytes]
    lock_paths: list[bytes]
    fresh: bool
    """Whether all entries are new changes made here."""


_BehindLocks: TypeAlias = dict[tuple[int, int], dict[TreePath, bool]]
"""By the key of a user's lock: paths, as in `UnsentChanges.named`."""


class BatchComposer:
    """Decides when a tree's next batch is due, and which of the unsent changes go into it.

    Invariant: a tree has at most ``batches_in_flight`` uncommitted batches that don't wait for a user's lock.
    ``batches`` are all outgoing batches of this node.
    """

    def __init__(self, context: Context, batches: Mapping[int, OutgoingBatch], refused_paths: RefusedPaths) -> None:
        self.ctx = context
        self._batches = batches
        self._refused_paths = refused_paths
        self._behind_locks = PerTree[_BehindLocks](lambda _: {})
        """Unsent changes under users' locks for which a batch waits already. More batches would wait, too, and take the
        places of all others."""

    def compose(self, shared: SharedTree, now: int) -> NextBatch | None:
        """Take the next batch out of ``shared.unsent``; None if none is due."""
        while self._name_changes(shared) and self._room_for(shared) and self._ripe(shared, now):
            for path in self._under_way(shared):
                shared.unsent.named.pop(path, None)
            chosen, fresh = choose(shared, self._most_entries(shared), self.ctx.settings.batch_bytes)
            if not chosen:
                break
            chosen, over = self._split_by_lock(shared, chosen, fresh)
            if over is not None and over.key in self._awaited_locks(shared):
                self._put_behind(shared, over, chosen, fresh)
                continue
            # Patches go out for new changes only: a peer that lacks an entry may lack its earlier version too.
            some, left_out = tellable(chosen, partial(self._pack, shared) if fresh else pack_entry)
            for path, reason in left_out.items():
                shared.path_failures.cannot_tell(path, reason, now)
            if not some:
                continue
            entries = tuple(entry for entry, _ in some)
            for entry in entries if shared.path_failures.unreadable else ():
                shared.path_failures.told(entry.path)
            paths = lock_paths(entries)
            if over is not None and not over.covers(paths):
                paths = list(over.paths)
            return NextBatch(entries, [packed for _, packed in some], paths, fresh)
        return None

    def _awaited_locks(self, shared: SharedTree) -> set[tuple[int, int]]:
        """The users' locks that a batch of this tree waits for."""
        held_up = self.ctx.cluster.lock_manager.held_up
        return {lock.key for batch in self._uncommitted(shared) if (lock := held_up(batch.number)) is not None}

    def _put_behind(self, shared: SharedTree, lock: LockEntry, entries: list[Entry], fresh: bool) -> None:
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

    def deadlines(self) -> list[int]:
        """When the next batch of each tree is due (ns). Without receivers, none is: their pings will tell of them."""
        if not self.ctx.acquainted():
            return []
        return [
            max(shared.unsent.ripe_at, self.ctx.timed_at + 1_000_000)
            for shared in self.ctx.trees.values()
            if shared.unsent and shared.scanned and shared.paused is None and self._room_for(shared)
            if any(self.ctx.sharing(shared))
        ]

    def _uncommitted(self, shared: SharedTree) -> list[OutgoingBatch]:
        return [batch for batch in self._batches.values() if batch.shared is shared and not batch.released]

    def _under_way(self, shared: SharedTree) -> set[TreePath]:
        """Unsent paths whose current version is in an uncommitted batch."""
        named = shared.unsent.named
        return {
            entry.path
            for batch in self._uncommitted(shared)
            for entry in batch.entries
            if entry.path in named and shared.tree.get(entry.path) == entry
        }

    def _name_changes(self, shared: SharedTree) -> bool:
        """Name unsent changes up to the size of a batch. Returns whether there are any."""
        if shared.unsent.walk and len(shared.unsent.named) < self.ctx.settings.batch_entries:
            shared.unsent.sweep_on(shared.tree, shared.replica)
            if not shared.unsent:
                shared.unsent.all_told(shared.counter)
        return bool(shared.unsent.named)

    def _room_for(self, shared: SharedTree) -> bool:
        flying = self._uncommitted(shared)
        if len(flying) < self.ctx.settings.batches_in_flight:
            return True
        # A batch may wait for a user's lock for hours. It must not hold up other batches.
        moving = sum(self.ctx.cluster.lock_manager.held_up(b.number) is None for b in flying)
        return moving < self.ctx.settings.batches_in_flight and len(flying) < _MOST_WAITING

    def _ripe(self, shared: SharedTree, now: int) -> bool:
        if any(shared.unsent.named.values()):
            return True
        return now >= shared.unsent.ripe_at or len(shared.unsent.named) >= self.ctx.settings.batch_entries

    def _most_entries(self, shared: SharedTree) -> int:
        """The size of the next batch, in entries.

        The last batches of many become smaller: while all nodes commit the very last one, nothing is sent.
        """
        most, left = self.ctx.settings.batch_entries, len(shared.unsent.named)
        more_comes = shared.found or shared.scan_parts is not ScanParts.NONE or shared.unsent.walk
        if left >= 2 * most or more_comes or not self._uncommitted(shared):
            return most
        return min(max(-(-left // 2), LEAST_OF_MANY), most)

    def _split_by_lock(
        self, shared: SharedTree, entries: list[Entry], fresh: bool
    ) -> tuple[list[Entry], LockEntry | None]:
        """Keep only entries under one user's lock, and return them with that lock; or else those under no lock.

        The others stay unsent. In one batch, entries that wait for a lock would hold up all others, and with
        them a command that holds the lock and flushes.
        """
        users = self.ctx.cluster.lock_manager.users(shared.name_tag)
        if not users:
            return entries, None
        locked = {
            entry.path: next((lock for lock in users if lock.covers((entry.path,))), None)
            for entry in entries
            if entry.deleted or entry.kind is not Kind.DIR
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
        flying = (batch for batch in self._batches.values() if batch.shared is shared and batch.lacking())
        return any(entry.path == path for batch in flying for entry in batch.entries)


def tellable(
    entries: Iterable[Entry], pack: Callable[[Entry], bytes] = pack_entry
) -> tuple[list[tuple[Entry, bytes]], dict[TreePath, str]]:
    """Pack entries for sending. Also returns, by path, why an entry can't be sent.

    Such an entry is left out, since it would hold up all others for ever. No entry within the bounds is one, and
    entries beyond the bounds should never get into a tree.
    """
    told, left_out = list[tuple[Entry, bytes]](), dict[TreePath, str]()
    for entry in entries:
        try:
            packed = pack(entry)
        except MalformedEntry as error:
            left_out[entry.path] = f"it cannot be sent to the other nodes: {error}"
            continue
        if len(packed) > MOST_ENTRY:
            left_out[entry.path] = f"it cannot be sent to the other nodes: {excess(entry) or 'its entry is too large'}"
        else:
            told.append((entry, packed))
    return told, left_out


def pieces(packed: Sequence[bytes]) -> list[tuple[int, bool, tuple[bytes, ...]]]:
    """Divide packed entries into messages: (index of the first entry, whether this is the last message, entries)."""
    cut, first = list[tuple[int, bool, tuple[bytes, ...]]](), 0
    for run in portions(packed, len, _PIECE_ENTRIES, _PIECE_BYTES):
        cut.append((first, first + len(run) == len(packed), run))
        first += len(run)
    return cut


def lock_paths(entries: Iterable[Entry]) -> list[bytes]:
    """The paths to lock for these entries. If they are many, directories that cover them are locked instead.

    An existing directory is not locked itself: that would lock everything below it for a change of its times, and
    two versions of a directory merge without a loser. A batch of directories only locks no path.
    """
    paths = {e.path for e in entries if e.deleted or e.kind is not Kind.DIR}
    while len(paths) > _MOST_LOCK_PATHS or sum(map(len, paths)) > _MOST_LOCK_BYTES:
        deepest = max(path.count(b"/") for path in paths)
        paths = {parent(path) if path != ROOT and path.count(b"/") == deepest else path for path in paths}
    return sorted(paths)


def choose(shared: SharedTree, most_entries: int, most_bytes: int) -> tuple[list[Entry], bool]:
    """Take the next entries to send out of ``shared.unsent``. The second value: are all of them new changes made here?

    Parents come first, so that receivers can make directories before their content. An entry that is no directory any
    more comes after everything that was in it. Files whose content can't be read here are left out, and sent when
    they can be read again.
    """
    taken, own, size, lists, last = dict[TreePath, Entry](), dict[TreePath, bool](), 0, 0, ROOT
    for path in nsmallest(most_entries + 1, shared.unsent.named):
        if path not in shared.unsent.named:
            continue
        entry = shared.tree.get(path)
        if entry is not None and not (entry.chunks and shared.path_failures.without_content(path)):
            before = shared.delta_bases.came_from(entry)
            needed = entry.size if entry.kind is Kind.FILE and before is None else 0
            lists += len(entry.chunks)
            if taken and (len(taken) >= most_entries or size + needed > most_bytes or lists > _MOST_LISTS):
                break
            taken[path], own[path] = entry, shared.unsent.named[path]
            size += needed
            if before is not None and (gone := _deleted(shared, before)) is not None:
                # Receivers can move the inode if both paths are in one batch. Else they copy the file.
                taken[before], own[before] = gone, shared.unsent.named.pop(before)
        del shared.unsent.named[path]
        last = path
    early = [path for path, entry in taken.items() if entry.kind is not Kind.DIR and _is_early(shared, path, last)]
    if len(early) < len(taken):  # if all are early, they are sent all the same: receivers can handle any order
        for path in early:
            shared.unsent.named[path] = own.pop(path)
            del taken[path]
    return list(taken.values()), all(own.values())


def _is_early(shared: SharedTree, path: TreePath, last: TreePath) -> bool:
    """Whether something below a path is still to be sent after everything up to ``last``."""
    if last >= path + b"0":  # the byte after the slash
        return False
    return any(covers(path, other) for other in shared.unsent.named)


def _deleted(shared: SharedTree, path: TreePath) -> Entry | None:
    entry = shared.tree.get(path) if path in shared.unsent.named else None
    return entry if entry is not None and entry.deleted else None


def pushable(shared: SharedTree, table: ChunkTable, most: int) -> list[tuple[int, int]]:
    """Ranges of chunks to send before anyone asks: new content of at most ``most`` bytes in all, else none."""
    fresh, size = list[tuple[int, int]](), 0
    for i, chunk in enumerate(table.chunks):
        if shared.delta_bases.has(chunk.hash) or (chunk.length >= SHORTEST_CHUNK and is_zeros(chunk)):
            continue
        fresh.append((i, i))
        size += chunk.length
        if size > most:
            return []
    return fresh
