"""Which hosts may take over from a workload that keeps writing."""

from __future__ import annotations

from dataclasses import replace

import pytest
from msgspec.structs import replace as change

from l2sync.base.time_units import SECOND
from l2sync.schema.positions import IssuedPosition, TreePositions
from l2sync.schema.workloads import Position, Run, Workload
from l2sync.workloads.placement import PlacementInput, start_blocker
from l2sync.workloads.replicas import MAX_LAG, Replicas

ALL = frozenset({"web1", "web2", "web3"})


def update(replicas: Replicas, at_s: int, **lags_s: float) -> dict[str, int]:
    lag = {host: int(seconds * SECOND) for host, seconds in lags_s.items()}
    return replicas.update(PlacementInput("web1", online=ALL, lag=lag, taken_at=at_s * SECOND), at_s * SECOND)


def test_a_host_is_a_replica_while_it_is_online_and_not_far_behind() -> None:
    replicas = Replicas()
    assert update(replicas, 100, web2=0.4, web3=9, offline=0) == {"web2": 1}
    assert update(replicas, 103) == {"web2": 4}
    assert update(replicas, 108) == {}


def test_the_recorded_lag_rises_at_once_and_falls_slowly() -> None:
    replicas = Replicas()
    lags = [update(replicas, at, web2=lag)["web2"] for at, lag in [(100, 0.5), (104, 3), (105, 0.5), (140, 0.5)]]
    assert lags == [1, 4, 4, 1]


def test_a_host_that_may_lack_the_end_of_the_run_before_is_no_replica() -> None:
    assert update(Replicas(["web2"], began=100 * SECOND), 101, web2=3, web3=3) == {"web2": 1}


def test_a_replica_whose_tree_is_syncing_takes_over_only_from_a_failed_or_running_writer() -> None:
    run = Run(host="web1", token=1, tree="www", replicas=("web1", "web2"))
    shop = Workload(name="shop", command=("serve",), tree="www")
    failed = PlacementInput("web2", shop, run, engines=frozenset({"process"}), online=ALL - {"web1"})
    failed = replace(failed, tree_state="syncing")
    assert start_blocker(failed) == ""
    assert start_blocker(replace(failed, online=ALL, holder="web1")) == "", "it is ready for a move"
    assert "not in sync" in start_blocker(replace(failed, online=ALL)), "the last writes may still come"
    assert "not in sync" in start_blocker(replace(failed, run=change(run, ended_at=1.0)))
    assert "not in sync" in start_blocker(replace(failed, tree_state="paused"))
    assert "may lack" in start_blocker(replace(failed, host="web3"))


@pytest.mark.parametrize("slow_s", [1, 4, 5.5, 6.5, 7.5])
def test_a_snapshot_that_holds_the_recorded_position_lacks_no_more_than_a_replica_may(slow_s: float) -> None:
    """The record has the position of the slowest replica, and a snapshot of the fastest one is still named."""
    replicas, lags = Replicas(), {"web1": 0, "web2": 0, "web3": int(slow_s * SECOND)}
    for now in range(100 * SECOND, 120 * SECOND, SECOND):
        ages = {host: lag + SECOND for host, lag in lags.items()}  # a position follows the commits
        issued = {host: IssuedPosition(Position("a", now - age), age) for host, age in ages.items()}
        positions = {"www": TreePositions({host: {} for host in ALL}, issued)}
        lag = {host: lags[host] for host in ("web2", "web3")}
        inputs = PlacementInput("web1", run=Run(tree="www"), online=ALL, lag=lag, taken_at=now, positions=positions)
        named = replicas.update(inputs, now)
        position, _ = replicas.position(inputs, named, now)
        assert position is not None and now - position.sequence <= MAX_LAG
        assert named.keys() == ({"web2", "web3"} if ages["web3"] <= MAX_LAG else {"web2"})
