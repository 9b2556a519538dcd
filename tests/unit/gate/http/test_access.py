"""Who may do what over HTTP: users of this host, people with tokens, and pages of other sites."""

from __future__ import annotations

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import httpx2
import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import Message
from structlog.testing import capture_logs

from l2sync.gate.http.body_limit import MOST as MOST_BYTES
from l2sync.gate.http.failed_attempts import MOST, WINDOW_S, FailedAttempts
from l2sync.gate.http.roles import Role, needs, note
from l2sync.gate.http.server import build_app, open_sockets, serve
from l2sync.gate.http.settings import HttpSettings
from l2sync.gate.http.socket_owner import Peer
from l2sync.gate.http.tokens import new_token, write_tokens

LOCAL = ("127.0.0.1:0",)
DAEMON, BIN = 1, 2
"""Users that Debian always has, each with a group of the same number."""


async def tell(request: Request) -> Response:
    return PlainTextResponse(request.state.caller.name)


def app(control_socket: Path | None = None, **settings: object) -> Starlette:
    """One route for each role."""
    routes = [Route(f"/{role.name.lower()}", needs(role, tell), methods=["GET", "POST"]) for role in Role]
    return build_app(routes, HttpSettings(**settings), control_socket)


@asynccontextmanager
async def served(control_socket: Path | None = None, **settings: object) -> AsyncIterator[str]:
    listening = HttpSettings(listen=LOCAL)
    async with trio.open_nursery() as nursery:
        (url,) = await nursery.start(serve, app(control_socket, **settings), listening, open_sockets(listening))
        yield url
        nursery.cancel_scope.cancel()


async def ask(
    asgi: Starlette, path: str, method: str = "POST", host: str = "127.0.0.1", **headers: str
) -> httpx2.Response:
    transport = httpx2.ASGITransport(asgi, client=(host, 40000))
    named = {name.replace("_", "-"): text for name, text in headers.items()}
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1:10000") as client:
        return await client.request(method, path, headers=named)


# --- users of this host ----------------------------------------------------------------------------


async def test_a_local_caller_whose_user_is_unknown_is_told_so(monkeypatch: pytest.MonkeyPatch) -> None:
    async def unknown(peer: Peer) -> None:
        return None

    monkeypatch.setattr(Peer, "owner", unknown)
    with capture_logs() as logs:
        async with served() as url, httpx2.AsyncClient(trust_env=False) as client:
            replies = [await client.get(f"{url}/read") for _ in range(2)]
    for reply in replies:
        assert reply.status_code == 401 and "which local user" in reply.text and "as root" not in reply.text
        assert "RestrictAddressFamilies=AF_NETLINK" in reply.text
    assert [log["event"] for log in logs].count("local_user_unknown") == 1


_ASK = """
import sys, urllib.error, urllib.request
for role in ("none", "read", "operate", "admin"):
    try:
        print(urllib.request.urlopen(f"{sys.argv[1]}/{role}").status)
    except urllib.error.HTTPError as error:
        print(error.status)
"""


async def statuses(url: str, user: int) -> list[int]:
    """What a user of this host is answered on the route of each role."""
    done = await trio.run_process(
        ["/usr/bin/python3", "-c", _ASK, url], capture_stdout=True, user=user, group=user, extra_groups=[], env={}
    )
    return [int(line) for line in done.stdout.split()]


@pytest.mark.system
@pytest.mark.root
@pytest.mark.slow
async def test_a_user_of_this_host_may_do_over_http_what_he_may_do_over_the_control_socket(tmp_path: Path) -> None:
    """Given a control socket for the group 1, then its members are administrators, and others learn nothing."""
    control = tmp_path / "control.sock"
    control.touch()
    os.chown(control, 0, DAEMON)
    control.chmod(0o660)
    async with served(control) as url:
        assert await statuses(url, DAEMON) == [200, 200, 200, 200]
        assert await statuses(url, BIN) == [200, 401, 401, 401]
        assert await statuses(url, 0) == [200, 200, 200, 200]
        control.chmod(0o600)
        assert await statuses(url, DAEMON) == [200, 401, 401, 401]
    async with served(control, others="read") as url:
        assert await statuses(url, BIN) == [200, 200, 403, 403]


