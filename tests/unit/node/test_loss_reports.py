"""How often a receiver reports, as it follows from who else receives."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from l2sync.cluster.base.underlay import Underlay
from l2sync.node.receive.loss_reports import LossReports

MS = 1_000_000


@pytest.mark.parametrize(("origin", "longest"), [("near", 4 * 10), ("far", 4 * 400)])
def test_a_receiver_waits_for_reports_of_its_own_segment_and_for_the_origin(origin: str, longest: int) -> None:
    """What is lost on one segment was mostly received on the others, so nobody there reports it."""
    near = [SimpleNamespace(id=number, rtt_ns=10 * MS, far=False) for number in range(10)]
    far = [SimpleNamespace(id=number, rtt_ns=400 * MS, far=True) for number in range(10, 20)]
    context: Any = SimpleNamespace(sharing=lambda shared: [(peer, None) for peer in near + far], rng=Random(1))
    context.cluster = SimpleNamespace(cluster_state=SimpleNamespace(underlay=Underlay()))
    batch: Any = SimpleNamespace(shared=None, peer=3 if origin == "near" else 13)
    schedule = LossReports(context, {}).cadence(batch)
    assert schedule.group == 20 and schedule.longest == longest * MS
