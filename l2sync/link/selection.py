"""Chooses the links by which frames go, where a host has several to its cluster (decision 112).

The choice rests on pings, because every node sends them all the time, and by all of its links. Each ping of a peer is a
round: it has arrived by some links, and not by others. So a link that has gone silent for a peer shows after two
rounds, if another one still carries its pings. A peer that is silent everywhere changes nothing. Whether a link also
sends is found out by `EchoCheck`.

Links are named by their places in the configuration. Of links that are equally good, the first one is taken.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import combinations
from typing import NamedTuple

_ROUNDS = 8
"""The pings of a peer by which its links are compared."""
_HISTORY = (1 << _ROUNDS) - 1
_CHOICE_LASTS = 50_000_000
"""For so long (ns), the links for frames to all are not chosen anew."""
_LATELY = 0b11
"""A link works for a peer if it has carried one of its last two pings."""
_SLACK = 1
"""So many pings may a link have lost more than the best one, and still count as good."""
_MOST_ADDRESSES = 8
"""Of one peer on one link. Anybody can send a recorded ping from any address."""
SILENT = 5_000_000_000
"""After so long (ns) without any ping, a peer has no say. Its cluster takes it for offline earlier."""
NEW = 3_000_000_000
"""For so long (ns), a new peer is sent everything by all links, unless its pings show which ones it needs."""


class Way(NamedTuple):
    """How a peer is reached: by one of our links, at one of its addresses."""

    link: int
    address: bytes

    @property
    def scoped(self) -> bytes:
        """The address with the link as a seventh byte. A `MultiLink` sends a frame for it by this way only."""
        return self.address + bytes([self.link])


@dataclass(slots=True)
class _Peer:
    """What is known of one session. ``serials``: those of its last pings, the latest first."""

    at: int
    serials: list[int] = field(default_factory=list)
    ways: dict[Way, int] = field(default_factory=dict)
    """For each way the last rounds as a bit mask; bit 0 is the latest."""
    relayed_at: int = -SILENT
    """When another node last relayed a ping that was new here (ns)."""

    def good(self, suspects: frozenset[int]) -> list[Way]:
        """The ways that work, the best one first. Those by ``suspects`` count only if there are no others."""
        working = {way: rounds.bit_count() for way, rounds in self.ways.items() if rounds & _LATELY}
        working = {way: count for way, count in working.items() if way.link not in suspects} or working
        enough = max(working.values(), default=0) - _SLACK
        return sorted((way for way, count in working.items() if count >= enough), key=lambda way: way.link)


class LinkSelection:
    """Which links reach whom.

    It is told only of pings that are proven to come from members. Whoever records them, and sends them on another
    segment, can at most act as a cable between the two.
    """

    def __init__(self, links: int) -> None:
        self._links = frozenset(range(links))
        self._down: frozenset[int] = frozenset()
        self._suspects: frozenset[int] = frozenset()
        self._peers: dict[int, _Peer] = {}
        self._by_address: dict[bytes, set[int]] = {}
        """The sessions that were heard at an address."""
        self._expected: dict[int, int] = {}
        """The known sessions, each with the time when it became known (ns)."""
        self._chosen: tuple[int, ...] = ()
        self._chosen_at = -_CHOICE_LASTS

    def expect(self, sessions: Collection[int], now: int) -> None:
        """These sessions are known from now on, and no others."""
        self._expected = {session: self._expected.get(session, now) for session in sessions}
        for session in self._peers.keys() - self._expected.keys():
            self._forget(session)
        self._chosen_at = -_CHOICE_LASTS

    def set_down(self, links: Iterable[int]) -> None:
        """These links are down, and no others."""
        self._down = frozenset(links)
        self._chosen_at = -_CHOICE_LASTS

    def set_suspects(self, links: Iterable[int]) -> None:
        """Frames by these links may not arrive. A peer that is heard by no other link gets frames by all of them."""
        if (suspects := frozenset(links)) != self._suspects:
            self._suspects, self._chosen_at = suspects, -_CHOICE_LASTS

    def working_ways(self, now: int) -> dict[int, list[Way]]:
        """By session, the ways by which pings have lately arrived."""
        found = {
            session: [way for way, rounds in peer.ways.items() if rounds & _LATELY and way.link not in self._down]
            for session, peer in self._peers.items()
            if now - peer.at < SILENT
        }
        return {session: ways for session, ways in found.items() if ways}

    def heard(self, link: int, address: bytes, session: int, serial: int, now: int, relayed: bool = False) -> None:
        """A ping has arrived. ``relayed``: another node has sent it on, so it tells nothing of the peer's own links."""
        if session not in self._expected:
            return
        peer = self._peers.setdefault(session, _Peer(now))
        if relayed:
            if not peer.serials or serial > peer.serials[0]:
                peer.relayed_at = now
            return
        if not peer.serials or serial > peer.serials[0]:
            peer.at = now
            peer.serials = [serial, *peer.serials[: _ROUNDS - 1]]
            for way, rounds in list(peer.ways.items()):
                peer.ways[way] = rounds << 1 & _HISTORY
                if not peer.ways[way]:
                    self._drop(session, way)
        if serial in peer.serials:  # others are older than what we compare, or recordings
            way = Way(link, address)
            if way not in peer.ways and sum(one.link == link for one in peer.ways) >= _MOST_ADDRESSES:
                return
            peer.ways[way] = peer.ways.get(way, 0) | 1 << peer.serials.index(serial)
            self._by_address.setdefault(address, set()).add(session)

    def to_one(self, address: bytes) -> tuple[Way, ...]:
        """The ways by which a frame to this address is to go: one, unless none is known to work."""
        peers = [self._peers[session] for session in self._by_address.get(address, ())]
        other: Way | None = None
        avoided = self._down | self._suspects
        for peer in peers:  # a recording may have come from this address, too: so any way to the address itself wins
            ways = [way for way in peer.good(self._suspects) if way.link not in avoided]
            if len(peers) == 1:  # by a link of the frames to all, or a fault of that link would pass for storm control
                ways = [way for way in ways if way.link in self._chosen] or ways
            for way in ways:
                if way.address == address:
                    return (way,)
                other = other or way
        if other is not None:
            return (other,)
        suspect = [way for peer in peers for way in peer.good(self._suspects) if way.link not in self._down]
        return tuple({way.link: way for way in suspect}.values()) or tuple(Way(link, address) for link in self._up())

    def to_all(self, now: int) -> tuple[int, ...]:
        """The fewest links that reach all peers, as far as that is known."""
        if now - self._chosen_at >= _CHOICE_LASTS:
            self._chosen, self._chosen_at = self._choose(now), now
        return self._chosen

    def _up(self) -> tuple[int, ...]:
        """The links that may work. If all are down, that may be wrong of any."""
        return tuple(sorted(self._links - self._down or self._links))

    def _choose(self, now: int) -> tuple[int, ...]:
        up = self._up()
        wanted = set[frozenset[int]]()
        for session, since in self._expected.items():
            peer = self._peers.get(session)
            if peer is not None and peer.ways and now - peer.at < SILENT:
                reach = frozenset(way.link for way in peer.good(self._suspects)).intersection(up)
                wanted.update([frozenset([link]) for link in reach] if reach <= self._suspects else [reach])
            elif now - since < NEW or (peer is not None and now - peer.relayed_at < SILENT):
                return up  # it may hear us by any link: it is new, or we don't hear it
        wanted.discard(frozenset())
        few = (chosen for size in range(1, len(up)) for chosen in combinations(up, size))
        return next((chosen for chosen in few if wanted and all(reach.intersection(chosen) for reach in wanted)), up)

    def _forget(self, session: int) -> None:
        for way in list(self._peers[session].ways):
            self._drop(session, way)
        del self._peers[session]

    def _drop(self, session: int, way: Way) -> None:
        ways = self._peers[session].ways
        del ways[way]
        if all(other.address != way.address for other in ways):
            sessions = self._by_address[way.address]
            sessions.discard(session)
            if not sessions:
                del self._by_address[way.address]
