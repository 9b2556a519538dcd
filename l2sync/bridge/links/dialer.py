"""Keeps a connection to one other gate, which this one has made."""

from __future__ import annotations

import itertools

import msgspec
import trio
import zmq

from l2sync.schema.overlay import OverlaySecret
from l2sync.system.settings import SettingsError, split_address

from .connection import Connection
from .connection_manager import ConnectionManager
from .introduction import Introduction, Refusal, read_introduction
from .messages import BadMessage
from .sockets import connecting, public_key
from .trio_socket import TrioSocket

_PATIENCE_S = 6.0
"""How long the other gate may take to introduce itself."""
_LEAST_PAUSE_S, _MOST_PAUSE_S = 0.2, 10.0
_PAUSE_FOR_SELF_S = 60.0


class Dialer:
    """``addresses`` are those of one host. It is tried at each of them, and with each key of the cluster."""

    def __init__(self, office: ConnectionManager, addresses: tuple[str, ...]) -> None:
        self.addresses = addresses
        self.problem = ""
        """Why there is no connection now."""
        self.host = ""
        """Who has answered last."""
        self.leads_here = False
        """Whether the address is one of this gate."""
        self._office = office
        self._scope = trio.CancelScope()

    def end(self) -> None:
        """End for good."""
        self._scope.cancel()

    async def run(self) -> None:
        """Keep the connection until cancelled. Pauses grow while nobody answers."""
        pause = _LEAST_PAUSE_S
        with self._scope:
            for address in itertools.cycle(self.addresses):
                while await self._call(address):  # the address that has worked is the most likely one
                    pause = _LEAST_PAUSE_S
                    await trio.sleep(pause)
                await trio.sleep(_PAUSE_FOR_SELF_S if self.leads_here else pause)
                pause = min(2 * pause, _MOST_PAUSE_S)

    async def _call(self, address: str) -> bool:
        """Keep one connection until it ends. Returns whether there was one.

        All keys are tried at once. A wrong one gets no answer, and nodes would go offline while it waits for one.
        """
        calls = [_Call(self._office, self, secret, address) for secret in self._office.secrets]
        async with trio.open_nursery() as nursery:
            for call in calls:
                nursery.start_soon(call.run, [other for other in calls if other is not call])
        if any(call.connection is not None for call in calls):
            return True
        self.problem = self.problem or (
            f"{address} has not answered: see whether a gate listens there, and has the key of this cluster, "
            "and whether firewalls let it through"
        )
        return False


class _Call:
    """One connection, from its beginning to its end."""

    def __init__(self, office: ConnectionManager, dialer: Dialer, secret: OverlaySecret, address: str) -> None:
        self._office, self._dialer, self._secret, self._address = office, dialer, secret, address
        self._socket: TrioSocket
        self.connection: Connection | None = None
        self._scope = trio.CancelScope()
        self._rivals: list[_Call] = []

    def end(self) -> None:
        self._scope.cancel()

    async def run(self, rivals: list[_Call]) -> None:
        """``rivals``: the calls with the other keys. They end if this one is answered."""
        self._rivals = rivals
        self._scope.deadline = trio.current_time() + _PATIENCE_S
        try:
            split_address(self._address)  # ZeroMQ would look a name up in the thread that serves all links
            with self._scope, connecting(self._office.context, self._secret, self._address) as socket:
                self._socket = TrioSocket(socket, self._receive, changed=self._changed, received=self._office.flush)
                socket.connect(f"tcp://{self._address}")
                await self._socket.run()
        except SettingsError as error:
            self._dialer.problem = str(error)
        except zmq.ZMQError as error:
            self._dialer.problem = f"{self._address}: {error}"
        finally:
            if self.connection is not None:
                self._office.leave(self.connection)

    def _changed(self, is_open: bool) -> None:
        if is_open and self.connection is None:
            self._socket.send([msgspec.json.encode(self._office.introduction())])
        elif not is_open:
            self._scope.cancel()

    def _receive(self, message: list[zmq.Frame]) -> None:
        if self._scope.cancel_called:
            return
        data = message[0].bytes
        if self.connection is None:
            self._introduced(data)
            return
        try:
            self.connection.receive(data)
        except BadMessage:  # or the other gate has forgotten this one
            self._scope.cancel()

    def _introduced(self, data: bytes) -> None:
        for rival in self._rivals:
            rival.end()
        who = read_introduction(data)
        if isinstance(who, Introduction):
            self._dialer.host = who.name
            self._dialer.leads_here = who.instance == self._office.introduction().instance
            objection = self._office.objection(who)
        else:
            objection = who.error if isinstance(who, Refusal) else "it is no gate of l2sync"
        self._dialer.problem = objection or ""
        if objection is not None or not isinstance(who, Introduction):
            self._scope.cancel()
            return
        self._scope.deadline = float("inf")
        key = public_key(self._secret.client).hex()
        self.connection = Connection(
            who, key, self._send, self._scope.cancel, self._office.busy, self._office.most_rate
        )
        self._office.join(self.connection)

    def _send(self, message: bytes) -> bool:
        return self._socket.send([message])
