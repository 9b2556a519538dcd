"""By which links frames go, for random peers and losses."""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.link.selection import NEW, SILENT, LinkSelection, Way

SECOND = 1_000_000_000
LINKS = 3


def address(session: int, port: int = 0) -> bytes:
    return bytes([2, 0, 0, 0, port, session])


def ping(selection: LinkSelection, reach: dict[int, set[int]], rounds: range) -> int:
    """Every session pings by the links in ``reach``. Returns the time after the last round."""
    for number in rounds:
        for session, links in reach.items():
            for link in links:
                selection.heard(link, address(session), session, number, number * SECOND)
    return rounds[-1] * SECOND + 1


def after(reach: dict[int, set[int]], rounds: int = 10) -> tuple[LinkSelection, int]:
    selection = LinkSelection(LINKS)
    selection.expect(reach.keys(), 0)
    return selection, ping(selection, reach, range(1, rounds + 1))


reaches = st.dictionaries(st.integers(1, 9), st.sets(st.integers(0, LINKS - 1), min_size=1), min_size=1, max_size=6)


@given(reaches)
def test_frames_to_all_reach_all_by_the_fewest_links(reach: dict[int, set[int]]) -> None:
    selection, now = after(reach)
    chosen = set(selection.to_all(now))
    assert all(links & chosen for links in reach.values())
    for fewer in combinations(range(LINKS), len(chosen) - 1):
        assert not all(links & set(fewer) for links in reach.values())


@given(reaches, st.integers(0, LINKS - 1))
def test_whoever_is_heard_by_another_link_is_reached_after_one_has_gone_silent(
    reach: dict[int, set[int]], silent: int
) -> None:
    selection, _ = after(reach)
    # When a link carries no more pings
    left = {session: links - {silent} for session, links in reach.items()}
    now = ping(selection, left, range(11, 14))
    # Then everybody gets frames by another one
    chosen = set(selection.to_all(now))
    for session, links in left.items():
        if links:
            assert links & chosen
            [way] = selection.to_one(address(session))
            assert way.link in links


@given(reaches, st.sets(st.integers(0, LINKS - 1), max_size=LINKS - 1))
def test_a_link_that_is_down_gets_nothing(reach: dict[int, set[int]], down: set[int]) -> None:
    selection, now = after(reach)
    selection.set_down(down)
    assert not down.intersection(selection.to_all(now))
    assert selection.to_all(now)
    for session in reach:
        assert not down.intersection(way.link for way in selection.to_one(address(session)))
        assert selection.to_one(address(session))


def test_a_new_peer_gets_everything_by_all_links_until_its_pings_show_the_way() -> None:
    selection, now = after({1: {0}})
    assert selection.to_all(now) == (0,)
    selection.expect([1, 2], now)
    assert selection.to_all(now) == (0, 1, 2)
    selection.heard(1, address(2), 2, 5, now)
    assert selection.to_all(now + SECOND) == (0, 1)


def test_a_peer_that_never_says_anything_does_not_count_for_long() -> None:
    selection, now = after({1: {0}})
    selection.expect([1, 2], now)
    ping(selection, {1: {0}}, range(11, 15))
    assert selection.to_all(now + NEW + SECOND) == (0,)


def test_a_peer_that_only_a_relay_hears_may_hear_us_by_any_link() -> None:
    selection, now = after({1: {0}})
    selection.expect([1, 2], 0)
    selection.heard(0, address(1), 2, 5, now, relayed=True)
    assert selection.to_all(now + SECOND) == (0, 1, 2)


def test_a_peer_that_is_heard_at_another_address_gets_its_frames_there() -> None:
    # Given a peer with two interfaces on one segment
    selection = LinkSelection(1)
    selection.expect([1], 0)
    for number in range(1, 6):
        selection.heard(0, address(1, 0), 1, number, number)
        selection.heard(0, address(1, 1), 1, number, number)
    assert selection.to_one(address(1, 0)) == (Way(0, address(1, 0)),)
    # When only one of them is heard
    for number in range(6, 9):
        selection.heard(0, address(1, 1), 1, number, number)
    # Then frames for the other one go there as well
    assert selection.to_one(address(1, 0)) == (Way(0, address(1, 1)),)


def test_an_unknown_address_is_looked_for_by_all_links() -> None:
    selection, _ = after({1: {0}})
    assert {way.link for way in selection.to_one(address(7))} == {0, 1, 2}


def test_single_losses_change_nothing() -> None:
    selection, _ = after({1: {0, 1}})
    ping(selection, {1: {1}}, range(11, 12))
    now = ping(selection, {1: {0, 1}}, range(12, 13))
    assert selection.to_all(now) == (0,)


@pytest.mark.parametrize("late", [0, -5])
def test_a_recording_on_another_link_changes_nothing(late: int) -> None:
    selection, _ = after({1: {0}}, rounds=20)
    # When pings that are no longer compared come by another link
    for number in range(1, 12 + late):
        selection.heard(2, address(1, 9), 1, number, 20 * SECOND)
    # Then it gets no frames
    assert selection.to_all(20 * SECOND + SILENT // 2) == (0,)
    assert selection.to_one(address(1)) == (Way(0, address(1)),)


def test_what_a_peer_leaves_behind_goes_with_it() -> None:
    selection, now = after({1: {0}, 2: {1}})
    selection.expect([1], now)
    assert selection.to_all(now) == (0,)
    assert {way.link for way in selection.to_one(address(2))} == {0, 1, 2}


def test_a_recording_under_the_address_of_another_peer_draws_no_frames_away() -> None:
    selection, now = after({1: {0}, 2: {0}})
    selection.heard(0, address(2), 1, 10, now)
    selection.heard(0, address(1), 2, 10, now)
    assert [selection.to_one(address(peer)) for peer in (1, 2)] == [(Way(0, address(peer)),) for peer in (1, 2)]


def test_a_recording_from_invented_addresses_fills_no_table() -> None:
    selection, now = after({1: {0}})
    invented = [number.to_bytes(6) for number in range(200)]
    for source in invented:
        selection.heard(0, source, 1, 10, now)
    assert sum(len(selection.to_one(source)) == 1 for source in invented) < 8
    assert selection.to_one(address(1)) == (Way(0, address(1)),)


def test_frames_to_one_take_the_link_of_frames_to_all() -> None:
    # Given a peer on two segments, with an address on each
    selection = LinkSelection(2)
    selection.expect([1], 0)
    for link in (0, 1):
        selection.heard(link, address(1, link), 1, 1, SECOND)
    # Then a comparison of unicast with broadcast is not one of two cards
    assert selection.to_all(SECOND) == (0,)
    assert selection.to_one(address(1, 1)) == (Way(0, address(1, 0)),)
