"""Memory for the batches of other nodes, counted in the cluster's budget (decision 56). Only one sender at a time may
have large chunks under way."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.cluster import Budget
from l2sync.node.api import BatchKey

from .incoming_batch import IncomingBatch

LARGE = 16 << 20
"""Chunks of more bytes than this are large. Only files of more than 128 GiB have them."""
_TURN_TIMEOUT = 30_000_000_000
"""ns that a sender has for a large chunk while others wait, besides the time that it takes at `_SLOWEST`."""
_SLOWEST = 1 << 20
"""A sender of large chunks that is slower than this (bytes per second) loses its turn if another one waits."""


class ReceiveBudget:
    """Counts what each batch takes in memory, and tells whose data must wait or be dropped.

    Invariant: large chunks are taken of one session at a time.
    """

    def __init__(self, budget: Budget) -> None:
        self.budget = budget
        self._large: int | None = None
        """The session whose large chunks are taken now."""
        self._since = 0
        """When (ns) its turn began, or its last large chunk was complete."""
        self._others_wait = False

    def count(self, batch: IncomingBatch) -> None:
        """Record the memory that a batch takes now."""
        self.budget.hold(batch.key[0], batch.key, 0 if batch.committing else batch.entry_bytes + batch.held)

    def forget(self, key: BatchKey) -> None:
        """A batch has ended, or only the disk still has to do with it."""
        self.budget.hold(key[0], key, 0)

    def admit(self, batch: IncomingBatch, now: int) -> bool:
        """Whether to take data of this batch now. Data that is not taken is asked for again later."""
        if batch.largest <= LARGE:
            return True
        session = batch.key[0]
        if self._large is None:
            self._large, self._since = session, now
        if self._large != session:
            self._others_wait = True
            return False
        self.budget.allow(session, 2 * max(batch.largest, self.budget.allowance(session) // 2))
        return True

    def finished(self, batch: IncomingBatch, size: int, now: int) -> None:
        """Chunks of a batch, ``size`` bytes together, are complete."""
        self.budget.finish(batch.key[0], size, now)
        if batch.key[0] == self._large and batch.largest > LARGE:
            self._since = now

    def over_limit(self, batches: Iterable[IncomingBatch], most: int) -> list[int]:
        """Sessions that hold more incomplete data here than a correct node ever would.

        ``most``: limit of the incomplete data of one node in bytes, besides two of its largest chunks.
        """
        held: dict[int, int] = {}
        largest: dict[int, int] = {}
        for batch in batches:
            session = batch.key[0]
            held[session] = held.get(session, 0) + batch.held
            largest[session] = max(largest.get(session, 0), batch.largest)
        return [session for session, size in held.items() if size > most + 2 * largest[session]]

    def expire_turn(self, batches: Iterable[IncomingBatch], now: int) -> int | None:
        """End the turn of the sender of large chunks if it has finished or is too slow while others wait.

        Returns its session if it still has unfinished batches: these are to be dropped.
        """
        if self._large is None:
            return None
        theirs = [b.largest for b in batches if b.key[0] == self._large and b.largest > LARGE and not b.staged]
        slow = now - self._since > _TURN_TIMEOUT + max(theirs, default=0) * 1_000_000_000 // _SLOWEST
        if theirs and not (slow and self._others_wait):
            return None
        session, self._large, self._others_wait = self._large, None, False
        self.budget.allow(None)
        return session if theirs else None
