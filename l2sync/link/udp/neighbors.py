"""The neighbor table of a UDP link: which member is at which endpoint. No I/O, no clock; times are in ns.

An endpoint is validated when a fresh challenge that was sent to it comes back from it (as in RFC 9000, section 8.2).
Only a holder of the key can read a challenge. It states its own time and destination, so its sender keeps no state.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from random import Random

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.deadlines import earliest
from l2sync.base.time_units import MS, SECOND
from l2sync.frames.beacon import MAX_MEMBERS, NO_ECHO, Beacon, BeaconFlag, Challenge

from .candidates import Candidates
from .endpoint import Endpoint, is_portable

MAX_ENDPOINTS, MAX_ENDPOINTS_EACH = 1024, 4
_MAX_CALLERS = 64
FRESH = 5 * SECOND
"""An older echo proves nothing."""
SILENT = 1500 * MS
"""A neighbor that sends nothing for so long has missed a ping. It is called, and may move to another endpoint."""
EXPIRY = 35 * SECOND
"""An endpoint that was not validated for so long is dropped."""
_GONE = 5 * SECOND
"""After so long a silence, a neighbor is not named to others, and has no say in how frames are sent."""
_REVALIDATE = 10 * SECOND
_RETRY = 500 * MS
_GROUP_INTERVAL = 4 * SECOND
_ON_LINK_FOR = 4 * _GROUP_INTERVAL
_GATHER = 20 * MS
"""The delay of the calls that follow a new neighbor, so that they serve several."""
_TURNS = 5
"""Two replies validate both ends, and two exchange members. A host that replies from another address needs one more."""
_MAX_SEEN = 4096
_NEVER = -(1 << 62)


@dataclass(slots=True)
class Neighbor:
    """Another link. Frames go to ``endpoint``, from which a datagram, perhaps a forged one, came at ``heard_at``."""

    link_id: bytes
    endpoint: Endpoint
    is_visitor: bool
    heard_at: int
    call_at: int
    is_mutual: bool = False
    """Whether it has validated this link, too."""
    multicast_at: int = _NEVER
    """When it last replied to a call by multicast."""


class Neighbors:
    """Finds and validates neighbors. The owner sends the beacons in ``out``.

    A link id is a random, locally administered MAC address. Nodes take it for their peer's address, so they don't
    notice when its endpoint changes.
    """

    def __init__(self, rng: Random, is_visitor: bool = False) -> None:
        self.link_id = b"\x06" + rng.randbytes(5)
        self.candidates = Candidates()
        self.by_id: dict[bytes, Neighbor] = {}
        self.by_endpoint: dict[Endpoint, Neighbor] = {}
        """All validated endpoints. A host with several addresses may have several."""
        self.out: list[tuple[Beacon, Endpoint]] = []
        self.group: Endpoint | None = None
        self.to_all: tuple[Endpoint, ...] = ()
        """Where a frame for all members goes."""
        self.is_routed = False
        """Whether there is a member that multicast doesn't reach."""
        self.silent = 0
        """The number of silent neighbors."""
        self.deadline = _NEVER
        """When `handle_timer` has to be called."""
        self._rng, self._flags = rng, BeaconFlag.VISITOR if is_visitor else BeaconFlag.NONE
        self._validated: dict[Endpoint, int] = {}
        self._own = BoundedDict[Endpoint, None](MAX_ENDPOINTS)
        """The endpoints whose calls have come back to this link. They are still called: an address may move on."""
        self._callers = BoundedDict[Endpoint, int](_MAX_CALLERS)
        """When endpoints that are not validated were sent a reply."""
        self._seen = BoundedDict[tuple[Challenge, Challenge], None](_MAX_SEEN)
        self._group_at = self._group_since = self._timed_at = _NEVER

    def set_seeds(self, endpoints: Iterable[Endpoint], now: int) -> None:
        """Set the configured endpoints."""
        self.candidates.seeds, self.deadline = tuple(endpoints), now

    def set_group(self, group: Endpoint | None, now: int) -> None:
        """Set the multicast group; None if there is none."""
        if group != self.group:
            self.group = group
            self.deadline = self._group_at = self._group_since = now

    @property
    def members(self) -> list[Neighbor]:
        """The neighbors that are no visitors."""
        return [one for one in self.by_id.values() if not one.is_visitor]

    @property
    def is_complete(self) -> bool:
        """Whether there are members, all of them take this link's frames, and no call is unanswered."""
        members, unanswered = self.members, self.candidates.called - self._own.keys() - self.by_endpoint.keys()
        return bool(members) and all(one.is_mutual for one in members) and not unanswered

    @property
    def expected(self) -> frozenset[Endpoint]:
        """The endpoints from which a datagram may come. A flood from others must not crowd them out."""
        return frozenset((*self.by_endpoint, *self.candidates.called, *self._callers))

    def unanswered_seeds(self) -> list[Endpoint]:
        """The configured endpoints, if no member is known at all."""
        return [] if self.members else [one for one in self.candidates.seeds if one not in self._own]

    def receive(self, beacon: Beacon, source: Endpoint, now: int) -> None:
        """Handle an authentic beacon. A replayed one gets one reply of its own size at most."""
        challenge, echo = beacon.challenge, beacon.echo
        if challenge.link_id == self.link_id:
            if echo == NO_ECHO and self._is_fresh(challenge, now):
                self._own[challenge.destination] = None
            return
        if challenge.link_id[0] & 1 or (echo != NO_ECHO and not self._is_fresh(echo, now)):
            return
        known = self.by_endpoint.get(source)
        if known is not None and known.link_id != challenge.link_id:
            known = None
        # A copy from elsewhere must not hide the original.
        is_original = known is not None or echo.destination == source
        if (mark := (challenge, echo._replace(destination=source if is_original else b""))) in self._seen:
            return
        self._seen[mark] = None
        if echo.destination == source:
            known = self._validate(beacon, source, now)
        is_mutual = known is not None and echo != NO_ECHO and BeaconFlag.VALIDATED in beacon.flags
        if known is not None and is_mutual:
            self._confirm(known, beacon, now)
        is_done = is_mutual and echo.destination == self.group
        if beacon.turns and not is_done:
            if known is None:
                self._callers[source] = now
            turns = min(beacon.turns - 1, 1 if is_mutual else _TURNS)
            flags = self._flags | (BeaconFlag.VALIDATED if known else BeaconFlag.NONE)
            members = self._sample(challenge.link_id, now) if is_mutual else ()
            self.out.append((Beacon(flags, turns, Challenge(self.link_id, now, source), challenge, members), source))

    def _is_fresh(self, challenge: Challenge, now: int) -> bool:
        return challenge.link_id == self.link_id and 0 <= now - challenge.sent_at < FRESH

    def _validate(self, beacon: Beacon, source: Endpoint, now: int) -> Neighbor | None:
        link_id, before = beacon.challenge.link_id, self.by_endpoint.get(source)
        if before is not None and before.link_id != link_id:  # its agent has begun a new session
            self._drop(source)
        if source not in self.by_endpoint and len(self.by_endpoint) >= MAX_ENDPOINTS:
            return None
        neighbor = self.by_id.get(link_id)
        endpoints = [one for one, its in self.by_endpoint.items() if its is neighbor]
        if neighbor is None:
            neighbor = Neighbor(link_id, source, BeaconFlag.VISITOR in beacon.flags, now, now + _RETRY // 2)
            if not neighbor.is_visitor:
                self.candidates.remember(source)
                for other in self.members:  # those behind NAT have to call the new one
                    other.call_at = min(other.call_at, now + _GATHER)
            self.by_id[link_id] = neighbor
        else:
            # The oldest endpoint that works is preferred: a later one may be a stranger who passes beacons on.
            is_older = source in endpoints[: endpoints.index(neighbor.endpoint)]
            if is_older or (neighbor.endpoint != source and now - neighbor.heard_at > SILENT):
                self._move(neighbor, source)
            if source not in endpoints and len(endpoints) >= MAX_ENDPOINTS_EACH:
                if neighbor.endpoint != source:
                    return None
                self._drop(endpoints[-1])
        if source not in self.by_endpoint and not neighbor.is_visitor:
            self._group_at = min(self._group_at, now + _GATHER)
        if neighbor.endpoint == source:
            neighbor.heard_at = now
        self.by_endpoint[source], self._validated[source], self.deadline = neighbor, now, now
        return neighbor

    def _move(self, neighbor: Neighbor, endpoint: Endpoint) -> None:
        if not neighbor.is_visitor:
            self.candidates.forget(neighbor.endpoint)
            self.candidates.remember(endpoint)
        neighbor.endpoint = endpoint

    def _confirm(self, neighbor: Neighbor, beacon: Beacon, now: int) -> None:
        """Take a fresh reply of a neighbor that has validated this link."""
        neighbor.is_mutual, self.deadline = True, now
        if beacon.echo.destination == self.group:
            neighbor.multicast_at = now
        elif beacon.echo.destination == neighbor.endpoint and neighbor.call_at > now + _GATHER:
            neighbor.call_at = now + _REVALIDATE + self._rng.randrange(SECOND)
        heard = {self.link_id, *(one.link_id for one in self.by_id.values() if now - one.heard_at <= SILENT)}
        self.candidates.add_rumors((endpoint for link_id, endpoint in beacon.members if link_id not in heard), now)

    def _sample(self, receiver: bytes, now: int) -> tuple[tuple[bytes, Endpoint], ...]:
        live = [one for one in self.members if now - one.heard_at < _GONE and one.link_id != receiver]
        chosen = live if len(live) <= MAX_MEMBERS else self._rng.sample(live, MAX_MEMBERS)
        return tuple((one.link_id, one.endpoint) for one in chosen if is_portable(one.endpoint))

    def _drop(self, endpoint: Endpoint) -> None:
        neighbor = self.by_endpoint.pop(endpoint)
        del self._validated[endpoint]
        if neighbor.endpoint == endpoint:
            other = next((one for one, its in self.by_endpoint.items() if its is neighbor), None)
            if other is None:
                del self.by_id[neighbor.link_id]
            else:
                neighbor.endpoint = other

    def handle_timer(self, now: int) -> None:
        """Drop expired endpoints, make the calls that are due, and choose where frames for all go."""
        for endpoint in [one for one, at in self._validated.items() if now - at > EXPIRY]:
            self._drop(endpoint)
        for endpoint in [one for one, at in self._callers.items() if now - at > FRESH]:
            del self._callers[endpoint]
        if (stall := now - self._timed_at - 2 * _RETRY) > 0:  # what they have sent meanwhile is still unread
            for neighbor in self.by_id.values():
                neighbor.heard_at = min(neighbor.heard_at + stall, now)
        calls, self._timed_at = self.candidates.take_due(self.by_endpoint, now), now
        due = set[bytes]()
        for neighbor in self.by_id.values():
            is_missed = now - neighbor.heard_at > SILENT and neighbor.call_at > now + _RETRY and not neighbor.is_visitor
            if is_missed or neighbor.call_at <= now:
                due.add(neighbor.link_id)
                neighbor.call_at = now + _RETRY
        calls += [endpoint for endpoint, neighbor in self.by_endpoint.items() if neighbor.link_id in due]
        if self.group is not None and self._group_at <= now:
            calls.append(self.group)
            self._group_at = now + min(max(now - self._group_since, 5 * _GATHER), _GROUP_INTERVAL)
        self.out += [(Beacon(self._flags, _TURNS, Challenge(self.link_id, now, one)), one) for one in calls]
        self._plan(now)

    def _plan(self, now: int) -> None:
        members = self.members
        routed = [one for one in members if self.group is None or now - one.multicast_at > _ON_LINK_FOR]
        self.is_routed = any(now - one.heard_at < _GONE for one in routed)
        self.silent = sum(now - one.heard_at > SILENT for one in members)
        if self.group is not None and len(members) - len(routed) > 1:
            self.to_all = (self.group, *(one.endpoint for one in routed))
        else:
            self.to_all = tuple(one.endpoint for one in members)
        times = [self.candidates.next_deadline(), *(one.call_at for one in self.by_id.values())]
        self.deadline = earliest([*times, now + _RETRY, self._group_at if self.group else None]) or now
