"""Several links as one, for a host with more than one interface to its cluster, or with a gate (decision 112).

A link that is down or missing leaves the others working. It is opened again by `refresh`. `LinkSelection` chooses by
which links a frame goes, and `EchoCheck` finds those that don't send. A frame that arrives by several links is passed
on once.
"""

from __future__ import annotations

import contextlib
import os
import select
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import astuple
from typing import NamedTuple, Protocol

from l2sync.native.frame_run import LazyRun

from .base import REFUSING_S, SENDS_NOTHING, FrameTooLong, Link, LinkDown, LinkStatistics, Received, ReceivedRun
from .echo_check import EchoCheck
from .ethernet.packet import PacketLink
from .selection import LinkSelection

_REMEMBERED = 16384
"""So many frames at least are remembered, to recognise copies. That is what may wait in the buffer of one link."""
_STUCK = 250_000_000
"""A link that has taken no frame for so long (ns) loses what it is given, so that the others need not wait for it."""
_ROUNDS = 4
"""Unhurried frames of a port are read at most so many times in a row, because anybody can send them without end."""
_KIND_AT = 3
_ADDRESS = 6
_NO_CARRIER = "the interface has no carrier"


class Port(Link, Protocol):
    """A link that can be part of a `MultiLink`."""

    def fileno(self) -> int:
        """The descriptor that is readable when frames wait. It changes with `reopen()`."""

    def connected(self) -> bool:
        """Whether the interface has a carrier. Raises LinkDown."""


class ProvenPing(NamedTuple):
    """A ping that certainly comes from a member. ``relayed``: another node has sent it on."""

    session: int
    serial: int
    relayed: bool


