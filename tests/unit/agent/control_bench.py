"""A control service with its socket, for tests of what clients ask."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

from l2sync.agent.control.server import ControlServer
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.scheduler.api import TreeView
from l2sync.agent.scheduler.scheduler import Scheduler
from l2sync.client.blocking import Client
from l2sync.node import api
from l2sync.store import Debouncer
from tests.rig.agent_parts import NO_HANDLERS, control_service_of

from .fakes import FakeLink, FakeNode


class Watch:
    """A tree's watch that has seen everything already."""

    caught_up = 0
    looked_at_all = False
    owes: str | None = None
    blind = False
    scheduler = Scheduler("t", TreeView(lambda: None, bool, bool, bool, lambda: (0, 0), bool), Debouncer(), 0)
    way = "inotify"
    mount_faults = advice = ()

    async def catch_up(self) -> int:
        self.caught_up += 1
        return 0

    async def see_all(self, unreported: bool = False) -> None:
        self.looked_at_all = unreported
        await self.catch_up()
        while self.owed() is not None:  # noqa: ASYNC110
            await trio.sleep(0.001)

    def owed(self) -> str | None:
        return self.owes

    async def scan(self, paths: object) -> int:
        return 2


class ControlBench:
    """A control service and its socket, with a fake node on a fake link, and one tree named `t`."""

    def __init__(self, tmp_path: Path) -> None:
        self.node, self.link, self.watch = FakeNode(), FakeLink(), Watch()
        self.root = tmp_path / "root"
        self.root.mkdir()
        self.driver = Driver(self.node, self.link, NO_HANDLERS, CoalescedTimers())
        watches: dict[str, Any] = {"t": self.watch}
        state_dir = tmp_path / "agent-state"
        state_dir.mkdir(exist_ok=True)
        self.control_service = control_service_of(self.driver, watches, {"t": self.root}, state_dir)
        self.path = tmp_path / "run" / "control.sock"
        self.server = ControlServer(self.path, None, list)
        self.server.open(self.control_service)

    def of(self, kind: type) -> list[Any]:
        return [one for one in self.node.seen if isinstance(one, kind)]

    async def ask(self, query: Any, kind: Any = object) -> Any:
        def work() -> Any:
            with Client(self.path) as client:
                return client.ask(query, kind)

        return await trio.to_thread.run_sync(work)


@asynccontextmanager
async def agent(tmp_path: Path) -> AsyncIterator[ControlBench]:
    """An agent that answers at its control socket."""
    made = ControlBench(tmp_path)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(made.driver.run)
        await nursery.start(made.server.serve)
        with trio.fail_after(120):
            yield made
        nursery.cancel_scope.cancel()
    made.link.close()
    assert not made.path.exists()


def grant(request: api.Request) -> list[api.Effect]:
    """A node that says yes at once."""
    return [api.Answer(request.request, True)]
