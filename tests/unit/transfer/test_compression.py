"""Generations are compressed while the link is the limit. If the sender is, only those are that save CPU time."""

from random import Random

import pytest

from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Repair
from l2sync.transfer import PacerSettings
from l2sync.transfer.compression import Compression
from l2sync.transfer.fec import is_compressed, unpack_records
from l2sync.transfer.near_pacer import NearPacer

ROOM, JUMBO_ROOM, RATE = 1430, 8930, 100_000_000


def shrinking_by(share):
    """64 KiB of which compression saves about this share."""
    rng, zeros = Random(1), int(1024 * share)
    return b"".join(rng.randbytes(1024 - zeros) + bytes(zeros) for _ in range(64))


def compressed(compression, data, room, app_limited, generations=16):
    compression.app_limited = app_limited
    contents = [compression.pack([(0, 0, data)], room) for _ in range(generations)]
    assert all(next(unpack_records(content))[2] == data for content in contents)
    return sum(map(is_compressed, contents))


@pytest.mark.parametrize(
    ("saving", "room", "app_limited", "count"),
    [
        (0.2, ROOM, False, 16),
        (0.8, JUMBO_ROOM, False, 16),
        (0.8, ROOM, True, 16),
        (0.2, ROOM, True, 2),
        (0.55, ROOM, True, 16),
        (0.55, JUMBO_ROOM, True, 2),
        (0.0, ROOM, False, 0),
    ],
)
def test_which_generations_are_compressed(saving, room, app_limited, count):
    assert compressed(Compression(True), shrinking_by(saving), room, app_limited) == count


def test_compression_resumes_when_the_content_or_the_limit_changes():
    compression = Compression(True)
    compressed(compression, shrinking_by(0.2), ROOM, True, 3)
    assert compressed(compression, shrinking_by(0.2), ROOM, False) == 16
    assert compressed(compression, shrinking_by(0.8), ROOM, True) == 9  # after seven that were not tried


def send(pacer, start, every, backlog=True, acknowledged=True):
    """For a second, use the whole budget at this interval. Returns the time at the end."""
    pacer.begin(1, start)
    for now in range(start, start + SECOND, every):
        if budget := pacer.budget(now):
            pacer.on_sent(1, pacer.sent_frames + 1, 1, budget)
            pacer.backlog = backlog
        if acknowledged:
            pacer.on_report(1, Repair(1, pacer.sent_frames, pacer.sent_frames, ()), now)
    return start + SECOND


@pytest.mark.parametrize(
    ("every", "backlog", "acknowledged", "app_limited"),
    [
        pytest.param(2 * MS, True, True, False, id="the rate is the limit"),
        pytest.param(20 * MS, True, True, True, id="the sender is late"),
        pytest.param(20 * MS, False, True, False, id="it has little to send"),
        pytest.param(20 * MS, True, False, False, id="the window is closed"),
    ],
)
def test_the_pacer_tells_whether_the_sender_is_the_limit(every, backlog, acknowledged, app_limited):
    pacer = NearPacer(PacerSettings(first_rate=RATE, most_rate=RATE))
    send(pacer, 0, every, backlog, acknowledged)
    assert pacer.app_limited is app_limited


def test_a_sender_is_not_the_limit_for_ever():
    pacer = NearPacer(PacerSettings(first_rate=RATE, most_rate=RATE))
    now = send(pacer, send(pacer, 0, 20 * MS), 2 * MS)
    assert not pacer.app_limited
    now = send(pacer, now, 20 * MS)
    assert pacer.app_limited
    pacer.backlog = False
    pacer.budget(now + 2 * SECOND)
    assert not pacer.app_limited


def test_neither_a_wait_for_the_link_nor_an_abandoned_backlog_counts_as_unused():
    pacer = NearPacer(PacerSettings(first_rate=RATE, most_rate=RATE))
    now = send(pacer, 0, 20 * MS)
    pacer.on_link_full()
    pacer.budget(now + 300 * MS)
    assert not pacer.app_limited
    pacer.budget(now + 60 * SECOND)
    assert not pacer.app_limited
