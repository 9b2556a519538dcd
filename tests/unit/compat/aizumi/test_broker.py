"""The aizumi protocol: each message is delivered at least once, and a bad request gets the reason."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from l2sync.client.errors import RequestFailed
from l2sync.replicated.message_queues import MessageQueues
from l2sync.schema.queues import MAX_PAYLOAD

from .bench import BrokerBench, broker

NOTHING = {"code": 404, "status": "Not Found", "msg_type": "MSG_SEND_REQ", "saddr": 0, "daddr": 0, "id": 0}
NOTHING |= {"payload": ""}
JSON = {"Content-Type": "application/json"}


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[BrokerBench]:
    async with broker(tmp_path) as made:
        yield made


async def test_a_message_is_there_until_its_receiver_frees_it(bench: BrokerBench) -> None:
    await bench.ask("SEND", 1, 100, id=7, payload="one")
    await bench.ask("SEND", 1, 100, id=8, payload="two")
    assert [(await bench.ask("RECV"))["payload"] for _ in range(2)] == ["one", "two"]
    assert await bench.ask("RECV") == NOTHING
    assert (await bench.ask("FREE", id=8))["code"] == 200
    assert (await bench.ask("GBYE"))["code"] == 200
    assert (await bench.ask("RECV"))["payload"] == "one"
    assert (await bench.ask("FREE", id=7))["msg_type"] == "MSG_FREE_ACK"
    assert bench.agent.queues.queues() == []


async def test_freeing_a_message_that_is_not_held_is_an_error(bench: BrokerBench) -> None:
    await bench.ask("SEND", 1, 100, id=7, payload="one")
    await bench.ask("RECV")
    for address, number in ((101, 7), (100, 8)):
        reply = await bench.ask("FREE", address, id=number)
        assert (reply["code"], reply["status"]) == (404, "Not Found") and "not held" in reply["text"]


async def test_statistics_are_a_text_with_json(bench: BrokerBench) -> None:
    for queue in (100, 100, 101):
        await bench.ask("SEND", 1, queue, payload="x")
    reply = await bench.ask("STAT")
    assert reply["msg_type"] == "MSG_STAT_RES"
    assert json.loads(reply["payload"]) == {"messages": 3, "queues": 2, "fullest": 2}


async def test_bytes_that_are_no_text_can_be_received(bench: BrokerBench) -> None:
    await bench.call("send", queue=100, payload_base64="AP8=")
    reply = await bench.ask("RECV")
    assert (reply["payload"], reply["payload_base64"]) == ("\0\ufffd", "AP8=")


@pytest.mark.parametrize("kind", ["MSG_PUSH_REQ", "MSG_PUSH_ACK", "MSG_SEND_ACK", "MSG_STAT_RES", "MSG_GBYE_ACK"])
async def test_answers_and_pushes_are_refused_and_end_nothing(bench: BrokerBench, kind: str) -> None:
    reply = (await bench.client.post("/", json={"msg_type": kind, "saddr": 1, "daddr": 5000})).json()
    assert reply == NOTHING | {"code": 400, "status": "Bad Request", "text": reply["text"]}
    assert reply["text"].startswith(f"{kind} is not supported: send one of MSG_SEND_REQ")
    assert (await bench.ask("HELO"))["code"] == 200


@pytest.mark.parametrize(
    ("body", "status", "reason"),
    [
        (b"", 400, "this is no request"),
        (b"[]", 400, "Expected `object`"),
        (b'{"x":' + b"[" * 500_000, 400, "nested too deeply"),
        (b'{"msg_type":"MSG_HELO_REQ","saddr":1}', 400, "`daddr`"),
        (b'{"msg_type":"MSG_HELO_REQ","saddr":1,"daddr":4294967296}', 400, "`$.daddr`"),
        (b'{"msg_type":"MSG_HALO_REQ","saddr":1,"daddr":2}', 400, "msg_type: 'MSG_HALO_REQ' is none of MSG_SEND_REQ"),
        (b'{"msg_type":"MSG_RECV_REQ","saddr":1,"daddr":2,"wait_ms":99999999}', 400, "`$.wait_ms`"),
        (b'{"msg_type":"MSG_SEND_REQ","saddr":1,"daddr":2}', 200, "payload is missing"),
        (b'{"msg_type":"MSG_FREE_REQ","saddr":1,"daddr":2}', 200, "id is missing"),
        (b" " * (3 << 20), 413, "too large"),
    ],
)
async def test_a_wrong_request_gets_the_reason(bench: BrokerBench, body: bytes, status: int, reason: str) -> None:
    answer = await bench.client.post("/", content=body, headers=JSON)
    assert answer.status_code == status and reason in answer.json()["text"]
    assert answer.json()["code"] == (400 if status == 200 else status)


async def test_a_message_has_64_kib_at_the_most(bench: BrokerBench) -> None:
    assert MAX_PAYLOAD == MessageQueues.MAX_PAYLOAD
    assert (await bench.ask("SEND", 1, 100, payload="\0" * MAX_PAYLOAD))["code"] == 200
    assert (await bench.ask("SEND", 1, 100, payload="\0" * (MAX_PAYLOAD + 1)))["code"] == 413


async def test_what_the_agent_refuses_is_reported(bench: BrokerBench) -> None:
    bench.agent.failure = RequestFailed("failed", "the queue is full")
    reply = await bench.ask("SEND", 1, 100, payload="x")
    assert (reply["code"], reply["text"]) == (500, "the queue is full")


async def test_a_page_of_another_site_can_send_nothing(bench: BrokerBench) -> None:
    """Browsers let any page send a text, but not JSON."""
    body = b'{"msg_type":"MSG_SEND_REQ","saddr":1,"daddr":2,"payload":"x"}'
    for headers, status in (
        ({"Content-Type": "text/plain"}, 400),
        ({}, 400),
        (JSON | {"Origin": "https://evil.example"}, 403),
        (JSON | {"Sec-Fetch-Site": "cross-site"}, 403),
        (JSON | {"Host": "evil.example"}, 403),
    ):
        assert (await bench.client.post("/", content=body, headers=headers)).status_code == status
    assert not bench.agent.asked


VALUES = st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters(exclude_categories=()))
REQUESTS = st.fixed_dictionaries(
    {
        "msg_type": st.sampled_from([f"MSG_{kind}_REQ" for kind in ("SEND", "RECV", "FREE", "HELO", "STAT", "GBYE")]),
        "saddr": st.integers(0, 2) | VALUES,
        "daddr": st.integers(0, 2) | VALUES,
    },
    optional={"id": st.integers(0, 2) | VALUES, "payload": st.text() | VALUES, "wait_ms": st.just(0) | VALUES},
)


@pytest.mark.system
@pytest.mark.slow
@settings(max_examples=200, deadline=None, suppress_health_check=list(HealthCheck))
@given(body=REQUESTS.map(json.dumps).map(str.encode) | st.binary())
async def test_no_request_finds_a_fault(tmp_path: Path, body: bytes) -> None:
    async with broker(tmp_path) as bench:
        answer = await bench.client.post("/", content=body, headers=JSON)
    assert answer.status_code in (200, 400) and answer.json()["code"] in (200, 400, 404)
