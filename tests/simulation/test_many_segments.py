"""Large clusters on many segments come in sync, and their traffic stays within bounds."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from l2sync.node.convergence.anti_entropy import AntiEntropy

from .many_segments import FILE_SIZE, ManySegments

pytestmark = pytest.mark.slow


@pytest.mark.deep
def test_200_nodes_on_10_segments_join_and_get_a_file() -> None:
    world = ManySegments(200, 10)
    start, _, change, idle = world.steps()
    assert all(b"file" in host.disk.tree() for host in world.hosts)
    assert world.same() and world.in_sync()
    assert start.sent.total() < 200 * 30
    assert change.sent.total() < 200 * 10
    assert FILE_SIZE < change.busiest_link < 1.25 * FILE_SIZE
    assert set(idle.sent) == {"ping"} and idle.sent.total() <= 200 * 2


@pytest.mark.system
def test_the_pings_after_a_change_do_not_each_cost_a_look_at_all_peers() -> None:
    steps = ManySegments(40, 2, met=True).steps()
    next(steps)
    with patch.object(AntiEntropy, "_ready", autospec=True, side_effect=AntiEntropy._ready) as looks:  # noqa: SLF001
        next(steps)
    assert looks.call_count < 40 * 15
