"""The pace for receivers behind wide links."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

import pytest

from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Repair
from l2sync.overlay.wide_queue import LONGEST_WAIT
from l2sync.transfer import FarPacer, PacerSettings

FRAME = 5000
STEP = 20 * MS


@dataclass
class Way:
    """A wide link that loses nothing, with one receiver. ``rate`` is in bytes per second, times are in ns."""

    rate: int
    trip: int = 40 * MS
    silent: range = range(0)
    """When the receiver does not report."""
    arrived: int = 0
    busy_until: int = 0
    longest_wait: int = 0
    reports_at: deque[int] = field(default_factory=deque)

    def put(self, now: int) -> None:
        self.busy_until = max(self.busy_until, now) + FRAME * SECOND // self.rate
        self.longest_wait = max(self.longest_wait, self.busy_until - now)
        self.reports_at.append(self.busy_until + self.trip)

    def report(self, now: int) -> Repair | None:
        if now in self.silent:
            return None
        before = self.arrived
        while self.reports_at and self.reports_at[0] <= now:
            self.reports_at.popleft()
            self.arrived += 1
        return Repair(1, self.arrived, self.arrived, ()) if self.arrived > before else None


def send(*ways: Way, seconds: int = 10, first_rate: int = 8_000_000) -> FarPacer:
    """Send all that the pacer allows."""
    pacer = FarPacer(PacerSettings(first_rate))
    for peer, way in enumerate(ways):
        pacer.begin(peer, 0, way.trip)
    for now in range(0, seconds * SECOND, STEP):
        for _ in range(-(-pacer.budget(now) // FRAME)):
            pacer.on_sent(1, pacer.sent_frames + 1, 1, FRAME)
            for way in ways:
                way.put(now)
        for peer, way in enumerate(ways):
            if (report := way.report(now)) is not None:
                pacer.on_report(peer, report, now)
    return pacer


@pytest.mark.parametrize("trip", [2 * MS, 40 * MS, 400 * MS])
@pytest.mark.parametrize("rate", [200_000, 1_000_000, 3_000_000])
def test_a_link_is_kept_busy_and_measured_and_its_queue_never_overflows(rate: int, trip: int) -> None:
    way = Way(rate, trip)
    pacer = send(way)
    assert way.arrived * FRAME > 7 * rate
    assert way.longest_wait < LONGEST_WAIT
    assert pacer.carries(SECOND) == pytest.approx(rate, rel=0.15)


def test_one_slow_receiver_of_three_does_not_set_the_pace() -> None:
    fast = Way(2_000_000)
    assert send(fast, Way(2_000_000), Way(200_000)).laggards() == {2}
    assert fast.arrived * FRAME > 8 * fast.rate


@pytest.mark.parametrize("fallen", [100_000, 300_000, 600_000])
def test_a_rate_of_few_frames_in_a_round_grows_again(fallen: int) -> None:
    assert send(Way(2_000_000), first_rate=fallen).rate > 2_000_000


def test_a_window_that_no_report_opens_does_not_stay_closed() -> None:
    assert send(Way(1), seconds=3).sent_bytes > send(Way(1), seconds=1).sent_bytes


@pytest.mark.parametrize("busy", [300 * MS, 700 * MS, SECOND])
def test_the_queue_does_not_overflow_after_a_receiver_was_busy(busy: int) -> None:
    way = Way(2_000_000, silent=range(5 * SECOND, 5 * SECOND + busy))
    send(way)
    assert way.longest_wait < LONGEST_WAIT
