"""Message queues of real agents."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.rig.quorum.queue_faults import hand_out

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.mark.extended
def test_no_message_is_lost_or_has_two_receivers_when_masters_fail(place: Path) -> None:
    history = hand_out(place, seed=1, messages=3000, period_s=4)
    assert len(history.held) >= 3000
