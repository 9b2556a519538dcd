"""Whose pointers a node takes after it has deferred those of one peer."""

from __future__ import annotations

from types import SimpleNamespace

from l2sync.node.order.caught_up import CaughtUp

SENDER, OTHER = (SimpleNamespace(session=session, broadcast_in=None) for session in (1, 2))
NOW = 100


def after_a_deferral(relays_until):
    state = CaughtUp()
    for peer in (SENDER, OTHER):
        state.reached(peer, relays_until=relays_until)
    state.defer(SENDER, 7, NOW)
    assert not state.with_peer(SENDER)
    return state


def test_equal_digests_no_longer_count_for_any_peer():
    state = after_a_deferral(0)
    assert not state.with_peer(OTHER) and state.deferred == {SENDER.session: 7}


def test_a_peer_that_still_relays_may_send_pointers():
    state = after_a_deferral(NOW + 1)
    assert state.with_peer(OTHER) and state.deferred == {SENDER.session: 7}


def test_an_expired_comparison_is_repeated_at_once():
    state = after_a_deferral(NOW)
    assert not state.with_peer(OTHER) and state.deferred == {SENDER.session: 7, OTHER.session: 0}
