"""The recipe of docs/floating-address.md, from the page's own text, with a real keepalived."""

from __future__ import annotations

import re
import subprocess
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest

from l2sync.cli.demo.lab import Host, ip
from tests.rig.agents import Agent, wait

from . import shop
from .test_workloads import site

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]
PAGE = Path(__file__).parents[2] / "docs" / "floating-address.md"
ADDRESS = "192.0.2.80"


def start_keepalived(agent: Agent) -> None:
    (recipe,) = re.findall(r"```text\n(.*?)```", PAGE.read_text(), re.DOTALL)
    config = agent.place / "keepalived.conf"
    config.write_text(recipe)
    config.chmod(0o644)
    files = [f"--use-file={config}", f"--pid={agent.place}/keepalived.pid", f"--vrrp_pid={agent.place}/vrrp.pid"]
    command = ["keepalived", "--dont-fork", "--log-console", "--no-syslog", "--vrrp", *files]
    with open(agent.place / "keepalived.log", "ab") as log:
        agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT)


def has_address(agent: Agent) -> bool:
    return f" {ADDRESS}/" in agent.host.run(["ip", "address"], capture_output=True, text=True, check=True).stdout


def set_up_client(client: Host) -> None:
    """Give it an ARP cache that never expires, so that only a gratuitous ARP can lead it to another host."""
    ip(client.namespace, f"address add 192.0.2.1/24 dev {client.interface}")
    with client.entered():
        for name, value in (("base_reachable_time_ms", 3_600_000), ("delay_first_probe_time", 3600)):
            Path("/proc/sys/net/ipv4/neigh", client.interface, name).write_text(str(value))


def token_seen_by(client: Host) -> int:
    """The fencing token of the shop that answers at the floating address; 0: none does."""
    with client.entered(), suppress(OSError, ValueError):
        return int(urllib.request.urlopen(f"http://{ADDRESS}:{shop.PORT}", timeout=2).read().partition(b" ")[2])
    return 0


def test_a_client_keeps_its_address_through_a_move_and_a_dead_host(place: Path) -> None:
    with site(place) as here:
        agents, client = here.cluster.agents, here.cluster.lab.add_host()
        set_up_client(client)
        for agent in agents:
            start_keepalived(agent)

        def logs() -> str:
            return "\n".join((agent.place / "keepalived.log").read_text() for agent in agents) + here.logs()

        def follow(earlier: int) -> tuple[Agent, int]:
            """Wait until the client reaches a later run, and one live host has the address. Returns both."""
            found: list[tuple[Agent, int]] = []

            def arrived() -> bool:
                token = token_seen_by(client)
                found[:] = [(agent, token) for agent in here.cluster.running() if has_address(agent)]
                return token > earlier and len(found) == 1

            assert wait(arrived), logs()
            return found[0]

        here.add()
        first, token = follow(0)
        target = next(agent for agent in agents if agent is not first)
        here.command("move", "shop", f"web{target.number}", "--no-wait")
        second, token = follow(token)
        here.await_replicas(*agents)
        # A namespace without processes would still answer ARP requests
        second.host.pull_cable()
        here.cut_power(second)
        follow(token)
        here.command("stop", "shop", "--no-wait")
        assert wait(lambda: not any(map(has_address, here.cluster.running()))), logs()
