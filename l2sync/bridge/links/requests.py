"""Request and reply between gates. Both are sent in parts, so that pings can pass in between."""

from __future__ import annotations

import secrets
import struct
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

import structlog
import trio

from l2sync.bridge.coordinator.base import Unreachable

from .base import NoLink, Refused, RequestHandler

_HEADER = struct.Struct(">cIIcB")
"""The letter, the request's number, where the part begins, whether more follow, and the length of the kind."""
REQUEST, REPLY = b"Q", b"R"
_MORE, _LAST, _REFUSED = b"+", b".", b"-"
_PART_BYTES = 8 << 10
MAX_BODY_BYTES = 24 << 20
"""The limit of one request or reply. The longest is the quorum's whole state."""
_MAX_PER_HOST = 32
"""The most requests of one host that are answered at a time. Others are dropped."""
_MAX_OPEN, _MAX_BUFFERED_BYTES = 1024, 64 << 20
"""Of all hosts together: the most requests that are read or answered at a time, and their bytes."""
_LOST = "a part was lost on the way, because the link is too slow"

Send: TypeAlias = Callable[[str, bytes], Awaitable[None]]
"""Sends a packet to a host, and returns when there is room for the next one. Raises NoLink."""


def _parts(kind: bytes, number: int, end: bytes, name: bytes, body: bytes) -> Iterator[bytes]:
    for at in range(0, len(body) or 1, _PART_BYTES):
        last = at + _PART_BYTES >= len(body)
        yield _HEADER.pack(kind, number, at, end if last else _MORE, len(name)) + name + body[at : at + _PART_BYTES]


@dataclass(slots=True)
class _PendingReply:
    host: str
    body: bytearray = field(default_factory=bytearray)
    end: bytes = b""
    done: trio.Event = field(default_factory=trio.Event)


class Requests:
    """The request layer of this gate: fragments, reassembles, matches replies, and calls the handlers."""

    def __init__(self, handlers: Mapping[str, RequestHandler], send: Send) -> None:
        self._handlers, self._send = handlers, send
        self._number = secrets.randbits(32)  # answers to a former start of this gate may still come
        self._pending: dict[int, _PendingReply] = {}
        self._partial: dict[tuple[str, int], bytearray] = {}
        """What has come of requests, by host and number. The one that was silent longest comes first."""
        self._in_flight = set[tuple[str, int]]()
        self._bytes = 0
        """The size of all partial requests, and of those being handled."""
        self._log = structlog.get_logger()

    async def request(self, host: str, kind: str, body: bytes) -> bytes:
        """Send a request, and wait for the answer. Raises NoLink and Refused."""
        self._number = number = (self._number + 1) % (1 << 32)
        pending = self._pending[number] = _PendingReply(host)
        try:
            for part in _parts(REQUEST, number, _LAST, kind.encode(), body):
                await self._send(host, part)
            await pending.done.wait()
        finally:
            del self._pending[number]
        if pending.end == _REFUSED:
            raise Refused(pending.body.decode(errors="replace"))
        if pending.end != _LAST:
            raise NoLink(f"the link to {host} has ended before it answered")
        return bytes(pending.body)

    def on_closed(self, host: str) -> None:
        """Drop a host's partial requests, and fail those that wait for it, because its link has closed."""
        for request in [one for one in self._partial if one[0] == host]:
            self._remove(request)
        for pending in self._pending.values():
            if pending.host == host:
                pending.done.set()

    def handle_packet(self, host: str, packet: bytes, nursery: trio.Nursery) -> None:
        """Handle a part of a request or of a reply. Malformed parts are ignored."""
        if len(packet) < _HEADER.size:
            return
        letter, number, at, end, size = _HEADER.unpack_from(packet)
        name, part = packet[_HEADER.size : _HEADER.size + size], packet[_HEADER.size + size :]
        if letter == REQUEST:
            self._handle_request_part((host, number), at, end, name, part, nursery)
            return
        pending = self._pending.get(number)
        if pending is None or pending.host != host or pending.end:
            return
        pending.body += part
        if len(pending.body) != at + len(part):
            pending.body, end = bytearray(_LOST.encode()), _REFUSED
        elif len(pending.body) > MAX_BODY_BYTES:
            pending.body, end = bytearray(b"the answer is too long"), _REFUSED
        if end != _MORE:
            pending.end = end
            pending.done.set()

    def _handle_request_part(
        self, request: tuple[str, int], at: int, end: bytes, name: bytes, part: bytes, nursery: trio.Nursery
    ) -> None:
        if request in self._in_flight:
            return
        body = self._remove(request)
        whole = at == len(body) and at + len(part) <= MAX_BODY_BYTES
        body += part
        if not self._make_room(len(body)):
            return
        if end == _MORE and whole:
            self._partial[request] = body
            self._bytes += len(body)
        elif end == _LAST and sum(host == request[0] for host, _ in self._in_flight) < _MAX_PER_HOST:
            self._in_flight.add(request)
            self._bytes += len(body) if whole else 0
            nursery.start_soon(self._serve, *request, name.decode(errors="replace"), bytes(body) if whole else None)

    def _remove(self, request: tuple[str, int]) -> bytearray:
        """Remove and return what has come of a request."""
        body = self._partial.pop(request, bytearray())
        self._bytes -= len(body)
        return body

    def _make_room(self, size: int) -> bool:
        """Return whether a request fits. Partial requests are evicted for it: their senders may have given up."""
        while self._bytes + size > _MAX_BUFFERED_BYTES or len(self._partial) + len(self._in_flight) >= _MAX_OPEN:
            if not self._partial:
                return False
            self._remove(next(iter(self._partial)))
        return True

    async def _serve(self, host: str, number: int, kind: str, body: bytes | None) -> None:
        try:
            reply, end = await self._dispatch(host, kind, body), _LAST
        except Unreachable as error:
            reply, end = str(error).encode(), _REFUSED
        try:
            for part in _parts(REPLY, number, end, b"", reply):
                await self._send(host, part)
        except NoLink as error:
            self._log.debug("answer_not_sent", host=host, reason=str(error))
        self._in_flight.remove((host, number))
        self._bytes -= len(body or b"")

    async def _dispatch(self, host: str, kind: str, body: bytes | None) -> bytes:
        """Call the handler, and return its reply. ``body`` is None if parts are missing. Raises Unreachable."""
        if body is None:
            raise Refused(_LOST)
        handler = self._handlers.get(kind)
        if handler is None:
            raise Refused(f"this host answers no requests of the kind {kind!r}")
        try:
            return await handler(host, body)
        except Unreachable:
            raise
        except Exception as error:  # in one request, and all others go on
            self._log.error("host_request_failed", kind=kind, host=host, reason=str(error), exc_info=error)
            raise Refused("the host has failed to answer: see its gate's log") from None
