"""Runs this host's share of all workloads."""

from __future__ import annotations

from collections.abc import Mapping

import structlog
import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.process.output import Output
from l2sync.schema.workloads import Engine, Run

from .controller import WorkloadController
from .engine import WorkloadEngine
from .snapshot import ClusterSnapshot, look

_LOOK_S = 1.0
"""The time between two looks while there are workloads (s): others notice a free lock after it."""
_IDLE_S = 30.0
_AGAIN_S = 1.0
_NO_QUORUM_S = 10.0
_CLOSE_S = 80.0
"""When the gate ends, its workloads have this time to end in order (s)."""


class Supervisor:
    """Looks at the cluster, and has a `WorkloadController` for each workload."""

    def __init__(self, agent: TrioClient, engines: Mapping[Engine, WorkloadEngine]) -> None:
        self.surroundings = ClusterSnapshot()
        self.problem = ""
        """Why nothing can be said about workloads now."""
        self.keepers: dict[str, WorkloadController] = {}
        self._agent = agent
        self._engines = dict(engines)
        self._offered = trio.Event()
        self._outputs: dict[str, Output] = {}
        self._closing = False
        self._all_left = trio.Event()
        self._log = structlog.get_logger()

    def offer(self, engines: Mapping[Engine, WorkloadEngine]) -> None:
        """Offer these engines from now on. What runs goes on."""
        self._engines.clear()
        self._engines.update(engines)
        if engines:
            self._offered.set()

    async def run(self) -> None:
        """Work until cancelled. A host without engines has nothing to do."""
        if not self._engines:
            await self._offered.wait()
        async with trio.open_nursery() as nursery:
            while True:
                busy = self.surroundings.declared or self.keepers
                try:
                    self.surroundings = await look(self._agent, self.surroundings, _LOOK_S if busy else _IDLE_S)
                    self.problem = ""
                except AgentError as error:
                    self.problem = str(error)
                    await trio.sleep(_AGAIN_S if busy else _NO_QUORUM_S)
                for name in self.surroundings.declared:
                    if name not in self.keepers and not self._closing:
                        output = self._outputs.setdefault(name, Output())
                        self.keepers[name] = WorkloadController(name, self._agent, self._engines, output, self._see)
                        nursery.start_soon(self._keep, name)
                for keeper in self.keepers.values():
                    keeper.wake()

    def output(self, name: str) -> str | None:
        """What a workload has written last on this host; None: nothing."""
        written = self._outputs.get(name)
        return written.text() if written else None

    def other_host(self, name: str) -> str:
        """The host on which a workload has run last, as far as is known here; empty if that is this one."""
        run, _ = self.surroundings.runs.get(name, (Run(), 0))
        return "" if run.host == self.surroundings.status.node.name else run.host

    def _see(self) -> ClusterSnapshot:
        return self.surroundings

    async def _keep(self, name: str) -> None:
        try:
            await self.keepers[name].run()
        except Exception as error:  # in one workload, and the others go on; this one is taken up again at the next look
            self._log.error("workload_failed", workload=name, reason=str(error), exc_info=error)
        finally:
            del self.keepers[name]
            if name not in self.surroundings.declared:
                self._outputs.pop(name, None)
            if self._closing and not self.keepers:
                self._all_left.set()

    async def close(self) -> None:
        """End all workloads of this host in order, so that others can go on at once."""
        self._closing = True
        for keeper in self.keepers.values():
            keeper.closing = True
            keeper.wake()
        with trio.move_on_after(_CLOSE_S):
            if self.keepers:
                await self._all_left.wait()