class MultiLink:
    """Several ports as one link. It has one file descriptor, which is readable when a frame waits at any port.

    ``openers`` open the ports, by the names of their interfaces. The first is preferred where it makes no difference.
    ``everywhere`` are the kinds of frames (the payload's fourth byte) that go by all ports. ``gate`` leads to other
    segments. It gets all frames that are not for one peer, and those to this host's own address, which stands for all
    peers beyond it. ``changed`` is called with a port's name, and why it does not work; None if it works again.

    Raises LinkDown if no port can be opened and there is no gate, and what an opener raises beside that.
    """

    queue_full = True
    """A port without room can't be waited for by `fileno()`. So whoever has more to send tries again after a pause."""

    def __init__(
        self,
        openers: Mapping[str, Callable[[], Port]],
        everywhere: bytes = b"",
        gate: Port | None = None,
        changed: Callable[[str, str | None], None] = lambda name, reason: None,
        clock: Callable[[], int] = time.monotonic_ns,
        prove: Callable[[bytes], ProvenPing | None] = lambda payload: None,
    ) -> None:
        self.faults: dict[str, str] = {}
        """By name of the interface, why a port does not work."""
        self.prove = prove
        """Opens a ping. It returns None for all other frames. Without it, all frames go by all ports."""
        self._gate = gate
        self._everywhere = frozenset(everywhere)
        self._changed = changed
        self._clock = clock
        self._members = [_Member(name, opener) for name, opener in openers.items()]
        self._selection = LinkSelection(len(self._members))
        self.echo_check = EchoCheck(self._selection)
        """Has to be given the time, and a means to ask peers for echoes."""
        self._copies = _Copies()
        self._turn = 0
        self._poll: select.epoll | None = select.epoll()
        self._alarm = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """Readable while no port is open. So whoever waits for frames gets LinkDown, wherever that was found out."""
        self._poll.register(self._alarm, select.EPOLLIN)
        if gate is not None:
            self._poll.register(gate.fileno(), select.EPOLLIN)
        try:
            self._open()
            if gate is None:
                self._live()
        except BaseException:
            self.close()
            raise

    # State

    @property
    def interfaces(self) -> list[str]:
        """The names of all interfaces."""
        return [member.name for member in self._members]

    @property
    def interface(self) -> str:
        """The names of all interfaces, for people."""
        return " and ".join(self.interfaces) or "the gate"

    @property
    def mtu(self) -> int:
        """The smallest MTU of all ports that were ever open."""
        known = [member.port.mtu for member in self._members if member.port is not None]
        return min(known) if known else self._only_gate().mtu

    @property
    def mac(self) -> bytes:
        """The address of the first port."""
        known = [member.port.mac for member in self._members if member.port is not None]
        return known[0] if known else self._only_gate().mac

    def fileno(self) -> int:
        """The descriptor to wait for. It stays the same until `close()`."""
        if self._poll is None:
            raise LinkDown(self.interface, "the link is closed")
        return self._poll.fileno()

    def statistics(self) -> LinkStatistics:
        """Return the sums of all ports' counters."""
        links = [member.port for member in self._members if member.port is not None]
        every = [astuple(link.statistics()) for link in (*links, *filter(None, [self._gate]))]
        return LinkStatistics(*map(sum, zip(*every, strict=True)))

    # Sending

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        """Send a payload to one address, or to all (None). Returns False if there is no room."""
        return self.send_run((payload,), address) == 1

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        """Send several payloads in order; returns how many all ports have taken that they are for.

        The caller passes the others again, and each port gets only those that it has not taken before. Raises LinkDown
        and FrameTooLong.
        """
        if not payloads:
            return 0
        live, now = self._live(), self._clock()
        if for_all := address is None or bool(address[0] & 1):
            every = not isinstance(payloads, LazyRun) and payloads[0][_KIND_AT] in self._everywhere  # data never is
            places = range(len(self._members)) if every else self._selection.to_all(now)
            targets = [(self._members[place], address) for place in places]
        elif len(address) > _ADDRESS:  # see `Way.scoped`
            targets, live = [(self._members[address[_ADDRESS]], address[:_ADDRESS])], []
        elif self._gate is not None and address in [member.mac for member in self._members] + [self._gate.mac]:
            return self._gate.send_run(payloads, address)
        else:
            targets = [(self._members[way.link], way.address) for way in self._selection.to_one(address)]
        taken, too_long = dict[_Member, int](), None
        for member, to in [target for target in targets if target[0].up] or [(one, address) for one in live]:
            try:
                taken[member] = member.send(payloads, to, now)
            except LinkDown as error:
                self._lose(member, error)
            except FrameTooLong as error:
                too_long = error
        if too_long is not None:
            raise too_long
        by_all = min(taken.values(), default=len(payloads))
        if self._gate is not None and for_all:
            self._gate.send_run(payloads[:by_all], address)
        for member, count in taken.items():
            member.ahead = frozenset(payloads[by_all:count])
        return by_all

    # Receiving

    def receive(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads. Raises LinkDown if no port is open and there is no gate."""
        self._live()
        received = [] if self._gate is None else self._gate.receive(limit)
        for member in self._in_turn():
            if len(received) >= limit:
                break
            try:
                received += self._taken(member, member.live().receive(limit - len(received)))
            except LinkDown as error:
                self._lose(member, error)
        if not received:
            self._live()
        return received

    def receive_runs(self, limit: int = 64) -> Sequence[ReceivedRun]:
        """As `receive`. With one interface there are no copies to find, so its runs stay whole."""
        if len(self._members) != 1 or not self._members[0].up or not isinstance(self._members[0].port, PacketLink):
            return self.receive(limit)
        received: list[ReceivedRun] = [] if self._gate is None else [*self._gate.receive(limit)]
        try:
            if len(received) < limit:
                received += self._members[0].port.receive_runs(limit - len(received))
        except LinkDown as error:
            self._lose(self._members[0], error)
            self._live()
        return received

    def receive_unhurried(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads of the unhurried kinds."""
        return self._receive_apart(lambda port, room: port.receive_unhurried(room), limit)

    def receive_strangers(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` unhurried payloads of unknown sessions."""
        return self._receive_apart(lambda port, room: port.receive_strangers(room), limit)

    def _receive_apart(self, read: Callable[[Port, int], list[Received]], limit: int) -> list[Received]:
        received = [] if self._gate is None else read(self._gate, limit)
        for member in self._in_turn():
            for _ in range(_ROUNDS):  # there may be more after a batch of copies only
                if len(received) >= limit or not (batch := read(member.live(), limit - len(received))):
                    break
                received += self._taken(member, batch)
        return received

    def _taken(self, member: _Member, batch: list[Received]) -> list[Received]:
        """Learn from what a port has received. Returns it without copies of what came by another port."""
        if len(self._members) == 1:
            return batch
        place, now = self._members.index(member), self._clock()
        others = {other.mac for other in self._members if other is not member}
        fresh = list[Received]()
        for payload, source in batch:
            if source in others:
                continue  # our own frame: two of our interfaces are on one segment
            if (ping := self.prove(payload)) is not None:
                self._selection.heard(place, source, ping.session, ping.serial, now, ping.relayed)
            if self._copies.is_first(payload, place):
                fresh.append((payload, source))
        return fresh

    def hear(self, sessions: Collection[int]) -> None:
        """Accept only frames of these sessions from now on. Raises OSError if a port can't."""
        self._selection.expect(sessions, self._clock())
        failure: OSError | None = None
        for member in self._members:
            try:
                member.hear(sessions)
            except OSError as error:
                failure = error
        if failure is not None:
            raise failure

    # The ports

    def refresh(self) -> bool:
        """Read all MTUs and addresses again, and open ports that were down; returns whether something has changed."""
        before = self._identity()
        for member in self._members:
            try:
                if member.up:
                    member.live().refresh()
                    self._tell(member, self._sending_fault(member) if member.live().connected() else _NO_CARRIER)
            except LinkDown as error:
                self._lose(member, error)
        self._open()
        if self._gate is None:
            self._live()
        return before != self._identity()

    def reopen(self) -> None:
        """Open all ports again that are down. Raises LinkDown if none is open then, and there is no gate."""
        self._open()
        if self._gate is None:
            self._live()

    def close(self) -> None:
        """Close all ports, and the gate. Later calls raise LinkDown."""
        for member in self._members:
            member.close()
        if self._gate is not None:
            self._gate.close()
        if self._poll is not None:
            self._poll.close()
            self._poll = None
            os.close(self._alarm)

    def _sending_fault(self, member: _Member) -> str | None:
        mute = member.refused_for >= REFUSING_S * 1e9 or self.echo_check.is_mute(self._members.index(member))
        return SENDS_NOTHING if mute else None

    def _identity(self) -> tuple[object, ...]:
        return tuple((member.mac, member.port and member.port.mtu) for member in self._members)

    def _only_gate(self) -> Port:
        assert self._gate is not None, "a link without a gate has had a port open from its beginning"
        return self._gate

    def _live(self) -> list[_Member]:
        """The ports that are open. Raises LinkDown if there is none, and no gate."""
        live = [member for member in self._members if member.up]
        if self._poll is None:
            raise LinkDown(self.interface, "the link is closed")
        if not live and self._gate is None:
            (first, reason), *others = self.faults.items()
            raise LinkDown(first, "; ".join([reason, *(f"{name}: {why}" for name, why in others)]))
        return live

    def _in_turn(self) -> Iterator[_Member]:
        """The open ports. Each call begins with another one, so that a flood at one can't keep the others from us."""
        self._turn += 1
        at = self._turn % max(len(self._members), 1)
        return (member for member in [*self._members[at:], *self._members[:at]] if member.up)

    def _open(self) -> None:
        """Open the ports that are down."""
        if self._poll is None:
            raise LinkDown(self.interface, "the link is closed")
        for member in self._members:
            if member.up:
                continue
            try:
                member.open()
                connected = member.live().connected()
            except LinkDown as error:
                member.up = False  # it may have gone down just after it was opened
                self._tell(member, error.reason)
                continue
            self._poll.register(member.live().fileno(), select.EPOLLIN)
            self._tell(member, None if connected else _NO_CARRIER)
        if any(member.up for member in self._members):
            with contextlib.suppress(BlockingIOError):
                os.eventfd_read(self._alarm)

    def _lose(self, member: _Member, error: LinkDown) -> None:
        """A port is down: wait for it no longer."""
        if member.up and self._poll is not None:
            self._poll.unregister(member.live().fileno())
        member.up = False
        if self._gate is None and not any(one.up for one in self._members):
            os.eventfd_write(self._alarm, 1)
        self._tell(member, error.reason)

    def _tell(self, member: _Member, reason: str | None) -> None:
        """Note whether a port works, and tell of a change."""
        if self.faults.get(member.name) == reason:
            return
        if reason is None:
            del self.faults[member.name]
        else:
            self.faults[member.name] = reason
        # A port that sends nothing is not down: it is still asked for echoes, which show when it works again.
        reasons = [self.faults.get(one.name) for one in self._members]
        down = [place for place, why in enumerate(reasons) if why not in (None, SENDS_NOTHING)]
        self._selection.set_down(down)
        for place in down:
            self.echo_check.clear(place)
        self._changed(member.name, reason)


class _Member:
    """A port, which may be closed, and the frames that it has taken before others."""

    def __init__(self, name: str, opener: Callable[[], Port]) -> None:
        self.name = name
        self.port: Port | None = None
        """None until it has been open once."""
        self.up = False
        self._opener = opener
        self._sessions: Collection[int] | None = None
        self.ahead: frozenset[bytes] = frozenset()
        """Frames that this port has taken, but another one has not. So the caller will pass them again."""
        self._took_at: int | None = None
        """When the port took a frame for the last time before it refused one (ns). None: it has room."""
        self.refused_for = 0
        """The time from then to its last refusal (ns)."""

    @property
    def mac(self) -> bytes | None:
        return None if self.port is None else self.port.mac

    def live(self) -> Port:
        """The port, once it was open."""
        assert self.port is not None
        return self.port

    def open(self) -> None:
        """Open the port, for the first time or again. Raises LinkDown."""
        if self.port is None:
            self.port = self._opener()
            if self._sessions is not None:
                self.port.hear(self._sessions)
        else:
            self.port.reopen()
        self.up, self.ahead, self._took_at, self.refused_for = True, frozenset(), None, 0

    def hear(self, sessions: Collection[int]) -> None:
        self._sessions = sessions
        if self.port is not None:
            self.port.hear(sessions)

    def send(self, payloads: Sequence[bytes], address: bytes | None, now: int) -> int:
        """Send what this port has not taken yet. Returns how many of the payloads it has taken now."""
        done = 0
        while self.ahead and done < len(payloads) and payloads[done] in self.ahead:
            done += 1
        if done < len(payloads):
            new = self.live().send_run(payloads[done:], address)
            done += new
            if done == len(payloads):
                self._took_at = None
            elif new or self._took_at is None:
                self._took_at = now
            elif now - self._took_at > _STUCK:
                done = len(payloads)  # lost, as on any segment
            self.refused_for = 0 if self._took_at is None else now - self._took_at
        return done

    def close(self) -> None:
        if self.port is not None:
            self.port.close()
        self.up = False


class _Copies:
    """Recognises frames that came by another port. It compares all their bytes, so no forged frame hides a real one.

    Repetitions at the same port are none of its business: they are an attack, or the network's fault.
    """

    def __init__(self) -> None:
        self._new, self._old = dict[int, int](), dict[int, int]()

    def is_first(self, payload: bytes, place: int) -> bool:
        """Whether this frame has not come by another port lately."""
        mark = hash(payload)
        known = self._new.get(mark, self._old.get(mark))
        if known is None:
            self._new[mark] = place
            if len(self._new) >= _REMEMBERED:
                self._new, self._old = {}, self._new
        return known is None or known == place
