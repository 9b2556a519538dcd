"""Simulated segments that wide links join, with the interface of one `SimulatedSegment`.

Each segment has two bridges of its own, at ports where no node is. A quorum that never fails gives one of them the lock
on the segment.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from random import Random
from typing import Any

from l2sync.base.held_lock import HeldLock
from l2sync.base.time_units import SECOND
from l2sync.frames import cluster_tag, group_address
from l2sync.link.base import FrameTooLong, LinkDown
from l2sync.overlay import Forwarder, Reach, ToLink
from l2sync.overlay.forwarder import Out

from .simulated_segment import Delivery, Rules, SimulatedSegment

_LOCK_LASTS = 3 * SECOND
_MARGIN = SECOND // 2
"""How long after a holder's lock has ended for itself the quorum gives it to another."""
_MOST_WAITING = SECOND
"""A wide link drops what would wait longer than this (ns) before it is sent."""


@dataclass(frozen=True, slots=True)
class WideRules:
    """How wide links treat packets. Times are in ns, one way. A rate of 0 is unlimited, others are bits per second."""

    delay: int = 20_000_000
    jitter: int = 0
    loss: float = 0.0
    rate: int = 0


@dataclass(slots=True, eq=False)
class Bridge:
    """A host that may be the bridge of its segment. ``links``: the bridges at the other ends, by their numbers."""

    number: int
    segment: int
    port: int
    forwarder: Forwarder
    links: dict[int, Bridge]
    held: HeldLock | None = None
    alive: bool = True
    wakes_at: int | None = None


