"""Bulk data along the relay chain of routed hosts."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from l2sync.frames import OVERHEAD
from tests.rig.agents import prioritize, wait
from tests.rig.routed import (
    MIB,
    add_file,
    await_file,
    counters_of,
    routed_cluster,
)

pytestmark = [pytest.mark.root, pytest.mark.slow]

SIZE = 16 * MIB + 123
"""The last datagram is a short one."""


def test_bulk_data_leaves_the_origin_once_and_needs_no_repairs(place: Path) -> None:
    with routed_cluster(4, place, rate=10_000) as cluster:  # the shaper only counts
        for agent in cluster.agents:
            agent.configure(max_rate="50Mbit")  # no buffer overflows on a busy machine
        cluster.start()
        cluster.settle()
        origin, *receivers = cluster.agents
        prioritize(cluster.agents)  # a receiver that waits for the CPU is slow, and gets a pass of its own
        await_file(add_file(origin, SIZE), receivers)
        cluster.flush()
        cluster.judge()
        assert origin.host.shaped_bytes() <= 1.15 * SIZE
        sent = counters_of(origin)
        # Record headers, padding and a few tail probes are all that is added
        assert sent["bytes_out_data"] - OVERHEAD * sent["frames_out_data"] < 1.01 * SIZE
        assert [counters_of(agent)["frames_in_data"] for agent in receivers] == [sent["frames_out_data"]] * 3


@pytest.mark.extended
def test_the_others_finish_when_a_host_of_the_chain_is_killed(place: Path) -> None:
    with routed_cluster(4, place, rate=20) as cluster:
        cluster.start()
        cluster.settle()
        origin, *receivers = cluster.agents
        name = add_file(origin, SIZE)
        assert wait(lambda: any(agent.host.shaped_bytes() > SIZE // 8 for agent in receivers)), "nobody relays"
        victim = max(receivers, key=lambda agent: agent.host.shaped_bytes())
        cluster.lab.split(victim.host)
        victim.end(signal.SIGKILL)
        assert not (victim.tree / name).exists()
        await_file(name, cluster.running())
        # It catches up when it is back
        cluster.lab.split()
        victim.start()
        await_file(name, cluster.agents)
        cluster.flush()
        cluster.judge()
