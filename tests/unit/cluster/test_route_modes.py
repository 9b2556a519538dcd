"""What trials say of the ways, as a pure judgement."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.cluster.base.route_modes import FanOut, PathProbe, ProbeResult, choose, judge, suspect
from l2sync.frames import Tally

COUNT = 24


def verdict(*arrived: tuple[int, int, int], sampled: int = 4, count: int = COUNT) -> ProbeResult:
    """Of peers that got so many by unicast, broadcast and multicast; only the first few were sent unicast."""
    sessions = frozenset(range(len(arrived)))
    trial = PathProbe(1, count, frozenset(range(min(sampled, len(arrived)))), sessions, [], 0)
    for session, (unicast, broadcast, multicast) in enumerate(arrived):
        trial.answers[session] = Tally(1, 0, 1400, unicast if session < sampled else 0, broadcast, multicast)
    return judge(trial)


@pytest.mark.parametrize(
    ("arrived", "taken"),
    [
        ([(24, 24, 24)] * 3, FanOut.BROADCAST),
        ([(24, 2, 24)] * 3, FanOut.MULTICAST),
        ([(24, 2, 0)] * 3, FanOut.CHAIN),
        ([(24, 24, 0), (24, 24, 24)], FanOut.BROADCAST),
        ([(24, 2, 24), (24, 24, 2)], FanOut.CHAIN),
        ([(14, 15, 13)] * 5, FanOut.BROADCAST),
        ([(3, 2, 3)] * 5, FanOut.BROADCAST),
        ([], FanOut.BROADCAST),
    ],
    ids=str,
)
def test_the_first_way_that_works_for_all_is_taken(arrived: list[tuple[int, int, int]], taken: FanOut) -> None:
    assert choose(verdict(*arrived), FanOut.BROADCAST, FanOut.BROADCAST) is taken


@pytest.mark.parametrize("arrived", [(7, 6, 2), (8, 6, 3), (8, 3, 8), (5, 1, 4)], ids=str)
def test_a_difference_that_random_loss_explains_decides_nothing(arrived: tuple[int, int, int]) -> None:
    found = verdict(arrived, count=8)
    assert not any(found.unreachable.values())
    assert all(choose(found, FanOut.BROADCAST, now) is now for now in FanOut)


def test_a_short_probe_finds_a_mode_that_is_blocked() -> None:
    assert choose(verdict((8, 0, 7), count=8), FanOut.BROADCAST, FanOut.BROADCAST) is FanOut.MULTICAST


def test_the_way_configured_comes_first() -> None:
    assert choose(verdict((24, 24, 24)), FanOut.MULTICAST, FanOut.CHAIN) is FanOut.MULTICAST
    assert choose(verdict((24, 24, 1)), FanOut.MULTICAST, FanOut.MULTICAST) is FanOut.BROADCAST


def test_one_of_many_that_hears_nothing_does_not_decide_for_all() -> None:
    found = verdict(*[(24, 24, 24)] * 30, (0, 2, 24))
    assert FanOut.BROADCAST in found.works and found.unreachable[FanOut.BROADCAST] == (30,)


@given(st.lists(st.tuples(*[st.integers(0, COUNT)] * 3), max_size=12))
def test_a_way_is_left_only_for_one_that_brought_more_to_somebody(arrived: list[tuple[int, int, int]]) -> None:
    found = verdict(*arrived, sampled=12)
    taken = choose(found, FanOut.BROADCAST, FanOut.BROADCAST)
    if taken is FanOut.MULTICAST:
        assert any(multicast > broadcast for _, broadcast, multicast in arrived)
    elif taken is FanOut.CHAIN:
        assert any(unicast > 0 for unicast, _, _ in arrived)
        assert not {FanOut.BROADCAST, FanOut.MULTICAST} & found.works


def test_suspicions_say_what_an_administrator_can_look_for() -> None:
    stormy = verdict(*[(24, 2, 24)] * 3)
    names = ["web1", "web2", "web3"]
    told = suspect(FanOut.BROADCAST, stormy, names, 64_000)
    assert told == "broadcast is throttled on this segment to about 64 kbit/s: check the switch's storm control"
    silent = verdict(*[(24, 24, 0)] * 3)
    told = suspect(FanOut.MULTICAST, silent, names, None)
    assert told == "no multicast gets through on this segment: does a switch filter it?"
    one = verdict((24, 24, 0), (24, 24, 24), (24, 24, 24))
    told = suspect(FanOut.MULTICAST, one, ["web1"], None)
    assert told == "few multicast frames reach web1: does a network card or a switch port filter them?"
    assert suspect(FanOut.BROADCAST, one, [], None) is None
