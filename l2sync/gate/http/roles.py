"""What callers may do: each route names the least role that it needs."""

from __future__ import annotations

import enum
import json
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from typing import TypeAlias
from weakref import WeakSet

import structlog
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from l2sync.client.fair_limiter import caller_name, only_reads

from .problems import problem

Endpoint: TypeAlias = Callable[[Request], Awaitable[Response]]

_NAMING = ("path", "paths", "tree", "name", "names", "node", "id", "keep", "version", "command")
_MOST_TOLD = 500


class Role(enum.IntEnum):
    """A caller's role. Each includes those before it."""

    NONE = 0
    """May only ask whether the service runs."""
    READ = 1
    """May see everything that the service shows."""
    OPERATE = 2
    """May act on what is there: approve, restore, resolve, flush, scan, pause, start and stop."""
    ADMIN = 3
    """May change what runs, who is a member, and the settings."""


caller_role = ContextVar("caller_role", default=Role.NONE)
"""The role of the caller whose request this task serves."""
_public: WeakSet[Endpoint] = WeakSet()


def needs(role: Role, endpoint: Endpoint, routine: bool = False, for_workloads: bool = False) -> Endpoint:
    """An endpoint for callers with this role, or a higher one. Others get status 403.

    With `Role.NONE`, it answers everybody, also callers that nobody knows. Each request that needs more than
    `Role.READ` is logged: who has sent it, and what came of it. With ``routine``, there may be thousands, and only
    those that fail are logged, but for wrong ones and those of clients that have gone (status 400). With
    ``for_workloads``, it also answers every workload of this host.
    """

    async def checked(request: Request) -> Response:
        caller = request.state.caller
        caller_name.set(caller.name)
        caller_role.set(caller.role)
        only_reads.set(caller.role <= Role.READ)
        allowed = caller.role >= role or (for_workloads and caller.is_workload)
        if role <= Role.READ:
            return await endpoint(request) if allowed else _forbidden(caller.role, role)
        status = 0  # if the service ends before it has answered
        try:
            response = await endpoint(request) if allowed else _forbidden(caller.role, role)
            status = response.status_code
            return response
        except HTTPException as error:
            status = error.status_code
            raise
        except Exception:
            status = 500
            raise
        finally:
            if not routine or status > 400:
                structlog.get_logger().info(
                    "gate_request",
                    caller=caller.name,
                    method=request.method,
                    path=request.url.path,
                    status=status,
                    about=getattr(request.state, "about", ""),
                )

    if role is Role.NONE:
        _public.add(checked)
    return checked


def note(request: Request, fields: Mapping[str, object]) -> None:
    """Say in the log what a request is about. Only fields that name something are kept, since others may be secret."""
    told = {name: fields[name] for name in _NAMING if fields.get(name)}
    request.state.about = json.dumps(told, default=str)[:_MOST_TOLD] if told else ""


def _forbidden(has: Role, needed: Role) -> Response:
    text = f"this needs the role {needed.name.lower()}; the caller's is {has.name.lower()}"
    return problem(403, "forbidden", text)


def is_public(endpoint: object) -> bool:
    """Whether this endpoint answers everybody."""
    return endpoint in _public
