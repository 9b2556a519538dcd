"""A lock of the quorum that this process holds, or for which it is queued."""

from __future__ import annotations

import os
import select

from l2sync.base.time_units import SECOND
from l2sync.client.blocking import Client
from l2sync.client.blocking_lease import BlockingLease
from l2sync.process.boot_clock import boot_time
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, RenewLeaseQuery

from .exit_codes import Code, Failure
from .lease import LeaseLost
from .output import say

_SAY_AFTER = 3 * SECOND


class LockLease(BlockingLease):
    """``state``: what the quorum has said of it last."""

    def __init__(self, client: Client, query: LeaseQuery) -> None:
        """Request the lock over a connection of its own. Raises RequestFailed, NoAgent."""
        own, asked_at = client.another(), boot_time()
        self.state = own.ask(query, LeaseInfo)
        super().__init__(own, self.state.token, query.ttl_s, asked_at, self.state.held)
        self.ended = not self.token

    def _renew_query(self) -> RenewLeaseQuery:
        return RenewLeaseQuery(self.token, self.wait_s)

    def _receive(self, client: Client) -> bool | None:
        self.state = client.decode(client.receive(), LeaseInfo)
        return self.state.held if self.state.token else None

    def _release_query(self) -> ReleaseLeaseQuery:
        return ReleaseLeaseQuery(self.token)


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
            raise LeaseLost("the request for the lock was cancelled", lease.problem)
        if now >= ends:
            raise Failure(f"{lease.state.waits_for or 'another'} has the lock", Code.TIMEOUT)
        if not told and now >= began + _SAY_AFTER:
            told = True
            say(f"l2sync: waiting: {lease.problem or f'{lease.state.waits_for} has the lock'}", err=True)
        lease.renew_if_due()
        rest = min(lease.timeout_s(), (ends - now) / SECOND, 1.0)
        descriptor = lease.fileno()
        if select.select([] if descriptor is None else [descriptor], (), (), rest)[0]:
            lease.read_reply()
