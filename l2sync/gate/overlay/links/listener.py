"""Where other gates connect to this one."""

from __future__ import annotations

from functools import partial

import msgspec
import structlog
import trio
import zmq

from l2sync.schema.overlay import OverlaySecret

from .base import Caller
from .connection import Connection
from .introduction import MOST_BYTES, Introduction, Refusal, merge, read_introduction
from .messages import WHO, BadMessage
from .office import Office
from .sockets import accept_under, accepting
from .strangers import Strangers
from .trio_socket import TrioSocket

_MOST_CONNECTIONS = 1000
_MOST_ANSWERS = 64
"""The most JSON messages that are answered at a time. Others are dropped."""
_AGAIN_S = 1.0


class Listener:
    """One address, and all connections that were made to it."""

    def __init__(self, office: Office, address: str) -> None:
        self.address = address
        """With the port that it has, if port 0 was asked for."""
        self.problem = ""
        """Why nobody can connect."""
        self.tried = trio.Event()
        """Is set when it listens, or could not."""
        self._office = office
        self._connections: dict[bytes, Connection] = {}
        self._answering = 0
        self._nursery: trio.Nursery | None = None
        self._socket = TrioSocket(
            accepting(office.context, office.secrets[0], address), self._receive, received=office.flush
        )
        self._strangers = Strangers(self._socket.socket)
        self._bound_under: OverlaySecret | None = None
        self._renewed = trio.Event()
        self._log = structlog.get_logger()

    async def run(self) -> None:
        """Listen until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self._socket.run)
                self._nursery.start_soon(self._strangers.run)
                while True:
                    await self._bind()
                    await self._renewed.wait()
        finally:
            for connection in list(self._connections.values()):
                connection.end()
            self._socket.socket.close(0)

    def renew(self) -> None:
        """The cluster has other keys. If another one is in force, all connections are made anew."""
        self._renewed.set()
        for connection in list(self._connections.values()):
            if not self._office.knows(connection.key):
                connection.end()

    async def _bind(self) -> None:
        """Listen under the key that is in force. A port that is taken is tried again."""
        self._renewed = trio.Event()
        socket, secret = self._socket.socket, self._office.secrets[0]
        if secret == self._bound_under:
            return
        if self._bound_under is not None:
            socket.unbind(f"tcp://{self.address}")
        accept_under(socket, secret)
        while True:
            try:
                socket.bind(f"tcp://{self.address}")
            except zmq.ZMQError as error:
                if self._bound_under is None and self.problem != str(error):  # else it is about to be closed
                    self.problem = str(error)
                    self._log.warning("overlay_not_listening", address=self.address, reason=self.problem)
                self.tried.set()
                await trio.sleep(_AGAIN_S / 10 if self._bound_under else _AGAIN_S)
                continue
            self._bound_under, self.problem = secret, ""
            self.address = socket.get_string(zmq.LAST_ENDPOINT).removeprefix("tcp://")
            self.tried.set()
            return

    def _receive(self, message: list[zmq.Frame]) -> None:
        if len(message) != 2:
            return
        who, data = message[0].bytes, message[1].bytes
        connection = self._connections.get(who)
        if data[:1] == b"{":
            self._asked(who, data, message[1])
        elif connection is None:
            self._socket.send([who, WHO])
        else:
            try:
                connection.receive(data)
            except BadMessage:
                connection.end()

    def _asked(self, who: bytes, data: bytes, frame: zmq.Frame) -> None:
        if len(data) > MOST_BYTES or self._answering >= _MOST_ANSWERS or self._nursery is None:
            return
        self._strangers.has_key(frame)
        self._answering += 1
        key, address = str(frame.get("User-Id")), str(frame.get("Peer-Address"))
        self._nursery.start_soon(self._answer, who, data, key, Caller(address, own=True))

    async def _answer(self, who: bytes, data: bytes, key: str, caller: Caller) -> None:
        """Answer a JSON message. If it is the introduction of a gate, there is a connection from now on."""
        try:
            answer = await self._office.answer(data, caller)
        finally:
            self._answering -= 1
        asking = read_introduction(data)
        if not isinstance(asking, Introduction):
            if answer is not None:
                self._socket.send([who, answer])
            return
        if asking.instance == self._office.introduction().instance:
            self._socket.send([who, merge(None, asking)])  # by this, the dialer knows that it has called its own gate
            return
        objection = self._office.objection(asking)
        if objection is None and not self._office.knows(key):
            objection = "this key of the cluster is no longer in force"
        if objection is None and len(self._connections) >= _MOST_CONNECTIONS:
            objection = "too many hosts have connected to this one"
        if objection is not None:
            self._socket.send([who, msgspec.json.encode(Refusal(objection))])
            return
        if who in self._connections:
            self._connections[who].end()
        self._socket.send([who, merge(answer, self._office.introduction())])
        send, end = partial(self._send, who), partial(self._end, who)
        connection = Connection(asking, key, send, end, self._office.busy, self._office.most_rate)
        self._connections[who] = connection
        self._office.join(connection)

    def _send(self, who: bytes, message: bytes) -> bool:
        if self._socket.send([who, message]):
            return True
        self._end(who)
        return False

    def _end(self, who: bytes) -> None:
        connection = self._connections.pop(who, None)
        if connection is not None:
            self._office.leave(connection)
