"""Where other gates and clients connect to this one."""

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
from .introduction import Introduction, Refusal, merge, read_introduction
from .messages import WHO, BadMessage
from .pre_auth import PreAuthLimiter
from .sockets import accept_under, accepting, bind
from .trio_socket import TrioSocket

_MOST_CONNECTIONS = 1000
_MOST_ANSWERS = 64
"""The most JSON messages that are answered at a time, for each key. So clients keep no gate out."""
_BUSY = msgspec.json.encode({"error": "DIMINT_NODE_NOT_AVAILABLE", "text": "too many requests at a time"})
_FORMER_KEY = msgspec.json.encode(Refusal("this key of the cluster is no longer in force"))
_AGAIN_S = 1.0


class Listener:
    """One address, and all connections that were made to it."""

    def __init__(self, office: ConnectionManager, address: str) -> None:
        self.address = address
        """With the port that it has, if port 0 was asked for."""
        self.problem = ""
        """Why nobody can connect."""
        self.tried = trio.Event()
        """Is set when it listens, or could not."""
        self._office = office
        self._connections: dict[bytes, Connection] = {}
        self._answering = Counter[str]()
        self._nursery: trio.Nursery | None = None
        self._socket = TrioSocket(
            accepting(office.context, office.secrets[0], address), self._receive, received=office.flush
        )
        self._strangers = PreAuthLimiter(self._socket.socket)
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
                bind(socket, self.address)
            except SettingsError as error:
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
        *envelope, data = (frame.bytes for frame in message)
        connection = self._connections.get(envelope[0])
        if envelope[1:] not in ([], [b""]):  # a socket of the kind REQ adds an empty part, and expects one
            return
        if connection is None or data[:1] == b"{":
            self._asked(envelope, data, message[-1])
            return
        try:
            connection.receive(data)
        except BadMessage:
            connection.end()

    def _asked(self, envelope: list[bytes], data: bytes, frame: zmq.Frame) -> None:
        """Take a message that belongs to no link."""
        self._strangers.has_key(frame)
        key, address = str(frame.get("User-Id")), str(frame.get("Peer-Address"))
        if not self._office.admits(key):
            self._socket.send([*envelope, _FORMER_KEY])
        elif self._office.knows(key) and data[:1] != b"{":
            self._socket.send([*envelope, WHO])
        elif self._answering[key] >= _MOST_ANSWERS:
            self._socket.send([*envelope, _BUSY])
        elif self._nursery is not None:
            self._answering[key] += 1
            self._nursery.start_soon(self._answer, envelope, data, key, Caller(address, own=True))

    async def _answer(self, envelope: list[bytes], data: bytes, key: str, caller: Caller) -> None:
        """Answer a JSON message."""
        try:
            answer = await self._office.answer(data, caller)
        finally:
            self._answering[key] -= 1
        if self._office.knows(key) and isinstance(asking := read_introduction(data), Introduction):
            self._introduced(envelope[0], asking, key, answer)
        elif answer is not None:
            self._socket.send([*envelope, answer])

    def _introduced(self, who: bytes, asking: Introduction, key: str, answer: bytes | None) -> None:
        """A gate has said who it is. If nothing speaks against it, there is a connection from now on."""
        if asking.instance == self._office.introduction().instance:
            self._socket.send([who, merge(None, asking)])  # by this, the dialer knows that it has called its own gate
            return
        objection = self._office.objection(asking)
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
