"""Requests to other gates, and answers to theirs, in parts that let pings pass."""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

import structlog
import trio

from l2sync.gate.overlay.coordinator.base import NotReached

from .base import Answerer, NoLink, Refused

_HEAD = struct.Struct(">cIcB")
REQUEST, ANSWER = b"Q", b"R"
_MORE, _LAST, _REFUSED = b"+", b".", b"-"
_PART = 8 << 10
MOST_BYTES = 24 << 20
"""Of one request, or one answer. The quorum's whole state is the longest."""
_MOST_AT_ONCE = 32
"""The most requests of one host that are read or answered at a time. Others are refused."""

Send: TypeAlias = Callable[[str, bytes], Awaitable[None]]
"""Sends a packet to a host, and returns when there is room for the next one. Raises NoLink."""


def _parts(kind: bytes, number: int, end: bytes, name: bytes, body: bytes) -> Iterator[bytes]:
    for at in range(0, len(body) or 1, _PART):
        last = at + _PART >= len(body)
        yield _HEAD.pack(kind, number, end if last else _MORE, len(name)) + name + body[at : at + _PART]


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
        self._number = 0
        self._awaited: dict[int, _Awaited] = {}
        self._coming: dict[str, dict[int, bytearray]] = {}
        """The requests of each host: what has come of them. They stay until they are answered."""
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
        self._coming.pop(host, None)
        for awaited in self._awaited.values():
            if awaited.host == host:
                awaited.done.set()

    def take(self, host: str, packet: bytes, nursery: trio.Nursery) -> None:
        """Take a part of a request or an answer. Others' faults have no effect."""
        if len(packet) < _HEAD.size:
            return
        letter, number, end, size = _HEAD.unpack_from(packet)
        name, part = packet[_HEAD.size : _HEAD.size + size], packet[_HEAD.size + size :]
        if letter == REQUEST:
            self._asked(host, number, end, name, part, nursery)
            return
        awaited = self._awaited.get(number)
        if awaited is None or awaited.host != host or awaited.end:
            return
        awaited.body += part
        if len(awaited.body) > MOST_BYTES:
            awaited.body, end = bytearray(b"the answer is too long"), _REFUSED
        if end != _MORE:
            awaited.end = end
            awaited.done.set()

    def _asked(self, host: str, number: int, end: bytes, name: bytes, part: bytes, nursery: trio.Nursery) -> None:
        coming = self._coming.setdefault(host, {})
        if number not in coming and len(coming) >= _MOST_AT_ONCE:
            return
        body = coming.setdefault(number, bytearray())
        body += part
        if len(body) > MOST_BYTES:
            del coming[number]
        elif end == _LAST:
            nursery.start_soon(self._answer, host, number, name.decode(errors="replace"), bytes(body))

    async def _answer(self, host: str, number: int, kind: str, body: bytes) -> None:
        try:
            answer, end = await self._found(host, kind, body), _LAST
        except NotReached as error:
            answer, end = str(error).encode(), _REFUSED
        try:
            for part in _parts(ANSWER, number, end, b"", answer):
                await self._send(host, part)
        except NoLink as error:
            self._log.debug("answer_not_sent", host=host, reason=str(error))
        self._coming.get(host, {}).pop(number, None)

    async def _found(self, host: str, kind: str, body: bytes) -> bytes:
        """The answer. Raises NotReached."""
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
