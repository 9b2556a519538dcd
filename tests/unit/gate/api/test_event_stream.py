"""An answer without an end goes on without what the server keeps for a request, over each kind of connection."""

from __future__ import annotations

import gc
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx2
import pytest
import trio
from hypercorn.protocol.http_stream import HTTPStream
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from structlog.testing import capture_logs

from l2sync.client.fair_limiter import caller_name
from l2sync.gate.api.event_stream import EventStream, TellFunction
from l2sync.gate.http import body_limit
from l2sync.gate.http.local_users import user_name
from l2sync.gate.http.roles import Role, needs
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.gate.http.settings import HttpSettings
from tests.unit.agent.fakes import until
from tests.unit.gate.http.test_server import make_certificates, new_client

ME = user_name(os.geteuid()).encode()


class Teller:
    """Answers with the name of the caller, and with an end when that is wanted."""

    def __init__(self) -> None:
        self.may_end = trio.Event()
        self.running = 0

    async def answer(self, request: Request) -> Response:
        await request.body()
        return EventStream(self._work)

    async def _work(self, tell: TellFunction) -> None:
        self.running += 1
        try:
            await tell(caller_name.get().encode())
            await self.may_end.wait()
            await tell(b"end")
        finally:
            self.running -= 1


@asynccontextmanager
async def served(teller: Teller, settings: HttpSettings) -> AsyncIterator[str]:
    async with trio.open_nursery() as nursery:
        app = build_app([Route("/", needs(Role.READ, teller.answer), methods=["GET", "POST"])], settings)
        (url,) = await nursery.start(serve, app, settings, open_sockets(settings))
        yield url
        nursery.cancel_scope.cancel()


def http_streams() -> set[HTTPStream]:
    return {one for one in gc.get_objects() if type(one) is HTTPStream}


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "TLS"])
async def test_an_answer_goes_on_without_its_request(tmp_path: Path, tls: bool) -> None:
    teller, settings = Teller(), make_certificates(tmp_path) if tls else HttpSettings(listen=("127.0.0.1:0",))
    verify = settings.client_tls() if tls else False
    of_other_tests = http_streams()
    async with served(teller, settings) as url, new_client(verify) as client:
        async with client.stream("GET", url) as answer:
            parts = answer.aiter_raw()
            assert await anext(parts) == (b"certificate host" if tls else ME)
            assert http_streams() <= of_other_tests
            teller.may_end.set()
            assert [part async for part in parts] == [b"end"]
        teller.may_end = trio.Event()
        async with client.stream("GET", url):
            await until(lambda: teller.running)
        await until(lambda: not teller.running)


async def test_each_version_of_http_gets_the_answer_in_its_form() -> None:
    async def ask(request: bytes) -> bytes:
        async with await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2])) as stream:
            await stream.send_all(request + b"\r\nHost: localhost\r\n\r\n")
            return b"".join([part async for part in stream]).partition(b"\r\n\r\n")[2]

    teller = Teller()
    teller.may_end.set()
    async with served(teller, HttpSettings(listen=("127.0.0.1:0",))) as url:
        assert await ask(b"GET / HTTP/1.0") == ME + b"end"
        assert await ask(b"GET / HTTP/1.1") == b"%x\r\n%s\r\n3\r\nend\r\n0\r\n\r\n" % (len(ME), ME)
        assert await ask(b"HEAD / HTTP/1.1") == b""


async def test_an_error_in_the_work_is_logged_and_ends_the_answer() -> None:
    teller = Teller()
    del teller.may_end
    with capture_logs() as logs:
        async with served(teller, HttpSettings(listen=("127.0.0.1:0",))) as url, new_client() as client:
            with pytest.raises(httpx2.RemoteProtocolError):  # it has no proper end
                await client.get(url)
    assert [one["event"] for one in logs if one["log_level"] == "error"] == ["stream_failed"]


async def test_the_body_of_a_request_counts_until_the_answer_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(body_limit, "MOST_HELD", 150)
    teller = Teller()
    async with served(teller, HttpSettings(listen=("127.0.0.1:0",))) as url, new_client() as client:
        async with client.stream("POST", url, content=bytes(100)):
            assert (await client.post(url, content=bytes(100))).status_code == 413
        await until(lambda: not teller.running)
        teller.may_end.set()
        assert (await client.post(url, content=bytes(100))).status_code == 200
