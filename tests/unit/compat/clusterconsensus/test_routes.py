"""`POST /_clusterc/<cluster>/<verb>`: who may use it, and what it answers."""

from __future__ import annotations

import json
from pathlib import Path

import httpx2
import pytest
from starlette.applications import Starlette

from l2sync.compat.clusterconsensus.codec import encode_request
from l2sync.compat.clusterconsensus.routes import UnknownCluster, consensus_routes
from l2sync.consensus.messages import Accept, Accepted, Envelope, Member, Prepare, Promise
from l2sync.gate.http.body_limit import MOST_OF_QUORUM
from l2sync.gate.http.server import build_app
from l2sync.gate.http.settings import HttpSettings

from .recordings import load

US, THEM = Member("http://10.0.0.9:10000", 7), Member("http://10.0.0.8:9000")
ACCEPT = encode_request(Envelope(7, US, Accept(2, 3))).body
FOREIGN = b'{"Instance":2,"Master":{"Addr":"http://10.0.0.8:9000"}}'


class FakeMember:
    """Accepts everything in the cluster ``cluster1``. ``silent``: it does not answer."""

    def __init__(self) -> None:
        self.asked: list[Envelope] = []
        self.silent = False

    async def __call__(self, cluster: str, envelope: Envelope) -> Envelope | None:
        if cluster != "cluster1":
            raise UnknownCluster(cluster)
        self.asked.append(envelope)
        asked = envelope.message
        if isinstance(asked, Prepare):
            return Envelope(7, Member("web1", 5), Promise(asked.instance, asked.instance))
        return None if self.silent else Envelope(7, Member("web1", 5), Accepted(2, 3, True))


@pytest.fixture
def member() -> FakeMember:
    return FakeMember()


def app(member: FakeMember, **settings: object) -> Starlette:
    return build_app(consensus_routes(member), HttpSettings(**settings))


PATH = "/_clusterc/cluster1/accept"


async def post(
    asgi: Starlette,
    body: bytes = ACCEPT,
    path: str = "/_clusterc/cluster1/accept",
    host: str = "127.0.0.1",
    **more: str,
) -> httpx2.Response:
    transport = httpx2.ASGITransport(asgi, client=(host, 40000))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1:10000") as client:
        return await client.post(path, content=body, headers=more)


async def test_a_request_reaches_the_member_and_its_answer_comes_back(member: FakeMember) -> None:
    answer = await post(app(member))
    assert (answer.status_code, answer.json()["Accepted"]) == (200, True)
    assert member.asked == [Envelope(7, US, Accept(2, 3))]


@pytest.mark.parametrize(
    "case", ["http-unknown-verb", "http-unknown-cluster-get", "body-malformed-accept", "body-utf8"]
)
async def test_the_statuses_are_those_of_clusterconsensus(case: str, member: FakeMember) -> None:
    transport = httpx2.ASGITransport(app(member))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1:10000") as client:
        for exchange in load()[case]:
            if not exchange.path.startswith("/_clusterc/cluster1/"):
                continue  # what else is served here, clusterconsensus does not know
            answer = await client.request(exchange.method, exchange.path, content=exchange.request)
            assert answer.status_code == exchange.status, exchange


async def test_another_cluster_is_not_found(member: FakeMember) -> None:
    answer = await post(app(member), path="/_clusterc/cluster2/accept")
    assert (answer.status_code, answer.text) == (404, "404 page not found\n")


async def test_no_answer_is_a_failed_call(member: FakeMember) -> None:
    member.silent = True
    answer = await post(app(member))
    assert (answer.status_code, answer.json()["Code"]) == (500, "ERR_CALL")


async def test_a_body_that_is_too_long_is_refused(member: FakeMember) -> None:
    assert (await post(app(member), bytes(MOST_OF_QUORUM + 1))).status_code == 413


# --- who may call ----------------------------------------------------------------------------------


@pytest.fixture
def token_file(tmp_path: Path) -> str:
    file = tmp_path / "token"
    file.write_text("0123456789abcdef0123456789abcdef\n")
    return str(file)


async def test_only_who_has_the_token_is_heard(member: FakeMember, token_file: str) -> None:
    guarded = app(member, token_file=token_file)
    for given in ("", "Bearer 0123456789abcdef", "Basic 0123456789abcdef0123456789abcdef"):
        answer = await post(guarded, host="10.0.0.8", authorization=given)
        assert (answer.status_code, answer.headers["www-authenticate"]) == (401, "Bearer")
    assert not member.asked
    answer = await post(guarded, host="10.0.0.9", authorization="Bearer 0123456789abcdef0123456789abcdef")
    assert answer.status_code == 200


async def test_without_a_token_only_this_host_is_heard(member: FakeMember) -> None:
    assert (await post(app(member), host="10.0.0.9")).status_code == 401
    assert (await post(app(member), host="::1")).status_code == 200


async def test_a_web_page_is_not_this_host(member: FakeMember) -> None:
    """Given a page of another site, or one whose name points to this host, then its requests are refused."""
    assert (await post(app(member), origin="http://evil.example")).status_code == 403
    assert (await post(app(member), host="127.0.0.1", Host="evil.example:10000")).status_code == 403
    for malformed in ("[", "[::1", "a:b", "evil.example#@127.0.0.1", ""):
        assert (await post(app(member), Host=malformed)).status_code == 403
    open_to_them = app(member, foreign=(THEM.address,))
    on_their_host = await post(open_to_them, FOREIGN, "/_clusterc/cluster1/prepare", "10.0.0.8", origin="null")
    assert on_their_host.status_code == 403


async def test_a_foreign_member_speaks_for_itself_only(member: FakeMember, token_file: str) -> None:
    open_to_them = app(member, token_file=token_file, foreign=(THEM.address,))
    path = "/_clusterc/cluster1/prepare"
    assert (await post(open_to_them, FOREIGN, path, "10.0.0.8")).status_code == 200
    assert (await post(open_to_them, FOREIGN, path, "10.0.0.7")).status_code == 401
    assert (await post(open_to_them, FOREIGN.replace(b"0.8:", b"0.9:"), path, "10.0.0.8")).status_code == 403
    assert (await post(open_to_them, ACCEPT, host="10.0.0.8")).status_code == 403, "it is no member of ours"
    assert [json.dumps(one.sender) for one in member.asked] == [json.dumps(THEM)]
