"""A simulated Ethernet segment in simulated time. Its behaviour depends only on its seed, its rules and the calls.

The caller owns the clock. It sends frames with `transmit`, asks with `next_time` when something happens, and gets the
frames that have arrived by then from `deliver`. The segment is a full-duplex switch. A frame occupies its sender's
port, crosses the switch, and occupies each receiver's port. There it is dropped if the queue is full.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from l2sync.link.base import MINIMUM_PAYLOAD, FrameTooLong, LinkDown, LinkStatistics, Received
from l2sync.link.ethernet.bpf import Port, Sieve, accepts

WIRE_OVERHEAD = 38
"""The bytes that a frame takes on the wire besides its payload: preamble 8, header 14, checksum 4, gap 12."""

Delivery = tuple[int, int, bytes, bytes]
"""The time of arrival (ns), the port's number, the payload and the source address."""


@dataclass(frozen=True, slots=True)
class Rules:
    """How a segment treats frames. Probabilities are for each receiver. Times are in ns. A rate of 0 is unlimited."""

    loss: float = 0.0
    duplication: float = 0.0
    delay: int = 20_000
    jitter: int = 0
    """The most that is added to the delay. The addition is random, so frames may be reordered."""
    rate: int = 0
    """The rate of each port in each direction (bits per second)."""
    send_queue: int = 512 << 10
    """The most bytes that wait at the sender. If there are more, `transmit` refuses the frame."""
    port_queue: int = 256 << 10
    """The most bytes that wait in the switch for one receiver. Further frames are dropped."""
    mtu: int = 1500
    broadcast_limit: int | None = None
    """The broadcast frames per second that the switch forwards, from all ports together. 0: none. None: all."""
    multicast_limit: int | None = None
    """The same for multicast frames."""
    group_burst: int | None = None
    """The frames that pass these two limits at once. None: those of 1/20 s, but at least five."""
    pad: bool = True
    """Whether short payloads arrive padded, as from a real interface."""


@dataclass(slots=True)
class _Port:
    mac: bytes
    rate: int | None = None  # None: the segment's rule
    loss: float | None = None
    down: bool = False
    outages: int = 0
    sending_until: int = 0
    receiving_until: int = 0
    bytes_out: int = 0
    bytes_in: int = 0
    largest: int | None = None
    deaf_to_groups: bool = False


@dataclass(slots=True)
class _Bucket:
    """A token bucket that limits frames."""

    tokens: float = 5.0
    filled: int = 0

    def takes(self, limit: int | None, burst: int | None, now: int) -> bool:
        if limit is None:
            return True
        gained = (now - self.filled) * limit / 1e9
        self.tokens, self.filled = min(self.tokens + gained, burst or max(5.0, limit / 20)) if limit else 0.0, now
        if self.tokens < 1:
            return False
        self.tokens -= 1
        return True


@dataclass(slots=True)
class _Crossing:
    """One payload on its way to one port. ``address``: where it was sent to; None: to all.

    ``outages``: how often the receiver's cable had been pulled when the frame was sent. If that has changed at the
    arrival, the frame is lost. ``queued``: whether it has passed the receiver's queue.
    """

    port: int
    source: int
    payload: bytes
    outages: int
    queued: bool
    address: bytes | None = None


