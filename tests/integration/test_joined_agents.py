"""Real agents and gates on several segments, with slow links between them, as their administrator sees them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.rig import zookeeper
from tests.rig.agents import wait
from tests.rig.joined_agents import JoinedCluster, JoinedHost

from .in_process import poll

pytestmark = [pytest.mark.root, pytest.mark.slow]


def arrives(name: str, sender: JoinedHost, receivers: Sequence[JoinedHost]) -> bool:
    """Whether a new file of this name reaches the receivers."""
    (sender.tree / name).write_text(name)
    files = [host.tree / name for host in receivers]
    return wait(lambda: all(file.exists() and file.read_text() == name for file in files))


def says(host: JoinedHost, *words: str) -> bool:
    """Whether `l2sync segments` comes to print all these words."""

    def printed() -> bool:
        text = " ".join(poll(host, "segments").stdout.split())
        return all(word in text for word in words)

    return wait(printed)


def bridges(cluster: JoinedCluster) -> list[object]:
    """Each host's role, and the bridges that it knows."""
    infos = [host.segments() for host in cluster.agents]
    return [info and (info.role, [one.bridge for one in info.segments]) for info in infos]


def test_a_file_crosses_between_two_segments_each_way(place: Path) -> None:
    with JoinedCluster([1, 1], place) as cluster:
        cluster.join()
        one, other = cluster.agents
        assert arrives("there", one, [other]) and arrives("back", other, [one])
        cluster.settle()
        cluster.judge()


def test_content_crosses_once_and_each_host_tells_what_is_joined(place: Path) -> None:
    # given a segment with more hosts than keep links
    with JoinedCluster([1, 4], place) as cluster:
        cluster.join()
        sender, link = cluster.agents[0], cluster.lab.link(0, 1)
        assert all(says(host, "JOINED: 2 segments, 5 hosts") for host in cluster.agents)
        # when 4 MiB of noise and 40 MiB of text are written
        before = link.sent_from(0)
        (place / "new").mkdir()
        (place / "new/noise").write_bytes(os.urandom(4 << 20))
        (place / "new/text").write_bytes(b"".join(b"%1023d\n" % line for line in range(40 << 10)))
        (place / "new").rename(sender.tree / "new")
        assert sender.ask("flush", "--timeout", "100").returncode == 0
        # then four hosts have both, for less than two copies of the noise
        cluster.settle()
        cluster.judge()
        assert 4 << 20 < link.sent_from(0) - before < 8 << 20
        # when the link fails, then both sides say so, also after the quorum has taken the far hosts off its list
        link.cut()
        assert says(sender, "NOT JOINED", "rack1: none of its hosts")
        assert says(cluster.agents[-1], "NOT JOINED")
        assert arrives("apart", cluster.agents[-1], cluster.of(1))
        # when it works again, then they catch up
        link.mend()
        assert wait((sender.tree / "apart").exists)


@pytest.mark.extended
def test_a_stream_goes_on_when_its_bridge_loses_power(place: Path) -> None:
    # given a file on its way to a segment, from one with the quorum
    with JoinedCluster([1, 2], place, rate=10) as cluster:
        cluster.join()
        link, victim = cluster.lab.link(0, 1), cluster.bridge(1)
        (place / "big").write_bytes(os.urandom(12 << 20))
        (place / "big").rename(cluster.agents[0].tree / "big")
        assert wait(lambda: link.sent_from(0) > 6 << 20)
        # when
        victim.lose_power()
        # then
        assert wait(lambda: all((host.tree / "big").exists() for host in cluster.running()))
        assert cluster.bridge(1) is not victim
        cluster.settle()
        cluster.judge()


@pytest.mark.extended
def test_a_quorum_with_a_member_on_each_segment_needs_no_bridge(place: Path) -> None:
    # given three sites, with a quorum that was founded on the last one
    with JoinedCluster([1, 1, 1], place) as cluster:
        cluster.join(members=(2, 1, 0))
        first, second, third = cluster.agents
        # when all lose their power, and two return
        for host in cluster.agents:
            host.lose_power()
        first.start()
        second.start()
        cluster.start_gates()
        # then they are one cluster, with a majority
        assert arrives("two", first, [second])
        assert wait(lambda: second.ask("lock", "--quorum", "--name", "backup", "--", "true").returncode == 0)
        # when the third one returns, and one link of the ring fails
        cluster.lab.link(0, 2).cut()
        third.start()
        cluster.start_gates()
        # then changes go the long way
        assert arrives("three", third, [first, second])
        assert says(first, "JOINED: 3 segments")


@pytest.mark.extended
def test_a_host_without_an_interface_leaves_the_bridge_to_one_that_has_one(place: Path) -> None:
    # given a segment whose first host has no interface on it
    with JoinedCluster([1, 2], place, attached=(1,)) as cluster:
        far, attached, wired = cluster.agents
        far.start()
        attached.start()
        assert wait(far.answers) and far.ask("quorum", "start").returncode == 0
        cluster.start_gates()
        assert arrives("early", far, [attached])
        # when
        wired.start()
        cluster.start_gates()
        # then
        assert arrives("late", wired, [far, attached])
        assert arrives("later", attached, [far, wired])


@pytest.mark.extended
def test_changes_cross_while_zookeeper_is_away(place: Path) -> None:
    # given segments whose bridges ZooKeeper has chosen, and no quorum
    with JoinedCluster([1, 2], place) as cluster:
        home = cluster.agents[0].host
        servers = zookeeper.ZookeeperServers([home], place)
        address = json.dumps([f"{home.address}:{zookeeper.PORT}"])
        for host in cluster.agents:
            host.gate.settings += f'coordinator = "zookeeper"\nzookeeper = {address}\nsession_s = 15\n'
        servers.start(zookeeper.SHORT_RUN)
        try:
            cluster.start()
            cluster.start_gates()
            cluster.settle()
            assert all(says(host, "JOINED: 2 segments, 3 hosts") for host in cluster.agents)
            # when it has gone for longer than any lock lasts
            servers.kill(0)
            assert all(says(host, "ZooKeeper") for host in cluster.agents)
            # then the bridges stay. Only a stall of 3 s, which takes a peer offline, may part the segments for a moment
            before = bridges(cluster)
            assert not wait(lambda: bridges(cluster) != before, 10)
            assert all(says(host, "JOINED: 2 segments, 3 hosts") for host in cluster.agents)
            assert arrives("away", cluster.agents[0], cluster.of(1))
            # when it is back, then it replaces a bridge again
            servers.start(zookeeper.SHORT_RUN)
            cluster.bridge(1).gate.end(signal.SIGKILL)
            assert arrives("back", cluster.agents[0], cluster.of(1))
        finally:
            for number in list(servers.processes):
                servers.kill(number)


@pytest.mark.extended
def test_the_demo_shows_two_segments(place: Path) -> None:
    for number in range(100):
        (place / f"file{number}").write_text(f"{number}")
    command = [sys.executable, "-m", "l2sync.cli", "demo", "--segments", "2", "--tree", str(place)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "has taken over" in done.stdout and "EQUAL" in done.stdout, done