class JoinedSegments:
    """All segments, and the bridges between them. Ports are numbered through all segments."""

    def __init__(self, rng: Random, rules: Rules, wide: WideRules, places: Sequence[int]) -> None:
        """``places``: for each port, in the order in which they will be added, the number of its segment."""
        self.wide = wide
        self.links: dict[tuple[int, int], WideRules] = {}
        """The rules from one segment to another, where they differ from ``wide``."""
        self.segments = [SimulatedSegment(Random(rng.getrandbits(32)), rules) for _ in range(max(places) + 1)]
        self.counters: Counter[str] = Counter()
        """For the wide links: packets that were sent, lost or dropped, and bytes."""
        self.bytes_between: Counter[tuple[int, int]] = Counter()
        """Bytes that were sent from each segment to each other one."""
        self.cut_links: set[frozenset[int]] = set()
        """The pairs of segments between which nothing gets through."""
        self._rng = rng
        self._places = places
        self._ports: list[tuple[int, int]] = []
        self._numbers: dict[tuple[int, int], int] = {}
        self._group = group_address(cluster_tag("sim"))
        self._events: list[tuple[int, int, Callable[[int], None]]] = []
        self._watched: dict[int, int] = {}
        """For each segment with frames on their way: the time of its next event (ns)."""
        self._delivered: list[Delivery] = []
        self._order = 0
        self._token = 0
        self._free_at: dict[int, int] = {}
        self._busy_until: Counter[tuple[int, int]] = Counter()
        self.bridges = [self._add_bridge(number) for number in range(2 * len(self.segments))]
        for one, other in combinations(self.bridges, 2):
            if one.segment != other.segment:
                self._join(one, other)
        self._schedule(0, self._elect)

    def _add_bridge(self, number: int) -> Bridge:
        segment = number // 2
        port = self.segments[segment].add_port()
        bridge = Bridge(number, segment, port, Forwarder(segment), {})
        self.segments[segment].devices[port] = partial(self._hears, bridge)
        return bridge

    def _join(self, one: Bridge, other: Bridge) -> None:
        for here, there in ((one, other), (other, one)):
            here.links[there.number] = there
            self._do(here, here.forwarder.connected(there.number, there.segment, 0), 0)

    # --- what a segment has, too ------------------------------------------------------------------

    @property
    def rules(self) -> Rules:
        """The rules of all segments."""
        return self.segments[0].rules

    @property
    def drop_when(self) -> Callable[[int, int, bytes], bool] | None:
        """As in `SimulatedSegment`. Frames of bridges are not asked about."""
        return self.segments[0].drop_when

    @drop_when.setter
    def drop_when(self, decide: Callable[[int, int, bytes], bool] | None) -> None:
        def here(segment: int, source: int, port: int, payload: bytes) -> bool:
            number = self._numbers.get((segment, source))
            receiver = self._numbers.get((segment, port), -1)
            return decide is not None and number is not None and decide(number, receiver, payload)

        for number, segment in enumerate(self.segments):
            segment.drop_when = None if decide is None else partial(here, number)

    def add_port(self) -> int:
        """Add the next port, on the segment that was named for it."""
        number = len(self._ports)
        place = self._places[number], self.segments[self._places[number]].add_port()
        self._ports.append(place)
        self._numbers[place] = number
        return number

    def mac(self, port: int) -> bytes:
        """The port's Ethernet address."""
        segment, local = self._ports[port]
        return self.segments[segment].mac(local)

    def set_rules(self, **changes: Any) -> None:
        """Change some rules of all segments."""
        for segment in self.segments:
            segment.set_rules(**changes)

    def _by_segment(self, ports: Iterable[int]) -> dict[int, list[int]]:
        found: dict[int, list[int]] = {number: [] for number in range(len(self.segments))}
        for port in ports:
            segment, local = self._ports[port]
            found[segment].append(local)
        return found

    def cut(self, sources: Iterable[int], receivers: Iterable[int]) -> None:
        """Drop frames from some ports to others on the same segment."""
        heard = self._by_segment(receivers)
        for segment, ports in self._by_segment(sources).items():
            self.segments[segment].cut(ports, heard[segment])

    def partition(self, ports: Iterable[int]) -> None:
        """Cut these ports off from all others, and from the bridges."""
        for segment, some in self._by_segment(ports).items():
            self.segments[segment].partition(some)

    def heal(self) -> None:
        """End all cuts, start all bridges, and mend all wide links."""
        self.cut_links.clear()
        for segment in self.segments:
            segment.heal()
        for bridge in self.bridges:
            bridge.alive = True

    def transmit(self, port: int, payload: bytes, address: bytes | None, now: int) -> bool:
        """Send a payload. Returns False if the queue is full."""
        segment, local = self._ports[port]
        return self._transmit(segment, local, payload, address, now)

    def _transmit(self, segment: int, port: int, payload: bytes, address: bytes | None, now: int) -> bool:
        taken = self.segments[segment].transmit(port, payload, address, now)
        self._watch(segment)
        return taken

    def _watch(self, segment: int) -> None:
        """Make an event of what a segment does next. So the cost of a step does not grow with the segments."""
        due = self.segments[segment].next_time()
        if due is not None and due < self._watched.get(segment, due + 1):
            self._watched[segment] = due
            self._schedule(due, partial(self._switch, segment))

    def _switch(self, segment: int, now: int) -> None:
        if self._watched.get(segment) == now:
            for when, port, payload, source in self.segments[segment].deliver(now):
                self._delivered.append((when, self._numbers[segment, port], payload, source))
            del self._watched[segment]
            self._watch(segment)

    def next_time(self) -> int | None:
        """The time of the next event (ns)."""
        return self._events[0][0]

    def deliver(self, until: int) -> list[Delivery]:
        """Return the frames that arrive up to this time (ns), and let the bridges do their work."""
        while self._events[0][0] <= until:
            now, _, action = heapq.heappop(self._events)
            action(now)
        delivered, self._delivered = self._delivered, []
        return delivered

    # --- bridges ----------------------------------------------------------------------------------

    def kill(self, segment: int) -> None:
        """End the bridge of a segment without warning, until `heal`. Its stand-by takes over."""
        for bridge in self.bridges:
            if bridge.segment == segment and bridge.held is not None:
                bridge.alive, bridge.held = False, None

    def _elect(self, now: int) -> None:
        """Renew locks, and give those that have ended to whoever is there."""
        for segment in range(len(self.segments)):
            there = [bridge for bridge in self.bridges if bridge.segment == segment and bridge.alive]
            holder = next((bridge for bridge in there if bridge.held is not None), None)
            if holder is not None and holder.held is not None:
                holder.held.renewed(now)
                self._free_at[segment] = now + _LOCK_LASTS + _MARGIN
            elif there and now >= self._free_at.get(segment, 0):
                self._token += 1
                there[0].held = HeldLock(self._token, _LOCK_LASTS, now)
                self._free_at[segment] = now + _LOCK_LASTS + _MARGIN
                there[0].forwarder = self._begin_anew(there[0], now)
                self._do(there[0], there[0].forwarder.hold(there[0].held, now), now)
        self._schedule(now + _LOCK_LASTS // 3, self._elect)

    def _begin_anew(self, bridge: Bridge, now: int) -> Forwarder:
        """A gate that was away knows nothing."""
        forwarder = Forwarder(bridge.segment)
        for link, other in bridge.links.items():
            self._do(bridge, forwarder.connected(link, other.segment, now), now)
        return forwarder

    def _wake(self, bridge: Bridge, when: int) -> None:
        if bridge.wakes_at is None or when < bridge.wakes_at:
            bridge.wakes_at = when
            self._schedule(when, partial(self._tick, bridge))

    def _tick(self, bridge: Bridge, now: int) -> None:
        if bridge.wakes_at != now:
            return
        bridge.wakes_at = None
        if bridge.alive:
            self._do(bridge, bridge.forwarder.handle_timer(now), now)
        else:
            self._wake(bridge, now + SECOND // 10)

    def _hears(self, bridge: Bridge, when: int, payload: bytes, source: bytes, address: bytes | None) -> None:
        if bridge.alive:
            reach = Reach.ALL if address is None else Reach.GROUP if address[0] & 1 else Reach.ONE
            self._do(bridge, bridge.forwarder.heard(payload, source, reach, when), when)

    def _do(self, bridge: Bridge, out: list[Out], now: int) -> None:
        self._wake(bridge, max(now, bridge.forwarder.next_deadline()))
        for one in out:
            if isinstance(one, ToLink):
                self._send(bridge, bridge.links[one.link], one.packet, now)
                continue
            address = self._group if one.reach is Reach.GROUP else one.address
            try:
                if not self._transmit(bridge.segment, bridge.port, one.frame, address, now):
                    self.counters["refused"] += 1
            except FrameTooLong, LinkDown:
                self.counters["too_long"] += 1

    def _send(self, here: Bridge, there: Bridge, packet: bytes, now: int) -> None:
        """Send a packet over a wide link. All bridges of two segments share its rate."""
        way = here.segment, there.segment
        rules = self.links.get(way, self.wide)
        begin = max(now, self._busy_until[way])
        self.counters["sent"] += 1
        if frozenset(way) in self.cut_links or begin - now > _MOST_WAITING or self._rng.random() < rules.loss:
            self.counters["dropped"] += 1
            return
        self.bytes_between[way] += len(packet)
        self._busy_until[way] = begin + (len(packet) * 8 * SECOND // rules.rate if rules.rate else 0)
        late = self._rng.randrange(rules.jitter + 1) if rules.jitter else 0
        arrival = self._busy_until[way] + rules.delay + late
        self._schedule(arrival, partial(self._arrives, there, here.number, packet))

    def _arrives(self, bridge: Bridge, link: int, packet: bytes, now: int) -> None:
        if bridge.alive:
            self._do(bridge, bridge.forwarder.arrived(link, packet, now), now)

    def _schedule(self, when: int, action: Callable[[int], None]) -> None:
        self._order += 1
        heapq.heappush(self._events, (when, self._order, action))
