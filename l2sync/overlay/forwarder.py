"""The bridge of a segment: passes each frame of its segment to all others, and each of theirs to its own, once.

Three rules keep frames from going in circles, whatever the links are, and even if two hosts take themselves for the
bridge of one segment:

- What a bridge has put on a segment is marked, and no bridge takes it from there.
- Each crossing has a number, and each bridge takes each number once. Numbers that are too old to be remembered count as
  taken. So the memory is bounded, however fast frames come.
- The lock's token is part of the number. Earlier tokens count for nothing beside a later one that is heard, or that the
  coordinator has named. So a bridge may go on while the coordinator is away (decision 115).

A bridge believes another one in what concerns that one's own segment, and segments that it does not hear itself. Which
segment a link leads to, the driver says.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple, TypeAlias

from l2sync.base.held_lock import HeldLock
from l2sync.base.replay_window import ReplayWindow
from l2sync.base.time_units import SECOND

from .packets import EVERYWHERE, BadPacket, Crossing, Hearing, Hello, Reach, parse
from .places import Places
from .routes import Routes
from .sealed_frame import NOBODY, SHORTEST, ends, has_crossed, mark_crossed

HELLO_EVERY = SECOND
SILENT_AFTER = 3 * SECOND
"""A link without a packet for this long is not used."""
_NEWS_AT_ONCE, _NEWS_EVERY = 4, SECOND // 10
"""So many hellos with news are sent at once, and further news waits up to this time (ns)."""
_STRANGERS = 1000
"""The most frames a second of nodes without an id that cross, and the most at once. 200 nodes that join need fewer."""


class ToLink(NamedTuple):
    """A packet to send over a wide link."""

    link: int
    packet: bytes


class ToSegment(NamedTuple):
    """A frame to send on the segment. ``address``: the receiver's, if it goes to one alone."""

    frame: bytes
    reach: Reach
    address: bytes | None = None


Out: TypeAlias = ToLink | ToSegment


class Role(Enum):
    """What a host does for its segment."""

    BRIDGE = auto()
    STANDBY = auto()


@dataclass(slots=True)
class _Link:
    """A wide link: the segment of the host at its other end, and its token if that host is the bridge."""

    segment: int
    token: int = 0
    heard_at: int = -(1 << 60)


