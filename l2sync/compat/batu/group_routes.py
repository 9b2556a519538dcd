"""batu's host routes: this host's description, the group's members, and its master."""

from __future__ import annotations

import json
from typing import Any

from starlette.requests import Request

from l2sync.base.addresses import is_ip, plain_address
from l2sync.gate.http.roles import Role, note

from .arguments import BatuError, read_fields, read_json
from .group import Group
from .responses import OK, BatuRoute


def group_routes(group: Group) -> list[BatuRoute]:
    """The host routes, with batu's field names and formats."""

    async def config(request: Request) -> Any:
        return await group.description()

    async def members(request: Request) -> Any:
        return await group.members(_own_address(request))

    async def master(request: Request) -> Any:
        address = await group.master()
        return {**OK, "address": address, "master": address}

    async def join(request: Request) -> Any:
        await group.require_master()
        description = await _config(request)
        await group.register(_caller(request), _own_address(request), description)
        return OK

    async def update(request: Request) -> Any:
        await group.require_master()
        if (description := await _config(request)) is None:
            raise BatuError('"config" require', 401)
        await group.update(_caller(request), _own_address(request), description)
        return OK

    return [
        BatuRoute("GET", "/common/config", Role.READ, config),
        BatuRoute("GET", "/master/group/list", Role.READ, members),
        BatuRoute("GET", "/slave/group/my/master", Role.READ, master),
        BatuRoute("POST", "/master/group/join", Role.ADMIN, join),
        # The same route as batu's specification spells it. Its server never had this path.
        BatuRoute("POST", "/master/group/json", Role.ADMIN, join),
        BatuRoute("POST", "/master/config/update", Role.ADMIN, update),
    ]


async def _config(request: Request) -> str | None:
    """The JSON text with which a host describes itself; None: there is none. Raises Refusal."""
    field = (await read_fields(request)).get("config")
    if not field:
        return None
    value = read_json(field)
    return field if isinstance(field, str) else json.dumps(value)


def _own_address(request: Request) -> str:
    """The address at which the client has reached this host."""
    host = (request.scope.get("server") or ("", None))[0]
    return str(plain_address(host)) if is_ip(host) else "127.0.0.1"


def _caller(request: Request) -> str:
    """The address of the host that asks. Raises Refusal.

    X-Forwarded-For is trusted: an administrator who forges it could as well change the settings.
    """
    forwarded = request.headers.get("x-forwarded-for", "").partition(",")[0].strip()
    try:
        address = str(plain_address(forwarded or (request.client.host if request.client else "127.0.0.1")))
    except ValueError:
        raise BatuError(f"X-Forwarded-For: {forwarded!r} is no IP address") from None
    note(request, {"node": address})
    return address
