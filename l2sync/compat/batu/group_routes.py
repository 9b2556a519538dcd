"""The routes about hosts: what this one is, who is in the group, and who is its master."""

from __future__ import annotations

import json
from typing import Any

from starlette.requests import Request

from l2sync.base.addresses import is_ip, plain_address
from l2sync.gate.http.roles import Role, note

from .answers import OK, ManagementRoute
from .arguments import Refusal, read_fields, read_json
from .group import Group


def group_routes(group: Group) -> list[ManagementRoute]:
    """All of them. Hosts and groups have the names and forms that clients of the existing server know."""

    async def config(request: Request) -> Any:
        return await group.description()

    async def members(request: Request) -> Any:
        return await group.members(_own_address(request))

    async def master(request: Request) -> Any:
        address = await group.master()
        return {**OK, "address": address, "master": address}

    async def join(request: Request) -> Any:
        await group.needs_master()
        told = await _config(request)
        await group.register(_caller(request), _own_address(request), told)
        return OK

    async def update(request: Request) -> Any:
        await group.needs_master()
        if (told := await _config(request)) is None:
            raise Refusal('"config" require', 401)
        await group.update(_caller(request), _own_address(request), told)
        return OK

    return [
        ManagementRoute("GET", "/common/config", Role.READ, config),
        ManagementRoute("GET", "/master/group/list", Role.READ, members),
        ManagementRoute("GET", "/slave/group/my/master", Role.READ, master),
        ManagementRoute("POST", "/master/group/join", Role.ADMIN, join),
        # The written name of the same. The program never had it.
        ManagementRoute("POST", "/master/group/json", Role.ADMIN, join),
        ManagementRoute("POST", "/master/config/update", Role.ADMIN, update),
    ]


async def _config(request: Request) -> str | None:
    """The JSON text with which a host describes itself; None: there is none. Raises Refusal."""
    told = (await read_fields(request)).get("config")
    if not told:
        return None
    value = read_json(told)
    return told if isinstance(told, str) else json.dumps(value)


def _own_address(request: Request) -> str:
    """The address at which the client has reached this host."""
    host = (request.scope.get("server") or ("", None))[0]
    return str(plain_address(host)) if is_ip(host) else "127.0.0.1"


def _caller(request: Request) -> str:
    """The address of the host that asks. Raises Refusal.

    What a proxy says of it is believed. An administrator who makes it up could as well change the settings.
    """
    forwarded = request.headers.get("x-forwarded-for", "").partition(",")[0].strip()
    try:
        address = str(plain_address(forwarded or (request.client.host if request.client else "127.0.0.1")))
    except ValueError:
        raise Refusal(f"X-Forwarded-For: {forwarded!r} is no IP address") from None
    note(request, {"node": address})
    return address
