"""The election algorithm: a host stays registered, polls the members, and campaigns to be its segment's bridge."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from l2sync.base.backoff import Backoff
from l2sync.base.held_lock import HeldLock
from l2sync.base.time_units import SECOND
from l2sync.client.lease import RenewalPolicy
from l2sync.client.retry import retry
from l2sync.client.trio_lease import TrioLease
from l2sync.process.boot_clock import boot_time

from .base import HostRecord, View
from .registry import Candidate, Registry, Snapshot, Unavailable, checked_numbers, segments_of, with_own_bridge

_MAX_CANDIDATES = 3
"""So many hosts of a segment hold the lock of its bridge, or wait for it. More would only cost renewals."""
_RETRY_DELAY_S = 0.5
_POLL_INTERVAL_S = 2.0
_FULL_RATE_HOSTS = 45
"""Above this number of hosts, each waits longer after a change. Otherwise the answers to all would grow too fast."""
_RELEASE_TIMEOUT_S = 1.0
_FLAPPING = 60 * SECOND
_PAUSE_S = Backoff(1.0, 8.0)
_HOST_POLICY = RenewalPolicy(retry=SECOND // 5, max_wait=0)
_BRIDGE_POLICY = RenewalPolicy(retry=SECOND // 5, max_wait=2 * SECOND)


class RegistryCoordinator:
    """A `Coordinator` on a `Registry`. Only one `run` may be active at a time."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry

    async def run(self, here: HostRecord, report: Callable[[View], None]) -> None:
        """See `Coordinator.run`."""
        async with self._registry.session():
            host = _Registration(self._registry, here, report)
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(host.keep_registered)
                    nursery.start_soon(host.poll_members)
                    nursery.start_soon(host.campaign)
            finally:
                with trio.move_on_after(_RELEASE_TIMEOUT_S) as scope:
                    scope.shield = True
                    await host.release_all()


class _Registration:
    """This host's state at the coordinator, and the tasks that maintain it."""

    def __init__(self, registry: Registry, here: HostRecord, report: Callable[[View], None]) -> None:
        self._registry = registry
        self._here = here
        self._report = report
        self._snapshot = Snapshot()
        self._problem = ""
        self._reported: View | None = None
        self._held: HeldLock | None = None
        self._tokens: set[int] = set()
        """What this host has, or waits for."""
        self._lost: deque[int] = deque(maxlen=8)
        """When the lock of the bridge was last lost."""
        self._polled, self._changed = trio.Event(), trio.Event()

    # --- what there is ----------------------------------------------------------------------------

    async def poll_members(self) -> None:
        """Poll the registry for hosts and candidates, until cancelled."""
        while True:
            self._changed = trio.Event()
            before = self._snapshot
            try:
                snapshot = await self._registry.poll(self._here.segment)
                self._snapshot = snapshot._replace(numbers=checked_numbers(self._snapshot.numbers, snapshot.numbers))
                self._problem = ""
            except Unavailable as error:
                self._problem = str(error)
            self._report_changes()
            self._polled.set()
            self._polled = trio.Event()
            with trio.move_on_after(
                _POLL_INTERVAL_S if self._snapshot == before else _POLL_INTERVAL_S * self._poll_backoff()
            ):
                await self._changed.wait()
            await trio.sleep(_RETRY_DELAY_S)

    def _poll_backoff(self) -> float:
        return max(1.0, (len(self._snapshot.hosts) / _FULL_RATE_HOSTS) ** 2)

    def _report_changes(self) -> None:
        """Report the view, if it has changed."""
        held, segments = self._held, segments_of(self._snapshot)
        if held is not None:
            # If no poll succeeds before the lock ends, the view must not name the former bridge again.
            own = Candidate(self._here.segment, self._here.name, held.token, held=True)
            if own not in self._snapshot.candidates:
                self._snapshot = self._snapshot._replace(candidates=(*self._snapshot.candidates, own))
            segments = with_own_bridge(
                segments, self._snapshot.numbers.index(self._here.segment), self._here, held.token
            )
        view, before = View(segments, held, self._problem), self._reported
        if before is None or before.held is not held or before[::2] != view[::2]:
            self._reported = view
            self._report(view)

    # --- locks ------------------------------------------------------------------------------------

    async def keep_registered(self) -> None:
        """Keep this host registered, until cancelled."""
        while True:
            lease = await self._request(self._registry.register, self._registry.host_ttl_s, _HOST_POLICY)
            self._changed.set()
            while not lease.ended:
                await lease.renew(self._registry.renew, Unavailable)
            self._tokens.discard(lease.token)

    async def campaign(self) -> None:
        """Queue for the bridge's lock and hold it, again after each loss, until cancelled."""
        while True:
            while not self._is_eligible() or len(self._rivals()) >= _MAX_CANDIDATES:
                await self._polled.wait()
            if self._rivals():
                await trio.sleep(self._pause())
            lease = await self._request(self._registry.campaign, self._registry.bridge_ttl_s, _BRIDGE_POLICY)
            await self._keep(lease)
            self._tokens.discard(lease.token)

    def _is_eligible(self) -> bool:
        """Whether this host may be the bridge. One without an interface would cut off those that have one."""
        here, segments = self._here, segments_of(self._snapshot)
        wired = any(not host.attached for one in segments if one.name == here.segment for host in one.hosts)
        return here.segment in self._snapshot.numbers and not (here.attached and wired)

    def _rivals(self) -> set[str]:
        """The other hosts of this segment that are its bridge, or wait to be."""
        return {one.host for one in self._snapshot.candidates if one.segment == self._here.segment} - {self._here.name}

    def _pause(self) -> float:
        """How long to leave the lock to others, after it was lost (s). It grows if that happens again and again."""
        recent = sum(at > boot_time() - _FLAPPING for at in self._lost)
        return _PAUSE_S.delay(recent)

    async def _keep(self, lease: TrioLease) -> None:
        """Renew the lock of the bridge, whether it is held or waited for, until it has gone."""
        was_held = False
        while not lease.ended:
            replied = await lease.renew(self._registry.renew, Unavailable)
            if replied and not lease.ended and not self._is_eligible():
                self._hold(None)
                await self._release(lease.token)
                return
            was_held |= lease.valid
            self._hold(lease.lock if lease.valid else None)
        if was_held:
            self._lost.append(boot_time())

    def _hold(self, lock: HeldLock | None) -> None:
        if lock is not self._held:
            self._held = lock
            self._changed.set()
            self._report_changes()

    async def _request(
        self, request: Callable[[HostRecord], Awaitable[int]], time_s: float, policy: RenewalPolicy
    ) -> TrioLease:
        """Request a lock until there is a reply. The first renewal shows whether it is held."""

        async def attempt() -> TrioLease:
            asked_at = boot_time()
            token = await request(self._here)
            self._tokens.add(token)
            return TrioLease(HeldLock(token, int(time_s * SECOND), asked_at), policy, held=False)

        return await retry(attempt, _RETRY_DELAY_S, Unavailable)

    async def release_all(self) -> None:
        """Release all locks."""
        self._hold(None)
        async with trio.open_nursery() as nursery:
            for token in self._tokens:
                nursery.start_soon(self._release, token)

    async def _release(self, token: int) -> None:
        with suppress(Unavailable):
            await self._registry.release(token)
