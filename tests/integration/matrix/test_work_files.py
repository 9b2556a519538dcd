"""Jobs whose work files are a large share of the tree are not held as mass deletions. A mistake after them is."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

from . import judge
from .readers import Probe, readers
from .sites import HOSTS
from .trial import ARRIVAL_S, initialized_cluster
from .users import WWW

pytestmark = [pytest.mark.root, pytest.mark.slow]

PAGES = [f"part{number % 8}/page{number}.html" for number in range(400)]


def write(top: Path, paths: Iterable[str], release: int) -> Path:
    for path in paths:
        (top / path).parent.mkdir(parents=True, exist_ok=True)
        (top / path).write_text(f"{path} of release {release}\n" * 60)
        os.utime(top / path, (1_700_000_000 + release,) * 2)
    return top


def run(agent: Agent, script: str) -> None:
    subprocess.run(["sh", "-ec", script], cwd=agent.tree, umask=0o022, check=True)


def holders(cluster: Cluster) -> list[int]:
    """The hosts that have held a deletion, if only for a moment."""
    return [agent.number for agent in cluster.agents if "deletion_waits" in (agent.place / "log").read_text()]


def await_arrival(cluster: Cluster, writer: Agent) -> None:
    expected = {path: {entry} for path, entry in judge.snapshot(writer.tree).items()}

    def deviations() -> list[str]:
        return [fault for agent in cluster.agents for fault in judge.deviations(agent, expected)]

    assert wait(lambda: bool(holders(cluster)) or not deviations(), ARRIVAL_S), judge.report(deviations())
    assert not holders(cluster)


def assert_in_sync(cluster: Cluster) -> None:
    cluster.flush()
    cluster.judge()
    assert [fault for agent in cluster.agents for fault in judge.complaints(agent)] == []
    assert judge.logged_errors(cluster.agents) == []


def assert_held_and_undone(cluster: Cluster, mistake: str) -> None:
    writer, other, _ = cluster.agents
    before = judge.snapshot(other.tree)
    time.sleep(2)  # a restore also takes back the deletions of the two seconds before (docs/limits.md)
    with writer.stopped():  # else it may count the new files before the deletions, which are then a smaller share
        run(writer, mistake)
    assert wait(lambda: holders(cluster) == [writer.number])
    done = other.ask("restore", "www")
    assert done.returncode == 0, done.stderr
    cluster.flush()
    assert not list((other.tree / "site").rglob(".~tmp~"))
    assert all(before.items() <= judge.snapshot(agent.tree).items() for agent in cluster.agents)


@pytest.fixture
def deployed(place: Path) -> Iterator[Cluster]:
    """Three hosts, to whose empty tree a site has just been deployed."""
    with initialized_cluster(place) as cluster:
        cluster.start()
        cluster.settle()
        run(cluster.agents[0], f"rsync -a {write(place / 'first', PAGES, 1)}/ site")
        cluster.flush()
        yield cluster


def test_rsync_with_delayed_updates(deployed: Cluster, place: Path) -> None:
    writer, build = deployed.agents[0], write(place / "second", PAGES[:380], 2)
    probes = [Probe(WWW, host, f"site/{path}") for host in range(HOSTS) for path in PAGES[:380:40]]
    with readers([agent.tree for agent in deployed.agents], probes) as reading:
        # The transfer takes two seconds, so the work files are synced before they are renamed.
        run(writer, f"rsync -a --delay-updates --delete-after --bwlimit=400 {build}/ site")
        await_arrival(deployed, writer)
    assert judge.refusals(reading.result) == []
    assert_in_sync(deployed)
    wrong = write(place / "wrong", (f"other/{path}" for path in PAGES), 3)
    assert_held_and_undone(deployed, f"rsync -a --delete {wrong}/ site")


def test_two_hosts_rebuild_a_cache_by_directory_swaps(deployed: Cluster) -> None:
    write(deployed.agents[0].tree / "cache", map(str, range(130)), 0)
    await_arrival(deployed, deployed.agents[0])
    for build in range(5):
        builder = deployed.agents[build % 2]
        write(builder.tree / f"new.{build}", (f"{build}-{number}" for number in range(130)), build)
        await_arrival(deployed, builder)
        run(builder, f"mv cache old.{build}; mv new.{build} cache; rm -r old.{build}")
        await_arrival(deployed, builder)
    assert_in_sync(deployed)
    assert_held_and_undone(deployed, "rm -rf ./*")
