"""A gate's API behind a real server, and an agent's real control socket behind it, with a fake node."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx2
import trio

from l2sync.gate.api.routes import Api
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.gate.http.settings import HttpSettings
from tests.unit.agent.control_bench import ControlBench, agent


class ApiBench:
    """An agent with one tree named `t`, and a client of its gate."""

    def __init__(self, made: ControlBench, api: Api, client: httpx2.AsyncClient) -> None:
        self.agent, self.node, self.api, self.client = made, made.node, api, client

    async def get(self, place: str, **parameters: Any) -> Any:
        """The JSON of an answer that must be 200."""
        answer = await self.client.get(f"/l2sync/v1/{place}", params=parameters)
        assert answer.status_code == 200, answer.text
        return answer.json()


@asynccontextmanager
async def gate(place: Path, **more: Any) -> AsyncIterator[ApiBench]:
    """A gate beside its agent. ``more``: further settings."""
    async with agent(place) as made, trio.open_nursery() as nursery:
        api = Api(made.path, poll_s=0.01)
        nursery.start_soon(api.run)
        settings = HttpSettings(listen=("127.0.0.1:0",), **more)
        app = build_app(api.routes(), settings)
        (url,) = await nursery.start(serve, app, settings, open_sockets(settings))
        async with httpx2.AsyncClient(base_url=url, trust_env=False, verify=False, timeout=60) as client:
            yield ApiBench(made, api, client)
        nursery.cancel_scope.cancel()
