"""`mv shop store` on a host that excludes some of the site. The others end as if it had been run there."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.modtree.exclude_rules import ExcludeRules
from tests.integration.test_earlier_version import unpack
from tests.rig.agents import Agent, Cluster, wait

from .judge import complaints, deviations, differences, logged_errors, refusals, snapshot
from .readers import Probe, readers
from .sites import Site, upload
from .trial import CONVERGENCE_S, initialized_cluster
from .users import WWW

pytestmark = [pytest.mark.root, pytest.mark.slow]

PHOTO = "uploads/photo.jpg"
ANCHORED, UNANCHORED = ("/shop/uploads/",), ("*.jpg", "logs/")


def start(cluster: Cluster, patterns: Sequence[str]) -> None:
    """The first host is the partial one."""
    partial, whole, _ = cluster.agents
    Site(0o750).create(whole.tree / "shop")
    partial.config.write_text(f"{partial.config.read_text()}exclude = {json.dumps(patterns)}\n")
    cluster.start()
    cluster.settle()
    cluster.flush()


def move(agent: Agent, old: str, new: str) -> None:
    subprocess.run(["mv", old, new], cwd=agent.tree, check=True)


def check_end(cluster: Cluster, patterns: Sequence[str], model: Agent, name: str, job: Callable[[], None]) -> None:
    """After the job, each host has its part of what ``model`` has now, under the new name, and nothing else."""
    (partial, *wholes), exclude = cluster.agents, ExcludeRules(patterns)
    expected = {name + path.removeprefix("shop"): {entry} for path, entry in snapshot(model.tree).items()}
    part = {path: entry for path, entry in expected.items() if not exclude(TreePath(path.encode()))}

    def faults() -> list[str]:
        return deviations(partial, part) + [fault for agent in wholes for fault in deviations(agent, expected)]

    probes = [Probe(WWW, agent.number, f"{name}/{PHOTO}", is_new=True) for agent in wholes]
    with readers([agent.tree for agent in cluster.agents], probes) as reading:
        job()
        assert wait(lambda: not faults(), CONVERGENCE_S), faults()
        cluster.flush()
    assert faults() + differences(*wholes) + refusals(reading.result) + logged_errors(cluster.agents) == []
    assert [fault for agent in cluster.agents for fault in complaints(agent)] == []


def test_the_excluded_part_follows_without_being_copied(place: Path) -> None:
    with initialized_cluster(place) as cluster:
        start(cluster, ANCHORED)
        partial, *wholes = cluster.agents
        inodes = [(agent.tree / "shop" / PHOTO).stat().st_ino for agent in wholes]
        check_end(cluster, ANCHORED, wholes[0], "store", lambda: move(partial, "shop", "store"))
        assert [(agent.tree / "store" / PHOTO).stat().st_ino for agent in wholes] == inodes


def test_two_renames_while_a_host_is_away_and_takes_an_upload(place: Path) -> None:
    with initialized_cluster(place) as cluster:
        start(cluster, UNANCHORED)
        partial, online, away = cluster.agents
        away.end()
        (away.tree / "shop" / PHOTO).write_text("edited")
        upload(away.tree / "shop/logs", "new.log", 0o640)

        def job() -> None:
            move(partial, "shop", "store")
            assert wait((online.tree / "store" / PHOTO).exists)
            move(partial, "store", "market")
            assert wait((online.tree / "market" / PHOTO).exists)
            away.start()

        check_end(cluster, UNANCHORED, away, "market", job)


@pytest.mark.extended
def test_a_host_with_0_3_0_gets_the_result_from_a_newer_one(place: Path, tmp_path: Path) -> None:
    with initialized_cluster(place) as cluster:
        partial, whole, old = cluster.agents
        old.code = unpack("d030b3c9", tmp_path)
        start(cluster, UNANCHORED)
        check_end(cluster, UNANCHORED, whole, "store", lambda: move(partial, "shop", "store"))
