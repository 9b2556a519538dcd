"""The I/O driver of `WorkloadInstance`: it executes the steps for one workload on this host."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Mapping
from dataclasses import replace

import msgspec
import structlog
import trio

from l2sync.base.time_units import SECOND
from l2sync.base.values import format_duration
from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.process.boot_clock import boot_time
from l2sync.process.output import Output
from l2sync.schema.events import Incident
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo
from l2sync.schema.requests import FlushQuery
from l2sync.schema.workloads import DECLARED, LAST_RUN, Engine, Workload, stop_timeout_s

from .engine import KILL_REASONS, RunningWorkload, WorkloadEngine
from .health import HealthMonitor
from .instance import Phase, Step, WorkloadInstance
from .lease import Lease
from .placement import PlacementInput
from .snapshot import ClusterSnapshot

_FIRST_SAMPLE_DELAY_S, _SAMPLE_INTERVAL_S = 3.0, 30.0
"""When resource usage is sampled: first after the start, then periodically."""
_FLUSH_TIMEOUT_S = 20.0
"""How long the other nodes may take to receive a workload's last writes."""


class WorkloadController:
    """Acquires the lease of one workload, and starts, stops and records its runs on this host."""

    def __init__(
        self,
        name: str,
        agent: TrioClient,
        engines: Mapping[Engine, WorkloadEngine],
        output: Output,
        get_snapshot: Callable[[], ClusterSnapshot],
        flush_limiter: trio.CapacityLimiter,
    ) -> None:
        self.instance = WorkloadInstance()
        self.running: RunningWorkload | None = None
        self._closing = False
        self._name = name
        self._agent = agent
        self._engines = engines
        self._output = output
        self._get_snapshot = get_snapshot
        self._flush_limiter = flush_limiter
        self.stop_timeout_s = 0.0
        """That of the current run."""
        self._health: HealthMonitor | None = None
        self._health_scope = trio.CancelScope()
        self._unhealthy = ""
        """Why the command is being stopped, if its health check is the cause."""
        self._stop_deadline: int | None = None
        """When a command that is being stopped is killed."""
        self._changed = trio.Event()
        self._log = structlog.get_logger().bind(workload=name)

    def wake(self) -> None:
        """Something has changed: decide anew."""
        self._changed.set()
        self._changed = trio.Event()

    def close(self) -> None:
        """Stop the workload gracefully, and start it no more. `run` returns when that is done."""
        self._closing = True
        self.wake()

    async def run(self) -> None:
        """Run until the workload is removed or the gate shuts down."""
        while self.placement_input().declared is not None and not self._closing:
            step = self._next_step()
            if step is Step.REQUEST:
                await self._acquire_and_run()
            elif step is Step.RECORD:
                await self._record()
            else:
                await self._changed.wait()

    def placement_input(self) -> PlacementInput:
        """The part of the latest snapshot that concerns this workload."""
        inputs = self._get_snapshot().placement_input(self._name, frozenset(self._engines))
        return replace(inputs, declared=None) if self._closing else inputs

    def _next_step(self) -> Step:
        return self.instance.next_step(self.placement_input(), boot_time(), time.time())

    async def _acquire_and_run(self) -> None:
        """Request the lock. If it is granted, do what has to be done under it, until it is released or lost."""
        try:
            lease = await Lease.request(self._agent, self._name)
        except AgentError as error:
            self._log.warning("workload_not_locked", reason=str(error))
            lease = None
        self.instance.requested(lease.token if lease else 0, boot_time())
        if lease is None:
            return
        try:
            if await self._run_under_lease(lease):
                if self._name not in self._get_snapshot().declared:
                    await self._delete_record()
                await lease.release()
            else:
                self._log.warning("workload_lock_lost")
        finally:
            self.instance.released(boot_time())

    async def _run_under_lease(self, lease: Lease) -> bool:
        """Do what has to be done under the lock. Returns whether it can be released; otherwise it is lost."""
        async with trio.open_nursery() as nursery:

            async def keep() -> None:
                await lease.keep(lambda: self._update_deadlines(lease))
                nursery.cancel_scope.cancel()

            nursery.start_soon(keep)
            try:
                await self._run_steps(lease, nursery)
            finally:
                if self.running is not None:
                    self.running.end_at(boot_time(), lease.kill_at)
            nursery.cancel_scope.cancel()
            return True
        return False

    async def _run_steps(self, lease: Lease, nursery: trio.Nursery) -> None:
        while (step := self._next_step()) is not Step.RELEASE:
            match step:
                case Step.RECORD:
                    await self._record()
                case Step.START:
                    await self._start(lease, nursery)
                case Step.END:
                    self._stop(lease)
                case Step.SETTLE:
                    self.instance.settled(await self._flush(), boot_time())
                case _:
                    with trio.move_on_after(1):
                        await self._changed.wait()

    async def _record(self) -> None:
        """Write the run record by compare-and-swap, and wait for the next snapshot."""
        changed = self._changed
        value = msgspec.json.encode(self.instance.record)
        query = SetSettingQuery(LAST_RUN + self._name, value, self.placement_input().version)
        try:
            await self._agent.ask(query, SettingInfo)
        except AgentError as error:
            self._log.debug("workload_not_recorded", reason=str(error))
        await changed.wait()

    async def _delete_record(self) -> None:
        """Delete the record if the workload was removed. It may also have become one that only later versions know."""
        with contextlib.suppress(AgentError):
            if (await self._agent.ask(GetSettingQuery(DECLARED + self._name), SettingInfo)).version:
                return
            await self._agent.ask(SetSettingQuery(LAST_RUN + self._name, None), SettingInfo)

    async def _start(self, lease: Lease, nursery: trio.Nursery) -> None:
        workload = self.placement_input().declared
        engine = self._engines.get(workload.engine) if workload else None
        self.stop_timeout_s = stop_timeout_s(workload) if workload else 0
        self._stop_deadline, self._health, self._unhealthy = None, None, ""
        self.instance.started(boot_time())
        if workload is None or engine is None:  # it was changed while it was about to start
            self.instance.ended(boot_time(), "this host does not run it any more")
            return
        self.running = await engine.start(workload, lease.token, self._directory(workload), self._output)
        self._update_deadlines(lease)
        nursery.start_soon(self._sample_usage, self.running)
        self._log.info("workload_started", token=lease.token)
        nursery.start_soon(self._watch, self.running)
        if workload.health_check is not None:
            self._health = HealthMonitor(workload, self._engines, lease.token, self._directory(workload), self.running)
            self._health_scope = trio.CancelScope()
            nursery.start_soon(self._stop_when_unhealthy, self._health, self._health_scope, lease)

    def _stop(self, lease: Lease) -> None:
        """Ask the command to stop. Renewals of the lease put off the kill, up to the stop timeout."""
        self._health_scope.cancel()
        if self._stop_deadline is None:
            self._stop_deadline = boot_time() + int(self.stop_timeout_s * SECOND)
        self._update_deadlines(lease)

    async def _stop_when_unhealthy(self, health: HealthMonitor, scope: trio.CancelScope, lease: Lease) -> None:
        with scope:
            reason = await health.wait_until_unhealthy()
            if scope.cancel_called:
                return  # the command has ended, or is being stopped
            self._unhealthy = reason
            self._log.warning("workload_unhealthy", reason=reason)
            text = f"{self._name} was restarted on {self.placement_input().host}: {reason}"
            self.instance.incident = Incident("unhealthy", time.time(), text)
            self._stop(lease)
            self.wake()

    def _note_stop(self, exit_reason: str) -> None:
        """Note for the run record whether the command has stopped in order when it was asked to."""
        self.instance.incident = None
        if exit_reason in KILL_REASONS:
            late = self._stop_deadline is not None and boot_time() >= self._stop_deadline
            limit = f"its stop timeout of {format_duration(self.stop_timeout_s)}"
            reason = f"it did not stop within {limit}" if late else f"{exit_reason} while it was stopping"
            reason = f"{self._unhealthy}, and {reason}" if self._unhealthy else reason
            self._log.warning("workload_killed", reason=reason)
            text = f"{self._name} was killed on {self.placement_input().host}: {reason}"
            self.instance.incident = Incident("killed", time.time(), text)

    def _directory(self, workload: Workload) -> str:
        tree = self._get_snapshot().tree(workload.tree)
        return os.path.abspath(tree.path) if tree else "/"

    async def _watch(self, running: RunningWorkload) -> None:
        """Wait for the end of the command. If the lock is lost meanwhile, it ends in time by itself."""
        with trio.CancelScope(shield=True):
            exit_reason = await running.wait()
        self.running = None
        self._log.info("workload_ended", how=exit_reason)
        self._health_scope.cancel()
        if self.instance.phase is Phase.ENDING or (self._unhealthy and exit_reason in KILL_REASONS):
            self._note_stop(exit_reason)
        if self.instance.phase in (Phase.RUNNING, Phase.ENDING):
            healthy_for = self._health.healthy_for if self._health and self._unhealthy else None
            self.instance.ended(boot_time(), self._unhealthy or exit_reason, healthy_for)
        self.wake()

    async def _sample_usage(self, running: RunningWorkload) -> None:
        """Sample resource usage. Only large changes are recorded: each is a write by all members of the quorum."""
        last = None
        while self.running is running:
            await trio.sleep(_FIRST_SAMPLE_DELAY_S if last is None else _SAMPLE_INTERVAL_S)
            usage = None
            with contextlib.suppress(OSError):  # the workload runs all the same
                usage = await running.measure()
            if usage is not None and (last is None or not usage.is_near(last)):
                last = usage
                self.instance.cpu_used, self.instance.memory_used = usage

    def _update_deadlines(self, lease: Lease) -> None:
        """Send the current SIGTERM and SIGKILL deadlines to the running workload."""
        if self.running is None:
            return
        if self._stop_deadline is None:
            self.running.end_at(lease.stop_at, lease.kill_at)
        else:
            self.running.end_at(boot_time(), min(self._stop_deadline, lease.kill_at))

    async def _flush(self) -> bool:
        """Whether all nodes that are online have what the command has written."""
        tree = self.placement_input().run.tree
        if not tree:
            return True
        try:
            async with self._flush_limiter:
                await self._agent.ask(FlushQuery(tree, _FLUSH_TIMEOUT_S), type(None))
        except AgentError as error:
            self._log.warning("workload_not_flushed", reason=str(error))
            return False
        return True
