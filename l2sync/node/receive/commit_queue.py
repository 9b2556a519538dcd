"""The queue of received batches that can be committed: one at a time in each tree, parents first, pointers last."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, Kind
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

    def __init__(self, batches: Mapping[BatchKey, IncomingBatch]) -> None:
        self._batches = batches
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

    def first(self, shared: SharedTree) -> IncomingBatch | None:
        """The batch that is being committed, or the next that can be."""
        waiting = self._waiting(shared)
        under_way = next((batch for batch in waiting if batch.committing), None)
        return under_way or next(filter(self._may_commit, waiting), None)

    def ready(self, shared: SharedTree) -> list[IncomingBatch]:
        """The batches that wait for nothing but their turn."""
        return [batch for batch in self._waiting(shared) if self._may_commit(batch)]

    def is_full_for(self, batch: IncomingBatch, now: int) -> bool:
        """Whether the disk is busy, and so many batches wait for it that the origin should hold back another."""
        if batch.released or len(self._queues.get(batch.shared.name, ())) <= _LONG:
            return False
        if batch.is_small and now - self._advanced_at.get(batch.shared.name, 0) > _HANGING:
            return False
        waiting = self._waiting(batch.shared)
        is_busy = any(one.committing or one.storing for one in waiting)
        return len(waiting) > (_LONG_FOR_SMALL if batch.is_small else _LONG) and is_busy

    def _waiting(self, shared: SharedTree) -> list[IncomingBatch]:
        return [self._batches[key] for key in self._queues.get(shared.name, []) if key in self._batches]

    def _may_commit(self, batch: IncomingBatch) -> bool:
        if batch.storing and not batch.committing:
            return False  # its commit would wait for its content to be durable, and hold up all other batches
        # One that lacks directories may wait for this very batch. If it doesn't, their batch is followed as well.
        older = (self._batches[key] for key in batch.follows if key in self._batches)
        return all(map(self._lacks_directories, older)) and not self._lacks_directories(batch)

    def _lacks_directories(self, batch: IncomingBatch) -> bool:
        """Whether this batch needs directories that an earlier, uncommitted batch of the same node brings."""
        if next(self._earlier(batch), None) is None:
            return False
        above = parents(filter(None, batch.relevant.alive().paths))
        above.difference_update(entry.path for entry in batch.relevant.exceptions if entry.kind is Kind.DIR)
        lacking = {path for path in above if not _is_directory(batch.shared.tree.get(path))}
        coming = ((other.relevant + other.standing).alive().paths for other in self._earlier(batch))
        return bool(lacking) and not all(map(lacking.isdisjoint, coming))

    def _earlier(self, batch: IncomingBatch) -> Iterator[IncomingBatch]:
        own = (other for other in self._batches.values() if other.shared is batch.shared)
        return (other for other in own if other.key[0] == batch.key[0] and other.number < batch.number)


def _is_directory(entry: Entry | None) -> bool:
    return entry is not None and entry.kind is Kind.DIR and not entry.deleted
