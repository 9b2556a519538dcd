"""Bridges tell each other their news soon, but many that start at once cause no storm."""

from __future__ import annotations

from l2sync.base.held_lock import HeldLock
from l2sync.overlay import Forwarder, ToLink
from l2sync.overlay.packets import Hearing, Hello, parse

from .net import MS, SECOND


def test_much_news_at_once_is_told_together() -> None:
    forwarder, others = Forwarder(0), range(1, 50)
    for segment in others:
        forwarder.connected(segment, segment, SECOND)
    forwarder.hold(HeldLock(1, 60 * SECOND, SECOND), SECOND)
    answers = [forwarder.arrived(one, Hello(one, 1, (Hearing(one, 1, 0, 1),)).pack(), SECOND) for one in others]
    assert answers[0]
    assert sum(map(bool, answers)) <= 4
    assert forwarder.next_deadline() <= SECOND + 100 * MS
    sent = forwarder.handle_timer(forwarder.next_deadline())[0]
    assert isinstance(sent, ToLink) and isinstance(hello := parse(sent.packet), Hello)
    assert len(hello.known) == 50