async def test_this_process_s_own_user_is_known_over_ipv4_and_ipv6() -> None:
    for address in ("127.0.0.1:0", "[::1]:0", "[::]:0"):
        listening = HttpSettings(listen=(address,))
        async with trio.open_nursery() as nursery:
            (url,) = await nursery.start(serve, app(), listening, open_sockets(listening))
            async with httpx2.AsyncClient(trust_env=False, timeout=60) as client:
                assert (await client.get(f"{url.replace('[::]', '127.0.0.1')}/admin")).status_code == 200
            nursery.cancel_scope.cancel()


async def test_who_has_closed_his_connection_is_nobody() -> None:
    """Given a request, when its sender has closed his end, then the kernel may name root, and nobody is believed."""
    async with served() as url:
        client = socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])))
        client.sendall(b"GET /admin HTTP/1.1\r\nHost: localhost\r\n\r\n")
        client.shutdown(socket.SHUT_WR)  # before the service has had its turn
        async with trio.SocketStream(trio.socket.from_stdlib_socket(client)) as stream:
            assert b" 401 " in await stream.receive_some()


# --- tokens ----------------------------------------------------------------------------------------


@pytest.fixture
def tokens(tmp_path: Path) -> dict[str, str]:
    """The text of a token for each role; the file is ``tmp_path/tokens``."""
    made = {name: new_token(name, "2026-01-01") for name in ("read", "operate", "admin")}
    (tmp_path / "tokens").write_bytes(write_tokens({name: token for name, (_, token) in made.items()}))
    return {name: text for name, (text, _) in made.items()}


async def test_a_token_gives_its_role_and_no_more(tokens: dict[str, str], tmp_path: Path) -> None:
    guarded = app(tokens=str(tmp_path / "tokens"))
    for role, text in tokens.items():
        reached = [
            await ask(guarded, f"/{name}", host="10.0.0.9", authorization=f"Bearer {text}")
            for name in ("read", "operate", "admin")
        ]
        allowed = ("read", "operate", "admin").index(role) + 1
        assert [one.status_code for one in reached] == [200] * allowed + [403] * (3 - allowed)
        assert reached[0].text == f"token {role}"


async def test_a_removed_token_is_refused_without_a_restart(tokens: dict[str, str], tmp_path: Path) -> None:
    guarded = app(tokens=str(tmp_path / "tokens"))
    given = {"host": "10.0.0.9", "authorization": f"Bearer {tokens['admin']}"}
    assert (await ask(guarded, "/admin", **given)).status_code == 200
    (tmp_path / "tokens").write_text("{}")
    assert (await ask(guarded, "/admin", **given)).status_code == 401


async def test_who_tries_many_tokens_keeps_out_nobody_who_has_one(tokens: dict[str, str], tmp_path: Path) -> None:
    """Given a user without rights on a host of the cluster, when he sends wrong tokens, then its gate is heard."""
    guarded = app(tokens=str(tmp_path / "tokens"))
    for _ in range(MOST):
        assert (await ask(guarded, "/read", host="10.0.0.8", authorization="Bearer x")).status_code == 401
    with capture_logs() as logs:
        answer = await ask(guarded, "/read", host="10.0.0.8", authorization="Bearer x")
    assert answer.status_code == 429 and 0 < int(answer.headers["retry-after"]) <= WINDOW_S + 1 and not logs
    right = f"Bearer {tokens['read']}"
    assert (await ask(guarded, "/read", host="10.0.0.8", authorization=right)).status_code == 200


async def test_who_may_only_read_can_not_take_the_room_for_bodies(tokens: dict[str, str], tmp_path: Path) -> None:
    """Given many requests of his that never end, then one of a host of ours is answered."""

    async def read(request: Request) -> Response:
        return PlainTextResponse(str(len(await request.body())))

    settings = HttpSettings(tokens=str(tmp_path / "tokens"))
    guarded = build_app([Route("/", needs(Role.READ, read), methods=["POST"])], settings)
    scope = {
        "type": "http",
        "method": "POST",
        "scheme": "http",
        "path": "/",
        "query_string": b"",
        "headers": [(b"authorization", f"Bearer {tokens['read']}".encode())],
        "client": ("10.0.0.9", 40000),
    }

    async def send_slowly() -> None:
        parts = iter([{"type": "http.request", "body": bytes(MOST_BYTES), "more_body": True}])

        async def receive() -> Message:
            return next(parts, None) or await trio.sleep_forever()

        async def send(message: Message) -> None:
            """The answer says that there is no room."""

        await guarded(scope | {"state": {}}, receive, send)

    async with trio.open_nursery() as nursery:
        for _ in range(70):
            nursery.start_soon(send_slowly)
        await trio.testing.wait_all_tasks_blocked()
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(guarded), base_url="http://127.0.0.1") as client:
            assert (await client.post("/", content=bytes(MOST_BYTES))).status_code == 200
        nursery.cancel_scope.cancel()


