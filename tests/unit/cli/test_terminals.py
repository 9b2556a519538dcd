"""What the command shows on a terminal has no character that the terminal obeys, whatever names and words there are."""

from __future__ import annotations

import ast
import json
import os
import pty
import re
import subprocess
import sys
import termios
import threading
import unicodedata
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

import l2sync.cli
from l2sync.agent.control.path_names import Refusal
from l2sync.cli.main import run
from l2sync.schema.diff import DiffReport, HostResult
from l2sync.schema.quorum import SettingInfo, SettingsInfo
from l2sync.schema.requests import (
    ChangeRecord,
    ChangesTold,
    ConflictCopy,
    ConflictsQuery,
    DecideQuery,
    DiffQuery,
    FlushQuery,
    KeptVersion,
    LocalChange,
    LocalQuery,
    LockQuery,
    LogQuery,
    Query,
    Reply,
    Rescanned,
    RescanQuery,
    Resolved,
    ResolveQuery,
    Restored,
    RestoreQuery,
    UnlockQuery,
    VersionsQuery,
    WhyQuery,
    failure,
    success,
)
from l2sync.schema.status import Cause, Difference

from .conftest import STATUS, FakeAgent

HOSTILE = "f\x1b]0;pwned\x07\x1b[2J\x1b[31m\r\n\x9b2J\x85\x7f\u202egpj.exe\u2066\u200f\u2028\ud800"
"""A title, a cleared screen, a colour, lines of its own, C1 controls, directions overridden, half a character."""
WORDS = HOSTILE.replace("\ud800", "\ufffd")
"""The same in JSON, which has no half characters."""
RAW = HOSTILE.replace("\ud800", "").encode() + b"\xff\xfe\x9b"


def hostile_words(thing: Any) -> Any:
    """The same with every text that is not a word of the protocol followed by a hostile one."""
    if isinstance(thing, dict):
        return {key: hostile_words(value) for key, value in thing.items()}
    if isinstance(thing, list | tuple):
        return [hostile_words(each) for each in thing]
    return f"{thing}{WORDS}" if isinstance(thing, str) else thing


ACCOUNT = {"name": "web1", "state": "older", "in_trouble": 9, "last_seen_s": 1.0}
VERSION = {"kind": "file", "size": 1, "mtime_ns": 1, "mode": 1, "author": "web1", "id": "1"}
WHY = {
    "tree": "www",
    "path": "p",
    "newest": VERSION,
    "locks": [{"holder": "x", "tree": "www", "paths": ["a"], "purpose": "user", "granted": True}],
    "nodes": [
        {
            **ACCOUNT,
            "state": state,
            "version": VERSION,
            "remarks": [{"about": about, "text": "t", "again_s": 3} for about in ("failing", "nosuch")],
            "below": [{"path": "p", "about": "unreadable", "text": "t"}],
        }
        for state in ("older", "concurrent", "unreachable", "silent", "nosuch")
    ],
}
PEER = {"misbehaving": {"bad": 3}, "keys": [{"id": 1, "check": "c"}, {"id": 2, "check": "d"}], "in_sync": False}
FAILING = {"failing": [{"path": "p", "reason": "r", "doing": "apply", "retry_s": 3}], "failing_count": 3}
TREE = {"paused_reason": "because", "warnings": ["w"], **FAILING}


def hostile_status() -> dict[str, Any]:
    status = json.loads(json.dumps(STATUS))
    status["peers"][0].update(PEER)
    status["trees"][0].update(TREE)
    status |= {"in_sync": False, "reasons": ["r"], "bans": [{"name": "b", "by": "c"}]}
    status["segment"] = {"way": "w", "frame": 3, "suspects": ["s"]}
    status["counters"][f"odd{WORDS}"] = 3
    return dict(hostile_words(status))


