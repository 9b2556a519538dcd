"""Outgoing connections to other gates."""

from __future__ import annotations

import itertools

import msgspec
import trio
import zmq

from l2sync.base.backoff import Backoff
from l2sync.schema.overlay import OverlaySecret
from l2sync.system.settings import SettingsError, split_address

from .connection import Connection
from .connection_manager import ConnectionManager
from .handshake import Hello, Rejection, parse_hello
from .messages import BadMessage
from .sockets import dealer_socket, public_key
from .trio_socket import TrioSocket

_HANDSHAKE_TIMEOUT_S = 6.0
"""How long the other gate may take to send its `Hello`."""
_MIN_PAUSE_S, _MAX_PAUSE_S = 0.2, 10.0
_PAUSE_FOR_SELF_S = 60.0


class Dialer:
    """A reconnecting outgoing connection to one host. Tries each of its ``addresses``, with each key of the cluster."""

    def __init__(self, manager: ConnectionManager, addresses: tuple[str, ...]) -> None:
        self.addresses = addresses
        self.problem = ""
        """Why there is no connection now."""
        self.host = ""
        """The name of the host that replied last."""
        self.is_self = False
        """Whether the address is one of this gate."""
        self._manager = manager
        self._scope = trio.CancelScope()

    def close(self) -> None:
        """Close the connection, and stop reconnecting."""
        self._scope.cancel()

    async def run(self) -> None:
        """Keep the connection until cancelled. Pauses grow while nobody answers."""
        backoff = Backoff(_MIN_PAUSE_S, _MAX_PAUSE_S)
        with self._scope:
            for address in itertools.cycle(self.addresses):
                while await self._connect(address):  # the address that has worked is the most likely one
                    backoff.reset()
                    await trio.sleep(backoff.first)
                await trio.sleep(_PAUSE_FOR_SELF_S if self.is_self else backoff.fail())

    async def _connect(self, address: str) -> bool:
        """Keep one connection until it ends. Returns whether there was one.

        All keys are tried at once. A wrong one gets no answer, and nodes would go offline while it waits for one.
        """
        attempts = [_Attempt(self._manager, self, secret, address) for secret in self._manager.secrets]
        async with trio.open_nursery() as nursery:
            for attempt in attempts:
                nursery.start_soon(attempt.run, [other for other in attempts if other is not attempt])
        if any(attempt.connection is not None for attempt in attempts):
            return True
        self.problem = self.problem or (
            f"{address} has not answered: see whether a gate listens there, and has the key of this cluster, "
            "and whether firewalls let it through"
        )
        return False


class _Attempt:
    """One connection attempt with one key, and the connection that results from it."""

    def __init__(self, manager: ConnectionManager, dialer: Dialer, secret: OverlaySecret, address: str) -> None:
        self._manager, self._dialer, self._secret, self._address = manager, dialer, secret, address
        self._socket: TrioSocket
        self.connection: Connection | None = None
        self._scope = trio.CancelScope()
        self._rivals: list[_Attempt] = []

    def close(self) -> None:
        self._scope.cancel()

    async def run(self, rivals: list[_Attempt]) -> None:
        """Connect, and run until closed. ``rivals``: the attempts with other keys, which end at this one's reply."""
        self._rivals = rivals
        self._scope.deadline = trio.current_time() + _HANDSHAKE_TIMEOUT_S
        try:
            split_address(self._address)  # ZeroMQ would look a name up in the thread that serves all links
            with self._scope, dealer_socket(self._manager.context, self._secret, self._address) as socket:
                self._socket = TrioSocket(
                    socket, self._receive, on_writable=self._on_writable, on_drained=self._manager.flush
                )
                socket.connect(f"tcp://{self._address}")
                await self._socket.run()
        except SettingsError as error:
            self._dialer.problem = str(error)
        except zmq.ZMQError as error:
            self._dialer.problem = f"{self._address}: {error}"
        finally:
            if self.connection is not None:
                self._manager.remove_connection(self.connection)

    def _on_writable(self, is_open: bool) -> None:
        if is_open and self.connection is None:
            self._socket.send([msgspec.json.encode(self._manager.hello())])
        elif not is_open:
            self._scope.cancel()

    def _receive(self, message: list[zmq.Frame]) -> None:
        if self._scope.cancel_called:
            return
        data = message[0].bytes
        if self.connection is None:
            self._handle_hello(data)
            return
        try:
            self.connection.receive(data)
        except BadMessage:  # or the other gate has forgotten this one
            self._scope.cancel()

    def _handle_hello(self, data: bytes) -> None:
        for rival in self._rivals:
            rival.close()
        hello = parse_hello(data)
        if isinstance(hello, Hello):
            self._dialer.host = hello.name
            self._dialer.is_self = hello.instance == self._manager.hello().instance
            reason = self._manager.rejection_reason(hello)
        else:
            reason = hello.error if isinstance(hello, Rejection) else "it is not an l2sync gate"
        self._dialer.problem = reason or ""
        if reason is not None or not isinstance(hello, Hello):
            self._scope.cancel()
            return
        self._scope.deadline = float("inf")
        key = public_key(self._secret.client).hex()
        self.connection = self._manager.add_connection(hello, key, self._send, self._scope.cancel)

    def _send(self, message: bytes) -> bool:
        return self._socket.send([message])
