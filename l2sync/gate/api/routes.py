"""The routes of the API, below ``/l2sync/v1``."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache
from pathlib import Path

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from l2sync.client.trio_client import TrioClient
from l2sync.gate.http.problems import problem
from l2sync.gate.http.roles import Endpoint, Role, needs

from .endpoint import Endpoints
from .errors import json_response
from .event_feed import EventFeed
from .health import health_routes
from .openapi import document
from .operation import Operation, operations_of
from .operations.browse import Browse
from .operations.cluster import Cluster
from .operations.events import Events
from .operations.history import History
from .operations.locks import Locks
from .operations.quorum import Quorum
from .operations.trees import Trees
from .status_source import StatusSource

PLACE = "/l2sync/v1"
_METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE")
_FOR_WORKLOADS = ("/status", "/flush")
MAX_LOCKS = 64
"""The most locks on paths that clients hold or wait for."""
MAX_TREE_WALKS = 2
"""The most searches and comparisons at a time, and the most point-in-time restores with their previews."""
MAX_WAITERS = 64
"""The most requests of each kind that wait at the agent: flushes, long polls of settings, and locks of the quorum."""


class Api:
    """The API of the agent at a control socket. `run` must run."""

    def __init__(self, control_socket: Path, more: Iterable[object] = (), poll_s: float = 0.5) -> None:
        """``more``: objects with further operations. ``poll_s``: how often the agent is asked while anybody listens."""
        self._agent, quick = TrioClient(control_socket), TrioClient(control_socket)
        # Requests that may wait for long have connections of their own, so that they hold up no others.
        flushes, polls, leases = (TrioClient(control_socket, MAX_WAITERS) for _ in range(3))
        self._source = StatusSource(quick)
        agent, source = self._agent, self._source
        self.feed = EventFeed(source, quick, poll_s)
        self._parts = [
            Cluster(agent, source),
            Trees(agent, flushes),
            Browse(agent, TrioClient(control_socket, MAX_TREE_WALKS)),
            History(agent, TrioClient(control_socket, MAX_TREE_WALKS)),
            Quorum(agent, polls),
            Locks(leases, source, TrioClient(control_socket, MAX_LOCKS, max_wait_s=1)),
            Events(self.feed, agent),
            *more,
        ]

    async def run(self) -> None:
        """Do what clients wait for."""
        await self.feed.run()

    def operations(self) -> list[Operation]:
        """All operations."""
        return [one for part in self._parts for one in operations_of(part)]

    def routes(self) -> list[BaseRoute]:
        """All routes: those of the operations, and those for monitoring."""

        async def metrics(request: Request) -> Response:
            from .metrics import scrape  # it takes some megabytes, and not everybody has a Prometheus

            return await scrape(request, self._source, self._agent)

        monitoring = [*health_routes(self._source), Route("/metrics", needs(Role.READ, metrics))]
        return [*monitoring, *self._operation_routes()]

    def _operation_routes(self) -> list[Route]:
        """The routes of all operations, and the one of their description."""
        operations, endpoints = self.operations(), Endpoints()
        places: dict[str, dict[str, Endpoint]] = {}
        for one in operations:
            endpoint = needs(one.role, endpoints.endpoint(one), one.routine, one.path in _FOR_WORKLOADS)
            places.setdefault(one.path, {})[one.method] = endpoint

        @cache
        def described() -> bytes:
            return msgspec.json.encode(document(operations, PLACE))

        async def describe(request: Request) -> Response:
            return json_response(described())

        async def unknown(request: Request) -> Response:
            return problem(404, "no_operation", f"there is no such operation: see {PLACE}/openapi.json")

        places["/openapi.json"] = {"GET": needs(Role.READ, describe)}
        found = [Route(PLACE + path, _by_method(some), methods=_METHODS) for path, some in places.items()]
        return [*found, Route(PLACE + "/{rest:path}", needs(Role.READ, unknown), methods=_METHODS)]


def _by_method(endpoints: Mapping[str, Endpoint]) -> Endpoint:
    """One endpoint for all methods at a path."""
    allowed = ", ".join(endpoints)

    async def answer(request: Request) -> Response:
        method = "GET" if request.method == "HEAD" else request.method
        if endpoint := endpoints.get(method):
            return await endpoint(request)
        response = problem(405, "wrong_method", f"this takes {allowed}")
        response.headers["Allow"] = allowed
        return response

    return answer
