"""Clients of the batu API, at addresses of their own."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import httpx2
from starlette.applications import Starlette
from starlette.routing import BaseRoute
from starlette.types import Receive, Scope, Send

from l2sync.gate.http.roles import Role

HERE = "10.83.0.11"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


class Site:
    """The routes of one host, which clients reach at ``HERE``. ``role``: that of the clients."""

    def __init__(self, routes: list[BaseRoute], role: Role = Role.ADMIN) -> None:
        self.app = Starlette(routes=routes)
        self.role = role

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve a request whose caller is known."""
        await self.app({**scope, "state": {"caller": SimpleNamespace(role=self.role, name="somebody")}}, receive, send)

    async def ask(self, method: str, path: str, client: str = HERE, **more: Any) -> httpx2.Response:
        """Send a request from this address."""
        transport = httpx2.ASGITransport(self, client=(client, 40000))
        async with httpx2.AsyncClient(transport=transport, base_url=f"http://{HERE}:10000") as session:
            return await session.request(method, path, **more)
