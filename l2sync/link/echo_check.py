"""Finds links that receive, but whose frames arrive nowhere, as with a card whose transmit ring hangs.

Pings that arrive say nothing of that. So in each round one peer is asked for an echo by every link that it is heard by.
The same peer answers for all of them: if it is only busy, no link looks worse than another.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from .selection import LinkSelection, Way

_EVERY, _EVERY_IN_DOUBT = 1_500_000_000, 500_000_000
"""The shortest time between two rounds (ns). Each round wakes a peer."""
_SUSPECT_AFTER = 2
"""After so many rounds in a row without an echo, a link is avoided."""
_MUTE_AFTER = 6
"""After so many in which another link has brought one, it is reported. If the peer's card has stopped sending, its
pings are missed before that, and it is not asked by this link any more."""
_COPIES = 3
"""A link that has missed an echo is asked so many times at once, so that random loss does not condemn it."""

AskForEcho = Callable[[int, Sequence[bytes], Callable[[], None]], bool]
"""Sends a session a request at each address, and calls back at the first echo. Returns False if it is not online."""


class EchoCheck:
    """Tells ``selection`` which links to avoid. Any echo, also a late one, clears its link."""

    def __init__(self, selection: LinkSelection) -> None:
        self._selection = selection
        self._missed = Counter[int]()
        """By link, the rounds in a row without an echo."""
        self._missed_alone = Counter[int]()
        """Those of them in which another link has brought one."""
        self._asked, self._echoed = set[int](), set[int]()
        self._round_at = -_EVERY
        self._turn = 0

    def is_mute(self, link: int) -> bool:
        """Whether peers that answer by other links have long got nothing by this one."""
        return self._missed_alone[link] >= _MUTE_AFTER

    def clear(self, link: int) -> None:
        """Forget what a link has missed."""
        del self._missed[link], self._missed_alone[link]
        self._avoid_suspects()

    def handle_timer(self, now: int, ask: AskForEcho) -> None:
        """Judge the last round and begin the next, if that is due."""
        if now - self._round_at < _EVERY_IN_DOUBT:
            return
        missing = self._asked - self._echoed
        if now - self._round_at < _EVERY and all(self._missed[link] >= 2 * _MUTE_AFTER for link in missing):
            return
        self._missed.update(missing)
        if self._echoed:
            self._missed_alone.update(missing)
        self._avoid_suspects()
        self._round_at, self._asked, self._echoed = now, set(), set()
        self._turn += 1
        peers = self._worth_asking(now)
        # If none is online, that counts as no echo: our part of the handshake may be what gets lost.
        for step in range(len(peers)):
            if self._ask(*peers[(self._turn + step) % len(peers)], ask):
                break

    def _worth_asking(self, now: int) -> list[tuple[int, list[Way]]]:
        """The peers that are heard by several links, and those that alone can clear a link."""
        heard = self._selection.working_ways(now)
        shared = {session: ways for session, ways in heard.items() if len({way.link for way in ways}) > 1}
        left = self._missed.keys() - {way.link for ways in shared.values() for way in ways}
        return [*shared.items(), *((session, ways) for session, ways in heard.items() if ways[0].link in left)]

    def _ask(self, session: int, ways: list[Way], ask: AskForEcho) -> bool:
        self._asked = {way.link for way in ways}
        # The preferred link comes last, because a peer sends to the address that it has last heard from.
        for link in sorted(self._asked, reverse=True):
            addresses = [way.scoped for way in ways if way.link == link] * (_COPIES if self._missed[link] else 1)
            if not ask(session, addresses, partial(self._echo, link)):
                return False
        return True

    def _echo(self, link: int) -> None:
        self._echoed.add(link)
        self.clear(link)

    def _avoid_suspects(self) -> None:
        self._selection.set_suspects(link for link, rounds in self._missed.items() if rounds >= _SUSPECT_AFTER)
