"""The workload supervisor, which runs this host's share of all workloads."""

from __future__ import annotations

from collections.abc import Mapping

import structlog
import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.process.output import Output
from l2sync.schema.events import EventsTold, SubscribeQuery
from l2sync.schema.workloads import Engine, Run

from .controller import WorkloadController
from .engine import WorkloadEngine
from .libvirt_engine import LibvirtEngine
from .offers import OfferPublisher
from .snapshot import ClusterSnapshot, poll_snapshot
from .systemd_engine import SystemdEngine

_POLL_INTERVAL_S = 1.0
"""The interval between snapshots while there are workloads. It bounds how late a free lock is noticed."""
_POSITION_POLL_INTERVAL_S = 0.1
"""The same while a start or the end of a run waits for a position."""
_IDLE_POLL_INTERVAL_S = 30.0
_RETRY_DELAY_S = 1.0
_IDLE_RETRY_DELAY_S = 10.0
_MAX_FLUSHES = 8
"""Limit on concurrent flushes, which could otherwise use up the connections that lease renewal needs."""
_SHUTDOWN_MARGIN_S = 25.0
"""How long a gate that shuts down waits beyond the stop timeouts, for last writes to be flushed and locks released."""


class Supervisor:
    """Polls the cluster's state, and runs a `WorkloadController` for each declared workload."""

    def __init__(self, agent: TrioClient, engines: Mapping[Engine, WorkloadEngine]) -> None:
        self.snapshot = ClusterSnapshot()
        self.problem = ""
        """Why nothing can be said about workloads now."""
        self.controllers: dict[str, WorkloadController] = {}
        self._agent = agent
        self._engines = dict(engines)
        self._offered = trio.Event()
        self._publisher = OfferPublisher(agent)
        self._offer_due = trio.Event()
        self._outputs: dict[str, Output] = {}
        self._flush_limiter = trio.CapacityLimiter(_MAX_FLUSHES)
        self._last_event: int | None = None
        self._closing = False
        self._all_stopped = trio.Event()
        self._log = structlog.get_logger()

    def offer(self, engines: Mapping[Engine, WorkloadEngine]) -> None:
        """Offer these engines from now on. What runs goes on."""
        self._engines.clear()
        self._engines.update(engines)
        self._offer_due.set()
        if engines:
            self._offered.set()

    async def run(self) -> None:
        """Work until cancelled. A host without engines has nothing to do."""
        if not self._engines:
            await self._offered.wait()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._destroy_orphans)
            nursery.start_soon(self._publish_offer)
            while True:
                busy = self.snapshot.declared or self.controllers
                try:
                    self.snapshot = await poll_snapshot(self._agent, self.snapshot, self._poll_interval_s())
                    self.problem = ""
                    self._offer_due.set()
                except AgentError as error:
                    self.problem = str(error)
                    if busy:
                        await trio.sleep(_RETRY_DELAY_S)
                    else:
                        await self._wait_for_master()
                for name in self.snapshot.declared:
                    if name not in self.controllers and not self._closing:
                        output = self._outputs.setdefault(name, Output())
                        self.controllers[name] = WorkloadController(
                            name, self._agent, self._engines, output, self._get_snapshot, self._flush_limiter
                        )
                        nursery.start_soon(self._run_controller, name)
                for controller in self.controllers.values():
                    controller.wake()

    def _poll_interval_s(self) -> float:
        if any(one.instance.awaits_position for one in self.controllers.values()):
            return _POSITION_POLL_INTERVAL_S
        return _POLL_INTERVAL_S if self.snapshot.declared or self.controllers else _IDLE_POLL_INTERVAL_S

    async def _wait_for_master(self) -> None:
        """Wait until the quorum's master changes, as when the quorum is started, but only for the idle retry delay."""
        # The first call only learns the event number, so that no change between a poll and the next call is missed.
        wait_s = 0 if self._last_event is None else _IDLE_RETRY_DELAY_S
        try:
            query = SubscribeQuery(self._last_event, kinds=("master",), wait_s=wait_s)
            self._last_event = (await self._agent.ask(query, EventsTold)).last
        except AgentError:
            await trio.sleep(_IDLE_RETRY_DELAY_S)

    async def _publish_offer(self) -> None:
        """In a task of its own, because the user database may be slow."""
        while True:
            await self._offer_due.wait()
            self._offer_due = trio.Event()
            users = engine.users if isinstance(engine := self._engines.get("systemd"), SystemdEngine) else ()
            await self._publisher.publish(self.snapshot, tuple(sorted(self._engines)), users)

    async def _destroy_orphans(self) -> None:
        """Clean up after an earlier gate whenever libvirt is offered. Only VMs can outlive both gate and guard."""
        while True:
            self._offered = trio.Event()
            async with trio.open_nursery() as nursery:
                if isinstance(engine := self._engines.get("libvirt"), LibvirtEngine):
                    nursery.start_soon(engine.destroy_orphans)
                await self._offered.wait()
                nursery.cancel_scope.cancel()

    def output(self, name: str) -> str | None:
        """What a workload has written last on this host; None: nothing."""
        written = self._outputs.get(name)
        return written.text() if written else None

    def other_host(self, name: str) -> str:
        """The host on which a workload has run last, as far as is known here; empty if that is this one."""
        run, _ = self.snapshot.runs.get(name, (Run(), 0))
        return "" if run.host == self.snapshot.status.node.name else run.host

    def _get_snapshot(self) -> ClusterSnapshot:
        return self.snapshot

    async def _run_controller(self, name: str) -> None:
        try:
            await self.controllers[name].run()
        except Exception as error:  # in one workload, and the others go on; the next snapshot restarts this one
            self._log.error("workload_failed", workload=name, reason=str(error), exc_info=error)
        finally:
            del self.controllers[name]
            if name not in self.snapshot.declared:
                self._outputs.pop(name, None)
            if self._closing and not self.controllers:
                self._all_stopped.set()

    async def close(self) -> None:
        """Stop this host's workloads gracefully, so that other hosts can take over at once."""
        self._closing = True
        for controller in self.controllers.values():
            controller.close()
        stop_timeout_s = max((one.stop_timeout_s for one in self.controllers.values()), default=0)
        with trio.move_on_after(stop_timeout_s + _SHUTDOWN_MARGIN_S):
            if self.controllers:
                await self._all_stopped.wait()
        await self._publisher.withdraw()
