"""The routed pacer at a drop-tail bottleneck in simulated time, alone and beside a model of TCP Reno."""

from collections import deque
from itertools import chain
from random import Random

import pytest

from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Repair
from l2sync.transfer.routed_pacer import RoutedPacer

FRAME, FRAMES_PER_MS = 1450, 8


def shares(rtt_ms, buffer_ms, loss=0.0, has_tcp=False, seconds=12, jitter_ms=0):
    """The parts of the link that the pacer and TCP have used, and the part of the pacer's frames that overflowed."""
    pacer, rng, queue, replies = RoutedPacer(is_routed=True), Random(1), deque(), deque()
    pacer.begin(1, 0, rtt_ms * MS)
    serial = last = got = dropped = tcp_got = in_flight = cut_at = 0
    window = float(has_tcp * rtt_ms * FRAMES_PER_MS)
    for tick in range(seconds * SECOND // MS):
        while replies and replies[0][0] <= tick:
            if isinstance(reply := replies.popleft()[1], Repair):
                pacer.on_report(1, reply, tick * MS)
                continue
            in_flight, window = in_flight - 1, window + 0.53 / window
            if reply == "lost" and tick > cut_at + rtt_ms + buffer_ms:
                window, cut_at = max(0.7 * window, 2), tick
        count, segments = -(-pacer.budget(tick * MS) // FRAME), max(0, int(window) - in_flight)
        if count:
            pacer.on_sent(1, serial + count, count, count * FRAME)
        bursts = [range(serial + 1, serial + count + 1), [None] * segments]
        for frame in chain(*rng.sample(bursts, 2)):
            if len(queue) < buffer_ms * FRAMES_PER_MS:
                queue.append(frame)
            elif frame is None:
                replies.append((tick + rtt_ms, "lost"))
            else:
                dropped += 1
        serial, in_flight = serial + count, in_flight + segments
        for _ in range(min(FRAMES_PER_MS, len(queue))):
            if (frame := queue.popleft()) is None:
                tcp_got += 1
                replies.append((tick + rtt_ms, "ack"))
            elif rng.random() >= loss:
                last, got = frame, got + 1
        if got and not tick % 25:
            replies.append((tick + rtt_ms + rng.randint(0, jitter_ms), Repair(1, last, got, ())))
    capacity = seconds * 1000 * FRAMES_PER_MS
    return got / capacity, tcp_got / capacity, dropped / serial


@pytest.mark.parametrize(("rtt_ms", "buffer_ms"), [(1, 10), (20, 3), (20, 20), (20, 100), (100, 50)])
@pytest.mark.parametrize("loss", [0, 0.01, 0.08])
def test_alone_it_fills_the_link_whatever_is_lost_at_random(rtt_ms, buffer_ms, loss):
    used, _, overflow = shares(rtt_ms, buffer_ms, loss)
    assert used > (0.8 if loss < 0.05 else 0.5) and overflow < 0.05


@pytest.mark.parametrize(("rtt_ms", "buffer_ms"), [(1, 10), (20, 20), (20, 60)])
def test_it_shares_the_link_with_tcp(rtt_ms, buffer_ms):
    ours, theirs, _ = shares(rtt_ms, buffer_ms, has_tcp=True, seconds=30)
    assert min(ours, theirs) > 0.25 and ours + theirs > 0.85


def test_jitter_does_not_turn_random_losses_into_congestion():
    assert shares(20, 20, loss=0.02, jitter_ms=8)[0] > 0.8
