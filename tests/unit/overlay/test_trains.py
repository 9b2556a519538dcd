"""Frames come out of a train as they went in."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.frames import NOID, Keyring, Kind
from l2sync.overlay.sealed_frame import SHORTEST, mark_crossed
from l2sync.overlay.trains import LONGEST_TRAIN, couple, uncouple

KEYRING = Keyring("test", {1: bytes(32)}, 1, lambda: bytes(32))


def burst(kind: Kind, sizes: list[int]) -> list[bytes]:
    return KEYRING.seal_run(kind, 1, NOID, 1, 0, [bytes(size) for size in sizes])


@pytest.mark.system
@given(st.lists(st.tuples(st.sampled_from([Kind.DATA, Kind.PING]), st.lists(st.integers(0, 9000), min_size=1))))
def test_any_frames_come_out_in_their_order_with_the_mark_of_their_train(bursts: list[tuple[Kind, list[int]]]) -> None:
    frames = [frame for one in bursts for frame in burst(*one)]
    found = [one for train in couple(frames) for one in uncouple(mark_crossed(train))]
    assert found == [mark_crossed(one) for one in frames]


def test_content_travels_in_few_trains_and_other_frames_alone() -> None:
    trains = list(couple(burst(Kind.DATA, [1449] * 64)))
    assert len(trains) == 4 and max(map(len, trains)) <= LONGEST_TRAIN
    assert sum(map(len, trains)) == 64 * 1500 - 60 * 27
    pings = burst(Kind.PING, [10] * 3)
    assert list(couple(pings)) == pings


@given(st.binary(max_size=200), st.integers(0, 200))
def test_nonsense_gives_nothing_that_is_too_short_for_a_frame(noise: bytes, zeros: int) -> None:
    assert all(len(one) >= SHORTEST for one in uncouple(bytes(zeros) + noise))
