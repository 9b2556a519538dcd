"""The client of the control socket. It blocks, and needs no event loop."""

from __future__ import annotations

import contextlib
import select
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Self, TypeVar

import msgspec

from l2sync.schema.requests import OVERLOADED, Query, Reply, StatusQuery, decode_reply, encode_line, size_refusal

from .errors import NoAgent, RequestFailed, Unresponsive

PROBE_S = 20.0
"""After this time without a reply, a client checks that the agent is responsive, and gives it as long for that."""
_T = TypeVar("_T")
_LONG_S = 3.0


def encode_request(query: Query) -> bytes:
    """Encode a request as a line. Raises RequestFailed if the agent would refuse it for its size."""
    line = encode_line(query)
    if (refusal := size_refusal(line[:-1])) is not None:
        raise RequestFailed(refusal.code, refusal.text)
    return line


def check_reply(reply: Reply) -> Reply:
    """Return a successful reply. Raises RequestFailed, and NoAgent if the agent has no room for the connection."""
    if reply.code == OVERLOADED:
        raise NoAgent(reply.text)
    if not reply.ok:
        raise RequestFailed(reply.code, reply.text)
    return reply


class Client:
    """One connection to the agent, to be used as a context manager.

    With ``probe_s``, a request may still take any time, but only while the agent is responsive: after each silence of
    this length, it has as long again to answer a status request. Otherwise the methods raise Unresponsive.
    """

    def __init__(self, path: Path, probe_s: float = 0) -> None:
        """Connect. Raises NoAgent."""
        self._path = path
        self._probe_s = probe_s
        self._buffer = bytearray()
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            # Not settimeout(): with it, connect() fails at once if the backlog is full.
            timeval = struct.pack("ll", *divmod(round(probe_s * 1e6), 1_000_000))
            for option in (socket.SO_SNDTIMEO, socket.SO_RCVTIMEO):
                self._socket.setsockopt(socket.SOL_SOCKET, option, timeval)
            self._socket.connect(str(path))
        except BlockingIOError:
            self._socket.close()
            raise Unresponsive(self._path, self._probe_s) from None
        except OSError as error:
            self._socket.close()
            raise NoAgent(_explain(path, error)) from None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def another(self) -> Client:
        """Open another connection to the same agent. Raises NoAgent."""
        return Client(self._path, self._probe_s)

    def fileno(self) -> int:
        """The socket's descriptor. If it is readable while no request runs, the agent has closed the connection."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close the connection. The agent releases the locks that were requested over it."""
        self._socket.close()

    def request(self, query: Query, waiting: Callable[[], None] | None = None) -> Reply:
        """Send a request, and wait for the reply without a timeout. Raises RequestFailed, NoAgent.

        ``waiting`` is called once if the reply takes more than 3 s.
        """
        self.send(query)
        if waiting is not None and not select.select([self._socket], (), (), _LONG_S)[0]:
            waiting()
        return self.receive()

    def send(self, query: Query) -> None:
        """Send a request without waiting. The descriptor is readable when the reply comes.

        Raises NoAgent, and RequestFailed if the request is too large.
        """
        try:
            self._socket.sendall(encode_request(query))
        except BlockingIOError:
            raise Unresponsive(self._path, self._probe_s) from None
        except OSError as error:
            with contextlib.suppress(OSError, msgspec.DecodeError):  # the agent may have said why it has closed
                check_reply(decode_reply(self._socket.recv(1 << 16, socket.MSG_DONTWAIT)))
            raise NoAgent(f"lost the connection to the agent at {self._path}: {error.strerror or error}") from None

    def receive(self) -> Reply:
        """Wait for the reply to the request that was sent. Raises RequestFailed, NoAgent."""
        try:
            reply = decode_reply(self._line())
        except OSError as error:
            raise NoAgent(f"lost the connection to the agent at {self._path}: {error.strerror or error}") from None
        except msgspec.DecodeError:
            raise NoAgent(f"the program that answers at {self._path} is not an l2sync agent of this version") from None
        return check_reply(reply)

    def ask(self, query: Query, kind: type[_T]) -> _T:
        """Send a request; returns the reply's data as an object of type ``kind``. Raises RequestFailed, NoAgent."""
        return self.decode(self.request(query), kind)

    def decode(self, reply: Reply, kind: type[_T]) -> _T:
        """Decode a reply's data as an object of type ``kind``. Raises NoAgent if it has another form."""
        try:
            return msgspec.json.decode(reply.data, type=kind)
        except msgspec.DecodeError as error:
            raise NoAgent(f"the agent at {self._path} answers in an unknown form ({error})") from None

    def _line(self) -> bytes:
        searched = 0  # a reply may have a hundred megabytes
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            try:
                received = self._socket.recv(1 << 16)
            except BlockingIOError:
                self._probe()
                continue
            if not received:
                raise NoAgent(f"the agent at {self._path} ended before it answered")
            self._buffer += received
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line

    def _probe(self) -> None:
        """Raise Unresponsive unless the agent reacts on another connection, or on this one meanwhile."""
        try:
            with self.another() as other:
                other.send(StatusQuery())
                ready = select.poll()
                ready.register(other, select.POLLIN)
                ready.register(self, select.POLLIN)
                if not ready.poll(self._probe_s * 1000):
                    raise Unresponsive(self._path, self._probe_s)
        except Unresponsive:
            raise
        except NoAgent:
            pass  # it is overloaded, or has ended; the latter shows on this connection, too


def _explain(path: Path, error: OSError) -> str:
    if isinstance(error, PermissionError):
        return f"{path}: permission denied; run this as root, or as a member of control_group (see l2sync check)"
    if isinstance(error, FileNotFoundError | ConnectionRefusedError):
        return (
            f"no agent answers at {path}; run l2sync check, which names what keeps it from starting, "
            "then systemctl start l2sync (or l2sync run); or name its socket with --socket"
        )
    return f"{path}: {error.strerror or error}"
