"""Two hosts and a witness: what a user is told when one cable after the other is pulled."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from l2sync.cli.demo.lab import Host
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import environment, found_quorum, run, within_one_term
from tests.rig.quorum.witnessed import add_witness, hold_with_witness, start_witness, witnessed_cluster

from .in_process import poll

pytestmark = [pytest.mark.root, pytest.mark.slow]
_LEADER = 'trap "exit 0" TERM; while :; do echo "$L2SYNC_TOKEN {name}" >>{log}; sleep 0.1; done'
GRANTED, REFUSED = (0, "ran\n", 0), (3, "", 3)


class Site:
    """Two agents, and the host of the witness."""

    def __init__(self, cluster: Cluster, witness: Host) -> None:
        self.cluster = cluster
        self.agents = cluster.agents
        self.witness = witness
        self.url, self.process = add_witness(cluster, witness)


@pytest.fixture
def site(place: Path) -> Iterator[Site]:
    """Given two hosts and a witness, which are the members of a quorum."""
    with witnessed_cluster(place) as (cluster, witness):
        found_quorum(cluster, 2)
        yield Site(cluster, witness)


def says(agent: Agent, *lines: str) -> str:
    """Wait until `l2sync quorum status` has all these lines, or lines that begin so. Returns that output."""
    there: list[str] = []

    def told() -> bool:
        there[:] = poll(agent, "quorum", "status").stdout.splitlines()
        return all(any(one.startswith(line) for one in there) for line in lines)

    assert wait(told), there
    return "\n".join(there)


def status(agent: Agent) -> dict[str, Any]:
    """What `l2sync quorum status --json` says."""
    told: dict[str, Any] = json.loads(poll(agent, "quorum", "status", "--json").stdout)
    return told


def attempt(agent: Agent) -> tuple[int, str, int]:
    """The exit status and the output of a command under a lock, and the exit status of reading the settings."""
    lock = run(agent, "lock", "--quorum", "--name", "x", "--wait", "0", "--", "echo", "ran")
    return lock.returncode, lock.stdout, run(agent, "setting", "list").returncode


@pytest.mark.extended
def test_one_cable_after_the_other_is_pulled(site: Site) -> None:
    first, second = site.agents
    for cut_off, other in ((first, second), (second, first)):
        cut_off.host.pull_cable()
        says(other, "MAJORITY: 2 of 3 members are here", f"{site.url}  here")
        says(cut_off, "NO MAJORITY: 1 of 3 members is here, and 2 are needed")
        assert attempt(other) == GRANTED and attempt(cut_off) == REFUSED
        cut_off.host.plug_cable()
        says(other, "MAJORITY: 3 of 3 members are here")
        assert f"{site.url}: " not in says(cut_off, "MAJORITY: 3 of 3 members are here"), "what is over is no news"
    site.witness.pull_cable()
    for agent in site.agents:
        says(agent, "MAJORITY: 2 of 3 members are here", f"{site.url}  away")
        assert attempt(agent) == GRANTED


def test_of_two_hosts_that_do_not_hear_each_other_one_goes_on(site: Site) -> None:
    site.cluster.lab.isolate(*(agent.host for agent in site.agents))

    def told() -> list[str]:
        return sorted(poll(agent, "quorum", "status").stdout.partition(":")[0] for agent in site.agents)

    assert wait(lambda: told() == ["MAJORITY", "NO MASTER"])
    assert within_one_term(site.agents, lambda _: set(map(attempt, site.agents))) == {GRANTED, REFUSED}


def test_a_leader_that_is_cut_off_is_followed_by_the_other_host(site: Site) -> None:
    log = site.cluster.place / "leaders"
    log.touch()
    processes = []
    for agent in site.agents:
        script = _LEADER.format(name=agent.number, log=log)
        words = ["lead", "job", "--ttl", "3", "--", "sh", "-c", script]
        processes.append(subprocess.Popen([sys.executable, "-m", "l2sync.cli", *words], env=environment(agent)))
    try:

        def leader() -> int:
            lines = log.read_text().splitlines()
            return int(lines[-1].split()[1]) if lines else -1

        assert wait(lambda: leader() >= 0)
        before = leader()
        site.agents[before].host.pull_cable()
        assert wait(lambda: leader() == 1 - before)
        tokens = [int(line.split()[0]) for line in log.read_text().splitlines()]
        assert tokens == sorted(tokens), "one led after the other"
    finally:
        for process in processes:
            process.terminate()
        for process in processes:
            process.wait(60)


def test_a_witness_that_has_lost_its_state_is_added_again(site: Site) -> None:
    first, second = site.agents
    assert run(first, "setting", "set", "a", "1").returncode == 0
    before = status(first)["decided"]
    site.process.terminate()
    assert site.process.wait(60) == 0
    shutil.rmtree(site.cluster.place / "witness" / "state")
    start_witness(site.cluster, site.witness)

    def added() -> bool:
        now = status(first)
        # It was removed, and then added
        return now["decided"] >= before + 2 and len(now["members"]) == 3 and all(one["here"] for one in now["members"])

    assert wait(added), status(first)
    # And it votes: one host can do without the other
    first.end(signal.SIGKILL)
    assert wait(lambda: poll(second, "setting", "get", "a").stdout == "1\n")


@pytest.mark.extended
def test_settings_are_linearizable_and_one_host_leads_at_a_time_with_a_witness(place: Path) -> None:
    operations, leaders = hold_with_witness(place, seed=2, seconds=40)
    assert operations > 100 and leaders > 0
