"""Chunks that several incoming batches of one origin need: they are received once, for the earliest of them.

The disk copies what an earlier batch has staged. This module covers chunks that are still in memory or on their way.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from l2sync.node.api import BatchKey
from l2sync.transfer import ranges_of

from .incoming_batch import IncomingBatch
from .incoming_state import ContentState


class SharedChunks:
    """Relates each of ``batches`` to the others of the same tree and origin."""

    def __init__(self, batches: Mapping[BatchKey, IncomingBatch]) -> None:
        self._batches = batches

    def earlier(self, batch: IncomingBatch) -> list[IncomingBatch]:
        """The batches that may supply chunks to this one."""
        return [other for other in self._batches.values() if _precedes(other, batch)]

    def later(self, batch: IncomingBatch) -> list[IncomingBatch]:
        """The incomplete batches that this one may supply."""
        return [other for other in self._batches.values() if _precedes(batch, other) and not other.staged]

    def to_request(self, batch: IncomingBatch) -> list[tuple[int, int]]:
        """The ranges of missing chunks that no earlier batch will bring. Sets ``batch.suppliers`` to those that will.

        A small batch waits for no other.
        """
        assert batch.table is not None and batch.batch_receiver is not None
        ranges, index = batch.batch_receiver.missing_ranges(), batch.table.index
        batch.suppliers, coming = [], set[int]()
        for other in () if batch.is_small else filter(_supplies, self.earlier(batch)):
            assert other.batch_receiver is not None
            hashes = (other.chunks[number].hash for number in _numbers(other.batch_receiver.missing_ranges()))
            if common := [index[digest] for digest in hashes if digest in index]:
                batch.suppliers.append(other.key)
                coming.update(common)
        return ranges_of(number for number in _numbers(ranges) if number not in coming) if coming else ranges

    def lost_supplier(self, batch: IncomingBatch) -> bool:
        """Whether a batch that was to bring chunks for this one brings no more, so that the rest must be requested."""
        return any((other := self._batches.get(key)) is None or not _supplies(other) for key in batch.suppliers)


def _precedes(one: IncomingBatch, other: IncomingBatch) -> bool:
    return one.key[0] == other.key[0] and one.number < other.number and one.shared is other.shared


def _supplies(batch: IncomingBatch) -> bool:
    """Whether the origin sends this batch's missing chunks first. After its release, it sends them last."""
    return batch.content is ContentState.FETCHING and not batch.released


def _numbers(ranges: Iterable[tuple[int, int]]) -> Iterable[int]:
    return (number for first, last in ranges for number in range(first, last + 1))
