"""Which hosts may take over from a workload that keeps writing."""

from __future__ import annotations

from dataclasses import replace

from msgspec.structs import replace as change

from l2sync.base.time_units import SECOND
from l2sync.schema.workloads import Run, Workload
from l2sync.workloads.placement import PlacementInput, start_blocker
from l2sync.workloads.replicas import Replicas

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
