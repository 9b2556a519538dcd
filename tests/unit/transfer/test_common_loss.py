"""While all receivers lose most of the data, only a large difference makes one slow."""

from __future__ import annotations

import pytest

from l2sync.base.time_units import MS
from l2sync.transfer.measuring_pacer import Delivery
from l2sync.transfer.receiver_rates import ReceiverRates

FRAMES, FRAME_SIZE = 600, 1400


@pytest.mark.parametrize(("losses", "slow"), [((0, 0.9), [1]), ((0.3, 0.6), [1]), ((0.8, 0.9), []), ((0.6, 0.97), [1])])
def test_which_losses_make_a_receiver_slow(losses: tuple[float, float], slow: list[int]) -> None:
    rates = ReceiverRates()
    rates.add(0)
    rates.add(1)
    for step in range(20):
        for peer, loss in enumerate(losses if step > 3 else (0, 0)):
            got = round(FRAMES * (1 - loss))
            this = rates.measure(peer, Delivery(FRAMES, got, got * FRAME_SIZE, MS), False, True, step * 60 * MS)
            if this is not None:
                rates.judge(peer, this, {}, 1)
    assert list(rates.slow) == slow
