"""The queue of received batches that can be committed: one at a time in each tree, parents first, pointers last."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from l2sync.base.time_units import SECOND
from l2sync.cluster import Cluster
from l2sync.cluster.lock.lock_table import is_waiting
from l2sync.modtree import Entry, Kind
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.paths import parents
from l2sync.node.api import BatchKey
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch

_LONG, _LONG_FOR_SMALL = 6, 32
"""Small batches may be committed as a group, and somebody waits for them."""
_HANGING = SECOND
"""A disk that has ended no commit for so long (ns) holds up no small batch: each would wait for its time-out."""


class CommitQueue:
    """Queues each tree's batches in the order in which they became ready to commit.

    Invariant: at most one batch of a tree is being committed. ``batches`` holds all incoming batches.
    """

    def __init__(self, batches: Mapping[BatchKey, IncomingBatch], cluster: Cluster) -> None:
        self._batches, self._cluster = batches, cluster
        self._queues: dict[str, list[BatchKey]] = {}
        self._advanced_at: dict[str, int] = {}

    def __len__(self) -> int:
        """The number of batches that wait or are being committed."""
        return sum(map(len, self._queues.values()))

    def add(self, batch: IncomingBatch) -> None:
        """Queue a batch."""
        self._queues.setdefault(batch.shared.name, []).append(batch.key)

    def remove(self, tree: str, key: BatchKey, now: int) -> None:
        """Take a batch out of the queue: it is committed, or never will be."""
        queue = self._queues.get(tree, [])
        if key in queue:
            queue.remove(key)
            self._advanced_at[tree] = now

    def predecessors(self, batch: IncomingBatch) -> list[IncomingBatch]:
        """The batches that one which is released now must not overtake.

        Deletions follow pointers, since they may remove a link's former target. A change of a renamed directory follows
        the rename, or the directory would appear without its content. To rule out a cycle, neither does if a pointer
        follows it.
        """
        others = [other for other in self._batches.values() if other.shared is batch.shared and other.relevant]
        if batch.has_pointers and batch.relevant:
            return [other for other in others if self._precedes(other, batch)]
        pointers = [other for other in others if other.released and other.has_pointers]
        if not pointers or any(batch.key in other.follows for other in others):
            return []
        return pointers if True in batch.relevant.deleted else list(filter(batch.needs_rename_in, pointers))

    def _precedes(self, other: IncomingBatch, batch: IncomingBatch) -> bool:
        """Whether the origin of a batch that is released now may have committed another one.

        A third node's release can arrive later here than there. If that batch has pointers, it may follow this one.
        """
        if other.released or other.key[0] == batch.key[0] or other.has_pointers:
            return other.released
        lock = self._cluster.locks.get(*other.key)
        return other.staged and lock is not None and not is_waiting(self._cluster.locks, lock)

    def is_committing(self, shared: SharedTree) -> bool:
        """Whether a commit of a tree is under way."""
        return any(batch.committing for batch in self._waiting(shared))

    def first(self, shared: SharedTree) -> IncomingBatch | None:
        """The next batch that can be committed."""
        return next(filter(self._may_commit, self._waiting(shared)), None)

    def ready(self, shared: SharedTree) -> list[IncomingBatch]:
        """The batches that wait for nothing but their turn."""
        return [batch for batch in self._waiting(shared) if self._may_commit(batch)]

    def is_full_for(self, batch: IncomingBatch, now: int) -> bool:
        """Whether the disk is busy, and so many batches wait for it that the origin should hold back another."""
        if batch.released or len(self._queues.get(batch.shared.name, ())) <= _LONG:
            return False
        if batch.is_small and now - self._advanced_at.get(batch.shared.name, 0) > _HANGING:
            return False
        waiting = [other for other in self._waiting(batch.shared) if not other.is_held]
        is_busy = any(other.committing or other.storing for other in waiting)
        return len(waiting) > (_LONG_FOR_SMALL if batch.is_small else _LONG) and is_busy

    def _waiting(self, shared: SharedTree) -> list[IncomingBatch]:
        return [self._batches[key] for key in self._queues.get(shared.name, []) if key in self._batches]

    def _may_commit(self, batch: IncomingBatch) -> bool:
        if batch.is_held:
            return False
        if batch.storing:
            return False  # its commit would wait for its content to be durable, and hold up all other batches
        # One that lacks directories may wait for this very batch. If it doesn't, their batch is followed as well.
        older = (self._batches[key] for key in batch.follows if key in self._batches)
        is_next = all(not other.is_held and self._lacks_directories(other) for other in older)
        return is_next and not self._lacks_directories(batch)

    def _lacks_directories(self, batch: IncomingBatch) -> bool:
        """Whether this batch needs directories that an earlier, uncommitted batch of the same node brings."""
        if next(self._earlier(batch.shared, batch.key), None) is None:
            return False
        above = parents(filter(None, batch.relevant.alive().paths))
        above.difference_update(entry.path for entry in batch.relevant.exceptions if entry.kind is Kind.DIR)
        lacking = {path for path in above if not _is_directory(batch.shared.tree.get(path))}
        coming = ((other.relevant + other.standing).alive().paths for other in self._earlier(batch.shared, batch.key))
        return bool(lacking) and not all(map(lacking.isdisjoint, coming))

    def earlier_entries(self, shared: SharedTree, key: BatchKey) -> list[PackedEntries]:
        """The new entries of the uncommitted batches that an origin has sent before this one."""
        return [batch.relevant for batch in self._earlier(shared, key)]

    def _earlier(self, shared: SharedTree, key: BatchKey) -> Iterator[IncomingBatch]:
        own = (other for other in self._batches.values() if other.shared is shared)
        return (other for other in own if other.key[0] == key[0] and other.number < key[1])


def _is_directory(entry: Entry | None) -> bool:
    return entry is not None and entry.kind is Kind.DIR and not entry.deleted