def answer(query: Query) -> Reply:
    match query:
        case ConflictsQuery():
            words = f"t{WORDS}", f"/srv{WORDS}"
            return success([ConflictCopy(*words, b"d/" + RAW, 1, 1, WORDS, RAW, of_author=one) for one in ("", WORDS)])
        case ResolveQuery():
            words = f"t{WORDS}", f"/srv{WORDS}"
            told = Resolved(*words, RAW, WORDS, lost=2, kept=1), Resolved(*words, RAW, paths=(RAW,))
            return success([*told, Resolved(*words, RAW, failed=WORDS)])
        case LocalQuery():
            return success([LocalChange(f"t{WORDS}", f"/srv{WORDS}", b"d/" + RAW, "added")])
        case LogQuery():
            return success(
                ChangesTold((ChangeRecord(1, 1, f"t{WORDS}", RAW, f"moved{WORDS}", f"web1{WORDS}", True, RAW),))
            )
        case VersionsQuery():
            texts = (f"t{WORDS}", f"/srv{WORDS}", f"p{WORDS}", RAW, f"id{WORDS}", f"kind{WORDS}")
            return success([KeptVersion(*texts, 1, 1, 1)])
        case RestoreQuery(version=None):
            return success(text=f"it is back{WORDS}")
        case RestoreQuery():
            return success(Restored(f"t{WORDS}", f"/srv{WORDS}", (RAW,), ((RAW, WORDS),)))
        case WhyQuery():
            return success(hostile_words(WHY))
        case DiffQuery():
            difference = Difference(WORDS, WORDS, RAW, (WORDS,), (WORDS,), (), (Cause(WORDS, WORDS, WORDS),))
            return success(DiffReport(WORDS, "differs", (difference,), (HostResult(WORDS, WORDS, "differs", WORDS),)))
        case RescanQuery():
            return success(Rescanned({WORDS: 3}))
        case DecideQuery() | FlushQuery():
            return success(text=f"approved{WORDS}")
        case LockQuery():
            return success()
        case UnlockQuery():
            return failure("failed", WORDS)
    return success(hostile_status())


NAME = HOSTILE.replace("\ud800", "\udcff")
"""As it can stand on a command line."""
COMMANDS = [
    ["status"],
    ["status", "--json"],
    ["status", "--check"],
    ["flush", NAME],
    ["rescan", NAME],
    ["conflicts", NAME],
    ["conflicts", "--json"],
    ["conflicts", "-0"],
    ["conflicts", "-l"],
    ["resolve", NAME, "--keep", "ours"],
    ["resolve", "--all", "--keep", "both", "--json"],
    ["local"],
    ["local", "--json"],
    ["local", "-0"],
    ["versions"],
    ["versions", NAME],
    ["versions", "--json"],
    ["restore", NAME],
    ["restore", NAME, "--version", NAME],
    ["approve", NAME],
    ["log"],
    ["log", NAME, "--json"],
    ["why", NAME],
    ["why", NAME, "--json"],
    ["diff", NAME, "--host", NAME],
    ["diff", "--json"],
    ["ban", NAME],
    ["unban", NAME],
    ["reload"],
    ["lock", NAME, "--", "true"],
    ["lock", NAME, "--", NAME],
    ["lock", NAME, "--", "/"],
    [NAME],
    ["status", f"--{NAME}"],
    ["flush", "--timeout", NAME],
    ["check", "--config", NAME],
    ["run", "--config", NAME],
    ["harden", "--config", NAME],
    ["keygen", f"/nowhere/{NAME}"],
    ["keygen", "--use", "3", f"/nowhere/{NAME}"],
    ["init", "--config", f"/dev/null/{NAME}", "--cluster", NAME, "--interface", NAME, "--tree", f"t=/{NAME}"],
    ["init", "--config", f"/dev/null/{NAME}", "--cluster", "c", "--interface", "e", "--tree", f"t=/{NAME}"],
    ["init", "--config", f"/dev/null/{NAME}", "--cluster", "c", "--interface", "e", "--tree", NAME],
    ["init", "--config", "/dev/null/x", "--cluster", "c", "--interface", NAME, "--tree", "t=/t"],
    ["demo", "--tree", f"/nowhere/{NAME}"],
]


class Terminal:
    """A terminal that remembers what was written to it."""

    def __init__(self) -> None:
        self._ours, self.end = pty.openpty()
        state = termios.tcgetattr(self.end)
        state[1] &= ~termios.OPOST
        termios.tcsetattr(self.end, termios.TCSANOW, state)
        self._shown = b""
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        # A terminal whose other end is closed is an error to read from.
        try:
            while data := os.read(self._ours, 65536):
                self._shown += data
        except OSError:
            pass

    def shown(self) -> bytes:
        """All of it, once nobody writes any more."""
        os.close(self.end)
        self._reader.join()
        os.close(self._ours)
        return self._shown


def obeyed(shown: bytes) -> list[str]:
    """Characters that a terminal would obey, or that hide or turn others."""
    text = shown.decode("utf-8", "surrogateescape")
    return [c for c in text if c != "\n" and unicodedata.category(c) in ("Cc", "Cf", "Cs", "Zl", "Zp")]


def on_terminal(arguments: list[str], monkeypatch: pytest.MonkeyPatch, **environment: str) -> bytes:
    for key, value in {"TERM": "dumb", "NO_COLOR": "1", "COLUMNS": "200", **environment}.items():
        monkeypatch.setenv(key, value)
    terminal = Terminal()
    with open(terminal.end, "w", encoding="utf-8", errors="surrogateescape", closefd=False) as end:
        monkeypatch.setattr(sys, "stdout", end)
        monkeypatch.setattr(sys, "stderr", end)
        try:
            run(arguments)
        finally:
            monkeypatch.undo()
    return terminal.shown()


