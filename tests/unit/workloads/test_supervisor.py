"""This host's share of all workloads, with real commands and an agent that only keeps settings and locks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from l2sync.client.errors import RequestFailed
from l2sync.gate.api.operations.workloads import OfLog, WorkloadLog, Workloads
from l2sync.process.boot_clock import boot_time
from l2sync.replicated import SetSetting, pack
from l2sync.schema.events import EventsTold, SubscribeQuery
from l2sync.schema.quorum import LeaseInfo, LeaseQuery
from l2sync.schema.requests import FlushQuery
from l2sync.schema.workloads import DECLARED, LAST_RUN, LOCK, Run, Workload
from l2sync.workloads.engine import ProcessEngine
from l2sync.workloads.store import WorkloadStore
from l2sync.workloads.supervisor import Supervisor
from l2sync.workloads.view import list_workloads

from .quorum_settings import QuorumSettings

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def long_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    """No stall ends a lock."""
    monkeypatch.setattr("l2sync.workloads.lease.TIME_S", 60)


def shop(place: Path, script: str = "exec sleep 100") -> Workload:
    return Workload(name="shop", command=("sh", "-c", f"echo $L2SYNC_TOKEN >>{place}/runs; {script}"), rights="admin")


def runs(place: Path) -> int:
    """How often the shop was started."""
    return len((place / "runs").read_text().split()) if (place / "runs").exists() else 0


async def until(done: Callable[[], object], seconds: float = 60) -> None:
    with trio.fail_after(seconds):
        while not done():  # noqa: ASYNC110  it looks at files and processes
            await trio.sleep(0.02)


@asynccontextmanager
async def gate(link: QuorumSettings, engine: Any = None) -> AsyncIterator[Supervisor]:
    supervisor = Supervisor(link, {"process": engine or ProcessEngine()})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(supervisor.run)
        yield supervisor
        await supervisor.close()
        nursery.cancel_scope.cancel()


async def test_a_workload_runs_from_its_declaration_to_its_removal(tmp_path: Path) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    async with gate(link) as supervisor:
        await store.add(shop(tmp_path))
        await until(lambda: runs(tmp_path) == 1)
        assert [lock.resources for lock in link.locks] == [("name workload/shop",)]
        await store.remove("shop")
        await until(lambda: not supervisor.controllers)
        assert link.locks == [] and (await store.last_run("shop")).host == ""


async def test_a_gate_that_ends_gives_its_workloads_back(tmp_path: Path) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    async with gate(link):
        await store.add(shop(tmp_path))
        await until(lambda: runs(tmp_path) == 1)
    assert link.locks == [] and (await store.last_run("shop")).ended_at


async def test_a_command_that_ends_is_started_again_and_its_reason_recorded(tmp_path: Path) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    async with gate(link) as supervisor:
        await store.add(shop(tmp_path, "echo no money; exit 3"))
        await until(lambda: runs(tmp_path) >= 2)
        await until(lambda: supervisor.snapshot.runs["shop"][0].problem == "it has ended with status 3")
        await until(lambda: supervisor.output("shop") == "no money\n" * runs(tmp_path))


async def test_a_lock_that_is_lost_ends_the_command(tmp_path: Path) -> None:
    link = QuorumSettings()
    async with gate(link) as supervisor:
        await WorkloadStore(link).add(shop(tmp_path))
        await until(lambda: runs(tmp_path) == 1)
        running = supervisor.controllers["shop"].running
        link.locks = [replace(link.locks[0], token=99, holder="web2")]
        await until(lambda: supervisor.controllers["shop"].running is None)
        assert running is not None
        await trio.sleep(1)
        assert runs(tmp_path) == 1, "web2 has it"


async def test_a_lock_that_somebody_has_released_ends_the_command_at_once(tmp_path: Path) -> None:
    link = QuorumSettings()
    async with gate(link) as supervisor:
        await WorkloadStore(link).add(shop(tmp_path, "trap '' TERM; while :; do sleep 0.05; done"))
        await until(lambda: runs(tmp_path) == 1)
        link.locks = []
        await until(lambda: supervisor.controllers["shop"].running is None, 20)


async def test_a_host_gives_up_what_its_configuration_no_longer_allows_when_that_has_ended(tmp_path: Path) -> None:
    link = QuorumSettings()
    async with gate(link) as supervisor:
        await WorkloadStore(link).add(shop(tmp_path, f"while [ ! -e {tmp_path}/end ]; do sleep 0.05; done"))
        await until(lambda: runs(tmp_path) == 1)
        supervisor.offer({})
        await trio.sleep(1)
        assert link.locks, "what runs goes on"
        (tmp_path / "end").touch()
        await until(lambda: not link.locks)


async def test_a_last_run_that_nobody_can_read_keeps_the_workload_from_old_trees(tmp_path: Path) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    link.status = replace(link.status, trees=(replace(link.status.trees[0], path=str(tmp_path)),))
    link.state.apply(pack(SetSetting(f"{LAST_RUN}shop", b"?")))
    async with gate(link):
        await store.add(replace(shop(tmp_path), name="other"))
        await store.add(replace(shop(tmp_path), tree="www"))
        await until(lambda: runs(tmp_path) == 1)
        (other, found) = await list_workloads(link, 0)
        assert other.state == "running" and found.state == "waiting" and "--force" in found.why
        await store.stop("other")
        await until(lambda: not link.locks)
        await store.start("shop", "web1", force=True)
        await until(lambda: runs(tmp_path) >= 2)


async def test_what_a_host_does_not_understand_ends_there_and_its_last_run_is_kept(tmp_path: Path) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    async with gate(link) as supervisor:
        await store.add(shop(tmp_path))
        await until(lambda: runs(tmp_path) == 1)
        link.state.apply(pack(SetSetting(f"{DECLARED}shop", b'{"name":"shop","engine":"of a later version"}')))
        await until(lambda: not supervisor.controllers)
        assert (await store.last_run("shop")).ended_at


@pytest.mark.system
async def test_a_workload_goes_on_though_it_cannot_be_measured(tmp_path: Path) -> None:
    class Unmeasured(ProcessEngine):
        async def start(self, *given: Any) -> Any:
            running: Any = await super().start(*given)
            running.measure = self.measure
            return running

        async def measure(self) -> None:
            (tmp_path / "measured").touch()
            raise BlockingIOError("no more processes")

    link = QuorumSettings()
    async with gate(link, Unmeasured()) as supervisor:
        await WorkloadStore(link).add(shop(tmp_path))
        await until((tmp_path / "measured").exists)
        await trio.sleep(1)
        assert supervisor.controllers["shop"].running is not None


@pytest.mark.system
async def test_many_workloads_that_end_at_once_leave_connections_to_renew_their_locks() -> None:
    class Busy(QuorumSettings):
        flushes = most = 0

        def answer(self, query: Any) -> Any:
            if isinstance(query, LeaseQuery):
                self.tokens += 1
                self.locks.append(LeaseInfo(self.tokens, True, "", "web1", (f"name {query.names[0]}",)))
                return self.locks[-1]
            return super().answer(query)

        async def ask(self, query: Any, kind: Any, within_s: float = 0) -> Any:
            if not isinstance(query, FlushQuery):
                return await super().ask(query, kind)
            self.flushes += 1
            self.most = max(self.most, self.flushes)
            await trio.sleep(0.5)
            self.flushes -= 1
            return None

    class Idle:
        async def start(self, *given: Any) -> Any:
            return self

        def end_at(self, terminate_at: int, kill_at: int) -> None:
            if terminate_at <= boot_time():
                self.ended.set()

        async def wait(self) -> str:
            await self.ended.wait()
            return "it was told to"

        async def measure(self) -> None:
            return None

        def __init__(self) -> None:
            self.ended = trio.Event()

    link = Busy()
    for number in range(20):
        await WorkloadStore(link).add(Workload(name=f"shop{number}", command=("serve",), tree="www"))
    async with gate(link, Idle()) as supervisor:
        await until(
            lambda: len(supervisor.controllers) == 20 and all(one.running for one in supervisor.controllers.values())
        )
    assert 0 < link.most <= 8 and link.locks == []


@pytest.mark.system
async def test_an_error_in_one_workload_does_not_end_the_others(tmp_path: Path) -> None:
    class Faulty(ProcessEngine):
        async def start(self, workload: Workload, *given: Any) -> Any:
            if workload.name == "bad":
                raise ValueError("a fault in the engine")
            return await super().start(workload, *given)

    link = QuorumSettings()
    async with gate(link, Faulty()):
        store = WorkloadStore(link)
        await store.add(replace(shop(tmp_path), name="bad"))
        await trio.sleep(1)
        await store.remove("bad")
        link.locks = []  # its time is over
        await store.add(shop(tmp_path))
        await until(lambda: runs(tmp_path) == 1)


async def test_the_log_of_a_workload_that_went_on_elsewhere_says_where(tmp_path: Path) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    async with gate(link) as supervisor:
        await store.add(shop(tmp_path, "echo hello; exec sleep 100"))
        await until(lambda: supervisor.output("shop"))
        operations = Workloads(link, supervisor)
        assert await operations.logs(OfLog("shop")) == WorkloadLog("hello\n")
        await store.stop("shop")
        await until(lambda: not link.locks)
        link.record(Run(host="web2", ended_at=1))
        await until(lambda: supervisor.other_host("shop"))
        assert await operations.logs(OfLog("shop")) == WorkloadLog("hello\n", "web2")


async def test_a_removed_workload_gives_its_lock_back_while_another_host_runs_the_others(tmp_path: Path) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    async with gate(link) as supervisor:
        await store.add(replace(shop(tmp_path), name="other"))
        await until(lambda: runs(tmp_path) == 1)
        elsewhere = LeaseInfo(99, True, "", "web2 (workload shop)", (f"name {LOCK}shop",))
        link.locks.append(elsewhere)
        await store.add(shop(tmp_path))
        await until(lambda: "shop" in supervisor.controllers)
        await store.remove("other")
        await until(lambda: link.locks == [elsewhere])


class LateQuorum(QuorumSettings):
    """An agent whose cluster has no quorum until ``started`` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.started = trio.Event()
        self.refusals = 0

    async def ask(self, query: Any, kind: Any, within_s: float = 0) -> Any:
        if isinstance(query, SubscribeQuery):
            with trio.move_on_after(query.wait_s):
                await self.started.wait()
            return EventsTold(last=1 + self.started.is_set())
        if not self.started.is_set():
            self.refusals += 1
            raise RequestFailed("no_majority", "no member of a quorum answers")
        return await super().ask(query, kind)


def test_an_idle_gate_rarely_asks_for_a_quorum_but_notices_its_start_at_once() -> None:
    async def scenario() -> None:
        link = LateQuorum()
        async with gate(link) as supervisor:
            await trio.sleep(61)
            assert supervisor.problem and link.refusals <= 8
            link.started.set()
            await trio.sleep(1)
            assert not supervisor.problem

    trio.run(scenario, clock=MockClock(autojump_threshold=0))
