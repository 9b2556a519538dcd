"""A wide link sends what is urgent first, keeps the path's queues short, and yields to others."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.base.time_units import MS, SECOND
from l2sync.overlay.wide_queue import LONGEST_WAIT, MOST_WAITING, TARGET, WideQueue

CLOCKS_DIFFER = 12345 * SECOND


@dataclass
class Path:
    """A path that a queue feeds: messages wait in it for their turn, and take ``delay`` one way."""

    queue: WideQueue
    rate: int
    delay: int
    now: int = 0
    free_at: int = 0
    others: int = 0
    """How long packets wait for those of others."""
    arrived: list[tuple[int, bytes]] = field(default_factory=list)
    acks: deque[tuple[int, int, int]] = field(default_factory=deque)

    def run(self, duration: int, offered: int) -> None:
        """Let time pass, and put ``offered`` bytes a second into the queue, in packets of 1250 bytes."""
        begin, step, owed = self.now, MS, 0.0
        while self.now < begin + duration:
            self.now += step
            owed += offered * step / SECOND / 1250
            while owed >= 1:
                self.queue.put(bytes(1250), False, self.now)
                owed -= 1
            self.pump()

    def pump(self) -> None:
        """Send what may be sent, and take the acks that are there."""
        while self.acks and self.acks[0][0] <= self.now:
            _, number, delay = self.acks.popleft()
            self.queue.acked(number, delay, self.now)
        while (message := self.queue.take(self.now)) is not None:
            size = sum(map(len, message.packets))
            self.free_at = max(self.now, self.free_at) + size * SECOND // self.rate
            there = self.free_at + self.others + self.delay
            self.arrived += [(there, packet) for packet in message.packets]
            self.acks.append((there + self.delay, message.number, there - self.now + CLOCKS_DIFFER))

    def carried(self) -> int:
        """Bytes that have arrived."""
        return sum(len(packet) for when, packet in self.arrived if when <= self.now)


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize(("rate", "delay"), [(6_250_000, 20 * MS), (1_000_000, 100 * MS), (125_000, 5 * MS)])
def test_it_uses_the_path_and_keeps_its_queue_short(rate: int, delay: int) -> None:
    """Given more traffic than the path carries, then it is used well, and its queue stays near the target."""
    path = Path(WideQueue(), rate, delay)
    path.run(10 * SECOND, 2 * rate)
    before = path.carried()
    path.run(10 * SECOND, 2 * rate)
    assert path.carried() - before > 0.9 * 10 * rate
    assert path.free_at - path.now < 3 * TARGET


def test_what_is_urgent_overtakes_the_rest() -> None:
    """Given a queue that is always full, when a ping comes, then it arrives without waiting for the data."""
    path = Path(WideQueue(), 1_000_000, 20 * MS)
    path.run(5 * SECOND, 2_000_000)
    path.queue.put(b"ping", True, path.now)
    path.pump()
    (when,) = [when for when, packet in path.arrived if packet == b"ping"]
    assert when - path.now < 20 * MS + 3 * TARGET


@pytest.mark.slow
def test_it_yields_to_others() -> None:
    """Given a busy link, when others fill the path's queues, then it sends little, and all again after them."""
    path = Path(WideQueue(), 1_000_000, 20 * MS)
    path.run(5 * SECOND, 2_000_000)
    path.others = 4 * TARGET
    path.run(5 * SECOND, 2_000_000)
    before = path.carried()
    path.run(5 * SECOND, 2_000_000)
    assert path.carried() - before < 0.2 * 5_000_000
    path.others = 0
    path.run(10 * SECOND, 2_000_000)
    before = path.carried()
    path.run(5 * SECOND, 2_000_000)
    assert path.carried() - before > 0.9 * 5_000_000


@pytest.mark.system
@pytest.mark.slow
def test_a_longer_way_is_not_taken_for_a_queue_for_ever() -> None:
    path = Path(WideQueue(), 1_000_000, 20 * MS)
    path.run(5 * SECOND, 2_000_000)
    path.delay = 150 * MS
    path.run(90 * SECOND, 2_000_000)
    before = path.carried()
    path.run(5 * SECOND, 2_000_000)
    assert path.carried() - before > 0.9 * 5_000_000


def test_it_keeps_to_the_highest_rate() -> None:
    path = Path(WideQueue(most_rate=500_000), 10_000_000, 20 * MS)
    path.run(5 * SECOND, 2_000_000)
    assert 0.9 * 2_500_000 < path.queue.sent < 1.05 * 2_500_000


def test_what_has_waited_too_long_is_dropped() -> None:
    """Given a path that carries nothing for a while, then only what is newer than a second is sent afterwards."""
    queue = WideQueue()
    queue.put(b"old", False, 0)
    queue.put(b"new", False, LONGEST_WAIT)
    message = queue.take(LONGEST_WAIT + 1)
    assert message is not None and message.packets == [b"new"] and queue.dropped == 1


STEPS = st.one_of(
    st.tuples(st.just("put"), st.integers(1, 70_000), st.booleans()),
    st.tuples(st.just("take"), st.just(0), st.booleans()),
    st.tuples(st.just("ack"), st.integers(0, 200), st.booleans()),
    st.tuples(st.just("wait"), st.integers(0, 2000), st.booleans()),
)


@pytest.mark.system
@pytest.mark.slow
@settings(max_examples=200)
@given(st.lists(STEPS, max_size=300), st.sampled_from([None, 125_000, 10_000_000]))
def test_each_packet_goes_once_in_its_order_or_is_dropped(steps: list[tuple[str, int, bool]], rate: int | None) -> None:
    """Whatever happens, packets of one urgency keep their order, none goes twice, and each is accounted for."""
    queue, now, count, got = WideQueue(rate), 0, 0, list[tuple[bool, int]]()
    for what, amount, urgent in steps:
        if what == "put":
            count += 1
            queue.put(bytes([urgent]) + count.to_bytes(4) + bytes(amount), urgent, now)
        elif what == "take" and (message := queue.take(now)) is not None:
            assert message.packets
            got += [(bool(packet[0]), int.from_bytes(packet[1:5])) for packet in message.packets]
        elif what == "ack":
            queue.acked(amount, now, now)
        now += amount * MS if what == "wait" else 0
    for kind in (True, False):
        numbers = [number for urgent, number in got if urgent is kind]
        assert numbers == sorted(set(numbers))
    for number in range(1, 1 << 20):  # all acks come, and so all that waits goes
        message = queue.take(now)
        queue.acked(1 << 30, 0, now)
        if message is None and (queue.next_deadline() or now) <= now:
            break
        got += [(bool(packet[0]), number) for packet in (message.packets if message else ())]
        now = max(now, queue.next_deadline() or now)
    assert len(got) + queue.dropped == count


def test_no_more_wait_than_receivers_can_put_in_order() -> None:
    queue = WideQueue()
    for number in range(MOST_WAITING + 1):
        queue.put(number.to_bytes(4), False, 0)
    message = queue.take(0)
    assert message is not None and message.packets[0] == (1).to_bytes(4) and queue.dropped == 1


def test_long_packets_take_no_more_memory_than_short_ones():
    queue = WideQueue()
    for _ in range(MOST_WAITING):
        queue.put(bytes(16 * 1500), False, 0)
    assert queue.dropped == MOST_WAITING - MOST_WAITING // 16
