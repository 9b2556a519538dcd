"""The set of links from this host's gate to those of other hosts."""

from __future__ import annotations

import itertools
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

import trio
import zmq

from l2sync.base.time_units import SECOND
from l2sync.bridge.coordinator.base import HostRecord, Unreachable
from l2sync.bridge.settings import OverlaySettings
from l2sync.schema.overlay import BridgeInfo, SegmentLink
from l2sync.system.listeners import absent_addresses
from l2sync.system.settings import split_address

from .authenticator import ZapAuthenticator
from .base import Caller, Host, JsonHandler, NoLink, PacketHandler, RequestHandler
from .connection import Connection
from .dialer import Dialer
from .handshake import Connect, Hello
from .listener import Listener
from .public_address import public_address
from .requests import REPLY, REQUEST, Requests

_KEEPALIVE_CHECK_S = 0.5
_MAX_HOSTS_TRIED = 3
_REQUESTS = (REQUEST[0], REPLY[0])


@dataclass(slots=True)
class _Peer:
    """A host and all connections with it. The first one is used to send."""

    host: Host
    instance: str
    connections: list[Connection] = field(default_factory=list)
    failed_at: int = 0
    """When it last failed to answer a request that any host could have answered (ns)."""


class Links:
    """The owner of all listeners, dialers and connections. A host has one link, however many connections it has."""

    def __init__(
        self,
        info: BridgeInfo,
        settings: OverlaySettings,
        *,
        on_connected: Callable[[Host], None],
        on_closed: Callable[[Host], None],
        packet_handler_for: Callable[[Host], PacketHandler],
        request_handlers: Mapping[str, RequestHandler],
        handle_json: JsonHandler,
    ) -> None:
        """``on_connected`` and ``on_closed`` are called when a host's first connection begins and its last one ends.

        ``packet_handler_for`` is called once for each connection. ``request_handlers`` is keyed by the kind of request.
        """
        self._on_connected, self._on_closed = on_connected, on_closed
        self._packet_handler_for, self._handle_json = packet_handler_for, handle_json
        self.context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self.secrets = info.secrets
        self._max_rate = settings.max_rate_bytes()
        self._dirty = set[Connection]()
        self._settings = settings
        self._instance = secrets.token_hex(16)
        self._info = info
        self._authenticator = ZapAuthenticator(self.context)
        self._authenticator.set_keys(info.secrets)
        self._listeners = [Listener(self, address) for address in settings.listen]
        self.client_listeners = [Listener(self, address) for address in settings.client_addresses()]
        """Their addresses are not published to other hosts."""
        self._dialers: dict[tuple[str, ...], Dialer] = {}
        self._peers: dict[str, _Peer] = {}
        self._by_number: dict[int, _Peer] = {}
        self._numbers = itertools.count()
        self._requests = Requests(request_handlers, self._send_part)
        self._nursery: trio.Nursery | None = None
        self._changed, self._limited = trio.Event(), trio.Event()

    # --- for the session --------------------------------------------------------------------------

    async def run(self) -> None:
        """Keep the links until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._authenticator.run)
                for listener in (*self._listeners, *self.client_listeners):
                    nursery.start_soon(listener.run)
                for address in self._settings.overlords:
                    self._dial((address,))
                if self._max_rate:
                    nursery.start_soon(self._pace)
                while True:
                    await trio.sleep(_KEEPALIVE_CHECK_S)
                    for connection in self._connections():
                        connection.keep_alive()
        finally:
            self._nursery = None
            self.context.destroy(linger=0)

    async def wait_listening(self) -> None:
        """Wait until each listener is bound, or has failed to bind."""
        for listener in (*self._listeners, *self.client_listeners):
            await listener.bind_attempted.wait()

    def update_keys(self, info: BridgeInfo) -> None:
        """Apply the cluster's new keys. Links under keys that are still valid stay, or reconnect at once."""
        self._info, self.secrets = info, info.secrets
        self._authenticator.set_keys(info.secrets)
        for listener in (*self._listeners, *self.client_listeners):
            listener.update_keys()
        for connection in self._connections():
            if not self.is_gate_key(connection.key):
                connection.close()

    def addresses(self) -> tuple[str, ...]:
        """Where others reach this gate."""
        return tuple(filter(None, (public_address(one.address, self._settings.overlords) for one in self._listeners)))

    def connect_to(self, records: Iterable[HostRecord]) -> None:
        """Keep links to these hosts, which the coordinator names, besides the configured ones."""
        own = {listener.address for listener in self._listeners}
        wanted = {record.addresses for record in records if record.addresses and record.name != self._info.node}
        known = {(address,) for address in self._settings.overlords}
        wanted = {addresses for addresses in wanted if not own & {*addresses} and not known & {(a,) for a in addresses}}
        for addresses in self._dialers.keys() - known - wanted:
            self._dialers.pop(addresses).close()
        for addresses in wanted - self._dialers.keys():
            self._dial(addresses)

    async def request(self, to: str | None, kind: str, body: bytes, within_s: float) -> bytes:
        """Send a request to the named host, or with None to one host after another. Returns the reply.

        Raises NoLink if there is none in time, and Refused.
        """
        with trio.move_on_after(within_s):
            while True:
                changed = self._changed
                with suppress(NoLink):
                    return await (
                        self._request_any(kind, body) if to is None else self._requests.request(to, kind, body)
                    )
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
        """Send the queued packets, as far as pacing allows."""
        while self._dirty:
            connection = self._dirty.pop()
            connection.flush()
            if self._max_rate and connection.queue.next_deadline() is not None:
                self._limited.set()

    def hosts(self) -> Iterator[Host]:
        """The hosts with which there is a link."""
        return (peer.host for peer in list(self._peers.values()))

    def state(self, name: str) -> SegmentLink | None:
        """The statistics of the link to a host; None if there is no link."""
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
            *absent_addresses(one.address for one in self._listeners),
            *(dialer.problem for dialer in self._dialers.values() if dialer.problem and not dialer.is_self),
        ]

    # --- for dialers and listeners ----------------------------------------------------------------

    def hello(self) -> Connect:
        """This gate's handshake message."""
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

    def rejection_reason(self, hello: Hello) -> str | None:
        """Why a link with this gate is refused; None if it is accepted."""
        if hello.cluster != self._info.cluster:
            return f"it belongs to the cluster {hello.cluster}, and this host to {self._info.cluster}"
        if hello.instance == self._instance:
            return "it is this host itself"
        if hello.name == self._info.node:
            return f"two hosts have the name {hello.name}: set another name under [node] on one of them"
        return None

    def is_gate_key(self, key: str) -> bool:
        """Whether a public key is one of the cluster's gates."""
        return self._authenticator.is_gate_key(key)

    def is_authorized(self, key: str) -> bool:
        """Whether a public key is one of the gates, or of their clients."""
        return self._authenticator.is_authorized(key)

    async def handle_json(self, message: bytes, caller: Caller) -> bytes:
        """The reply to a JSON message."""
        return await self._handle_json(message, caller)

    def add_connection(
        self, hello: Hello, key: str, send: Callable[[bytes], bool], close: Callable[[], None]
    ) -> Connection:
        """Create and register the connection to a gate whose handshake was accepted."""
        peer = self._peers.get(hello.name)
        if peer is not None and (peer.instance, peer.host.segment) != (hello.instance, hello.segment):
            for former in list(peer.connections):
                former.close()
                self.remove_connection(former)
            peer = None
        if peer is None:
            peer = _Peer(Host(next(self._numbers), hello.name, hello.segment), hello.instance)
            self._peers[hello.name] = self._by_number[peer.host.link] = peer
        host = peer.host
        handle_packet = self._packet_handler_for(host)

        def dispatch(packet: bytes) -> None:
            if packet[0] in _REQUESTS:
                if self._nursery is not None:
                    self._requests.handle_packet(host.name, packet, self._nursery)
            else:
                handle_packet(packet)

        connection = Connection(hello, key, send, close, dispatch, self._dirty, self._max_rate)
        peer.connections.append(connection)
        if len(peer.connections) == 1:
            self._on_connected(host)
            self._changed.set()
            self._changed = trio.Event()
        return connection

    def remove_connection(self, connection: Connection) -> None:
        """Unregister a closed connection."""
        self._dirty.discard(connection)
        connection.on_closed()
        peer = self._peers.get(connection.hello.name)
        if peer is None or connection not in peer.connections:
            return
        peer.connections.remove(connection)
        if not peer.connections:
            del self._peers[peer.host.name], self._by_number[peer.host.link]
            self._requests.on_closed(peer.host.name)
            self._on_closed(peer.host)

    # --- inside -----------------------------------------------------------------------------------

    def _connections(self) -> list[Connection]:
        return [connection for peer in self._peers.values() for connection in peer.connections]

    def _dial(self, addresses: tuple[str, ...]) -> None:
        if self._nursery is not None:
            dialer = self._dialers[addresses] = Dialer(self, addresses)
            self._nursery.start_soon(dialer.run)

    async def _request_any(self, kind: str, body: bytes) -> bytes:
        """Ask a few hosts, the overlords first. One that refuses, or takes too long, is the last to be asked again."""
        overlords, failure = self.overlords(), Unreachable()
        peers = sorted(self._peers.values(), key=lambda peer: (peer.failed_at, peer.host.name not in overlords))
        if not peers:
            raise NoLink("there is no link")
        for peer in peers[:_MAX_HOSTS_TRIED]:
            try:
                return await self._requests.request(peer.host.name, kind, body)
            except Unreachable as error:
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

    async def _pace(self) -> None:
        """Flush the connections whenever the rate limit lets them send again."""
        while True:
            await self._limited.wait()
            self._limited = trio.Event()
            due = [connection.queue.next_deadline() for connection in self._connections()]
            first = min((one for one in due if one is not None), default=None)
            if first is None:
                continue
            await trio.sleep(max(0.0, (first - time.monotonic_ns()) / SECOND))
            self._dirty.update(self._connections())
            self.flush()
