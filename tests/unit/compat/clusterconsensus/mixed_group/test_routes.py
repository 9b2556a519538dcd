"""A member of ours over HTTP: who may speak to it, and what commands may ask."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import httpx2
import pytest
import structlog
import trio
from msgspec.structs import replace
from starlette.applications import Starlette
from starlette.responses import Response

from l2sync.compat.clusterconsensus.codec import encode_request
from l2sync.compat.clusterconsensus.group_host import GroupHost
from l2sync.compat.clusterconsensus.group_routes import command_routes, group_handler
from l2sync.compat.clusterconsensus.mixed_group import key_values
from l2sync.compat.clusterconsensus.mixed_group.acceptor import Acceptor
from l2sync.compat.clusterconsensus.mixed_group.key_values import addition
from l2sync.compat.clusterconsensus.routes import UnknownCluster, consensus_routes
from l2sync.compat.clusterconsensus.transport import Unreachable
from l2sync.consensus.messages import Accept, Accepted, Changes, Envelope, Member, Start
from l2sync.gate.http.auth import Caller
from l2sync.gate.http.server import build_app
from l2sync.gate.http.settings import GateSettings
from l2sync.gate.http.tokens import new_token, write_tokens

US, THEM = "http://10.0.0.1:9000", "http://10.0.0.8:9000"
TOKEN = "a token of sixteen letters or more"


@pytest.fixture
def settings(tmp_path: Path) -> GateSettings:
    (tmp_path / "token").write_text(TOKEN)
    return GateSettings(token_file=str(tmp_path / "token"), foreign=(THEM,), groups=("shop",))


@pytest.fixture
def logs() -> Iterator[list[structlog.typing.EventDict]]:
    with structlog.testing.capture_logs() as noted:
        yield noted


@pytest.fixture
async def app(settings: GateSettings, nursery: trio.Nursery, logs: object) -> Starlette:
    host = GroupHost("shop", settings)
    nursery.start_soon(host.run)

    async def no_quorum(cluster: str, envelope: Envelope) -> None:
        raise UnknownCluster(cluster)

    routes = [*consensus_routes(no_quorum, {"shop": group_handler(host)}), *command_routes({"shop": host})]
    return build_app(routes, settings)


async def send(app: Starlette, path: str, body: bytes | None = None, *, ours: bool = False) -> httpx2.Response:
    """Send a request from a host with clusterconsensus, or from a command of ours."""
    transport = httpx2.ASGITransport(app, client=("127.0.0.1" if ours else "10.0.0.8", 40000))
    headers = {"Authorization": f"Bearer {TOKEN}"} if ours else {}
    async with httpx2.AsyncClient(transport=transport, base_url="http://10.0.0.1:9000") as client:
        return await client.request("GET" if body is None else "POST", path, content=body, headers=headers)


def state(master: str = THEM) -> bytes:
    members = (Member(THEM), Member(US))
    parsed = Start(1, 1, "shop", Member(US), members, "by\u00d7them\u00d7".encode())
    return encode_request(Envelope(0, Member(master), parsed)).body


async def test_a_master_adds_this_host_and_commands_read_what_it_has_sent(app: Starlette) -> None:
    answer = await send(app, "/_clusterc/shop/start", state())
    assert (answer.status_code, answer.json()["Accepted"]) == (200, True)
    parsed = (await send(app, "/l2sync/groups/shop", ours=True)).json()
    assert (parsed["role"], parsed["master"], parsed["values"]) == ("member", THEM, {"by": "them"})


async def test_a_person_who_may_only_read_says_nothing_in_the_group(tmp_path: Path, settings: GateSettings) -> None:
    text, token = new_token("read", "2026-12-23")
    (tmp_path / "tokens").write_bytes(write_tokens({"ann": token}))
    asked: list[str] = []

    async def answer(caller: Caller, verb: str, body: bytes) -> Response:
        asked.append(verb)
        return Response()

    async def no_quorum(cluster: str, envelope: Envelope) -> None:
        asked.append(cluster)

    routes = consensus_routes(no_quorum, {"shop": answer})
    app = build_app(routes, replace(settings, tokens=str(tmp_path / "tokens")))
    transport = httpx2.ASGITransport(app, client=("10.0.0.7", 40000))
    async with httpx2.AsyncClient(transport=transport, base_url="http://10.0.0.1:9000") as client:
        for path in ("/_clusterc/shop/submit", "/_clusterc/shop/start", "/_clusterc/web/submit"):
            parsed = await client.post(
                path, content=b'{"Changes":["YQ=="]}', headers={"Authorization": f"Bearer {text}"}
            )
            assert parsed.status_code == 403, path
    assert not asked


async def test_a_program_speaks_for_itself_only_and_uses_no_command(app: Starlette) -> None:
    assert (await send(app, "/_clusterc/shop/start", state("http://10.0.0.9:9000"))).status_code == 403
    assert (await send(app, "/l2sync/groups/shop")).status_code == 403
    assert (await send(app, "/_clusterc/other/start", state())).status_code == 404


@pytest.mark.parametrize(
    ("body", "status", "reason"),
    [
        (b'{"key": "a\\u00d7b", "value": "c"}', 400, "U+00D7"),
        (b'{"value": "c"}', 400, "key"),
        (b"x" * (2 << 20), 413, "too large"),
    ],
)
async def test_a_change_that_clusterconsensus_could_not_read_is_refused(
    app: Starlette, body: bytes, status: int, reason: str
) -> None:
    answer = await send(app, "/l2sync/groups/shop", body, ours=True)
    assert answer.status_code == status and reason in answer.text


async def test_requests_go_only_to_hosts_that_the_settings_name(settings: GateSettings) -> None:
    """A master tells who the members are. It must not make the gate send the token anywhere."""
    host = GroupHost("shop", settings)
    async with httpx2.AsyncClient(transport=httpx2.MockTransport(lambda request: pytest.fail(request.url))) as client:
        with pytest.raises(Unreachable, match="does not name it"):
            await host.post(client, "http://10.0.0.66:9000", Changes((addition(b"a", b"b"),)))


async def test_the_token_goes_to_hosts_of_ours_only(settings: GateSettings) -> None:
    seen: dict[str, str] = {}

    def answer(request: httpx2.Request) -> httpx2.Response:
        seen[str(request.url)] = request.headers.get("authorization", "")
        return httpx2.Response(200, stream=httpx2.ByteStream(json.dumps({"Accepted": True}).encode()))

    ours = "http://10.0.0.2:9000"
    host = GroupHost("shop", GateSettings(token_file=settings.token_file, foreign=(THEM,), members={"web2": ours}))
    async with httpx2.AsyncClient(transport=httpx2.MockTransport(answer)) as client:
        for url in (THEM, ours):
            await host.post(client, url, Changes(()))
    assert seen == {f"{THEM}/_clusterc/shop/submit": "", f"{ours}/_clusterc/shop/submit": f"Bearer {TOKEN}"}


async def test_a_quorum_of_ours_may_have_the_name_of_a_group(settings: GateSettings, nursery: trio.Nursery) -> None:
    """Given a quorum and a group with one name, then messages of the quorum's own members reach the quorum."""
    reached: list[Envelope] = []

    async def quorum(cluster: str, envelope: Envelope) -> Envelope:
        reached.append(envelope)
        return Envelope(7, Member("web1", 5), Accepted(2, 3, True))

    host = GroupHost("shop", settings)
    nursery.start_soon(host.run)
    app = build_app(consensus_routes(quorum, {"shop": group_handler(host)}), settings)
    asked = Envelope(7, Member("http://10.0.0.2:10000", 5), Accept(2, 3))
    answer = await send(app, "/_clusterc/shop/accept", encode_request(asked).body, ours=True)
    assert answer.json()["Accepted"] and reached == [asked]


async def test_an_error_in_a_group_ends_nothing_else(app: Starlette, logs: list[structlog.typing.EventDict]) -> None:
    """Given an error, then requests that wait are refused, and the member begins anew. Its master adds it again."""
    with patch.object(Acceptor, "start", side_effect=RuntimeError("a fault")):
        assert (await send(app, "/_clusterc/shop/start", state())).status_code == 500
    assert [one["event"] for one in logs] == ["group_failed"]
    assert (await send(app, "/_clusterc/shop/start", state())).json()["Accepted"]


async def test_a_group_takes_no_more_memory_than_it_may(app: Starlette) -> None:
    """Otherwise the gate would end, and the quorum's members at URLs would be away."""
    assert (await send(app, "/_clusterc/shop/start", state())).json()["Accepted"]
    with patch.object(key_values, "MAX_BYTES", 100):
        for number in range(1, 5):
            entry = Accept(1, number, Changes((addition(b"%d" % number, b"x" * 50),)))
            await send(app, "/_clusterc/shop/accept", encode_request(Envelope(0, Member(THEM), entry)).body)
        parsed = (await send(app, "/l2sync/groups/shop", ours=True)).json()
    assert parsed["role"] == "none" and not parsed["values"]
