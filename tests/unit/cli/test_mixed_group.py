"""`l2sync setting --group` and `l2sync quorum status --group`, with a stand-in for the gate."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import msgspec
import pytest

from l2sync.compat.clusterconsensus.schema import GroupInfo

Run = Callable[..., tuple[int, str, str]]
UNKNOWN = b'{"code": "unknown_group", "text": "no such group"}'
TOKEN = "a token of sixteen letters or more"
US, THEM, OTHER = "http://10.0.0.1:9000", "http://10.0.0.8:9000", "http://10.0.0.9:9000"
MEMBER = GroupInfo(
    "shop", "member", US, 5, THEM, (THEM, US, OTHER), False, {OTHER: "it can't be reached"}, {"a": "1", "b/c": "2"}
)


class Gate(HTTPServer):
    """Answers with ``info``, and takes changes while it has a master."""

    info = MEMBER

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.changes: list[object] = []
        self.told: list[str | None] = []
        """The tokens that it was sent."""


class Handler(BaseHTTPRequestHandler):
    server: Gate

    def do_GET(self) -> None:
        self.server.told.append(self.headers["Authorization"])
        known = self.path == "/l2sync/groups/shop"
        self._reply(
            200 if known else 404,
            msgspec.json.encode(self.server.info) if known else b'{"code": "unknown_group", "text": "no such group"}',
        )

    def do_POST(self) -> None:
        self.server.changes.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self._reply(*((204, b"") if self.server.info.master else (503, b'{"text": "no master"}')))

    def _reply(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: object = "-", size: object = "-") -> None:
        """Say nothing."""


@pytest.fixture
def gate() -> Iterator[Gate]:
    with Gate() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def ask(gate: Gate, tmp_path: Path, l2sync: Run) -> Run:
    """Runs a command for the group ``shop``."""
    (tmp_path / "token").write_text(TOKEN)
    config = tmp_path / "l2sync.toml"
    config.write_text(f'[gate]\nlisten = ["0.0.0.0:{gate.server_port}"]\ntoken_file = "{tmp_path}/token"\n')
    return lambda *words, group="shop": l2sync(words[0], *_options(words, group, config))


def _options(words: tuple[str, ...], group: str, config: Path) -> tuple[object, ...]:
    options = ("--group", group, "--config", config)
    return (*options, *words[1:]) if words[0] == "setting" else (*words[1:], *options)


def test_settings_of_a_group_are_read_and_changed(gate: Gate, ask: Run) -> None:
    assert ask("setting", "get", "a") == (0, "1\n", "")
    assert ask("setting", "get", "none")[0] == 1
    assert ask("setting", "list", "b") == (0, "b/c = 2\n", "")
    assert ask("setting", "set", "a", "2") == (0, "", "")
    assert ask("setting", "unset", "a") == (0, "", "")
    assert gate.changes == [{"key": "a", "value": "2"}, {"key": "a", "value": None}]


def test_what_a_group_can_not_do_is_refused(ask: Run) -> None:
    assert ask("setting", "set", "a", "2", "--if", "3")[0] == 64
    assert ask("setting", "get", "a", "--json")[0] == 64
    assert ask("setting", "watch")[0] == 64


def test_status_shows_the_master_and_what_is_not_promised(gate: Gate, ask: Run) -> None:
    code, told, _ = ask("quorum", "status")
    assert code == 0
    assert told.startswith(f"master {THEM}, elected in instance 5\n\n{THEM}  master\n{US}  this host\n")
    assert f"{OTHER}  it can't be reached" in told
    assert "An acknowledged change can be lost" in told
    assert json.loads(ask("quorum", "status", "--json")[1])["master"] == THEM


def test_without_a_master_commands_exit_with_3(gate: Gate, ask: Run) -> None:
    gate.info = msgspec.structs.replace(MEMBER, master="")
    assert ask("setting", "set", "a", "2")[0] == 3
    code, told, _ = ask("quorum", "status")
    assert code == 3 and told.startswith("NO MASTER")


def test_a_group_or_gate_that_is_not_there_is_told(gate: Gate, ask: Run, tmp_path: Path, l2sync: Run) -> None:
    assert ask("setting", "list", group="other")[2] == "l2sync: no such group\n"
    (tmp_path / "none.toml").write_text('[gate]\nlisten = ["127.0.0.1:1"]')
    code, _, error = l2sync("setting", "--group", "shop", "--config", tmp_path / "none.toml", "list")
    assert code == 2 and error.endswith(": Connection refused; to start it: l2sync service enable gate\n")


def test_who_has_taken_the_port_of_the_gate_gets_no_token(gate: Gate, ask: Run) -> None:
    """Any user of this host can, while no gate runs. The gate itself knows its users by their connections."""
    assert ask("setting", "get", "a")[0] == 0
    assert gate.told == [None]
