"""Workloads over the API."""

from __future__ import annotations

import pytest
import trio

from l2sync.gate.api.errors import Refused
from l2sync.gate.api.operation import Nothing
from l2sync.gate.api.operations.workloads import Named, OfLog, ToDeclare, ToMove, ToStart, Workloads
from l2sync.schema.workloads import Run
from l2sync.workloads.remote_logs import serve_logs
from l2sync.workloads.supervisor import Supervisor
from tests.unit.workloads.quorum_settings import QuorumSettings


@pytest.fixture
def link() -> QuorumSettings:
    return QuorumSettings()


@pytest.fixture
def workloads(link: QuorumSettings) -> Workloads:
    return Workloads(link, Supervisor(link, {}))


async def test_a_workload_is_declared_and_shown_as_it_runs(link: QuorumSettings, workloads: Workloads) -> None:
    await workloads.declare(ToDeclare("shop", command=("serve",), tree="www", memory=1 << 30))
    link.run_on("web2", cpu_used=1.5)
    (info,) = await workloads.workloads(Nothing())
    assert (info.workload.name, info.workload.memory, info.state, info.host) == ("shop", 1 << 30, "running", "web2")
    assert (info.cpu_used, info.in_sync, info.replicas) == (1.5, True, ("web1", "web2"))


async def test_what_callers_order_is_written_into_the_declaration(link: QuorumSettings, workloads: Workloads) -> None:
    await workloads.declare(ToDeclare("shop", command=("serve",), stopped=True))
    assert (await workloads.start(ToStart("shop"))).wanted == "running"
    moved = await workloads.move(ToMove("shop", "web2"))
    assert (moved.host, moved.generation) == ("web2", 1)
    assert (await workloads.restart(Named("shop"))).generation == 2
    assert (await workloads.stop(Named("shop"))).wanted == "stopped"
    await workloads.remove(Named("shop"))
    assert await workloads.workloads(Nothing()) == []


async def test_the_log_is_on_the_host_that_has_it(link: QuorumSettings, workloads: Workloads) -> None:
    await workloads.declare(ToDeclare("shop", command=("serve",)))
    with pytest.raises(Refused, match="it has not run yet") as refused:
        await workloads.logs(OfLog("shop"))
    assert refused.value.status == 404
    link.record(Run(host="web1"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve_logs, link, {"shop": "open"}.get)
        assert (await workloads.logs(OfLog("shop"))).text == "open"
        nursery.cancel_scope.cancel()


async def test_a_workload_that_no_host_has_started_says_what_that_takes(
    link: QuorumSettings, workloads: Workloads, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("time.time", lambda: 0.0)
    await workloads.declare(ToDeclare("shop", command=("serve",), tree="nope"))
    monkeypatch.setattr("time.time", lambda: 60.0)
    (info,) = await workloads.workloads(Nothing())
    assert "needs the tree nope, which web1 lacks, and l2sync service" in info.why
