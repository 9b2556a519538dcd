"""A program that can't be confined does not start, and earlier releases don't take it for one with all rights."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import trio

from l2sync.process.boot_clock import boot_time
from l2sync.process.output import Output
from l2sync.schema.quorum import GetSettingQuery
from l2sync.schema.workloads import DECLARED, Workload
from l2sync.workloads.confinement import confinement_for
from l2sync.workloads.engine import ProcessEngine
from l2sync.workloads.store import WorkloadStore
from tests.unit.workloads.quorum_settings import QuorumSettings


async def test_a_program_does_not_start_beside_an_agent_that_would_not_restrict_it(tmp_path: Path) -> None:
    shop, output = Workload(name="shop", command=("touch", f"{tmp_path}/ran"), rights="basic"), Output()
    with trio.socket.socket(trio.socket.AF_UNIX) as earlier_agent, trio.fail_after(60):
        await earlier_agent.bind(str(tmp_path / "s"))
        earlier_agent.listen()
        running = await ProcessEngine(confinement=confinement_for(tmp_path / "s")).start(shop, 7, "/", output)
        running.end_at(boot_time() + 10**11, boot_time() + 10**11)
        connection, _ = await earlier_agent.accept()
        with connection:
            await connection.recv(100)
            await connection.send(b'{"ok":false,"code":"failed"}\n')
            assert await running.wait() == "it has ended with status 127"
    assert "the agent does not restrict it" in output.text()
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(("given", "rights", "stored"), [("", "basic", "confined"), ("admin", "admin", "process")])
async def test_only_a_program_with_all_rights_has_an_engine_of_earlier_releases(
    given: str, rights: str, stored: str
) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    await store.add(Workload(name="shop", command=("serve",), rights=given))
    await store.stop("shop")
    assert json.loads(link.answer(GetSettingQuery(f"{DECLARED}shop")).value).get("engine", "process") == stored
    shop = await store.get("shop")
    assert (shop.engine, shop.rights) == ("process", rights)
