"""What monitoring gets, also while there is nothing to tell."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from l2sync.gate.api.metrics import Metrics
from l2sync.schema.overlay import SegmentInfo
from l2sync.schema.queues import QueueInfo
from l2sync.schema.quorum import LeaseInfo, MemberInfo, QuorumInfo
from l2sync.schema.status import (
    AttendanceInfo,
    ExcludedInfo,
    HeldInfo,
    NodeInfo,
    PeerInfo,
    ProblemInfo,
    Status,
    TreeInfo,
)
from tests.unit.cli.screens import JOINED, SCREENS

from .bench import gate

STATUS = Status(
    node=NodeInfo(1, "web1", version="0.1.0", since=1_800_000_000),
    peers=(PeerInfo(2, 'web"2\n', "online", rtt_ms=0.5, in_sync=True, owed_bytes=7), PeerInfo(3, "web3", "offline")),
    trees=(
        TreeInfo("www", "/srv/www", "in sync", 10, 1000, pending=3, conflicts=2, held=(HeldInfo("web1"),), hosts=2),
    ),
    counters={"bytes_out_data": 5, "frames_in_ping": 6, "retransmissions": 4, "replayed": 1, "data_rate": 100},
    attendance=AttendanceInfo(2, 1),
    problems=(ProblemInfo("away", node="web3"), ProblemInfo("held", tree="www")),
    queues=(QueueInfo(7, "jobs", 2, 1, 3, 1_800_000_000), QueueInfo(8, dead=1)),
)
QUORUM = QuorumInfo("master", "c", "web1", 4, 9, 1, (MemberInfo("web1", True),), locks=(LeaseInfo(3, True),))


def test_each_link_to_another_segment_has_its_figures() -> None:
    told = numbers(Metrics(STATUS, None, replace(JOINED, segments=(*JOINED.segments, SegmentInfo("rack4")))))
    expected = {
        "l2sync_wide_joined,rack1": 1,
        "l2sync_wide_joined,rack4": 0,
        "l2sync_wide_hosts,rack2": 3,
        "l2sync_wide_round_trip_seconds,rack2": 0.0402,
        "l2sync_wide_bytes_total,rack2,out": 1_300_000_000,
        "l2sync_wide_bytes_total,rack2,in": 14_000_000,
        "l2sync_wide_dropped_total,rack3": 12,
    }
    assert told.items() >= expected.items()
    assert "l2sync_wide_round_trip_seconds,rack1" not in told, "it has no link to itself"


def numbers(metrics: Metrics) -> dict[str, float]:
    """The samples of our own, by name and labels."""
    return {
        ",".join([one.name, *one.labels.values()]): one.value
        for metric in metrics.collect()
        for one in metric.samples
        if one.name.startswith("l2sync")
    }


def test_hosts_are_counted_by_tree() -> None:
    told = numbers(Metrics(SCREENS["A tree's name is mistyped"][1], None))
    assert [told[f"l2sync_tree_{name},ww"] for name in ("nodes", "missing_nodes", "unshared")] == [1, 2, 1]


def test_each_figure_of_the_status_has_its_metric() -> None:
    told = numbers(Metrics(STATUS, QUORUM))
    expected = {
        "l2sync_agent_up": 1,
        "l2sync_in_sync": 0,
        "l2sync_nodes_expected": 2,
        "l2sync_nodes_online": 1,
        "l2sync_node_info,web1,0.1.0": 1,
        "l2sync_problems,held": 1,
        "l2sync_peer_online,web3": 0,
        'l2sync_peer_round_trip_seconds,web"2\n': 0.0005,
        'l2sync_peer_owed_bytes,web"2\n': 7,
        "l2sync_tree_pending_entries,www": 3,
        "l2sync_tree_conflicts,www": 2,
        "l2sync_tree_held,www": 1,
        "l2sync_segment_bytes_total,out,data": 5,
        "l2sync_segment_frames_total,in,ping": 6,
        "l2sync_retransmissions_total": 4,
        "l2sync_events_total,replayed": 1,
        "l2sync_quorum_majority": 1,
        "l2sync_quorum_locks,held": 1,
        "l2sync_quorum_locks,queued": 0,
        "l2sync_queue_waiting,jobs": 2,
        "l2sync_queue_held,jobs": 1,
        "l2sync_queue_dead,8": 1,
        "l2sync_queue_oldest_time_seconds,jobs": 1_800_000_000,
    }
    assert told.items() >= expected.items()
    assert "l2sync_peer_round_trip_seconds,web3" not in told, "it is unknown"
    assert "l2sync_queue_oldest_time_seconds,8" not in told


async def test_an_agent_that_does_not_answer_is_told_without_old_figures(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        assert "l2sync_in_sync 1.0" in (await bench.client.get("/metrics")).text
        bench.agent.server.shut("waiting for eth0", soon=False)
        told = (await bench.client.get("/metrics")).text
        assert "l2sync_agent_up 0.0" in told
        assert "l2sync_in_sync" not in told


async def test_strangers_learn_whether_it_is_well_and_no_more(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        stranger = {"Authorization": "Bearer wrong"}
        assert (await bench.client.get("/healthz", headers=stranger)).status_code == 200
        ready = await bench.client.get("/readyz", headers=stranger)
        assert (ready.status_code, ready.json()) == (200, {"code": "ok", "text": "in sync"})
        assert (await bench.client.get("/metrics", headers=stranger)).status_code == 401


@pytest.mark.parametrize(("paused", "code", "metric"), [(True, 200, "maintenance"), (False, 503, "mismatched")])
async def test_only_a_pause_elsewhere_leaves_it_ready(tmp_path: Path, paused: bool, code: int, metric: str) -> None:
    async with gate(tmp_path) as bench:
        status = bench.node.status
        tree = TreeInfo("u", state="partial", excluded=(ExcludedInfo("web2", "why", paused),))
        bench.node.status = lambda now: replace(status(now), trees=(tree,), in_sync=False, reasons=("u: why",))
        assert (await bench.client.get("/readyz")).status_code == code
        assert f'l2sync_tree_{metric}_nodes{{tree="u"}} 1.0' in (await bench.client.get("/metrics")).text


async def test_who_asks_for_its_health_again_and_again_costs_the_agent_little(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        taken = 0
        status = bench.node.status

        def count(now: int) -> Status:
            nonlocal taken
            taken += 1
            return status(now)

        bench.node.status = count
        for _ in range(20):
            await bench.client.get("/readyz")
        assert taken <= 4