class SimulatedSegment:
    """The switch with all its ports. Equal seeds, rules and calls give equal deliveries."""

    def __init__(self, rng: Random, rules: Rules | None = None) -> None:
        self.rules = rules or Rules()
        self.counters: Counter[str] = Counter()
        """Numbers of frames: sent, refused, delivered, lost, duplicated, cut, down, overflowed, filtered, throttled,
        too_large. And ``bytes``: the bytes on the wire."""
        self.drop_when: Callable[[int, int, bytes], bool] | None = None
        """Called for each frame and receiver with source port, receiving port and payload. True drops the frame."""
        self.devices: dict[int, Callable[[int, bytes, bytes, bytes | None], None]] = {}
        """What is at some ports. It is called with each frame that arrives there: time (ns), payload, source address,
        and the address that the frame was sent to, None for all. `deliver` leaves these frames out."""
        self._rng = rng
        self._ports: list[_Port] = []
        self._by_mac: dict[bytes, int] = {}
        self._cuts: set[tuple[int, int]] = set()
        self._events: list[tuple[int, int, _Crossing]] = []
        self._order = 0
        self._broadcasts, self._multicasts = _Bucket(), _Bucket()

    # Ports and rules

    def add_port(self) -> int:
        """Add a port with its cable in; returns its number."""
        number = len(self._ports)
        mac = b"\x02\x00" + number.to_bytes(4)
        self._ports.append(_Port(mac))
        self._by_mac[mac] = number
        return number

    def mac(self, port: int) -> bytes:
        """The port's Ethernet address."""
        return self._ports[port].mac

    def bytes_out(self, port: int) -> int:
        """The bytes that this port has sent, with headers and gaps."""
        return self._ports[port].bytes_out

    def bytes_in(self, port: int) -> int:
        """The bytes that have reached this port, with headers and gaps."""
        return self._ports[port].bytes_in

    def set_rules(self, **changes: Any) -> None:
        """Change some rules for frames sent from now on."""
        self.rules = replace(self.rules, **changes)

    def set_port(
        self,
        port: int,
        *,
        rate: int | None = None,
        loss: float | None = None,
        largest: int | None = None,
        deaf_to_groups: bool = False,
    ) -> None:
        """Give one port rules of its own. None returns to the segment's rules.

        ``loss``: the loss of frames to this port. ``largest``: larger payloads to it are dropped silently.
        ``deaf_to_groups``: whether its network card drops multicast frames.
        """
        self._ports[port].deaf_to_groups = deaf_to_groups
        self._ports[port].largest = largest
        self._ports[port].rate = rate
        self._ports[port].loss = loss

    def set_down(self, port: int, down: bool = True) -> None:
        """Pull the port's cable, or plug it in again. Frames on their way to the port are lost."""
        if down and not self._ports[port].down:
            self._ports[port].outages += 1
        self._ports[port].down = down

    def is_down(self, port: int) -> bool:
        """Whether the port's cable is pulled."""
        return self._ports[port].down

    def cut(self, sources: Iterable[int], receivers: Iterable[int]) -> None:
        """Drop all frames from `sources` to `receivers` from now on, but not those in the other direction."""
        heard = tuple(receivers)
        self._cuts.update((source, receiver) for source in sources for receiver in heard if source != receiver)

    def partition(self, *groups: Iterable[int]) -> None:
        """Cut the groups off from each other in both directions. All ports in none of them form a further group."""
        sides = [frozenset(group) for group in groups]
        rest = frozenset(range(len(self._ports))).difference(*sides)
        sides.append(rest)
        for side in sides:
            for other in sides:
                if other is not side:
                    self.cut(side, other)

    def heal(self) -> None:
        """End all cuts."""
        self._cuts.clear()

    # Traffic

    def transmit(self, port: int, payload: bytes, address: bytes | None, now: int) -> bool:
        """Send a payload at time `now` (ns) to one address, or to all (None). Returns False if the queue is full.

        Raises LinkDown if the port's cable is pulled, and FrameTooLong above the MTU.
        """
        rules, sender = self.rules, self._ports[port]
        if sender.down:
            raise LinkDown(f"port {port}", "the interface is down")
        if len(payload) > rules.mtu:
            raise FrameTooLong(f"port {port}: {len(payload)} bytes, the MTU is {rules.mtu}")
        size = _wire_size(payload)
        rate = rules.rate if sender.rate is None else sender.rate
        begin = max(now, sender.sending_until)
        if rate and (begin - now) * rate > rules.send_queue * 8_000_000_000:
            self.counters["refused"] += 1
            return False
        sender.sending_until = begin + _duration(size, rate)
        sender.bytes_out += size
        self.counters["sent"] += 1
        self.counters["bytes"] += size
        if rules.pad and len(payload) < MINIMUM_PAYLOAD:
            payload = payload.ljust(MINIMUM_PAYLOAD, b"\0")
        if not self._lets_through(address, now):
            self.counters["throttled"] += 1
            return True
        grouped = address is not None and bool(address[0] & 1)
        for receiver in self._receivers(port, address):
            if grouped and self._ports[receiver].deaf_to_groups:
                continue
            self._cross(port, receiver, payload, address, sender.sending_until)
        return True

    def next_time(self) -> int | None:
        """The time of the next event (ns), which may be no delivery; None if there is none."""
        return self._events[0][0] if self._events else None

    def deliver(self, until: int) -> list[Delivery]:
        """Return the frames that arrive up to and including `until` (ns), in the order of their arrival."""
        delivered: list[Delivery] = []
        while self._events and self._events[0][0] <= until:
            when, _, crossing = heapq.heappop(self._events)
            receiver = self._ports[crossing.port]
            if receiver.outages != crossing.outages:
                self.counters["down"] += 1
            elif crossing.queued:
                receiver.bytes_in += _wire_size(crossing.payload)
                self.counters["delivered"] += 1
                source = self._ports[crossing.source].mac
                if (device := self.devices.get(crossing.port)) is not None:
                    device(when, crossing.payload, source, crossing.address)
                else:
                    delivered.append((when, crossing.port, crossing.payload, source))
            else:
                self._enqueue(crossing, receiver, when)
        return delivered

    def _lets_through(self, address: bytes | None, now: int) -> bool:
        rules = self.rules
        if address is None:
            return self._broadcasts.takes(rules.broadcast_limit, rules.group_burst, now)
        return not address[0] & 1 or self._multicasts.takes(rules.multicast_limit, rules.group_burst, now)

    def _receivers(self, source: int, address: bytes | None) -> Iterable[int]:
        if address is None or address[0] & 1:
            # A switch that doesn't know a group's members sends its frames to all ports.
            return (port for port in range(len(self._ports)) if port != source)
        port = self._by_mac.get(address)
        return () if port is None or port == source else (port,)

    def _cross(self, source: int, port: int, payload: bytes, address: bytes | None, sent: int) -> None:
        rules, rng, receiver = self.rules, self._rng, self._ports[port]
        if receiver.down:
            self.counters["down"] += 1
            return
        if receiver.largest is not None and len(payload) > receiver.largest:
            self.counters["too_large"] += 1
            return
        if (source, port) in self._cuts:
            self.counters["cut"] += 1
            return
        if self.drop_when is not None and self.drop_when(source, port, payload):
            self.counters["filtered"] += 1
            return
        loss = rules.loss if receiver.loss is None else receiver.loss
        if loss and rng.random() < loss:
            self.counters["lost"] += 1
            return
        copies = 1
        if rules.duplication and rng.random() < rules.duplication:
            self.counters["duplicated"] += 1
            copies = 2
        unlimited = not (rules.rate if receiver.rate is None else receiver.rate)
        for _ in range(copies):
            late = rng.randrange(rules.jitter + 1) if rules.jitter else 0
            crossing = _Crossing(port, source, payload, receiver.outages, unlimited, address)
            self._schedule(sent + rules.delay + late, crossing)

    def _enqueue(self, crossing: _Crossing, receiver: _Port, when: int) -> None:
        """Put a frame that has crossed the switch into the receiver's queue."""
        rate = self.rules.rate if receiver.rate is None else receiver.rate
        begin = max(when, receiver.receiving_until)
        if rate and (begin - when) * rate > self.rules.port_queue * 8_000_000_000:
            self.counters["overflowed"] += 1
            return
        receiver.receiving_until = begin + _duration(_wire_size(crossing.payload), rate)
        crossing.queued = True
        self._schedule(receiver.receiving_until, crossing)

    def _schedule(self, when: int, crossing: _Crossing) -> None:
        self._order += 1  # keeps frames of one instant in the order in which they were sent
        heapq.heappush(self._events, (when, self._order, crossing))


