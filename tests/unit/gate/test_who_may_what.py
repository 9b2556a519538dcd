"""The whole gate, with the routes of all its parts: what a role does not allow, no route does."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
from starlette.routing import Route

from l2sync.client.trio_client import TrioClient
from l2sync.gate.http.settings import GateSettings
from l2sync.gate.http.tokens import new_token, write_tokens
from l2sync.gate.wiring import Gate
from l2sync.workloads.supervisor import Supervisor

PUBLIC = ("/", "/healthz", "/readyz")
"""Routes for everybody, with the page's files. They show no data."""
CHANGING = ("POST", "PUT", "PATCH", "DELETE")


class Caller:
    """Somebody on another host, with a token or without."""

    def __init__(self, place: Path, role: str) -> None:
        self.headers = {}
        if role != "none":
            text, token = new_token(role, "2026-12-23")
            (place / "tokens").write_bytes(write_tokens({"ann": token}))
            self.headers = {"Authorization": f"Bearer {text}"}
        agent = place / "no agent"
        settings = GateSettings(tokens=str(place / "tokens"), groups=("shop",))
        self.app = Gate(settings, agent, Supervisor(TrioClient(agent), {})).app

    def paths(self) -> Iterator[str]:
        """A path for each route."""
        for route in self.app.routes:
            assert isinstance(route, Route)
            yield (
                route.path.replace("{place:path}", "shop/submit")
                .replace("{name}", "shop")
                .replace("{rest:path}", "rest")
            )

    async def send(self, method: str, path: str) -> int:
        """The status of the answer."""
        transport = httpx2.ASGITransport(self.app, client=("10.0.0.7", 40000))
        async with httpx2.AsyncClient(transport=transport, base_url="http://10.0.0.1:10000") as client:
            return (await client.request(method, path, headers=self.headers, json={})).status_code


async def test_a_stranger_gets_nothing_but_the_page_and_a_sign_of_life(tmp_path: Path) -> None:
    stranger = Caller(tmp_path, "none")
    for path in stranger.paths():
        if path not in PUBLIC and not path.startswith("/page/"):
            assert {await stranger.send(method, path) for method in ("GET", *CHANGING)} == {401}, path


async def test_who_may_only_read_changes_nothing(tmp_path: Path) -> None:
    reader = Caller(tmp_path, "read")
    for path in reader.paths():
        told = {method: await reader.send(method, path) for method in CHANGING}
        assert set(told.values()) <= {403, 404, 405}, (path, told)


@pytest.mark.parametrize("path", ["/l2sync/v1/setting", "/l2sync/v1/quorum/add", "/l2sync/groups/shop"])
async def test_who_operates_does_not_administrate(tmp_path: Path, path: str) -> None:
    assert await Caller(tmp_path, "operate").send("POST", path) == 403


@pytest.mark.parametrize("role", ["read", "operate", "admin"])
async def test_a_caller_can_ask_for_its_role(tmp_path: Path, role: str) -> None:
    caller = Caller(tmp_path, role)
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(caller.app), base_url="http://10.0.0.1") as client:
        reply = await client.get("/l2sync/v1/caller", headers=caller.headers)
    assert reply.json() == {"name": "token ann", "role": role}


@pytest.mark.parametrize("role", ["read", "operate"])
@pytest.mark.parametrize(
    "path",
    [
        "/l2sync/v1/conflicts/diff?path=www:copy",
        "/l2sync/v1/ignore?tree=www",
        "/l2sync/v1/undo/diff?path=www:file&id=abcdef",
        "/l2sync/v1/restore/before/diff?path=www:file&before=1",
    ],
)
async def test_only_an_administrator_gets_the_content_of_files(tmp_path: Path, role: str, path: str) -> None:
    assert await Caller(tmp_path, role).send("GET", path) == 403
