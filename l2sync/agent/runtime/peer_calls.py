"""Remote procedure calls between the agents of a cluster (decision 147).

A request is a `msgspec.Struct` whose ``tag`` names the procedure. Requests and replies travel as MessagePack, so fields
with defaults can be added later. Both come from another host, and are as untrusted as its frames.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

import msgspec
import structlog
import trio

from l2sync.base.decoders import msgpack_decoder
from l2sync.base.error_text import reason_of
from l2sync.frames.updtree import MAX_PAYLOAD
from l2sync.node import api
from l2sync.node.api.effects import CallReceived
from l2sync.node.api.requests import CallRequest, ReplyRequest

TIMEOUT_S = 10.0
MAX_SERVING_S = 300.0
MAX_REPLY_SIZE = MAX_PAYLOAD - 64
_Request = TypeVar("_Request", bound=msgspec.Struct)
_Reply = TypeVar("_Reply")
_Make = Callable[[int], api.Request]
_decode_envelope = msgpack_decoder(tuple[str, msgspec.Raw])


class CallFailed(Exception):
    """A call has no result. The text says why, without the peer's name. A handler raises it to refuse a call."""


@dataclass(slots=True)
class Replies(Generic[_Reply]):
    """The results of calling several peers, by name: ``replies``, and the reasons of the ``failures``."""

    replies: dict[str, _Reply] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)


class PeerCalls:
    """Calls peers and serves their calls. ``ask`` and ``submit`` are the driver's; ``online`` names the peers."""

    def __init__(
        self,
        ask: Callable[[_Make], Awaitable[tuple[int, api.Answer]]],
        submit: Callable[[_Make], object],
        online: Callable[[], Iterable[str]],
    ) -> None:
        self._ask, self._submit, self._online = ask, submit, online
        self._handlers: dict[object, tuple[Callable[[bytes], Any], Callable[[Any], Awaitable[object]]]] = {}
        self._incoming, self._accepted = trio.open_memory_channel[CallReceived](math.inf)  # the node bounds them

    def serve(self, kind: type[_Request], handler: Callable[[_Request], Awaitable[object]]) -> None:
        """Have ``handler`` reply to the requests of this type."""
        self._handlers[kind.__struct_config__.tag] = msgpack_decoder(kind), handler

    async def call(
        self, peer: str, request: msgspec.Struct, reply: type[_Reply], timeout_s: float = TIMEOUT_S
    ) -> _Reply:
        """Call one peer, with a request of at most 1 MiB. Raises CallFailed."""
        content = msgspec.msgpack.encode((request.__struct_config__.tag, request))
        with trio.move_on_after(timeout_s):
            _, answer = await self._ask(lambda number: CallRequest(number, peer, content))
            if not isinstance(answer.data, bytes):
                raise CallFailed(answer.detail)
            try:
                return msgpack_decoder(reply)(answer.data)
            except msgspec.DecodeError as error:
                raise CallFailed(f"its reply is malformed: {error}") from None
        raise CallFailed(f"it did not reply within {timeout_s:g} s")

    async def call_all(
        self,
        request: msgspec.Struct,
        reply: type[_Reply],
        peers: Iterable[str] | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> Replies[_Reply]:
        """Call these peers (None: all that are online) at the same time."""
        results = Replies[_Reply]()

        async def call(peer: str) -> None:
            try:
                results.replies[peer] = await self.call(peer, request, reply, timeout_s)
            except CallFailed as error:
                results.failures[peer] = str(error)

        async with trio.open_nursery() as nursery:
            for peer in self._online() if peers is None else peers:
                nursery.start_soon(call, peer)
        return Replies(dict(sorted(results.replies.items())), dict(sorted(results.failures.items())))

    def receive(self, call: CallReceived) -> None:
        """Take a peer's call."""
        self._incoming.send_nowait(call)

    async def run(self) -> None:
        """Serve calls until cancelled. No error of a handler ends it."""
        async with trio.open_nursery() as nursery:
            async for call in self._accepted:
                nursery.start_soon(self._reply, call)

    async def _reply(self, call: CallReceived) -> None:
        ok, content = False, b"it is too busy"
        try:
            with trio.move_on_after(MAX_SERVING_S):
                ok, content = True, await self._result(call.content)
        except (CallFailed, msgspec.DecodeError) as error:
            content = str(error).encode(errors="replace")[:1000]
        except Exception as error:
            structlog.get_logger().warning("host_request_failed", host="a peer", kind="call", reason=reason_of(error))
            content = reason_of(error).encode(errors="replace")[:1000]
        self._submit(lambda number: ReplyRequest(number, call.session, call.number, ok, content))

    async def _result(self, content: bytes) -> bytes:
        tag, request = _decode_envelope(content)
        if tag not in self._handlers:
            raise CallFailed("its release doesn't know this request: upgrade it")
        decode, handler = self._handlers[tag]
        reply = msgspec.msgpack.encode(await handler(decode(bytes(request))))
        if len(reply) > MAX_REPLY_SIZE:
            raise CallFailed("its reply would be too large")
        return reply
