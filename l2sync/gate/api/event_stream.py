"""A response that goes on until its client disconnects: server-sent events."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import TypeAlias

import structlog
import trio
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from l2sync.client.fair_limiter import caller_name, only_reads

TellFunction: TypeAlias = Callable[[bytes], Awaitable[None]]
"""Sends some events. It waits while the client doesn't take them."""
_Work: TypeAlias = Callable[[TellFunction], Awaitable[None]]
_LAST_CHUNK = b"0\r\n\r\n"
_GONE = (trio.BrokenResourceError, trio.ClosedResourceError)


class EventStream(Response):
    """Sends what ``work`` tells, until it ends or the client disconnects.

    hypercorn and starlette keep many objects for a request, for as long as it runs. So a response of this kind only
    begins as one, and goes on without them.
    """

    media_type = "text/event-stream"

    def __init__(self, work: _Work) -> None:
        # Proxies are not to keep events back.
        headers = {"Cache-Control": "no-store", "X-Accel-Buffering": "no", "Connection": "close"}
        super().__init__(headers=headers)
        del self.headers["content-length"]
        self._work = work

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
        if scope["method"] == "HEAD":
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        else:
            chunked, caller = scope["http_version"] >= "1.1", (caller_name.get(), only_reads.get())
            scope["state"]["peer"].go_on = partial(_tell_events, self._work, chunked, caller)


async def _tell_events(work: _Work, chunked: bool, caller: tuple[str, bool], stream: trio.abc.Stream) -> None:
    """Send the body of the response. ``caller``: whose turns the work takes, and whether he may only read."""
    caller_name.set(caller[0])
    only_reads.set(caller[1])

    async def tell(events: bytes) -> None:
        await stream.send_all(_chunk(events) if chunked else events)

    async def run() -> None:
        try:
            await work(tell)
            if chunked:
                await stream.send_all(_LAST_CHUNK)
        except _GONE:
            pass
        except Exception as error:
            structlog.get_logger().error("stream_failed", reason=str(error), exc_info=error)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        with suppress(*_GONE):
            while await stream.receive_some():
                pass
        nursery.cancel_scope.cancel()


@lru_cache(maxsize=2)
def _chunk(events: bytes) -> bytes:
    """Events as HTTP/1.1 sends them. All who get the same at the same time share the bytes."""
    return b"%x\r\n%b\r\n" % (len(events), events)