def test_attempts_are_forgotten_after_a_while() -> None:
    now = [0.0]
    attempts = FailedAttempts(lambda: now[0])
    for _ in range(MOST):
        assert not attempts.wait_s("a")
        attempts.add("a")
    assert attempts.wait_s("a")
    now[0] = WINDOW_S
    assert not attempts.wait_s("a")
    attempts.add("a")
    assert not attempts.wait_s("a")


# --- web pages -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"origin": "http://127.0.0.1:10000"}, 200),
        ({"origin": "http://127.0.0.1:10000", "sec_fetch_site": "same-origin"}, 200),
        ({"origin": "http://127.0.0.1:8080"}, 403),
        ({"origin": "http://evil.example"}, 403),
        ({"origin": "null"}, 403),
        ({"sec_fetch_site": "cross-site"}, 403),
        ({"sec_fetch_site": "same-site", "sec_fetch_mode": "navigate"}, 403),
        ({"host": "evil.example:10000", "origin": "http://evil.example:10000"}, 403),
        ({"host": "gate.example:10000", "origin": "http://gate.example:10000"}, 200),
    ],
)
async def test_only_pages_of_the_gate_itself_may_act(headers: dict[str, str], status: int) -> None:
    named = {name: text for name, text in headers.items() if name != "host"}
    asgi = app(names=("gate.example",))
    transport = httpx2.ASGITransport(asgi, client=("127.0.0.1", 40000))
    base = f"http://{headers.get('host', '127.0.0.1:10000')}"
    async with httpx2.AsyncClient(transport=transport, base_url=base) as client:
        sent = {name.replace("_", "-"): text for name, text in named.items()}
        assert (await client.post("/admin", headers=sent)).status_code == status


async def test_a_page_of_a_site_that_is_named_needs_a_token(tokens: dict[str, str], tmp_path: Path) -> None:
    """Given a reader who needs none, then the page still does."""
    site, bearer = "https://admin.example", f"Bearer {tokens['operate']}"
    asgi = app(tokens=str(tmp_path / "tokens"), origins=(site,))
    assert (await ask(asgi, "/operate", origin=site)).status_code == 401
    answer = await ask(asgi, "/operate", origin=site, sec_fetch_site="cross-site", authorization=bearer)
    assert (answer.status_code, answer.headers["access-control-allow-origin"]) == (200, site)
    assert (await ask(asgi, "/operate", origin="https://evil.example", authorization=bearer)).status_code == 403


async def test_an_origin_counts_as_browsers_spell_it(tokens: dict[str, str], tmp_path: Path) -> None:
    site, bearer = "https://admin.example", f"Bearer {tokens['operate']}"
    asgi = app(tokens=str(tmp_path / "tokens"), origins=("https://Admin.Example:443",))
    answer = await ask(asgi, "/operate", origin=site, authorization=bearer)
    assert (answer.status_code, answer.headers["access-control-allow-origin"]) == (200, site)
    assert (await ask(asgi, "/operate", origin=f"{site}:8443", authorization=bearer)).status_code == 403


@pytest.mark.parametrize(("site", "allowed"), [("https://admin.example", True), ("https://evil.example", False)])
async def test_a_browser_learns_before_whether_a_page_may_send_a_token(site: str, allowed: bool) -> None:
    asked = {"access_control_request_method": "POST", "access_control_request_headers": "authorization"}
    answer = await ask(app(origins=("https://admin.example",)), "/read", "OPTIONS", origin=site, **asked)
    assert (answer.status_code == 200, "access-control-allow-origin" in answer.headers) == (allowed, allowed)


