"""Incoming connections from other gates and from clients."""

from __future__ import annotations

from collections import Counter
from functools import partial

import msgspec
import structlog
import trio
import zmq

from l2sync.schema.overlay import OverlaySecret
from l2sync.system.settings import SettingsError

from .base import Caller
from .connection import Connection
from .connection_manager import ConnectionManager
from .handshake import Hello, Rejection, parse_hello, with_hello
from .messages import UNKNOWN_PEER, BadMessage
from .pre_auth import PreAuthLimiter
from .sockets import bind, router_socket, set_server_key
from .trio_socket import TrioSocket

_MAX_CONNECTIONS = 1000
_MAX_IN_FLIGHT = 64
"""The most JSON messages that are handled at a time, for each key, so that clients can't starve gates."""
_BUSY = msgspec.json.encode({"error": "DIMINT_NODE_NOT_AVAILABLE", "text": "too many requests at a time"})
_REVOKED_KEY = msgspec.json.encode(Rejection("this cluster key is no longer valid"))
_RETRY_DELAY_S = 1.0


class Listener:
    """A listening ROUTER socket on one address, and the connections that it has accepted."""

    def __init__(self, manager: ConnectionManager, address: str) -> None:
        self.address = address
        """The address, with the actual port if port 0 was configured."""
        self.problem = ""
        """Why nobody can connect."""
        self.bind_attempted = trio.Event()
        """Set after the first attempt to bind, whether or not it succeeded."""
        self._manager = manager
        self._connections: dict[bytes, Connection] = {}
        self._in_flight = Counter[str]()
        self._nursery: trio.Nursery | None = None
        self._socket = TrioSocket(
            router_socket(manager.context, manager.secrets[0], address), self._receive, on_drained=manager.flush
        )
        self._pre_auth = PreAuthLimiter(self._socket.socket)
        self._bound_secret: OverlaySecret | None = None
        self._keys_changed = trio.Event()
        self._log = structlog.get_logger()

    async def run(self) -> None:
        """Listen until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self._socket.run)
                self._nursery.start_soon(self._pre_auth.run)
                while True:
                    await self._bind()
                    await self._keys_changed.wait()
        finally:
            for connection in list(self._connections.values()):
                connection.close()
            self._socket.socket.close(0)

    def update_keys(self) -> None:
        """Apply the cluster's new keys. If the current key has changed, all connections are made anew."""
        self._keys_changed.set()
        for connection in list(self._connections.values()):
            if not self._manager.is_gate_key(connection.key):
                connection.close()

    async def _bind(self) -> None:
        """Listen under the key that is in force. A port that is taken is tried again."""
        self._keys_changed = trio.Event()
        socket, secret = self._socket.socket, self._manager.secrets[0]
        if secret == self._bound_secret:
            return
        if self._bound_secret is not None:
            socket.unbind(f"tcp://{self.address}")
        set_server_key(socket, secret)
        while True:
            try:
                bind(socket, self.address)
            except SettingsError as error:
                if self._bound_secret is None and self.problem != str(error):  # else it is about to be closed
                    self.problem = str(error)
                    self._log.warning("overlay_not_listening", address=self.address, reason=self.problem)
                self.bind_attempted.set()
                await trio.sleep(_RETRY_DELAY_S / 10 if self._bound_secret else _RETRY_DELAY_S)
                continue
            self._bound_secret, self.problem = secret, ""
            self.address = socket.get_string(zmq.LAST_ENDPOINT).removeprefix("tcp://")
            self.bind_attempted.set()
            return

    def _receive(self, message: list[zmq.Frame]) -> None:
        *envelope, data = (frame.bytes for frame in message)
        connection = self._connections.get(envelope[0])
        if envelope[1:] not in ([], [b""]):  # a socket of the kind REQ adds an empty part, and expects one
            return
        if connection is None or data[:1] == b"{":
            self._handle_unlinked(envelope, data, message[-1])
            return
        try:
            connection.receive(data)
        except BadMessage:
            connection.close()

    def _handle_unlinked(self, envelope: list[bytes], data: bytes, frame: zmq.Frame) -> None:
        """Handle a message that belongs to no established link."""
        self._pre_auth.mark_authenticated(frame)
        key, address = str(frame.get("User-Id")), str(frame.get("Peer-Address"))
        if not self._manager.is_authorized(key):
            self._socket.send([*envelope, _REVOKED_KEY])
        elif self._manager.is_gate_key(key) and data[:1] != b"{":
            self._socket.send([*envelope, UNKNOWN_PEER])
        elif self._in_flight[key] >= _MAX_IN_FLIGHT:
            self._socket.send([*envelope, _BUSY])
        elif self._nursery is not None:
            self._in_flight[key] += 1
            self._nursery.start_soon(self._handle_json, envelope, data, key, Caller(address, own=True))

    async def _handle_json(self, envelope: list[bytes], data: bytes, key: str, caller: Caller) -> None:
        """Answer a JSON message."""
        try:
            reply = await self._manager.handle_json(data, caller)
        finally:
            self._in_flight[key] -= 1
        if self._manager.is_gate_key(key) and isinstance(hello := parse_hello(data), Hello):
            self._handle_hello(envelope[0], hello, key, reply)
        else:
            self._socket.send([*envelope, reply])

    def _handle_hello(self, routing_id: bytes, hello: Hello, key: str, reply: bytes) -> None:
        """Accept or reject a gate's handshake."""
        if hello.instance == self._manager.hello().instance:
            self._socket.send(
                [routing_id, with_hello(None, hello)]
            )  # by this, the dialer knows that it has called its own gate
            return
        reason = self._manager.rejection_reason(hello)
        if reason is None and len(self._connections) >= _MAX_CONNECTIONS:
            reason = "too many hosts have connected to this one"
        if reason is not None:
            self._socket.send([routing_id, msgspec.json.encode(Rejection(reason))])
            return
        if routing_id in self._connections:
            self._connections[routing_id].close()
        self._socket.send([routing_id, with_hello(reply, self._manager.hello())])
        send, close = partial(self._send, routing_id), partial(self._close, routing_id)
        self._connections[routing_id] = self._manager.add_connection(hello, key, send, close)

    def _send(self, routing_id: bytes, message: bytes) -> bool:
        if self._socket.send([routing_id, message]):
            return True
        self._close(routing_id)
        return False

    def _close(self, routing_id: bytes) -> None:
        connection = self._connections.pop(routing_id, None)
        if connection is not None:
            self._manager.remove_connection(connection)
