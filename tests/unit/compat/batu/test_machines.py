"""The batu API about VMs: each is a workload, and what clients say of it holds for that."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from l2sync.client.errors import RequestFailed
from l2sync.compat.batu.arguments import MAX_BODY_BYTES, BatuError
from l2sync.compat.batu.extra_commands import ExtraCommands
from l2sync.compat.batu.routes import batu_routes
from l2sync.gate.http.roles import Role
from l2sync.schema.quorum import QuorumInfo
from l2sync.schema.requests import RestoreQuery
from l2sync.schema.status import NodeInfo, Status, TreeInfo
from l2sync.schema.workloads import Workload
from l2sync.workloads.store import WorkloadStore

from .agent import FakeAgent
from .clients import Site

VM = {"nickname": "win10", "cpu_core": 2, "main_memory": 8, "disk_memory": 128, "start_command": "serve --port 80"}
BACKUP = f"{sys.executable} -c 'print(1)'"
BROKEN = f"{sys.executable} -c 'exit(3)'"


@pytest.fixture
def agent() -> FakeAgent:
    agent = FakeAgent()
    agent.status = Status(NodeInfo(1, "web1"), trees=(TreeInfo("www"),))
    return agent


@pytest.fixture
def site(agent: FakeAgent) -> Site:
    return Site(batu_routes(agent, (BACKUP, BROKEN, "/no/such/program")))


async def post(site: Site, path: str, data: Any) -> tuple[int, str]:
    """Send ``data`` as clients do. Returns the status and the message."""
    answer = await site.ask("POST", path, data={"data": data if isinstance(data, str) else json.dumps(data)})
    return answer.status_code, answer.json()["message"]


async def declared(agent: FakeAgent) -> list[Workload]:
    return list((await WorkloadStore(agent).all()).values())


async def test_a_vm_that_was_added_is_a_workload_that_is_stopped(site: Site, agent: FakeAgent) -> None:
    assert await post(site, "/common/vm/add", VM) == (200, "ok")
    (found,) = await declared(agent)
    assert (found.name, found.command, found.wanted) == ("win10", ("serve", "--port", "80"), "stopped")
    assert (found.cpu, found.memory, found.tree) == (2, 8 << 30, "www")


async def test_vms_may_have_the_same_nickname_or_one_that_no_workload_can_have(site: Site, agent: FakeAgent) -> None:
    for nickname in ("a/b", "a/b", "...", "둘째"):
        assert await post(site, "/common/vm/add", VM | {"nickname": nickname}) == (200, "ok")
    assert [one.name for one in await declared(agent)] == ["a-b", "a-b-2", "vm", "둘째"]
    listed = (await site.ask("GET", "/common/vm/list")).json()
    assert [one["nickname"] for one in listed] == ["a/b", "a/b", "...", "둘째"]


async def test_a_name_that_was_taken_just_now_gets_a_number(site: Site, agent: FakeAgent) -> None:
    agent.before_write = [WorkloadStore(agent).add(Workload(name="win10", command=("true",)))]
    assert await post(site, "/common/vm/add", VM) == (200, "ok")
    assert [one.name for one in await declared(agent)] == ["win10", "win10-2"]


async def test_a_vm_belongs_to_the_only_tree_or_to_the_one_that_is_named(site: Site, agent: FakeAgent) -> None:
    agent.status = Status(NodeInfo(1, "web1"), trees=(TreeInfo("www"), TreeInfo("vms")))
    await post(site, "/common/vm/add", VM)
    await post(site, "/common/vm/add", VM | {"tree": "vms"})
    assert [one.tree for one in await declared(agent)] == ["", "vms"]


@pytest.mark.parametrize("number", [-1, "much", [2], 1e300])
async def test_what_is_no_number_of_processors_is_refused(site: Site, number: Any) -> None:
    status, message = await post(site, "/common/vm/add", VM | {"cpu_core": number})
    assert status == 400 and "cpu_core" in message


@pytest.mark.parametrize(
    ("command", "engine", "unit"),
    [("virsh start win10-1", "libvirt", "win10-1"), ("systemctl start l2sync-workload@a-b", "systemd", "a-b")],
)
async def test_a_command_that_only_starts_something_names_what_is_run(
    site: Site, agent: FakeAgent, command: str, engine: str, unit: str
) -> None:
    await post(site, "/common/vm/add", VM | {"start_command": command})
    (found,) = await declared(agent)
    assert (found.engine, found.unit, found.command) == (engine, unit, ())
    assert (await site.ask("GET", "/common/vm/list")).json()[0]["start_command"] == command


@pytest.mark.parametrize(
    "fields",
    [
        {"start_command": "시작 커멘드"},
        {"start_command": ' serve  "a b"\n'},
        {"start_command": "systemctl start l2sync-workload@a.service"},
        {"cpu_core": 2, "cpu_physical_core": 4, "cpu_virtual_core": 0},
        {"cpu_core": 0.5, "main_memory": 0.1, "disk_memory": 0.3, "tree": "www"},
    ],
)
async def test_every_field_comes_back_as_it_was_sent(site: Site, fields: dict[str, Any]) -> None:
    assert await post(site, "/common/vm/add", VM | fields) == (200, "ok")
    (machine,) = (await site.ask("GET", "/common/vm/list")).json()
    assert machine == machine | VM | fields
    assert await post(site, "/common/vm/update", VM | {"id": machine["id"]}) == (200, "ok")
    (machine,) = (await site.ask("GET", "/common/vm/list")).json()
    assert machine == machine | VM | {"cpu_physical_core": 2, "cpu_virtual_core": 2}


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (r"C:\vm\start.bat win10", "backslash"),
        ("./start 1 > /dev/null &", "'>'"),
        ("virsh start $VM", "'$'"),
        ('serve "$HOME"', "'$'"),
        ("serve ~/vm", "'~'"),
        ("PORT=80 serve", "PORT="),
        ("one\ntwo", r"'\n'"),
        ("serve 'a", "not closed"),
    ],
)
async def test_a_command_that_needs_a_shell_is_kept_and_fails_at_the_start(
    site: Site, agent: FakeAgent, command: str, reason: str
) -> None:
    assert await post(site, "/common/vm/add", VM | {"start_command": command}) == (200, "ok")
    (machine,) = (await site.ask("GET", "/common/vm/list")).json()
    assert machine["start_command"] == command
    status, message = await post(site, "/common/vm/control", "start win10")
    assert status == 400 and reason in message and "no shell" in message
    with pytest.raises(RequestFailed, match="no shell"):
        await WorkloadStore(agent).start("win10")
    mended = machine | {"start_command": r"sh -c 'serve $A > log' a\ b --c=d#e ';'"}
    assert await post(site, "/common/vm/update", mended) == (200, "ok")
    assert await post(site, "/common/vm/control", "start win10") == (200, "ok")
    assert (await declared(agent))[0].command == ("sh", "-c", "serve $A > log", "a b", "--c=d#e", ";")


async def test_a_workload_that_was_declared_elsewhere_is_a_vm(site: Site, agent: FakeAgent) -> None:
    await WorkloadStore(agent).add(Workload(name="shop", command=("serve", "a b")))
    (machine,) = (await site.ask("GET", "/common/vm/list")).json()
    assert (machine["nickname"], machine["start_command"]) == ("shop", "serve 'a b'")


async def test_without_a_quorum_there_are_no_vms(site: Site, agent: FakeAgent) -> None:
    agent.failure = RequestFailed("no_majority", "no member of a quorum answers")
    assert (await site.ask("GET", "/common/vm/list")).status_code == 503, "there may be some"
    agent.quorum = QuorumInfo("none")
    assert (await site.ask("GET", "/common/vm/list")).json() == []
    assert await post(site, "/common/vm/add", VM) == (503, "no member of a quorum answers")


@pytest.mark.parametrize("code", ["starting", "waiting", "busy", "gone"])
async def test_what_may_succeed_later_is_no_conflict(site: Site, agent: FakeAgent, code: str) -> None:
    agent.failure = RequestFailed(code, "not now")
    assert await post(site, "/common/vm/add", VM) == (503, "not now")


async def test_an_update_changes_what_was_declared_and_nothing_else(site: Site, agent: FakeAgent) -> None:
    store = WorkloadStore(agent)
    await post(site, "/common/vm/add", VM)
    before = await store.change(
        "win10",
        lambda one: replace(one, wanted="running", host="web2", forced=True, extra=one.extra | {"owner": "ann"}),
    )
    data = VM | {"id": before.number, "nickname": "renamed", "cpu_core": 4}
    assert await post(site, "/common/vm/update", data) == (200, "ok")
    (after,) = await declared(agent)
    assert after == replace(before, cpu=4, extra=before.extra | {"nickname": "renamed"}, updated_at=after.updated_at)


async def test_control_changes_what_is_wanted(site: Site, agent: FakeAgent) -> None:
    await post(site, "/common/vm/add", VM)
    (found,) = await declared(agent)
    seen = []
    for command in ("start {}", "/etc/control/reboot.sh {}", "./halt {}", "./reset.sh win10", "stop win10"):
        assert await post(site, "/common/vm/control", command.format(found.number)) == (200, "ok")
        (now,) = await declared(agent)
        seen.append((now.wanted, now.generation))
    assert seen == [("running", 0), ("running", 1), ("stopped", 1), ("running", 2), ("stopped", 2)]


async def test_restore_brings_back_the_files_of_the_tree(site: Site, agent: FakeAgent) -> None:
    await post(site, "/common/vm/add", VM)
    (found,) = await declared(agent)
    assert await post(site, "/common/vm/restore", {"to": found.number}) == (200, "ok")
    assert await post(site, "/common/vm/control", {"command": f"restore {found.number}"}) == (200, "ok")
    restored = [one.where.word for one in agent.asked if isinstance(one, RestoreQuery)]
    assert restored == [b"www", b"www"]


async def test_no_command_runs_that_the_configuration_does_not_name(site: Site) -> None:
    assert await post(site, "/common/vm/control", BACKUP) == (200, "ok")
    for command in (f"{BACKUP} ", f"{BACKUP}; true", sys.executable, "start", "start 1 2"):
        status, message = await post(site, "/common/vm/control", command)
        assert status == 403 and "allow_commands" in message, command
    assert await post(site, "/common/vm/control", "start '1") == (400, "start '1: No closing quotation")


async def test_a_long_request_costs_little(site: Site) -> None:
    for path, data in (("control", "start " + "x" * 5000), ("add", VM | {"start_command": "x" * 5000})):
        status, message = await post(site, f"/common/vm/{path}", data)
        assert status == 400 and "4096" in message
    assert (await post(site, "/common/vm/add", "x" * (MAX_BODY_BYTES + 1)))[0] == 413


async def test_a_command_that_fails_says_why(site: Site) -> None:
    assert await post(site, "/common/vm/control", "/no/such/program") == (
        409,
        "/no/such/program: No such file or directory",
    )
    status, message = await post(site, "/common/vm/control", BROKEN)
    assert status == 409 and "status 3" in message


async def test_a_long_command_goes_on_and_runs_once(tmp_path: Path) -> None:
    """Given a command that runs until the other end of its pipe is closed."""
    os.mkfifo(tmp_path / "pipe")
    command = f"cat {tmp_path}/pipe"
    commands = ExtraCommands((command,), timeout_s=0.01)
    assert await commands.run(command)
    with pytest.raises(BatuError, match="it still runs"):
        await commands.run(command)
    async with await trio.open_file(tmp_path / "pipe", "w"):
        pass


async def test_each_route_has_its_role(site: Site) -> None:
    for role, allowed in ((Role.READ, 0), (Role.OPERATE, 2), (Role.ADMIN, 5)):
        site.role = role
        assert (await site.ask("GET", "/common/vm/list")).status_code == 200
        paths = ("control", "restore", "add", "update", "delete")
        statuses = [(await site.ask("POST", f"/common/vm/{path}")).status_code for path in paths]
        assert statuses == [400] * allowed + [403] * (5 - allowed)
