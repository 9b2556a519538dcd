"""Health checks: when they count a workload as hung, and where they may run."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from l2sync.process.descendants import with_environment
from l2sync.schema.workloads import HealthCheck, Workload, objection
from l2sync.workloads.confinement import confinement_for
from l2sync.workloads.engine import ProcessEngine
from l2sync.workloads.health import HealthMonitor
from l2sync.workloads.placement import PlacementInput, start_blocker
from tests.unit.agent.fakes import until

pytestmark = pytest.mark.slow


def monitor(
    place: Path, command: str, timeout_s: float = 60, start_period_s: float = 0, retries: int = 2
) -> HealthMonitor:
    check = HealthCheck(
        command=command, interval_s=0.1, timeout_s=timeout_s, start_period_s=start_period_s, retries=retries
    )
    shop = Workload(name=place.name, command=("serve",), health_check=check)
    return HealthMonitor(shop, {"process": ProcessEngine()}, 7, str(place))


async def test_only_failures_in_a_row_count_and_none_before_the_first_success(tmp_path: Path) -> None:
    script = "echo >>checks; n=$(wc -l <checks); echo check $n; [ $n = 3 ] || [ $n = 5 ]"
    reason = await monitor(tmp_path, script, start_period_s=3600).wait_until_unhealthy()
    assert reason == "it has failed its health check (ended with status 1: check 7)"


async def test_a_check_that_hangs_has_failed(tmp_path: Path) -> None:
    reason = await monitor(tmp_path, "sleep 1000", timeout_s=2, retries=1).wait_until_unhealthy()
    assert reason == "it has failed its health check (no result within 2s)"


async def test_a_check_ends_with_its_workload(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor(tmp_path, ": >began; sleep 1000", timeout_s=1000).wait_until_unhealthy)
        await until((tmp_path / "began").exists, 60)
        nursery.cancel_scope.cancel()
    assert not with_environment(f"L2SYNC_WORKLOAD={tmp_path.name}".encode())


@pytest.mark.parametrize(("rights", "end"), [("basic", "declare it with --rights admin)"), ("admin", "status 3)")])
async def test_a_check_that_cannot_be_confined_names_a_remedy_that_works(tmp_path: Path, rights: str, end: str) -> None:
    check = HealthCheck(command="exit 3", interval_s=0.1, timeout_s=60, start_period_s=0, retries=1)
    unit = Workload(name="shop", engine="systemd", rights=rights, health_check=check)
    engines = {"process": ProcessEngine(confinement=confinement_for(tmp_path / "s"))}

    async def allow_all(agent: trio.socket.SocketType) -> None:
        connection, _ = await agent.accept()
        with connection:
            await connection.recv(100)

    with trio.socket.socket(trio.socket.AF_UNIX) as agent:
        await agent.bind(str(tmp_path / "s"))
        agent.listen()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(allow_all, agent)
            reason = await HealthMonitor(unit, engines, 7, "/").wait_until_unhealthy()
            nursery.cancel_scope.cancel()
    assert reason.endswith(end)


def test_a_check_runs_only_where_the_host_allows_commands() -> None:
    unit = Workload(name="shop", engine="systemd", health_check=HealthCheck(command="true"))
    assert "engine process" in start_blocker(PlacementInput("web1", unit, engines=frozenset({"systemd"})))
    assert not start_blocker(PlacementInput("web1", unit, engines=frozenset({"systemd", "process"})))


def test_a_virtual_machine_takes_no_check() -> None:
    assert "watchdog" in objection(Workload(name="win", engine="libvirt", health_check=HealthCheck(command="true")))
