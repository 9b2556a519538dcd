"""Limits the bodies of requests: each, and all that are held at a time."""

from __future__ import annotations

from starlette.exceptions import HTTPException
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from .auth import Caller
from .roles import Role

MOST = 1 << 20
"""The most bytes in a body."""
MOST_OF_QUORUM = 24 << 20
"""The same for messages of the quorum. The largest ones carry its whole state."""
MOST_HELD, _UNTIL_ACTING, _UNTIL_READING = 64 << 20, 40 << 20, 8 << 20
"""The most bytes of all requests that are being read or answered.

Beyond the last limit, there is no room for those who may only read; beyond the one before it, only for our own hosts
and administrators of this one. So messages of the quorum always have some.
"""


class BodyLimit:
    """Middleware: a body that is too long ends its request with status 413, before more of it is read."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app
        self._held = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        most = MOST_OF_QUORUM if scope["path"].startswith("/_clusterc/") else MOST
        length, most_held = 0, _room_for(scope["state"]["caller"])

        async def limited() -> Message:
            nonlocal length
            message = await receive()
            size = len(message.get("body", b""))
            length += size
            self._held += size
            if length > most or self._held > most_held:
                raise HTTPException(413, "the request is too large, or too many large ones are in progress\n")
            return message

        def release() -> None:
            self._held -= length

        try:
            await self._app(scope, limited, send)
        finally:
            peer = scope["state"].get("peer")
            if length and peer and peer.go_on:  # the answer goes on, and may need what the request has said
                peer.at_end.append(release)
            else:
                release()


def _room_for(caller: Caller) -> int:
    """Up to how many bytes in all there is room for this caller."""
    if caller.trusted:
        return MOST_HELD
    return _UNTIL_ACTING if caller.is_host or caller.role > Role.READ else _UNTIL_READING
