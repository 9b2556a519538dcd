"""What the command can do, clients of the gate can do too, and are told clearly what is wrong."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest

from l2sync.compat.aizumi import broker
from l2sync.gate.api.operations import browse, cluster, events, history, locks, quorum, trees
from l2sync.gate.api.operations import queues as operations
from l2sync.gate.api.operations.places import Place
from l2sync.node import api
from l2sync.schema.events import EventKind
from l2sync.schema.gate import GateQuery
from l2sync.schema.overlay import BridgeQuery, TellSegmentsQuery
from l2sync.schema.quorum import LocksQuery
from l2sync.schema.requests import HooksQuery, Named, Query, UnlockQuery
from tests.unit.agent.control_bench import grant

from .bench import ApiBench, gate


def flat(kind: Any) -> set[type]:
    """The classes of a union of unions."""
    return {one for part in get_args(kind) for one in flat(part)} or {kind}


def test_every_request_to_the_agent_has_an_operation() -> None:
    """But for what only `l2sync gate`, `hooks` and `tree` ask or tell, the end of a lock, and a whole backup."""
    parts = broker, browse, cluster, events, history, locks, operations, quorum, trees
    asked = {name for part in parts for name in vars(part)} | {"StatusQuery"}
    others = {UnlockQuery, HooksQuery, BridgeQuery, TellSegmentsQuery, LocksQuery}
    without = {"QuorumRestoreQuery", "LagQuery", "TreeHostsQuery", "TreesQuery", "ConfigFileQuery"}
    assert {one.__name__ for one in flat(Query) - flat(GateQuery) - others} <= asked | without


async def refused(bench: ApiBench, method: str, place: str, **more: Any) -> tuple[int, str, str]:
    answer = await bench.client.request(method, f"/l2sync/v1{place}", **more)
    told = answer.json()
    return answer.status_code, told["code"], told["text"]


async def test_errors_say_what_is_wrong(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        assert await refused(bench, "GET", "/why") == (404, "outside", "no path is given: name one, such as TREE:PATH")
        assert (await refused(bench, "GET", "/why?path=/etc"))[:2] == (404, "outside")
        assert "no tree is named 'x'" in (await refused(bench, "GET", "/conflicts?tree=x"))[2]
        assert "unknown field `lang`" in (await refused(bench, "GET", "/status?lang=de"))[2]
        assert "not a duration" in (await refused(bench, "POST", "/approve", json={"path": "t", "for_s": "long"}))[2]
        assert (await refused(bench, "POST", "/flush", content=b"tree=t"))[:2] == (415, "not_json")
        assert (await refused(bench, "POST", "/flush", json=[]))[:2] == (400, "bad_request")
        told = (await refused(bench, "GET", "/journal?kind=x"))[2]
        assert told.endswith(f"; it can be {', '.join(get_args(EventKind))}")
        assert (await refused(bench, "PUT", "/flush"))[:2] == (405, "wrong_method")
        assert (await refused(bench, "GET", "/flash"))[:2] == (404, "no_operation")
        assert (await refused(bench, "POST", "/conflicts/resolve", json={"keep": "ours"}))[0] == 404
        assert "theirs, newest" in (await refused(bench, "POST", "/conflicts/resolve", json={"keep": "mine"}))[2]
        assert (await refused(bench, "POST", "/setting", json={"name": "a", "value": "x" * 200_000}))[0] == 413
        assert "\udcff" not in (await refused(bench, "GET", "/conflicts?tree=%ff"))[2]


async def test_a_path_that_is_not_utf8_can_be_named_in_each_way(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        seen: list[api.WhyRequest] = []

        def answer(request: api.Request) -> list[api.Effect]:
            seen.append(request)
            return [api.Answer(request.request, False, "no such thing")]

        bench.node.answer = answer
        exact = base64.b64encode(b"\xff").decode()
        for place in ("/why?path=t:%FF", f"/why?tree=t&path_base64={exact.replace('/', '%2F')}"):
            assert await refused(bench, "GET", place) == (409, "failed", "no such thing")
        assert [one.path for one in seen] == [b"\xff", b"\xff"]


@pytest.mark.parametrize(
    ("given", "word"),
    [
        ({"path": "/srv/a"}, b"/srv/a"),
        ({"path_base64": "dDr/"}, b"t:\xff"),
        ({"path": "?", "path_base64": "/w==", "tree": "t"}, b"t:\xff"),
        ({"tree": "t"}, b"t"),
    ],
)
def test_what_an_answer_names_can_be_sent_back(given: dict[str, str], word: bytes) -> None:
    assert msgspec.convert(given, Place).named() == Named(word, b"", word)


async def test_a_banned_node_is_named_to_the_agent(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        bench.node.answer = grant
        answer = await bench.client.post("/l2sync/v1/ban", json={"node": "web9"})
        assert answer.json() == {"text": ""}
        assert bench.agent.of(api.BanRequest)[0].name == "web9"


async def test_the_status_names_the_cluster(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        assert (await bench.get("status"))["cluster"] == "web"


async def test_a_missing_slash_is_added_by_a_relative_redirect(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        answer = await bench.client.get("/l2sync/v1?a=b")
        assert (answer.status_code, answer.headers["location"]) == (307, "./v1/?a=b")
