"""The links of this host's gate to those of other hosts."""

from __future__ import annotations

import itertools
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field

import trio
import zmq

from l2sync.base.time_units import SECOND
from l2sync.bridge.coordinator.base import NotReached, Place
from l2sync.bridge.settings import OverlaySettings
from l2sync.schema.overlay import BridgeInfo, SegmentLink
from l2sync.system.settings import split_address

from .admission import Admission
from .base import Answerer, Caller, Host, NoLink
from .connection import Connection
from .dialer import Dialer
from .introduction import Connect, Introduction
from .listener import Listener
from .public_address import public_address
from .requests import ANSWER, REQUEST, Requests

_LOOK_EVERY_S = 0.5
_MOST_ASKED = 3
_REQUESTS = (REQUEST[0], ANSWER[0])


@dataclass(slots=True)
class _Peer:
    """A host, and all connections with it. The first one is used to send."""

    host: Host
    instance: str
    connections: list[Connection] = field(default_factory=list)
    failed_at: int = 0
    """When it last failed to answer a request that any host could have answered (ns)."""


class Links:
    """The connections of this host's gate to those of others. A host counts once, however many there are with it."""

    def __init__(self, info: BridgeInfo, settings: OverlaySettings) -> None:
        self.answerers: dict[str, Answerer] = {}
        """By the kind of request."""
        self.answer_json: Callable[[bytes, Caller], Awaitable[bytes]] | None = None
        """Answers JSON messages: see `l2sync.compat.dimint`."""
        self.connected: Callable[[Host], None] = lambda host: None
        """Is told of each host with which there is a link now."""
        self.closed: Callable[[Host], None] = lambda host: None
        self.arrived: Callable[[Host, bytes], None] = lambda host, packet: None
        """Gets the packets of the other hosts."""

        self.context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self.secrets = info.secrets
        self.most_rate = settings.most_rate()
        self.busy = set[Connection]()
        self._settings = settings
        self._instance = secrets.token_hex(16)
        self._info = info
        self._admission = Admission(self.context)
        self._admission.admit(info.secrets)
        self._listeners = [Listener(self, address) for address in settings.listen]
        self.for_clients = [Listener(self, address) for address in settings.client_addresses()]
        """Other hosts are not told of these."""
        self._dialers: dict[tuple[str, ...], Dialer] = {}
        self._peers: dict[str, _Peer] = {}
        self._by_number: dict[int, _Peer] = {}
        self._numbers = itertools.count()
        self._requests = Requests(self.answerers, self._send_part)
        self._nursery: trio.Nursery | None = None
        self._changed, self._limited = trio.Event(), trio.Event()

    # --- for the other rooms ----------------------------------------------------------------------

    async def run(self) -> None:
        """Keep the links until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._admission.run)
                for listener in (*self._listeners, *self.for_clients):
                    nursery.start_soon(listener.run)
                for address in self._settings.overlords:
                    self._dial((address,))
                if self.most_rate:
                    nursery.start_soon(self._keep_to_rate)
                while True:
                    await trio.sleep(_LOOK_EVERY_S)
                    for connection in self._all():
                        connection.keep_alive()
        finally:
            self._nursery = None
            self.context.destroy(linger=0)

    async def listening(self) -> None:
        """Wait until others can connect, as far as that is possible."""
        for listener in (*self._listeners, *self.for_clients):
            await listener.tried.wait()

    def renew(self, info: BridgeInfo) -> None:
        """The cluster has other keys. Links under keys that are still known stay, or are there again at once."""
        self._info, self.secrets = info, info.secrets
        self._admission.admit(info.secrets)
        for listener in (*self._listeners, *self.for_clients):
            listener.renew()
        for connection in self._all():
            if not self.knows(connection.key):
                connection.end()

    def addresses(self) -> tuple[str, ...]:
        """Where others reach this gate."""
        return tuple(filter(None, (public_address(one.address, self._settings.overlords) for one in self._listeners)))

    def connect_to(self, places: Iterable[Place]) -> None:
        """Keep links to these hosts, which the coordinator names, besides the configured ones."""
        own = {listener.address for listener in self._listeners}
        wanted = {place.addresses for place in places if place.addresses and place.name != self._info.node}
        known = {(address,) for address in self._settings.overlords}
        wanted = {addresses for addresses in wanted if not own & {*addresses} and not known & {(a,) for a in addresses}}
        for addresses in self._dialers.keys() - known - wanted:
            self._dialers.pop(addresses).end()
        for addresses in wanted - self._dialers.keys():
            self._dial(addresses)

    async def request(self, to: str | None, kind: str, body: bytes, within_s: float) -> bytes:
        """Ask a host, by its name; with None, one after the other, until one answers. Returns the answer.

        Raises NoLink if there is none in time, and Refused.
        """
        with trio.move_on_after(within_s):
            while True:
                changed = self._changed
                with suppress(NoLink):
                    return await (self._ask_any(kind, body) if to is None else self._requests.ask(to, kind, body))
                await changed.wait()
        raise NoLink(f"{to or 'no other host'} has {'not ' if to else ''}answered within {within_s:.1f} s")

    def reaches(self, name: str) -> bool:
        """Whether there is a link with this host."""
        return name in self._peers

    def overlords(self) -> list[str]:
        """The names of the configured hosts with which there is a link."""
        dialers = [self._dialers.get((address,)) for address in self._settings.overlords]
        return [dialer.host for dialer in dialers if dialer is not None and dialer.host in self._peers]

    def send(self, link: int, packet: bytes, *, urgent: bool) -> None:
        """Send a packet to a host, if there is a link. `flush` has to follow."""
        peer = self._by_number.get(link)
        if peer is not None:
            peer.connections[0].put(packet, urgent)

    def flush(self) -> None:
        """Send what waits, as far as the paths carry it."""
        while self.busy:
            connection = self.busy.pop()
            connection.flush()
            if self.most_rate and connection.queue.next_deadline() is not None:
                self._limited.set()

    def hosts(self) -> Iterator[Host]:
        """The hosts with which there is a link."""
        return (peer.host for peer in list(self._peers.values()))

    def state(self, name: str) -> SegmentLink | None:
        """What users see of the link to a host."""
        peer = self._peers.get(name)
        if peer is None:
            return None
        queue, trip = peer.connections[0].queue, peer.connections[0].queue.round_trip
        received = sum(connection.received for connection in peer.connections)
        return SegmentLink(
            name, None if trip is None else trip / SECOND, queue.sent, received, queue.dropped, queue.rate()
        )

    def problems(self) -> list[str]:
        """Why hosts can't be reached, or can't reach this one."""
        return [
            *(one.problem for one in self._listeners if one.problem),
            *(dialer.problem for dialer in self._dialers.values() if dialer.problem and not dialer.leads_here),
        ]

    # --- for dialers and listeners ----------------------------------------------------------------

    def introduction(self) -> Connect:
        """Who this gate is."""
        host, port = split_address(self._listeners[0].address) if self._listeners else ("0.0.0.0", 0)
        info = self._info
        return Connect(
            cluster=info.cluster,
            name=info.node,
            segment=info.segment,
            instance=self._instance,
            ip=host,
            cmd_receive_port=port,
        )

    def objection(self, who: Introduction) -> str | None:
        """Why there can't be a link with this gate; None: there can."""
        if who.cluster != self._info.cluster:
            return f"it belongs to the cluster {who.cluster}, and this host to {self._info.cluster}"
        if who.instance == self._instance:
            return "it is this host itself"
        if who.name == self._info.node:
            return f"two hosts have the name {who.name}: set another name under [node] on one of them"
        return None

    def knows(self, key: str) -> bool:
        """Whether a public key is one of the cluster's gates."""
        return self._admission.knows(key)

    def admits(self, key: str) -> bool:
        """Whether it is one of its gates, or of their clients."""
        return self._admission.admits(key)

    async def answer(self, message: bytes, caller: Caller) -> bytes | None:
        """The answer to a JSON message."""
        return None if self.answer_json is None else await self.answer_json(message, caller)

    def join(self, connection: Connection) -> None:
        """A connection is there."""
        who = connection.who
        peer = self._peers.get(who.name)
        if peer is not None and (peer.instance, peer.host.segment) != (who.instance, who.segment):
            for former in list(peer.connections):
                former.end()
                self.leave(former)
            peer = None
        if peer is None:
            peer = _Peer(Host(next(self._numbers), who.name, who.segment), who.instance)
            self._peers[who.name] = self._by_number[peer.host.link] = peer
        peer.connections.append(connection)
        host = peer.host

        def take(packet: bytes) -> None:
            if packet[0] in _REQUESTS:
                if self._nursery is not None:
                    self._requests.take(host.name, packet, self._nursery)
            else:
                self.arrived(host, packet)

        connection.take = take
        if len(peer.connections) == 1:
            self.connected(host)
            self._changed.set()
            self._changed = trio.Event()

    def leave(self, connection: Connection) -> None:
        """It has ended."""
        self.busy.discard(connection)
        connection.ended()
        peer = self._peers.get(connection.who.name)
        if peer is None or connection not in peer.connections:
            return
        peer.connections.remove(connection)
        if not peer.connections:
            del self._peers[peer.host.name], self._by_number[peer.host.link]
            self._requests.closed(peer.host.name)
            self.closed(peer.host)

    # --- inside -----------------------------------------------------------------------------------

    def _all(self) -> list[Connection]:
        return [connection for peer in self._peers.values() for connection in peer.connections]

    def _dial(self, addresses: tuple[str, ...]) -> None:
        if self._nursery is not None:
            dialer = self._dialers[addresses] = Dialer(self, addresses)
            self._nursery.start_soon(dialer.run)

    async def _ask_any(self, kind: str, body: bytes) -> bytes:
        """Ask a few hosts, the overlords first. One that refuses, or takes too long, is the last to be asked again."""
        overlords, failure = self.overlords(), NotReached()
        peers = sorted(self._peers.values(), key=lambda peer: (peer.failed_at, peer.host.name not in overlords))
        if not peers:
            raise NoLink("there is no link")
        for peer in peers[:_MOST_ASKED]:
            try:
                return await self._requests.ask(peer.host.name, kind, body)
            except NotReached as error:
                peer.failed_at, failure = time.monotonic_ns(), error
            except trio.Cancelled:
                peer.failed_at = time.monotonic_ns()
                raise
        raise failure

    async def _send_part(self, host: str, packet: bytes) -> None:
        peer = self._peers.get(host)
        if peer is None:
            raise NoLink(f"no link to {host}")
        await peer.connections[0].send(packet)

    async def _keep_to_rate(self) -> None:
        """Send when the highest rate allows it."""
        while True:
            await self._limited.wait()
            self._limited = trio.Event()
            due = [connection.queue.next_deadline() for connection in self._all()]
            first = min((one for one in due if one is not None), default=None)
            if first is None:
                continue
            await trio.sleep(max(0.0, (first - time.monotonic_ns()) / SECOND))
            self.busy.update(self._all())
            self.flush()
