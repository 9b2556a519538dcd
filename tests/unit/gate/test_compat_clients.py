"""Clients of batu and aizumi without a token, at the whole gate."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import httpx2
import pytest
from starlette.applications import Starlette
from starlette.routing import Route

from l2sync.client.trio_client import TrioClient
from l2sync.compat.batu.responses import BatuRoute
from l2sync.gate.http.roles import is_public
from l2sync.gate.http.settings import GateSettings
from l2sync.gate.wiring import Gate
from l2sync.workloads.supervisor import Supervisor

CLIENTS = {"10.0.0.0/24": "operate", "10.0.0.7": "admin", "10.0.0.8": "read", "fd00::/64": "operate"}


def make_gate(place: Path, **settings: Any) -> Gate:
    agent = place / "no agent"
    return Gate(GateSettings(tokens=str(place / "tokens"), **settings), agent, Supervisor(TrioClient(agent), {}))


async def ask(app: Starlette, client: str, path: str, method: str = "POST", **headers: str) -> httpx2.Response:
    transport = httpx2.ASGITransport(app, client=(client, 40000))
    async with httpx2.AsyncClient(transport=transport, base_url="http://10.0.1.1:10000") as session:
        return await session.request(method, path, headers=headers)


@pytest.mark.parametrize(
    ("client", "statuses"),
    [
        ("10.0.0.7", [400, 400, 400]),
        ("::ffff:10.0.0.7", [400, 400, 400]),
        ("10.0.0.9", [403, 400, 400]),
        ("fd00::9", [403, 400, 400]),
        ("10.0.0.8", [403, 403, 403]),
        ("10.0.2.7", [401, 401, 401]),
    ],
)
async def test_an_address_has_the_role_of_its_most_specific_entry(
    tmp_path: Path, client: str, statuses: list[int]
) -> None:
    """Status 400 shows that the empty request has reached its route."""
    gate = make_gate(tmp_path, compat_clients=CLIENTS)
    routes = (gate.app, "/common/vm/add"), (gate.app, "/Common/VM/control/"), (gate.broker_app, "/")
    assert [(await ask(app, client, path)).status_code for app, path in routes] == statuses


async def test_nobody_is_admitted_by_default(tmp_path: Path) -> None:
    gate = make_gate(tmp_path)
    assert (await ask(gate.app, "10.0.0.7", "/common/vm/add")).status_code == 401
    assert (await ask(gate.broker_app, "10.0.0.7", "/")).status_code == 401


async def test_an_admitted_address_reaches_no_other_route(tmp_path: Path) -> None:
    app = make_gate(tmp_path, compat_clients=CLIENTS, groups=("shop",)).app
    others = [one for one in app.routes if isinstance(one, Route) and not isinstance(one, BatuRoute)]
    assert len(others) > 20
    for route in (one for one in others if not is_public(one.endpoint)):
        for method in route.methods or ("POST",):
            reply = await ask(app, "10.0.0.7", re.sub("{.*?}", "shop", route.path), method)
            assert reply.status_code == 401, (method, route.path)


async def test_a_web_page_cannot_use_an_admitted_address(tmp_path: Path) -> None:
    app = make_gate(tmp_path, compat_clients=CLIENTS).app
    assert (await ask(app, "10.0.0.7", "/common/vm/add", origin="http://other.example")).status_code == 403
    assert (await ask(app, "10.0.0.7", "/common/vm/add", host="other.example")).status_code == 403


async def test_unknown_routes_and_methods_get_json(tmp_path: Path) -> None:
    gate = make_gate(tmp_path)
    reply = await ask(gate.app, "127.0.0.1", "/master/vm/clone")
    assert (reply.status_code, reply.json()["message"]) == (404, "Not Found")
    reply = await ask(gate.broker_app, "127.0.0.1", "/", "GET")
    assert (reply.status_code, reply.json()["code"], reply.headers["Allow"]) == (405, "method_not_allowed", "POST")


def test_entries_that_cannot_work_or_admit_everybody_are_named() -> None:
    for network in ("web1", "10.0.0.7/24", "10.0.0.7:80", ""):
        assert [key for key, _ in GateSettings(compat_clients={network: "read"}).faults()] == ["compat_clients"]
    assert "everybody" in dict(GateSettings(compat_clients={"0.0.0.0/0": "read"}).warnings())["compat_clients"]
    assert (
        "certificate" in dict(GateSettings(compat_clients={"10.0.0.7": "read"}, ca="ca").warnings())["compat_clients"]
    )
