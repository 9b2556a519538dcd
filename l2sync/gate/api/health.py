"""``/healthz`` and ``/readyz``, for load balancers and supervisors. They answer everybody, so they say very little."""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from l2sync.gate.http.problems import problem
from l2sync.gate.http.roles import Role, needs
from l2sync.schema.status import Status

from .errors import Refused, json_response
from .status_source import StatusSource

_AGE_S = 1.0
"""Anybody may ask, so the agent is not asked each time."""


def health_routes(source: StatusSource) -> list[BaseRoute]:
    """``/healthz``: the gate runs and reaches its agent. ``/readyz``: also, the agent is in sync."""

    async def healthy(request: Request) -> Response:
        try:
            await source.take(_AGE_S)
        except Refused as error:
            return problem(503, error.code, "the agent doesn't answer")
        return json_response({"code": "ok", "text": "the agent answers"})

    async def ready(request: Request) -> Response:
        try:
            seen = await source.take(_AGE_S)
        except Refused as error:
            return problem(503, error.code, "the agent doesn't answer")
        if not seen.status.in_sync and not _only_others_paused(seen.status):
            return problem(503, "not_in_sync", "not in sync")
        return json_response({"code": "ok", "text": "in sync"})

    return [Route("/healthz", needs(Role.NONE, healthy)), Route("/readyz", needs(Role.NONE, ready))]


def _only_others_paused(status: Status) -> bool:
    """Whether only pauses on other hosts keep this one from being in sync. They must not take it out of service."""
    pauses = {f"{tree.name}: {one.text}" for tree in status.trees for one in tree.excluded if one.paused}
    return bool(pauses) and pauses.issuperset(status.reasons)
