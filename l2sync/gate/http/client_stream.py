"""A client's connection, with limits on how long a client may keep the service waiting."""

from __future__ import annotations

import math
from typing import Any

import trio
from hypercorn.typing import AppWrapper, ASGIReceiveCallable, ASGIReceiveEvent, ASGISendCallable, ASGISendEvent, Scope

from .socket_owner import Peer

IDLE_S = 30
"""How long a connection may be without a whole head of a request."""
_READ_S = 30
"""How long a client may send nothing while it sends a request (s)."""
_WRITE_S = 30
_LEAST_RATE = 1 << 18
"""How long a client may take to receive something, in seconds, and the bytes per second that it has to take besides.

Until then, the service has the answer in memory.
"""
_OF_STRANGERS = 1 << 12
"""The most bytes that are read at a time from somebody unknown. So he is refused before he has sent much."""


class IdleTime:
    """Until when a client must have sent the head of its next request. hypercorn would have a task wait for that."""

    def __init__(self) -> None:
        self.end = math.inf

    async def restart(self, *_: object) -> None:
        """The client has its answer, or has just connected."""
        self.end = trio.current_time() + IDLE_S

    async def stop(self) -> None:
        """There is a request."""
        self.end = math.inf


class ClientStream(trio.abc.HalfCloseableStream):
    """Ends the connection of a client that doesn't send its request, or doesn't take its answer.

    A client may wait for its answer as long as it likes: some are events that never end.
    """

    def __init__(self, stream: trio.SocketStream, peer: Peer) -> None:
        self.socket = stream.socket
        self._stream = stream
        self._peer = peer
        self.idle = IdleTime()
        self._sending = trio.Lock()
        """hypercorn may end the connection while it sends an answer."""
        self._answering = self._running = 0
        self._closed = False
        self.scope = trio.CancelScope()
        """Is cancelled when the connection has ended, or goes on without hypercorn, and no request of it runs any more.

        hypercorn would keep it in memory until the time for an idle connection is over.
        """
        self._untouched: set[object] = set()
        """Requests of which the app has only seen the head, such as those of somebody who is not known yet."""
        self._touched = trio.Event()

    def watched(self, app: AppWrapper) -> AppWrapper:
        """The same app. The stream learns from it when a request is there as a whole, and when it is answered."""

        async def call(
            scope: Scope, receive: ASGIReceiveCallable, send: ASGISendCallable, sync_spawn: Any, call_soon: Any
        ) -> None:
            whole, request = False, object()
            self._untouched.add(request)

            async def received() -> ASGIReceiveEvent:
                nonlocal whole
                self._touch(request)
                event = await receive()
                if not whole and event["type"] == "http.request" and not event["more_body"]:
                    whole = True
                    self._answering += 1
                return event

            async def sent(event: ASGISendEvent) -> None:
                self._touch(request)
                await send(event)

            self._running += 1
            try:
                await app(scope, received, sent, sync_spawn, call_soon)
            finally:
                self._running -= 1
                self._end()
                self._touch(request)
                self._answering -= whole

        return call

    def _touch(self, request: object) -> None:
        """The app wants the body of this request, or answers it."""
        self._untouched.discard(request)
        if not self._untouched:
            self._touched.set()
            self._touched = trio.Event()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        self._end()  # an answer of hypercorn's own may have handed the connection over
        if not self._peer.known_as:
            max_bytes = min(max_bytes or _OF_STRANGERS, _OF_STRANGERS)
            await trio.lowlevel.checkpoint()  # the app may have got a request, and not have begun
            while self._untouched:
                await self._touched.wait()
        while True:
            with trio.move_on_at(min(self.idle.end, trio.current_time() + _READ_S)):
                return await self._stream.receive_some(max_bytes)
            if not self._answering and self._peer.go_on is None:
                raise trio.BrokenResourceError("the client sends nothing")

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        with trio.move_on_after(_WRITE_S + len(data) / _LEAST_RATE) as patience:
            async with self._sending:
                await self._stream.send_all(data)
        if patience.cancelled_caught:
            await trio.aclose_forcefully(self._stream)
            raise trio.BrokenResourceError("the client takes nothing")

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        async with self._sending:
            await self._stream.send_eof()

    async def aclose(self) -> None:
        self._closed = True
        self._end()
        await self._stream.aclose()

    def _end(self) -> None:
        if (self._closed or self._peer.go_on) and not self._running:
            self.scope.cancel()
