"""Serves an ASGI app with hypercorn, inside trio."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterable
from pathlib import Path
from typing import Any, cast

import structlog
import trio
from hypercorn.config import Config
from hypercorn.typing import Framework
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from l2sync.system.listeners import Listeners

from .auth import AddressGrants, Authentication
from .body_limit import BodyLimit
from .connections import Connections
from .local_users import LocalUsers
from .problems import problem
from .roles import is_public
from .settings import PRIVATE_CA_VERIFY_FLAGS, GateSettings, HttpSettings
from .slash_redirect import redirect_slashes

_HANDSHAKE_S = 5


def build_app(
    routes: Iterable[BaseRoute],
    settings: HttpSettings,
    control_socket: Path | None = None,
    grants: AddressGrants | None = None,
) -> Starlette:
    """One app with these routes. Only callers that are known reach them, except for those that need no role.

    ``control_socket``: who may use it may use the app from this host. Raises SettingsError.
    """
    routes = list(routes)
    public = [route for route in routes if isinstance(route, Route) and is_public(route.endpoint)]
    users = LocalUsers(control_socket, isinstance(settings, GateSettings) and "process" in settings.workloads)
    access = Middleware(Authentication, settings=settings, users=users, public=public, grants=grants)
    layers = [access, Middleware(BodyLimit)]
    if origins := settings.allowed_origins():  # it tells their browsers that their pages may read the answers
        methods, headers = ("GET", "POST", "DELETE"), ("Authorization", "Content-Type")
        cors = Middleware(CORSMiddleware, allow_origins=origins, allow_methods=methods, allow_headers=headers)
        layers.insert(0, cors)
    handlers: dict[Any, Any] = {Exception: _failed, HTTPException: _refused, ClientDisconnect: _gone}
    app = Starlette(routes=routes, middleware=layers, exception_handlers=handlers)
    redirect_slashes(app.router)
    return app


async def _gone(request: Request, error: Exception) -> Response:
    """A client that hangs up while it sends is no error, and gets no answer."""
    return Response(status_code=400)


async def _refused(request: Request, error: HTTPException) -> Response:
    """Answer an unknown route, a wrong method or a body that is too long in JSON, as all other errors."""
    code = {404: "not_found", 405: "method_not_allowed", 413: "too_large"}.get(error.status_code, "bad_request")
    response = problem(error.status_code, code, error.detail.strip())
    response.headers.update(error.headers or {})
    return response


async def _failed(request: Request, error: Exception) -> Response:
    """Log an error in a route. The server would answer it without a word in the log."""
    structlog.get_logger().error("request_failed", path=request.scope["path"], reason=str(error), exc_info=error)
    return problem(500, "internal_error", "internal error; see the service's log")


def open_sockets(settings: HttpSettings) -> list[socket.socket]:
    """Listen at all addresses. Raises SettingsError if one is in use, or can't be used."""
    listeners = Listeners(())
    try:
        return listeners.open(settings.listen)
    finally:
        listeners.close()


async def serve(
    app: Starlette,
    settings: HttpSettings,
    sockets: Iterable[socket.socket],
    most: int | None = None,
    *,
    task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until cancelled. The sockets are closed at the end. ``task_status`` gets the URLs.

    ``most``: the most connections at a time.
    """
    config = Config()
    config.accesslog = config.errorlog = None
    config.read_timeout = None  # see ClientStream
    config.ssl_handshake_timeout = _HANDSHAKE_S
    config.alpn_protocols = ["http/1.1"]
    config.include_server_header = False
    if settings.certificate:
        config.certfile, config.keyfile = settings.certificate, settings.key
    if settings.ca:
        config.ca_certs, config.verify_mode = settings.ca, ssl.CERT_REQUIRED
        config.verify_flags = PRIVATE_CA_VERIFY_FLAGS
    tls = config.create_ssl_context()
    listeners = list(sockets)
    urls = [_url("https" if tls else "http", listener) for listener in listeners]
    connections = Connections(cast(Framework, app), config, tls, most)
    async with trio.open_nursery() as nursery:
        for listener in listeners:
            nursery.start_soon(connections.accept, listener, nursery)
        task_status.started(urls)
        try:
            await trio.sleep_forever()
        finally:
            connections.close()


def _url(scheme: str, listener: socket.socket) -> str:
    host, port = listener.getsockname()[:2]
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"
