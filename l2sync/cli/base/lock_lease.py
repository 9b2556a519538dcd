"""A lock of the quorum that this process holds, or for which it is queued."""

from __future__ import annotations

import os
import select

from l2sync.base.time_units import SECOND
from l2sync.client.blocking import Client
from l2sync.process.boot_clock import boot_time
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, RenewLeaseQuery

from .exit_codes import Code, Failure
from .lease import Lease, LeaseLost
from .output import say

_SAY_AFTER = 3 * SECOND
_ELECTION = 10 * SECOND
"""The answer about a queued request may come this much later (ns): the quorum may have to find another master first."""


class LockLease(Lease):
    """``state``: what the quorum has said of it last."""

    def __init__(self, client: Client, query: LeaseQuery) -> None:
        """Request the lock over a connection of its own. Raises RequestFailed, NoAgent."""
        own, asked_at = client.another(), boot_time()
        state = own.ask(query, LeaseInfo)
        super().__init__(own, state.token, query.ttl_s, asked_at)
        self._ttl_s = query.ttl_s
        self._see(state)

    def _see(self, state: LeaseInfo) -> None:
        self.state, self.held, self.ended = state, state.held, not state.token

    def _renewal(self) -> RenewLeaseQuery:
        return RenewLeaseQuery(self.token, 0 if self.held else self._ttl_s / 3)

    def _take(self, client: Client) -> None:
        self._see(client.decode(client.receive(), LeaseInfo))

    def _end(self) -> ReleaseLeaseQuery:
        return ReleaseLeaseQuery(self.token)

    @property
    def _lost_at(self) -> int:
        if self.held:
            return self.stop_at
        # Nothing runs under a queued request, so only the quorum ends it. A new master gives it its whole time again.
        return self.ends_at + (0 if self.problem else _ELECTION)


def acquire(client: Client, query: LeaseQuery, wait_s: float | None) -> LockLease:
    """Request a lock of the quorum, and wait until it is held.

    Raises LeaseLost if the request has ended, and Failure with the exit code 3 if the lock isn't held within ``wait_s``
    seconds. Raises RequestFailed, NoAgent if the lock can't be requested, as without a majority.
    """
    lease = LockLease(client, query)
    try:
        _wait(lease, wait_s)
    except BaseException:
        lease.release()
        raise
    os.environ["L2SYNC_TOKEN"] = str(lease.token)
    return lease


def _wait(lease: LockLease, wait_s: float | None) -> None:
    began = boot_time()
    ends = float("inf") if wait_s is None else began + wait_s * SECOND
    told = False
    while not lease.ready:
        now = boot_time()
        if lease.lost:
            raise LeaseLost("the request for the lock has ended", lease.problem)
        if now >= ends:
            raise Failure(f"{lease.state.waits_for or 'another'} has the lock", Code.TIMEOUT)
        if not told and now >= began + _SAY_AFTER:
            told = True
            say(f"l2sync: waiting: {lease.problem or f'{lease.state.waits_for} has the lock'}", err=True)
        lease.turn()
        rest = min(lease.rest(), (ends - now) / SECOND, 1.0)
        descriptor = lease.fileno()
        if select.select([] if descriptor is None else [descriptor], (), (), rest)[0]:
            lease.answered()
