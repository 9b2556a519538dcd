"""A sender's frames get lost for a moment, in the middle of a transfer, while all nodes stay online."""

from __future__ import annotations

from random import Random

import pytest

from tests.rig.world import SECOND

from .test_world import contents, started


@pytest.mark.slow
def test_a_transfer_goes_on_after_a_whole_window_was_lost() -> None:
    world = started(2)
    world.segment.set_rules(rate=500_000_000)
    sender, receiver = world.hosts
    data = Random(1).randbytes(12_000_000)
    world.write(sender, b"large", data)
    assert world.run(5 * SECOND, lambda: world.segment.bytes_out(0) > 2_000_000)
    world.segment.cut([0], [1])
    world.run(SECOND)
    world.segment.heal()
    assert world.run(2 * SECOND, lambda: b"large" in contents(receiver))
    assert contents(receiver)[b"large"] == data
