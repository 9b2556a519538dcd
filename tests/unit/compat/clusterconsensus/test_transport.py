"""The HTTP transport: the agent's requests go to URLs, and replies or errors come back."""

from __future__ import annotations

import json
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route
from structlog.testing import capture_logs

from l2sync.compat.clusterconsensus.transport import HttpTransport
from l2sync.consensus import Member, Message, pack_message, unpack_message
from l2sync.consensus.messages import Accept, Accepted, Prepare, Submit
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.gate.http.settings import GateSettings, HttpSettings
from l2sync.schema.gate import CarriedMessage, GateAnswerQuery, GateQuery, GateTakeQuery, MessageToSend
from tests.unit.gate.http.test_server import served

ME = Member("web1", 7)
LOCAL = ("127.0.0.1:0",)


class FakeAgent:
    """A fake agent that hands out its messages, and records replies and problems."""

    def __init__(self) -> None:
        self.messages: list[MessageToSend] = []
        self.answers: list[tuple[int, Message]] = []
        self.problems: dict[str, str] = {}
        self._reported = trio.Event()

    def send(self, url: str, message: Message | bytes) -> None:
        content = message if isinstance(message, bytes) else pack_message(message)
        carried = CarriedMessage(7, *ME, content)
        self.messages.append(MessageToSend(len(self.messages) + 1, url, "web", carried))

    async def ask(self, query: GateQuery, kind: object) -> Any:
        await trio.lowlevel.checkpoint()
        if isinstance(query, GateAnswerQuery):
            self.answers.append((query.number, unpack_message(query.message.content)))
            self._reported.set()
            return None
        assert isinstance(query, GateTakeQuery)
        self.problems |= query.problems
        if query.problems:
            self._reported.set()
        messages, self.messages = self.messages, []
        return messages

    async def wait_for_report(self) -> None:
        """Wait until an answer or a reason has come."""
        with trio.fail_after(30):
            await self._reported.wait()
        self._reported = trio.Event()


@pytest.fixture(autouse=True)
def long_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody here sends a message again that a stall has made stale."""
    for name in ("_TIMEOUT_S", "_STALE_S"):
        monkeypatch.setattr(f"l2sync.compat.clusterconsensus.transport.{name}", 20.0)


@pytest.fixture
async def agent() -> FakeAgent:
    return FakeAgent()


@asynccontextmanager
async def running_transport(agent: FakeAgent, settings: GateSettings | None = None) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(HttpTransport(agent, settings or GateSettings()).run)
        yield
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def program(answer: Callable[[Request], Awaitable[JSONResponse]]) -> AsyncIterator[str]:
    """The URL of a program that is not l2sync."""
    settings = HttpSettings(listen=LOCAL)
    async with trio.open_nursery() as nursery:
        app = build_app([Route("/_clusterc/web/{verb}", answer, methods=["POST"])], settings)
        (url,) = await nursery.start(serve, app, settings, open_sockets(settings))
        yield url
        nursery.cancel_scope.cancel()


async def accept(request: Request) -> JSONResponse:
    return JSONResponse({"Accepted": True, "Err": {"Code": "", "Err": ""}})


async def test_an_answer_comes_back_with_the_number_of_its_request(agent: FakeAgent) -> None:
    async with served(HttpSettings(listen=LOCAL)) as url, running_transport(agent):
        agent.send(url, Accept(2, 3))
        await agent.wait_for_report()
    assert agent.answers == [(1, Accepted(2, 3, True))]


async def test_one_message_that_fails_does_not_hold_up_the_others(agent: FakeAgent) -> None:
    async with served(HttpSettings(listen=LOCAL)) as url, running_transport(agent):
        with capture_logs() as logs:  # rendering the traceback can take so long that waiting messages become stale
            agent.send(url, b"not a message")
            agent.send(url, Accept(2, 3))
            await agent.wait_for_report()
    assert [one["event"] for one in logs if one["log_level"] == "error"] == ["message_failed"]
    assert [number for number, _ in agent.answers] == [2]


async def test_the_agent_learns_why_a_member_is_not_reached(agent: FakeAgent, tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("0123456789abcdef0123456789abcdef")
    other_token = tmp_path / "other"
    other_token.write_text("fedcba9876543210fedcba9876543210")
    guarded = HttpSettings(listen=LOCAL, token_file=str(token))

    async def expect(url: str, reason: str) -> None:
        agent.send(url, Accept(2, 3))
        await agent.wait_for_report()
        assert reason in agent.problems[url]

    async with served(guarded) as with_token, program(accept) as other:
        async with running_transport(agent, GateSettings(token_file=str(other_token))):
            await expect(with_token, "both need the same token")
        async with running_transport(agent):
            with socket.socket() as unused:  # it doesn't listen, and keeps other tests from the port
                unused.bind(("127.0.0.1", 0))
                await expect(f"http://127.0.0.1:{unused.getsockname()[1]}", "it can't be reached")
            await expect(other, "it is not l2sync; if it is to be a member, name it in foreign")
            await expect("http://10.99.99.99:1", "can't authenticate to it, and sends it nothing: set token_file")
    assert not agent.answers


async def test_a_foreign_member_gets_what_its_protocol_has_and_no_token(agent: FakeAgent, tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("0123456789abcdef0123456789abcdef")
    seen: list[tuple[str, str | None, Any]] = []

    async def note(request: Request) -> JSONResponse:
        fields = json.loads(await request.body())
        seen.append((request.path_params["verb"], request.headers.get("authorization"), fields.get("Master")))
        return JSONResponse({"Accepted": 2 if "Master" in fields else True})

    async with program(note) as url:
        members = {"web1": "http://10.0.0.1:10000"}
        settings = GateSettings(foreign=(url,), token_file=str(token), members=members)
        async with running_transport(agent, settings):
            agent.send(url, Prepare(2, 3, probe=True))
            agent.send(url, Submit(1, 2, b""))
            agent.send(url, Accept(2, 3))
            await agent.wait_for_report()
    ours = {"Addr": "http://10.0.0.1:10000", "Incarnation": 7}
    assert seen == [("prepare", None, ours), ("accept", None, None)], "a probe would be taken for a candidate"
