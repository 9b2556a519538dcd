"""batu's response conventions: case-insensitive paths, JSON bodies, errors as ``{"message": ...}``, timestamps."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from typing import Any, TypeAlias

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Match, Route
from starlette.types import Receive, Scope, Send

from l2sync.client.errors import AgentError
from l2sync.gate.api.errors import refusal
from l2sync.gate.http.roles import Role, needs

from .arguments import BatuError

Handler: TypeAlias = Callable[[Request], Awaitable[Any]]
"""Handles a request; returns the value for the JSON response. Raises BatuError, RequestFailed, NoAgent."""
OK = {"message": "ok"}


class BatuRoute(Route):
    """A route whose path may be written in any case, and with a slash at its end. All errors are JSON."""

    def __init__(self, method: str, path: str, role: Role, handler: Handler) -> None:
        super().__init__(path, needs(role, _endpoint(handler)), methods=[method])

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        if scope["type"] != "http":
            return Match.NONE, {}
        return super().matches({**scope, "path": scope["path"].lower().rstrip("/")})

    async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["method"] in (methods := self.methods or set()):
            await super().handle(scope, receive, send)
            return
        allowed = ", ".join(sorted(methods))
        response = _message(f"use {allowed.removesuffix(', HEAD')} here", 405)
        response.headers["Allow"] = allowed
        await response(scope, receive, send)


def _endpoint(handler: Handler) -> Callable[[Request], Awaitable[Response]]:
    async def endpoint(request: Request) -> Response:
        try:
            # The response is live state, which must not be cached.
            return JSONResponse(await handler(request), headers={"Cache-Control": "no-store"})
        except BatuError as error:
            return _message(str(error), error.status)
        except ClientDisconnect:
            return Response(status_code=400)  # to nobody
        except HTTPException as error:  # the body is too long
            return _message(error.detail.strip(), error.status_code)
        except AgentError as error:
            mapped = refusal(error)
            return _message(mapped.text, 400 if mapped.code == "bad_request" else mapped.status)

    return endpoint


def _message(text: str, status: int) -> JSONResponse:
    return JSONResponse({"message": text}, status)


def timestamp(at_ms: int) -> str:
    """A time (ms since 1970) as clients expect it, such as 2017-10-24T09:30:00.000Z."""
    seconds, ms = divmod(min(max(at_ms, 0), 2**47), 1000)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{ms:03}Z"
