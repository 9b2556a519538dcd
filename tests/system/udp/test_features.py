"""Preview, key rotation, locks, the quorum and fail-over between routed hosts."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from l2sync.agent.host.known_peers import load_known_peers
from tests.integration.test_locks import holding
from tests.integration.test_members import sessions, spread, with_own_keys
from tests.integration.test_preview import preview
from tests.rig.agents import wait
from tests.rig.failover.kills import Site
from tests.rig.quorum.faults import found_quorum, live_through, small_disks
from tests.rig.routed import (
    add_file,
    await_file,
    exchange_files,
    routed_cluster,
    status_of,
)

pytestmark = [pytest.mark.root, pytest.mark.slow]


def test_a_preview_reaches_all_members_and_leaves_no_trace(place: Path) -> None:
    with routed_cluster(3, place) as cluster:
        first, second, new = cluster.agents
        theirs, ours = add_file(first, 100), add_file(new, 100)
        first.start()
        second.start()
        await_file(theirs, [second])
        cluster.flush()
        report = {}

        def both_answer() -> bool:
            done = preview(new, "www", "--json")
            assert done.returncode == 0, done.stderr
            report.update(json.loads(done.stdout))
            return report["answered"] == ["web0", "web1"]

        assert wait(both_answer), report
        assert (report["only_here"], report["only_there"]) == ([ours], [theirs])
        assert not (new.place / "state").exists()
        assert [peer["name"] for peer in status_of(first)["peers"]] == ["web1"]
        first.end()
        assert load_known_peers(first.place / "state") == [f"{second.host.address}:5560"]


@pytest.mark.extended
def test_the_key_is_rotated_without_a_new_session(place: Path) -> None:
    with routed_cluster(3, place) as cluster:
        files = with_own_keys(cluster)
        cluster.start()
        cluster.settle()
        before = sessions(cluster)
        for step in (("--add",), ("--use", "2"), ("--drop", "1")):
            spread(cluster, files, *step)
            exchange_files(cluster)
        assert wait(lambda: sessions(cluster) == before)
        # A restarted agent has only the new key, so the others' beacons must use it
        cluster.agents[1].end()
        cluster.start()
        exchange_files(cluster)


@pytest.mark.extended
def test_a_lock_excludes_another_host_until_it_is_released(place: Path) -> None:
    with routed_cluster(3, place) as cluster:
        cluster.start()
        cluster.settle()
        _, holder, other = cluster.agents
        with holding(holder):
            refused = other.ask("lock", "--wait", "0.5", str(other.tree), "--", "echo", "ran")
            assert (refused.returncode, refused.stdout) == (3, ""), refused.stderr
        assert other.ask("lock", "--wait", "60", str(other.tree), "--", "echo", "ran").stdout == "ran\n"


@pytest.mark.extended
def test_the_quorum_stays_linearizable_through_splits_and_deaths(place: Path) -> None:
    with routed_cluster(3, place) as cluster, small_disks(cluster):
        found_quorum(cluster, 3)
        operations, leaders = live_through(cluster, seed=1, seconds=30, tell=False)
        assert operations > 0 and leaders > 0


@pytest.mark.extended
def test_a_workload_fails_over_when_the_first_host_is_killed(place: Path) -> None:
    with routed_cluster(3, place) as cluster:
        site = Site(cluster, ["log"])
        site.start()
        assert site.fail(site.await_replicas()).keys() == {"log"}
