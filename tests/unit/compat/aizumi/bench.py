"""The routes of the broker and of the API behind a real server, and an agent with real queues behind that."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx2
import trio

from l2sync.client.queue_receiver import QueueReceiver
from l2sync.client.trio_client import TrioClient
from l2sync.compat.aizumi.broker import Broker
from l2sync.compat.aizumi.routes import broker_routes
from l2sync.gate.api.operations.queues import Queues
from l2sync.gate.api.routes import Api
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.gate.http.settings import HttpSettings

from .agent import QueueAgent, running


class BrokerBench:
    """``client`` is a client of both."""

    def __init__(self, agent: QueueAgent, client: httpx2.AsyncClient) -> None:
        self.agent, self.client = agent, client

    async def ask(self, kind: str, source: int = 100, to: int = 5000, **more: Any) -> dict[str, Any]:
        """What the broker answers to a request that is one."""
        body = {"msg_type": f"MSG_{kind}_REQ", "saddr": source, "daddr": to, **more}
        response = await self.client.post("/", json=body)
        assert response.status_code == 200, response.text
        answer: dict[str, Any] = response.json()
        return answer

    async def call(self, operation: str, **given: Any) -> Any:
        """What the API answers to an operation that succeeds."""
        response = await self.client.post(f"/l2sync/v1/queues/{operation}", json=given)
        assert response.status_code == 200, response.text
        return response.json()


@asynccontextmanager
async def broker(place: Path) -> AsyncIterator[BrokerBench]:
    """Clients reach it while this lasts."""
    path = place / "control.sock"
    async with running(path) as agent, trio.open_nursery() as nursery:
        receiving = QueueReceiver(path)
        api = Api(path, [Queues(TrioClient(path), receiving)])
        settings = HttpSettings(listen=("127.0.0.1:0",))
        app = build_app([*broker_routes(Broker(TrioClient(path), receiving)), *api.routes()], settings)
        (url,) = await nursery.start(serve, app, settings, open_sockets(settings))
        nursery.start_soon(receiving.run)
        many = httpx2.Limits(max_connections=None)
        async with httpx2.AsyncClient(base_url=url, trust_env=False, verify=False, limits=many, timeout=70) as client:
            yield BrokerBench(agent, client)
        nursery.cancel_scope.cancel()
