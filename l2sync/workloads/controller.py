"""Carries out what `Instance` decides for one workload on this host."""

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
from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.process.boot_clock import boot_time
from l2sync.process.output import Output
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery, SettingInfo
from l2sync.schema.requests import FlushQuery
from l2sync.schema.workloads import DECLARED, LAST_RUN, Engine, Workload

from .engine import Running, WorkloadEngine
from .instance import Instance, Phase, Step
from .lease import Lease
from .placement import Situation
from .snapshot import ClusterSnapshot

_PATIENCE: dict[Engine, int] = {"process": 10 * SECOND, "systemd": 10 * SECOND, "libvirt": 60 * SECOND}
"""How long a workload may take to end when it is told to (ns)."""
_FIRST_MEASURE_S, _MEASURE_S = 3.0, 30.0
"""When what a command uses is measured: after its start, and then again and again (s)."""
_FLUSH_S = 20.0
"""How long the other nodes may take for what it wrote last (s)."""
_FLUSHES = trio.CapacityLimiter(8)
"""So many workloads flush at once. All connections to the agent would leave none to renew locks."""


class WorkloadController:
    """One workload on this host. ``see`` returns the latest look."""

    def __init__(
        self,
        name: str,
        agent: TrioClient,
        engines: Mapping[Engine, WorkloadEngine],
        output: Output,
        see: Callable[[], ClusterSnapshot],
    ) -> None:
        self.instance = Instance()
        self.running: Running | None = None
        self.closing = False
        """Whether this gate ends. Then nothing is started any more, and what runs is ended in order."""
        self._name = name
        self._agent = agent
        self._engines = engines
        self._output = output
        self._see = see
        self._patience = 0
        self._end_by: int | None = None
        """When the command has to have ended, since it was told to."""
        self._changed = trio.Event()
        self._log = structlog.get_logger().bind(workload=name)

    def wake(self) -> None:
        """Something has changed: decide anew."""
        self._changed.set()
        self._changed = trio.Event()

    async def run(self) -> None:
        """Work until there is no such workload any more, or until the gate ends."""
        while self.situation().declared is not None and not self.closing:
            step = self._next()
            if step is Step.REQUEST:
                await self._hold()
            elif step is Step.RECORD:
                await self._record()
            else:
                await self._changed.wait()

    def situation(self) -> Situation:
        """What concerns this workload."""
        found = self._see().situation(self._name, frozenset(self._engines))
        return replace(found, declared=None) if self.closing else found

    def _next(self) -> Step:
        return self.instance.next(self.situation(), boot_time(), time.time())

    async def _hold(self) -> None:
        """Request the lock. If it is granted, do what has to be done under it, until it is released or lost."""
        try:
            lease = await Lease.request(self._agent, self._name)
        except AgentError as error:
            self._log.warning("workload_not_locked", reason=str(error))
            lease = None
        self.instance.requested(lease.token if lease else 0, boot_time())
        if lease is None:
            return
        self._end_by = None
        try:
            if await self._work_under(lease):
                if self._name not in self._see().declared:
                    await self._forget()
                await lease.release()
            else:
                self._log.warning("workload_lock_lost")
        finally:
            self.instance.released(boot_time())

    async def _work_under(self, lease: Lease) -> bool:
        """Do what has to be done under the lock. Returns whether it can be released; otherwise it is lost."""
        async with trio.open_nursery() as nursery:

            async def keep() -> None:
                await lease.keep(lambda: self._tell_times(lease))
                nursery.cancel_scope.cancel()

            nursery.start_soon(keep)
            try:
                await self._work(lease, nursery)
            finally:
                if self.running is not None:
                    self.running.end_at(boot_time(), lease.kill_at)
            nursery.cancel_scope.cancel()
            return True
        return False

    async def _work(self, lease: Lease, nursery: trio.Nursery) -> None:
        while (step := self._next()) is not Step.RELEASE:
            match step:
                case Step.RECORD:
                    await self._record()
                case Step.START:
                    await self._start(lease, nursery)
                case Step.END:
                    self._end_by = boot_time() + self._patience
                    self._tell_times(lease)
                case Step.SETTLE:
                    self.instance.settled(await self._flush(), boot_time())
                case _:
                    with trio.move_on_after(1):
                        await self._changed.wait()

    async def _record(self) -> None:
        """Write the run, if nobody else has written it since, and wait for the next look."""
        changed = self._changed
        value = msgspec.json.encode(self.instance.record)
        query = SetSettingQuery(LAST_RUN + self._name, value, self.situation().version)
        try:
            await self._agent.ask(query, SettingInfo)
        except AgentError as error:
            self._log.debug("workload_not_recorded", reason=str(error))
        await changed.wait()

    async def _forget(self) -> None:
        """Delete the record if the workload was removed. It may also have become one that only later versions know."""
        with contextlib.suppress(AgentError):
            if (await self._agent.ask(GetSettingQuery(DECLARED + self._name), SettingInfo)).version:
                return
            await self._agent.ask(SetSettingQuery(LAST_RUN + self._name, None), SettingInfo)

    async def _start(self, lease: Lease, nursery: trio.Nursery) -> None:
        told = self.situation().declared
        engine = self._engines.get(told.engine) if told else None
        self._patience = _PATIENCE[told.engine] if told else 0
        self.instance.started(boot_time())
        if told is None or engine is None:  # it was changed while it was about to start
            self.instance.ended(boot_time(), "this host does not run it any more")
            return
        self.running = await engine.start(told, lease.token, self._directory(told), self._output)
        self._tell_times(lease)
        nursery.start_soon(self._measure, self.running)
        self._log.info("workload_started", token=lease.token)
        nursery.start_soon(self._watch, self.running)

    def _directory(self, told: Workload) -> str:
        tree = self._see().tree(told.tree)
        return os.path.abspath(tree.path) if tree else "/"

    async def _watch(self, running: Running) -> None:
        """Wait for the end of the command. If the lock is lost meanwhile, it ends in time by itself."""
        with trio.CancelScope(shield=True):
            how = await running.wait()
        self.running = None
        self._log.info("workload_ended", how=how)
        if self.instance.phase in (Phase.RUNNING, Phase.ENDING):
            self.instance.ended(boot_time(), how)
        self.wake()

    async def _measure(self, running: Running) -> None:
        """Note what the command uses, if that has changed much: each note is written by all members of the quorum."""
        last = None
        while self.running is running:
            await trio.sleep(_FIRST_MEASURE_S if last is None else _MEASURE_S)
            usage = None
            with contextlib.suppress(OSError):  # the workload runs all the same
                usage = await running.measure()
            if usage is not None and (last is None or not usage.is_near(last)):
                last = usage
                self.instance.cpu_used, self.instance.memory_used = usage

    def _tell_times(self, lease: Lease) -> None:
        """Tell the command when it has to end."""
        if self.running is None:
            return
        if self._end_by is None:
            self.running.end_at(lease.stop_at, lease.kill_at)
        else:
            self.running.end_at(boot_time(), min(self._end_by, lease.kill_at))

    async def _flush(self) -> bool:
        """Whether all nodes that are online have what the command has written."""
        tree = self.situation().run.tree
        if not tree:
            return True
        try:
            async with _FLUSHES:
                await self._agent.ask(FlushQuery(tree, _FLUSH_S), type(None))
        except AgentError as error:
            self._log.warning("workload_not_flushed", reason=str(error))
            return False
        return True