@pytest.mark.parametrize("arguments", COMMANDS, ids=lambda words: " ".join(ascii(word)[1:13] for word in words))
def test_no_command_writes_what_a_terminal_obeys(
    agent: FakeAgent, arguments: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    agent.answer = answer
    monkeypatch.setenv("L2SYNC_SOCKET", str(agent.path))
    shown = on_terminal(arguments, monkeypatch, L2SYNC_SOCKET=str(agent.path))
    assert shown or arguments == ["reload"]
    assert not re.search(rb"\\r\r?\n\\x9b", shown), "the newline in a name has begun a line"
    assert obeyed(shown) == []


@pytest.mark.parametrize("arguments", [words for words in COMMANDS if words[0] not in ("run", "demo", "keygen")])
def test_nor_does_any_when_the_agent_refuses(
    agent: FakeAgent, arguments: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    agent.refuse("failed", f"no{WORDS}")
    assert obeyed(on_terminal(arguments, monkeypatch, L2SYNC_SOCKET=str(agent.path))) == []


def test_colours_are_all_that_a_terminal_is_told(agent: FakeAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    agent.answer = answer
    monkeypatch.delenv("NO_COLOR", raising=False)
    shown = on_terminal(["status"], monkeypatch, TERM="xterm-256color", NO_COLOR="", L2SYNC_SOCKET=str(agent.path))
    assert b"\x1b[1;33m" in shown and b"\x1b[31m\\r" not in shown
    assert obeyed(re.sub(rb"\x1b\[[0-9;]*m", b"", shown)) == []


def test_the_installed_command_does_the_same(agent: FakeAgent, tmp_path: Path) -> None:
    agent.answer = answer
    terminal = Terminal()
    environment = {**os.environ, "TERM": "dumb", "NO_COLOR": "1", "L2SYNC_SOCKET": str(agent.path)}
    command = [sys.executable, "-m", "l2sync.cli", "conflicts"]
    subprocess.run(command, stdout=terminal.end, stderr=terminal.end, env=environment, check=True)
    shown = terminal.shown()
    assert shown.count(b"\n") == 2 and b"pwned" in shown and obeyed(shown) == []


def test_json_on_a_terminal_says_the_same(agent: FakeAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    agent.answer = answer
    shown = on_terminal(["status", "--json"], monkeypatch, L2SYNC_SOCKET=str(agent.path))
    assert msgspec.json.decode(shown) == hostile_status()


def test_a_name_cannot_forge_a_line(agent: FakeAgent, l2sync: Callable[..., tuple[int, str, str]]) -> None:
    name, escaped = "a\nl2sync/max_rate", "a\\nl2sync/max_rate"
    agent.answer = lambda query: success(SettingsInfo((SettingInfo(name, b"1Mbit", 1),), 1))
    assert l2sync("setting", "list")[1] == f"{escaped} = 1Mbit\n"
    agent.answer = lambda query: success(SettingInfo(name, b"", 0))
    assert l2sync("setting", "get", name)[2] == f"l2sync: there is no setting {escaped}\n"
    agent.refuse("failed", str(Refusal("failed", [f"{name} is locked", "try again"])))
    assert l2sync("setting", "unset", name)[2] == f"l2sync: {escaped} is locked\ntry again\n"


@pytest.mark.system
@pytest.mark.slow
def test_several_lines_are_passed_as_a_list() -> None:
    """A newline in a str is shown as an escape, so code that means a line break must not write one there."""
    places = []
    for file in Path(l2sync.cli.__file__).parent.parent.rglob("*.py"):
        source = file.read_text()
        for node in ast.walk(ast.parse(source)) if re.search(r"\b(say|Failure|Refusal)\(", source) else ():
            if isinstance(node, ast.Call) and ast.unparse(node.func) in ("say", "Failure", "Refusal"):
                text = re.sub(r"""\.(split|rstrip)\(.\\n.\)""", "", ast.unparse(node))
                places += [f"{file.name}:{node.lineno}"] if "\\n" in text else []
    assert places == []


def test_nothing_is_written_past_the_one_way_to_write() -> None:
    places = []
    for file in Path(l2sync.cli.__file__).parent.rglob("*.py"):
        if file.name in ("output.py", "console.py"):
            continue
        for node in ast.walk(ast.parse(file.read_text())):
            if not isinstance(node, ast.Call):
                continue
            named = ast.unparse(node.func)
            if named in ("click.echo", "click.secho", "print", "Console") or named.startswith(
                ("sys.stdout", "sys.stderr")
            ):
                places.append(f"{file.name}:{node.lineno} {named}")
    assert [place for place in places if not place.endswith(".isatty")] == []
