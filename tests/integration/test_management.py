"""A client that knows only what is written of the management API manages hosts and VMs with it."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from l2sync.cli.demo.lab import Host
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import found_quorum, within_one_term

pytestmark = [pytest.mark.slow, pytest.mark.root]
TOKEN = "0123456789abcdef0123456789abcdef"
VM = {
    "nickname": "shop",
    "cpu_physical_core": "1",
    "cpu_virtual_core": "1",
    "main_memory": "1",
    "disk_memory": "1",
    "start_command": "sleep 1000",
}


class Site:
    """Two agents with gates, and a host without an agent that talks to them."""

    def __init__(self, cluster: Cluster, client: Host) -> None:
        self.agents, self.client = cluster.agents, client
        token = cluster.place / "token"
        token.write_text(TOKEN)
        for agent in self.agents:
            config = agent.place / "gate.toml"
            config.write_text(f'[gate]\nlisten = ["0.0.0.0:10000"]\ntoken_file = "{token}"\nworkloads = ["process"]\n')
            command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", config, "--socket", agent.socket]
            with open(agent.place / "gate.log", "ab") as log:
                agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT)

    def curl(self, agent: Agent, path: str, **fields: str) -> tuple[int, Any]:
        """Ask the gate beside an agent. With fields, they are sent as a form. Returns the status and the answer."""
        form = [word for name, value in fields.items() for word in ("--data-urlencode", f"{name}={value}")]
        command = ["curl", "-sS", "-m", "120", "-w", "\n%{http_code}", "-H", f"Authorization: Bearer {TOKEN}", *form]
        done = self.client.run([*command, f"http://{agent.host.address}:10000{path}"], capture_output=True, text=True)
        answer, _, status = done.stdout.rpartition("\n")
        return int(status), json.loads(answer) if answer else done.stderr


@pytest.fixture
def site(place: Path) -> Iterator[Site]:
    """Given two hosts that are members of a quorum."""
    cluster = Cluster(3, place)
    cluster.lab.addresses = True
    with cluster:
        client = cluster.agents.pop().host
        found_quorum(cluster, 2)
        site = Site(cluster, client)
        for agent in site.agents:
            log = agent.place / "gate.log"
            assert wait(lambda agent=agent: site.curl(agent, "/common/config")[0] == 200), log.read_text()
        yield site


def test_a_client_written_from_the_document_finds_the_group(site: Site) -> None:
    first, second = site.agents
    assert site.curl(first, "/common/config") == (200, {"nickname": "web0", "discript": "", "batu": True})
    # Each gate tells the quorum its address some time after its start
    for one, other in ((first, second), (second, first)):
        assert wait(lambda one=one, other=other: other.host.address in str(site.curl(one, "/master/group/list")))

    def ask(master: Agent) -> tuple[Any, ...]:
        member = second if master is first else first
        joined = site.curl(master, "/master/group/json", **{"": ""})
        masters = [site.curl(agent, "/slave/group/my/master") for agent in (member, master)]
        return master.host.address, member.host.address, joined, site.curl(member, "/master/group/list"), *masters

    master, member, joined, (status, group), named, refused = within_one_term(site.agents, ask)
    assert joined == (200, {"message": "ok"})
    assert (status, group["master"]) == (200, master)
    assert [one["address"] for one in group["member"]] == [site.client.address, member]
    assert named[1]["master"] == master
    assert refused[0] != 200 and refused[1]["message"]
    sockets = first.host.run(["cat", "/proc/net/udp"], capture_output=True, text=True).stdout
    assert len(sockets.splitlines()) == 1, "and nobody else is told of it"


@pytest.mark.extended
def test_a_client_written_from_the_document_runs_a_vm(site: Site) -> None:
    first, second = site.agents
    assert site.curl(first, "/common/vm/add", data=json.dumps(VM)) == (200, {"message": "ok"})
    (machine,) = site.curl(second, "/common/vm/list")[1]
    assert {name: str(machine[name]) for name in VM} == VM
    place = f"/common/vm/stats?vm_id={machine['id']}"
    assert site.curl(second, place)[1]["state"] == "stopped"
    assert site.curl(second, "/common/vm/control", data=f"./start {machine['id']}") == (200, {"message": "ok"})
    assert wait(lambda: site.curl(first, place)[1].get("memory_used")), site.curl(first, place)
    for agent in site.agents:
        stats = site.curl(agent, place)[1]
        assert (stats["state"], stats["host"] in ("web0", "web1")) == ("running", True)
    status, refused = site.curl(first, "/common/vm/control", data="rm -rf /")
    assert status == 403 and "rm -rf /" in refused["message"]