class Forwarder:
    """The forwarding of one host. All methods return what has to be sent, in order. Links are numbers of the driver."""

    def __init__(self, segment: int) -> None:
        self.segment = segment
        self.counters: Counter[str] = Counter()
        self._held: HeldLock | None = None
        self._replaced = False
        """Whether another host has got the lock since, as far as this one was told."""
        self._named: Mapping[int, int] = {}
        """The tokens of the bridges by segment, as the coordinator has told them last."""
        self._links: dict[int, _Link] = {}
        self._known: dict[int, Hearing] = {}
        self._routes: Routes | None = None
        self._taken: dict[int, tuple[int, ReplayWindow]] = {}
        """For each origin: its token, and the numbers that were taken under it."""
        self._number = 0
        """Of the last crossing. It never begins anew, because a token may be held a second time."""
        self._places = Places()
        self._strangers_until = 0
        """When the frames of strangers that have crossed are made up for (ns), at the rate that is allowed."""
        self._hello_at = 0
        self._news_until = 0
        """When the hellos with news are made up for (ns), at the rate that is allowed."""

    # --- the role ---------------------------------------------------------------------------------

    def role(self, now: int) -> Role:
        """What this host does now. A lock that can't be renewed is good until another host is known to have it."""
        if self._held is None or (self._replaced and now >= self._held.ends_at):
            return Role.STANDBY
        return Role.BRIDGE

    def hold(self, held: HeldLock | None, now: int) -> list[Out]:
        """This host has got the lock on its segment, or stands down. Renewals change the lock itself."""
        self._held, self._replaced = held, False
        return self._tell(now)

    def fence(self, tokens: Mapping[int, int]) -> None:
        """The coordinator has named the tokens of the bridges, by segment. 0: it knows none."""
        self._named = tokens
        if self._held is not None and tokens.get(self.segment, 0) not in (0, self._held.token):
            self._held = None

    # --- links ------------------------------------------------------------------------------------

    def connected(self, link: int, segment: int, now: int) -> list[Out]:
        """A link to a host of another segment is there. The driver has made sure of both."""
        self._links[link] = _Link(segment)
        return [ToLink(link, self._hello(now))]

    def closed(self, link: int, now: int) -> list[Out]:
        """A link has gone."""
        self._links.pop(link, None)
        return self._tell_news(now) if self._look(now) else []

    def _leads_to(self, segment: int, now: int) -> int | None:
        """The link to the bridge of a segment; None if there is none that works."""
        least = self._named.get(segment) or 1
        found = [
            (link.token, -number)
            for number, link in self._links.items()
            if link.segment == segment and link.token >= least and now - link.heard_at < SILENT_AFTER
        ]
        return -max(found)[1] if found else None

    def _look(self, now: int) -> bool:
        """Note which bridges this one hears. Returns whether that has changed."""
        if self.role(now) is not Role.BRIDGE:
            return False
        assert self._held is not None
        others = {link.segment for link in self._links.values()}
        hears = sum(1 << segment for segment in others if self._leads_to(segment, now) is not None)
        known = self._known.get(self.segment)
        if known is not None and (known.token, known.hears) == (self._held.token, hears):
            return False
        version = known.version + 1 if known is not None else 0
        self._known[self.segment], self._routes = Hearing(self.segment, self._held.token, version, hears), None
        return True

    def _learn(self, told: Iterable[Hearing]) -> bool:
        """Keep what is newer than what is known. Returns whether anything was."""
        new = [one for one in told if one.segment not in self._known or one.age > self._known[one.segment].age]
        self._known |= {one.segment: one for one in new}
        if new:
            self._routes = None
        return bool(new)

    def _hello(self, now: int) -> bytes:
        self._look(now)
        token = self._held.token if self._held is not None and self.role(now) is Role.BRIDGE else 0
        return Hello(self.segment, token, tuple(self._known.values())).pack()

    def _tell(self, now: int) -> list[Out]:
        self._hello_at = now + HELLO_EVERY
        hello = self._hello(now)
        return [ToLink(link, hello) for link in self._links]

    def _tell_news(self, now: int) -> list[Out]:
        """Each hello with news makes all others send one. Without a limit, N segments that start send some N⁴."""
        until = max(self._news_until, now - _NEWS_AT_ONCE * _NEWS_EVERY) + _NEWS_EVERY
        if until > now:
            self._hello_at = min(self._hello_at, until)
            return []
        self._news_until = until
        return self._tell(now)

    def handle_timer(self, now: int) -> list[Out]:
        """Keep the links alive."""
        return self._tell(now) if now >= self._hello_at else []

    def next_deadline(self) -> int:
        """When `handle_timer` has to be called next (ns)."""
        return self._hello_at

    # --- frames -----------------------------------------------------------------------------------

    def heard(self, frame: bytes, source: bytes, reach: Reach, now: int) -> list[Out]:
        """A frame has come on the segment. ``source``: the Ethernet address that it came from.

        A frame to this host's address alone is for a far node, or for one that was far before. If its place is in
        doubt, it goes everywhere. A sender that doubts an address sends to all, which no false header can lead astray.
        """
        if self.role(now) is not Role.BRIDGE or len(frame) < SHORTEST or has_crossed(frame):
            return []
        sender, receiver = ends(frame)
        if sender != NOBODY:
            self._places.heard(sender, source, now)
        elif not self._admits_stranger(now):
            return []
        if reach is not Reach.ONE or receiver == NOBODY:
            return self._cross(frame, Reach.GROUP if reach is Reach.GROUP else Reach.ALL, EVERYWHERE, now)
        place = self._places.of(receiver, now)
        if isinstance(place, bytes):
            return [ToSegment(mark_crossed(frame), Reach.ONE, place)]
        here = [ToSegment(mark_crossed(frame), Reach.ALL)] if self._places.doubted(receiver, now) else []
        return here + self._cross(frame, Reach.ONE, EVERYWHERE if place is None else place, now)

    def _admits_stranger(self, now: int) -> bool:
        """Whether a frame of a node without an id may cross.

        The agent drops all that is forged or repeated. But it can't tell a new node from the recording of an old one,
        and each such frame goes to all segments.
        """
        self._strangers_until = max(self._strangers_until, now - SECOND) + SECOND // _STRANGERS
        if self._strangers_until <= now:
            return True
        self._strangers_until -= SECOND // _STRANGERS
        self.counters["strangers_refused"] += 1
        return False

    def _cross(self, frame: bytes, reach: Reach, target: int, now: int) -> list[Out]:
        """Send a frame of this segment to others."""
        assert self._held is not None
        self._number += 1
        return self._send_on(Crossing(reach, self.segment, target, self._held.token, self._number, frame), now)

    def arrived(self, link: int, packet: bytes, now: int) -> list[Out]:
        """A packet has come over a wide link."""
        if link not in self._links:
            return []
        try:
            message = parse(packet)
        except BadPacket:
            self.counters["bad_packets"] += 1
            return []
        if isinstance(message, Hello):
            return self._greeted(link, message, now)
        if self.role(now) is not Role.BRIDGE or not self._take(message, link, now):
            return []
        sender, receiver = ends(message.frame)
        if sender != NOBODY:
            self._places.heard(sender, message.origin, now)
        out = self._send_on(message, now)
        if message.target in (EVERYWHERE, self.segment):
            place = self._places.of(receiver, now) if message.reach is Reach.ONE else None
            address = place if isinstance(place, bytes) else None
            reach = Reach.ALL if message.reach is Reach.ONE and address is None else message.reach
            out.append(ToSegment(mark_crossed(message.frame), reach, address))
        return out

    def _greeted(self, link: int, hello: Hello, now: int) -> list[Out]:
        end = self._links[link]
        if hello.segment != end.segment:
            self.counters["false_hellos"] += 1
            return []
        end.token, end.heard_at = hello.token, now
        if (held := self._held) is not None and now >= held.ends_at:
            self._replaced |= any(one.segment == self.segment and one.token > held.token for one in hello.known)
        known = self._known.get(end.segment)
        if known is not None and known.token > hello.token and self._leads_to(end.segment, now) == link:
            # That token was a lie, or one of another coordinator. Others would tell of it for ever.
            del self._known[end.segment]
            self._routes = None
        news = self._learn(
            one
            for one in hello.known
            if one.segment != self.segment
            and (one.token == hello.token if one.segment == end.segment else self._leads_to(one.segment, now) is None)
        )
        return self._tell_news(now) if self._look(now) or news else []

    def _take(self, crossing: Crossing, link: int, now: int) -> bool:
        """Whether this crossing has come by the right way, and is new here. From now on it is not."""
        known = self._known.get(crossing.origin)
        before = self._trees().before(crossing.origin, self.segment)
        if known is None or crossing.token != known.token or before is None or self._leads_to(before, now) != link:
            self.counters["astray"] += 1
            return False
        token, numbers = self._taken.get(crossing.origin, (-1, None))
        if numbers is None or token != crossing.token:
            numbers = ReplayWindow()
            self._taken[crossing.origin] = crossing.token, numbers
        if not numbers.admit(crossing.number):
            self.counters["repeated"] += 1
            return False
        return True

    def _trees(self) -> Routes:
        if self._routes is None:
            self._routes = Routes({segment: one.hears for segment, one in self._known.items()})
        return self._routes

    def _send_on(self, crossing: Crossing, now: int) -> list[Out]:
        target = None if crossing.target == EVERYWHERE else crossing.target
        after = self._trees().after(crossing.origin, self.segment, target)
        links = [self._leads_to(segment, now) for segment in after]
        packet = crossing.pack() if after else b""
        return [ToLink(link, packet) for link in links if link is not None]