async def test_a_link_on_another_site_shows_a_page_and_changes_nothing() -> None:
    link = {"sec_fetch_site": "cross-site", "sec_fetch_mode": "navigate"}
    assert (await ask(app(), "/read", "GET", **link)).status_code == 200
    assert (await ask(app(), "/operate", "GET", **link)).status_code == 403


# --- limits ----------------------------------------------------------------------------------------


async def test_a_body_that_is_too_long_is_refused_and_logged() -> None:
    async def read(request: Request) -> Response:
        return PlainTextResponse(str(len(await request.body())))

    asgi = build_app([Route("/", needs(Role.OPERATE, read), methods=["POST"])], HttpSettings())
    transport = httpx2.ASGITransport(asgi, client=("127.0.0.1", 40000))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1:10000") as client:
        with capture_logs() as logs:
            assert (await client.post("/", content=bytes(MOST_BYTES))).text == str(MOST_BYTES)
            for _ in range(70):  # what was refused is forgotten
                assert (await client.post("/", content=bytes(MOST_BYTES + 1))).status_code == 413
            assert (await client.post("/", content=b"x")).status_code == 200
    assert {one["status"] for one in logs} == {200, 413}


# --- everybody, and the log ------------------------------------------------------------------------


async def test_a_route_without_a_role_answers_everybody() -> None:
    assert (await ask(app(), "/none", "GET", "10.0.0.9", origin="http://evil.example")).status_code == 200


async def test_each_request_that_may_change_something_is_logged(tokens: dict[str, str], tmp_path: Path) -> None:
    guarded = app(tokens=str(tmp_path / "tokens"))
    with capture_logs() as logs:
        for path in ("/read", "/operate", "/admin"):
            await ask(guarded, path, host="10.0.0.9", authorization=f"Bearer {tokens['operate']}")
    assert [(one["caller"], one["path"], one["status"]) for one in logs] == [
        ("token operate", "/operate", 200),
        ("token operate", "/admin", 403),
    ]


async def test_the_log_names_what_a_request_is_about_and_no_secret() -> None:
    async def take(request: Request) -> Response:
        note(request, {"path": "/srv/www/\udcff", "value": "a password", "key": "of a lock", "tree": ""})
        return PlainTextResponse("done")

    asgi = build_app([Route("/x", needs(Role.OPERATE, take), methods=["POST"])], HttpSettings())
    with capture_logs() as logs:
        await ask(asgi, "/x")
    (line,) = logs
    assert (line["path"], line["about"]) == ("/x", r'{"path": "/srv/www/\udcff"}')


# --- whatever is sent ------------------------------------------------------------------------------


_TEXTS = st.one_of(
    st.text(st.characters(codec="latin-1"), max_size=40),
    st.sampled_from(["127.0.0.1:10000", "localhost", "[::1]", "null", "http://127.0.0.1:10000", "same-origin", "none"]),
    st.builds("{} {}".format, st.sampled_from(["Bearer", "bearer", "Basic", "", "\xa0"]), st.text(max_size=20)),
)
_NAMES = st.sampled_from(
    ["host", "origin", "authorization", "sec-fetch-site", "sec-fetch-mode", "x-forwarded-for", "forwarded", "x-real-ip"]
)

_GUARDED = app()


@pytest.mark.system
@pytest.mark.slow
@given(st.lists(st.tuples(_NAMES, _TEXTS), max_size=8), st.sampled_from(["GET", "POST", "HEAD", "OPTIONS", "\xff"]))
def test_no_header_lets_a_stranger_in(headers: list[tuple[str, str]], method: str) -> None:
    """Given somebody at another host without a token, whatever he sends, he is refused."""
    statuses: list[int] = []

    async def send(message: Message) -> None:
        if message["type"] == "http.response.start":
            statuses.append(message["status"])

    async def receive() -> Message:
        return {"type": "http.request", "body": b"", "more_body": False}

    scope = {
        "type": "http",
        "method": method,
        "scheme": "http",
        "path": "/read",
        "query_string": b"",
        "headers": [(name.encode(), text.encode("latin-1", "replace")) for name, text in headers],
        "client": ("10.0.0.9", 40000),
        "server": ("10.0.0.1", 10000),
        "state": {},
    }
    with capture_logs(), suppress(StopIteration):
        _GUARDED(scope, receive, send).send(None)  # it never waits
    assert len(statuses) == 1 and statuses[0] in (401, 403, 429)
