"""Real agents with two interfaces: on one segment, and on two that only one of them joins."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from l2sync.cli.demo.lab import Lab
from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
SIZE = 48_000_000


class SecondCable:
    """A host's interface eth1, on the bridge of a lab."""

    def __init__(self, agent: Agent, lab: Lab) -> None:
        self.bridge, self.port = lab.bridge, f"q{agent.number}"
        namespace = agent.host.namespace
        ip(f"link add {self.port} netns {lab.bridge} type veth peer name eth1 netns {namespace}")
        ip(f"-n {lab.bridge} link set {self.port} master br0 up")
        ip(f"-n {namespace} link set eth1 up")
        agent.config.write_text(agent.config.read_text().replace('"eth0"', '["eth0", "eth1"]', 1))

    def carried(self) -> int:
        """Bytes that the host has sent by this cable."""
        place = f"/sys/class/net/{self.port}/statistics/rx_bytes"
        return int(subprocess.check_output(["ip", "netns", "exec", self.bridge, "cat", place]))


def problems(agent: Agent) -> str:
    return str((agent.status() or {})["problems"])


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True, capture_output=True)


@pytest.mark.extended
def test_two_interfaces_on_one_segment_carry_a_change_once_and_stand_in_for_each_other(tmp_path: Path) -> None:
    with Cluster(3, tmp_path) as cluster:
        # Given three hosts, two of them with two interfaces each
        first, second, _ = cluster.agents
        cables = [SecondCable(agent, cluster.lab) for agent in (first, second)]
        cluster.start()
        cluster.settle(90)
        # When a file is sent
        before = cluster.lab.traffic()[0].sent, cables[0].carried()
        (first.tree / "large").write_bytes(Random(1).randbytes(SIZE))
        cluster.flush()
        # Then only one of the two has carried it
        less, more = sorted((cluster.lab.traffic()[0].sent - before[0], cables[0].carried() - before[1]))
        assert less < SIZE / 10 < SIZE < more
        # When a cable is pulled in the middle of the next file
        begun = cables[0].carried() + cluster.lab.traffic()[0].sent
        (first.tree / "larger").write_bytes(Random(2).randbytes(2 * SIZE))
        assert wait(lambda: cables[0].carried() + cluster.lab.traffic()[0].sent > begun + SIZE // 8, 60)
        first.host.pull_cable()
        # Then everybody gets it nevertheless, and status names the cable
        cluster.flush()
        cluster.judge()
        assert wait(lambda: "eth0: the interface has no carrier" in problems(first))
        assert first.ask("status").returncode == 0
        # When it is plugged in again, then nothing is left of that
        first.host.plug_cable()
        assert wait(lambda: "no carrier" not in problems(first))
        cluster.settle()


def test_a_host_on_two_segments_makes_one_cluster_of_them(tmp_path: Path) -> None:
    with Cluster(2, tmp_path) as cluster, Lab(hosts=2) as other:
        # Given two segments with two hosts each, and one of the first segment's hosts is on the other one, too
        for number, host in enumerate(other.hosts, 2):
            cluster.agents.append(Agent(number, host, cluster.place / f"host{number}", cluster.key))
        SecondCable(cluster.agents[1], other)
        cluster.start()
        # When hosts of both segments change their trees
        for agent in cluster.agents:
            (agent.tree / f"of{agent.number}").write_bytes(b"0123456789abcdef" * 300_000)
        # Then all get everything
        cluster.settle(120)
        cluster.flush()
        cluster.judge()


def test_a_port_of_a_bridge_is_named_by_status_and_check_and_their_remedy_works(tmp_path: Path) -> None:
    with Cluster(2, tmp_path) as cluster:
        # Given a hypervisor, whose configuration names the port of its bridge
        hypervisor, other = cluster.agents
        ip(f"-n {hypervisor.host.namespace} link add vmbr0 up type bridge")
        ip(f"-n {hypervisor.host.namespace} link set eth0 master vmbr0")
        check = [sys.executable, "-m", "l2sync.cli", "check", "--config", hypervisor.config]
        fault = 'eth0 is a port of the bridge vmbr0, which takes its frames; set interface = "vmbr0"'
        # Then `check` fails, and the running agent reports it
        checked = hypervisor.host.run(check, capture_output=True, text=True)
        assert checked.returncode == 1 and fault in checked.stderr
        hypervisor.start()
        other.start()
        assert wait(lambda: fault in [one["text"] for one in (hypervisor.status() or {}).get("problems", ())])
        hypervisor.ask_until(["ALONE: eth0 is a port of the bridge vmbr0"], "status")
        # When the remedy is followed, then the hosts sync
        hypervisor.end()
        hypervisor.config.write_text(hypervisor.config.read_text().replace('"eth0"', '"vmbr0"', 1))
        hypervisor.start()
        (other.tree / "file").write_text("content")
        assert wait((hypervisor.tree / "file").exists)
        assert "port of" not in problems(hypervisor)


HUNG = "tbf rate 8bit burst 1600 limit 100mb"
"""A queue that does not drain: the socket fills, and then refuses frames."""
MUTE = "blackhole"
"""A queue that takes all frames, and drops them."""
SENDS_NOTHING = "eth0: its frames reach no other host; check"


@contextmanager
def not_sending(agent: Agent, qdisc: str) -> Iterator[None]:
    """Meanwhile, eth0 sends nothing. It keeps its carrier, and receives."""
    command = ["tc", "-n", agent.host.namespace, "qdisc"]
    subprocess.run([*command, "replace", "dev", "eth0", "root", *qdisc.split()], check=True)
    yield
    subprocess.run([*command, "del", "dev", "eth0", "root"], check=True)


def log(agent: Agent) -> str:
    return (agent.place / "log").read_text()


@pytest.mark.parametrize("qdisc", [HUNG, MUTE], ids=["hung", "mute"])
def test_the_second_interface_takes_over_from_one_that_stops_sending(tmp_path: Path, qdisc: str) -> None:
    with Cluster(2, tmp_path) as cluster:
        # Given a host with two interfaces, in the middle of a transfer
        first, second = cluster.agents
        cable = SecondCable(first, cluster.lab)
        cluster.start()
        cluster.settle()
        (first.tree / "large").write_bytes(Random(1).randbytes(SIZE))
        assert wait(lambda: cluster.lab.traffic()[0].sent > SIZE // 16)
        # When the one in use stops sending
        with not_sending(first, qdisc):
            # Then changes arrive in both directions, and status names it
            (second.tree / "small").write_text("content")
            assert wait(lambda: (second.tree / "large").exists() and (first.tree / "small").exists(), 30)
            assert wait(lambda: SENDS_NOTHING in problems(first), 30)
            assert "storm control" not in log(first)
        # When it works again, then it is used again
        assert wait(lambda: "eth0" not in problems(first))
        before = cable.carried()
        (first.tree / "next").write_bytes(Random(2).randbytes(SIZE // 8))
        cluster.flush()
        cluster.judge()
        assert cable.carried() - before < SIZE // 16


@pytest.mark.parametrize(("qdisc", "size"), [(HUNG, 900_000), (MUTE, 0)], ids=["hung", "mute and idle"])
def test_a_host_whose_only_interface_stops_sending_says_so(tmp_path: Path, qdisc: str, size: int) -> None:
    with Cluster(2, tmp_path) as cluster:
        first, _ = cluster.agents
        cluster.start()
        cluster.settle()
        # When the interface stops sending
        with not_sending(first, qdisc):
            if size:
                (first.tree / "fills the socket").write_bytes(Random(1).randbytes(size))
            # Then the host knows that it is alone, and why
            assert wait(lambda: SENDS_NOTHING in problems(first), 30)
            first.ask_until(["alone: eth0: its frames reach no"], "status")
            assert "interface_fails" in log(first) and "peer_offline" in log(first)
        # When it works again, then nothing is left of that
        cluster.flush()
        cluster.judge()
        assert "eth0" not in problems(first)


def test_interfaces_that_come_after_the_agent_are_waited_for_and_taken_up(tmp_path: Path) -> None:
    with Cluster(2, tmp_path) as cluster:
        # Given a host whose eth0 does not exist yet, and whose eth1 is down
        late, other = cluster.agents
        SecondCable(late, cluster.lab)
        late.host.remove_interface()
        ip(f"-n {late.host.namespace} link set eth1 down")
        cluster.start()
        # Then its agent waits, and says for what
        assert wait(
            lambda: "eth0: there is no such interface" in log(late) and "eth1: the interface is down" in log(late)
        )
        # When one comes, then it runs on that one, and names the other
        ip(f"-n {late.host.namespace} link set eth1 up")
        cluster.settle()
        assert "eth0: there is no such interface" in problems(late)
        # When the other one comes, then it is taken up
        late.host.restore_interface()
        assert wait(lambda: "eth0" not in problems(late))
        ip(f"-n {late.host.namespace} link set eth1 down")
        (other.tree / "file").write_text("content")
        assert wait((late.tree / "file").exists)
