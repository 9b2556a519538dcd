"""Requests to other gates, and answers to theirs, in parts that let pings pass."""

from __future__ import annotations

import secrets
import struct
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

import structlog
import trio

from l2sync.bridge.coordinator.base import NotReached

from .base import Answerer, NoLink, Refused

_HEAD = struct.Struct(">cIIcB")
"""The letter, the request's number, where the part begins, whether more follow, and the length of the kind."""
REQUEST, ANSWER = b"Q", b"R"
_MORE, _LAST, _REFUSED = b"+", b".", b"-"
_PART = 8 << 10
MOST_BYTES = 24 << 20
"""Of one request, or one answer. The quorum's whole state is the longest."""
_MOST_AT_ONCE = 32
"""The most requests of one host that are answered at a time. Others are dropped."""
_MOST_OPEN, _ROOM = 1024, 64 << 20
"""Of all hosts together: the most requests that are read or answered at a time, and their bytes."""
_LOST = "a part was lost on the way, because the link is too slow"

Send: TypeAlias = Callable[[str, bytes], Awaitable[None]]
"""Sends a packet to a host, and returns when there is room for the next one. Raises NoLink."""


def _parts(kind: bytes, number: int, end: bytes, name: bytes, body: bytes) -> Iterator[bytes]:
    for at in range(0, len(body) or 1, _PART):
        last = at + _PART >= len(body)
        yield _HEAD.pack(kind, number, at, end if last else _MORE, len(name)) + name + body[at : at + _PART]


@dataclass(slots=True)
class _Awaited:
    host: str
    body: bytearray = field(default_factory=bytearray)
    end: bytes = b""
    done: trio.Event = field(default_factory=trio.Event)


class Requests:
    """The requests between this gate and all others."""

    def __init__(self, answerers: Mapping[str, Answerer], send: Send) -> None:
        self._answerers, self._send = answerers, send
        self._number = secrets.randbits(32)  # answers to a former start of this gate may still come
        self._awaited: dict[int, _Awaited] = {}
        self._coming: dict[tuple[str, int], bytearray] = {}
        """What has come of requests, by host and number. The one that was silent longest comes first."""
        self._answering = set[tuple[str, int]]()
        self._bytes = 0
        """Of all that come, or are answered."""
        self._log = structlog.get_logger()

    async def ask(self, host: str, kind: str, body: bytes) -> bytes:
        """Send a request, and wait for the answer. Raises NoLink and Refused."""
        self._number = number = (self._number + 1) % (1 << 32)
        awaited = self._awaited[number] = _Awaited(host)
        try:
            for part in _parts(REQUEST, number, _LAST, kind.encode(), body):
                await self._send(host, part)
            await awaited.done.wait()
        finally:
            del self._awaited[number]
        if awaited.end == _REFUSED:
            raise Refused(awaited.body.decode(errors="replace"))
        if awaited.end != _LAST:
            raise NoLink(f"the link to {host} has ended before it answered")
        return bytes(awaited.body)

    def closed(self, host: str) -> None:
        """There is no link to this host any more."""
        for request in [one for one in self._coming if one[0] == host]:
            self._remove(request)
        for awaited in self._awaited.values():
            if awaited.host == host:
                awaited.done.set()

    def take(self, host: str, packet: bytes, nursery: trio.Nursery) -> None:
        """Take a part of a request or an answer. Others' faults have no effect."""
        if len(packet) < _HEAD.size:
            return
        letter, number, at, end, size = _HEAD.unpack_from(packet)
        name, part = packet[_HEAD.size : _HEAD.size + size], packet[_HEAD.size + size :]
        if letter == REQUEST:
            self._asked((host, number), at, end, name, part, nursery)
            return
        awaited = self._awaited.get(number)
        if awaited is None or awaited.host != host or awaited.end:
            return
        awaited.body += part
        if len(awaited.body) != at + len(part):
            awaited.body, end = bytearray(_LOST.encode()), _REFUSED
        elif len(awaited.body) > MOST_BYTES:
            awaited.body, end = bytearray(b"the answer is too long"), _REFUSED
        if end != _MORE:
            awaited.end = end
            awaited.done.set()

    def _asked(
        self, request: tuple[str, int], at: int, end: bytes, name: bytes, part: bytes, nursery: trio.Nursery
    ) -> None:
        if request in self._answering:
            return
        body = self._remove(request)
        whole = at == len(body) and at + len(part) <= MOST_BYTES
        body += part
        if not self._make_room(len(body)):
            return
        if end == _MORE and whole:
            self._coming[request] = body
            self._bytes += len(body)
        elif end == _LAST and sum(host == request[0] for host, _ in self._answering) < _MOST_AT_ONCE:
            self._answering.add(request)
            self._bytes += len(body) if whole else 0
            nursery.start_soon(self._answer, *request, name.decode(errors="replace"), bytes(body) if whole else None)

    def _remove(self, request: tuple[str, int]) -> bytearray:
        """Remove and return what has come of a request."""
        body = self._coming.pop(request, bytearray())
        self._bytes -= len(body)
        return body

    def _make_room(self, size: int) -> bool:
        """Returns whether a request fits. Those without an end give way: their senders may have given up."""
        while self._bytes + size > _ROOM or len(self._coming) + len(self._answering) >= _MOST_OPEN:
            if not self._coming:
                return False
            self._remove(next(iter(self._coming)))
        return True

    async def _answer(self, host: str, number: int, kind: str, body: bytes | None) -> None:
        try:
            answer, end = await self._found(host, kind, body), _LAST
        except NotReached as error:
            answer, end = str(error).encode(), _REFUSED
        try:
            for part in _parts(ANSWER, number, end, b"", answer):
                await self._send(host, part)
        except NoLink as error:
            self._log.debug("answer_not_sent", host=host, reason=str(error))
        self._answering.remove((host, number))
        self._bytes -= len(body or b"")

    async def _found(self, host: str, kind: str, body: bytes | None) -> bytes:
        """The answer. ``body`` is None if parts of it are missing. Raises NotReached."""
        if body is None:
            raise Refused(_LOST)
        answerer = self._answerers.get(kind)
        if answerer is None:
            raise Refused(f"this host answers no requests of the kind {kind!r}")
        try:
            return await answerer(host, body)
        except NotReached:
            raise
        except Exception as error:  # in one request, and all others go on
            self._log.error("host_request_failed", kind=kind, host=host, reason=str(error), exc_info=error)
            raise Refused("the host has failed to answer: see its gate's log") from None