_MOST_STRANGERS = 64


class SimulatedLink:
    """A port of a simulated segment with the interface of a link.

    The caller sets `now` (ns), and passes the frames that `SimulatedSegment.deliver` returns for this port to `arrive`.
    """

    def __init__(
        self,
        segment: SimulatedSegment,
        cluster_tag: bytes,
        unhurried: bytes = b"",
        anybody: bytes = b"",
        port: int | None = None,
    ) -> None:
        """``port``: by default a new one."""
        self.port = segment.add_port() if port is None else port
        self.now = 0
        self._segment = segment
        self._tag = cluster_tag
        self._mtu = segment.rules.mtu
        self._sieve = Sieve(unhurried, anybody)
        self._inbox: deque[Received] = deque()
        self._aside: deque[Received] = deque()
        self._strangers: deque[Received] = deque(maxlen=_MOST_STRANGERS)
        self._closed = False
        self._statistics = LinkStatistics()

    @property
    def mtu(self) -> int:
        """The longest payload (bytes), as it was last read."""
        return self._mtu

    @property
    def mac(self) -> bytes:
        """This port's address."""
        return self._segment.mac(self.port)

    def arrive(self, payload: bytes, source: bytes) -> None:
        """Keep a payload for the next `receive`, if the filter accepts it."""
        port = accepts(payload, self._tag, self._sieve)
        if port is not None:
            kept = {Port.MAIN: self._inbox, Port.APART: self._aside, Port.STRANGERS: self._strangers}[port]
            kept.append((payload, source))

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        """Send a payload to one address, or to all (None). Returns False if the queue is full.

        Raises LinkDown and FrameTooLong.
        """
        self._check()
        before = self._statistics
        if not self._segment.transmit(self.port, payload, address, self.now):
            self._statistics = replace(before, refused=before.refused + 1)
            return False
        self._statistics = replace(before, frames_out=before.frames_out + 1, bytes_out=before.bytes_out + len(payload))
        return True

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        """Send several payloads in order; returns how many were accepted. Raises LinkDown and FrameTooLong."""
        for taken, payload in enumerate(payloads):
            if not self.send(payload, address):
                return taken
        return len(payloads)

    def receive(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads. Raises LinkDown."""
        if not self._inbox:
            self._check()
        return self._take(self._inbox, limit)

    def receive_unhurried(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads of the unhurried kinds."""
        return self._take(self._aside, limit)

    def receive_strangers(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting unhurried payloads of unknown sessions."""
        return self._take(self._strangers, limit)

    def hear(self, sessions: Collection[int]) -> None:
        """Accept only frames of these sessions from now on, and the kinds with which nodes join."""
        self._sieve = self._sieve._replace(sessions=frozenset(sessions))

    def _take(self, waiting: deque[Received], limit: int) -> list[Received]:
        received = [waiting.popleft() for _ in range(min(limit, len(waiting)))]
        before = self._statistics
        self._statistics = replace(
            before,
            frames_in=before.frames_in + len(received),
            bytes_in=before.bytes_in + sum(len(payload) for payload, _ in received),
        )
        return received

    def refresh(self) -> bool:
        """Read the MTU again; returns whether it has changed. Raises LinkDown."""
        self._check()
        before, self._mtu = self._mtu, self._segment.rules.mtu
        return before != self._mtu

    def reopen(self) -> None:
        """Open the link again. Raises LinkDown while the cable is pulled."""
        if self._segment.is_down(self.port):
            raise LinkDown(f"port {self.port}", "the interface is down")
        self._closed = False
        self._inbox.clear()
        self._aside.clear()
        self._mtu = self._segment.rules.mtu
        self._statistics = replace(self._statistics, reopened=self._statistics.reopened + 1)

    def statistics(self) -> LinkStatistics:
        """Return the counters."""
        return self._statistics

    def close(self) -> None:
        """Close the link. Later calls raise LinkDown."""
        self._closed = True

    def _check(self) -> None:
        if self._closed:
            raise LinkDown(f"port {self.port}", "the link is closed")
        if self._segment.is_down(self.port):
            raise LinkDown(f"port {self.port}", "the interface is down")


def _wire_size(payload: bytes) -> int:
    return max(len(payload), MINIMUM_PAYLOAD) + WIRE_OVERHEAD


def _duration(size: int, rate: int) -> int:
    return size * 8_000_000_000 // rate if rate else 0
