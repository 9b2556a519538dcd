"""why, against an agent that answers from a script."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from l2sync.schema.requests import Named, WhyQuery, success

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
VERSION: dict[str, Any] = {
    "kind": "file",
    "size": 12345,
    "mtime_ns": 1_700_000_000_000_000_001,
    "mode": 0o644,
    "uid": 0,
    "gid": 33,
    "author": "web2",
    "id": "000000000000abcd-7",
}
SAME: dict[str, Any] = {
    "tree": "www",
    "path": "html/index.html",
    "nodes": [{"name": "web1", "here": True, "state": "same", "version": VERSION, "of_a_later_version": 1}],
    "newest": VERSION,
    "locks": [],
    "same_everywhere": True,
}


@pytest.fixture(autouse=True)
def utc_and_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "localtime", time.gmtime)
    monkeypatch.setenv("COLUMNS", "80")


def node(state: str, **more: object) -> dict[str, object]:
    return {"name": "web3", "state": state, **more}


def told(*nodes: dict[str, object], **more: object) -> dict[str, Any]:
    return {**SAME, "nodes": [*SAME["nodes"], *nodes], **more}


def test_one_path_is_asked_for_absolutely_and_as_written(
    agent: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    agent.answer = lambda query: success(SAME)
    status, out, _ = l2sync("why", "html/../index.html", "--timeout", "2")
    assert status == 0
    here = bytes(tmp_path / "index.html")
    assert agent.asked == [WhyQuery(Named(here, here, b"html/../index.html"), 2.0)]
    assert out.splitlines() == [
        "www:html/index.html",
        "It is a file of 12,345 bytes (12.1 KiB), mode 0644, owner 0:33.",
        "It was written on web2, modified 2023-11-14 22:13:20.",
        "  web1 (here): has this version.",
    ]


@pytest.mark.parametrize(
    ("state", "sentence", "exit_status"),
    [
        ("older", "web3: has an older version, written on web2, modified 2023-11-14 22:13:20.\n      It is a file", 1),
        ("concurrent", "web3: has a concurrent version, written on web2", 1),
        ("none", "web3: does not know this path.", 1),
        ("no tree", "web3: does not have this tree.", 0),
        ("silent", "web3: did not answer in time.", 3),
        ("unreachable", "web3: cannot be reached, last seen 8 s ago.", 0),
        ("of a later version", "web3: of a later version", 0),
    ],
)
def test_each_state_is_a_sentence(agent: FakeAgent, l2sync: Run, state: str, sentence: str, exit_status: int) -> None:
    other = node(state, version=VERSION, last_seen_s=8.2)
    agent.answer = lambda query: success(told(other, same_everywhere=exit_status == 0))
    status, out, _ = l2sync("why", "x")
    assert status == exit_status and f"  {sentence}" in out


@pytest.mark.parametrize("flags", [[], ["--json"]], ids=["text", "json"])
@pytest.mark.parametrize(
    ("version", "text", "exit_status"),
    [
        (VERSION, "being hashed", 1),
        (None, "still open for writing", 1),
        ({**VERSION, "kind": "tombstone"}, "being hashed", 1),
        ({**VERSION, "kind": "dir"}, "incomplete; being hashed: html/film", 0),
    ],
    ids=["changed", "new", "made again", "below a directory"],
)
def test_a_pending_change_is_not_in_sync_although_the_versions_are_equal(
    agent: FakeAgent, l2sync: Run, version: object, text: str, exit_status: int, flags: list[str]
) -> None:
    other = node("same", version=version, remarks=[{"about": "pending", "text": text}])
    agent.answer = lambda query: success(told(other))
    assert l2sync("why", *flags, "x")[0] == exit_status


def test_reasons_troubles_below_and_locks_are_told(agent: FakeAgent, l2sync: Run) -> None:
    other = node(
        "same",
        remarks=[
            {"about": "failing", "text": "Operation not permitted", "again_s": 20},
            {"about": "ignored", "text": "*.swp in .l2syncignore"},
            {"about": "of_a_later_version", "text": "something new\x1b[31m"},
        ],
        below=[{"path": "html/a", "about": "unreadable", "text": "Input/output error"}],
        in_trouble=5,
    )
    lock = {"holder": "web2", "paths": ["html"], "purpose": "user", "granted": True}
    agent.answer = lambda query: success(told(other, locks=[lock]))
    status, out, _ = l2sync("why", "x")
    assert status == 1
    assert out.splitlines()[5:] == [
        "      It cannot be updated to the newest version: Operation not permitted",
        "        (next try in 20 s).",
        "      It is ignored by *.swp in .l2syncignore. Changes made there are not sent",
        "        to other hosts.",
        "      Something new\\x1b[31m",
        "      html/a cannot be read: Input/output error",
        "      4 other paths below it cannot be synced either.",
        "html is locked by web2, for a user's command.",
    ]


def test_paths_that_fail_for_one_reason_share_a_line(agent: FakeAgent, l2sync: Run) -> None:
    below = [{"path": f"html/{number}", "about": "failing", "text": "no space"} for number in range(49)]
    below.insert(3, {"path": "html/a", "about": "unreadable", "text": "Input/output error"})
    agent.answer = lambda query: success(told(node("same", below=below, in_trouble=50)))
    assert l2sync("why", "x")[1].splitlines()[5:] == [
        "      html/0 and 48 more cannot be updated: no space",
        "      html/a cannot be read: Input/output error",
    ]


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("", "It has changed on disk since the last scan."),
        ("and is not sent: direction = receive", "It has changed on disk and is not sent: direction = receive."),
    ],
)
def test_a_change_on_disk_has_the_node_s_reason(agent: FakeAgent, l2sync: Run, text: str, sentence: str) -> None:
    other = node("same", remarks=[{"about": "changed", "text": text}])
    agent.answer = lambda query: success(told(other))
    assert l2sync("why", "x")[1].splitlines()[-1].strip() == sentence


def test_no_line_is_wider_than_the_terminal_and_nothing_is_cut(agent: FakeAgent, l2sync: Run) -> None:
    path, name = "directory/" * 20 + "end", "host" * 16
    version = {**VERSION, "size": 1 << 50, "author": name, "owner": "u" * 32 + ":" + "g" * 32}
    below = [{"path": path, "about": "failing", "text": "No space left on device"}]
    lock = {"holder": name, "paths": [path], "purpose": "user", "granted": False}
    other = node("concurrent", name=name, version=version, below=below, in_trouble=1)
    agent.answer = lambda query: success(told(other, path=path, newest=version, locks=[lock]))
    out = l2sync("why", "x")[1]
    assert max(map(len, out.splitlines())) == 80
    assert "".join(out.split()).count(path) == 3


def test_what_was_deleted_says_by_whom(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(told(newest={**VERSION, "kind": "tombstone"}))
    _, out, _ = l2sync("why", "x")
    assert "It was deleted on web2." in out
    assert "web1 (here): has deleted it." in out


def test_json_is_all_that_the_agent_said(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(SAME)
    status, out, _ = l2sync("why", "--json", "x")
    assert status == 0 and json.loads(out) == SAME


def test_a_path_outside_of_all_trees_is_wrong_usage(agent: FakeAgent, l2sync: Run) -> None:
    agent.refuse("outside", "/etc/passwd is in none of the trees (/srv/www)")
    assert l2sync("why", "/etc/passwd") == (64, "", "l2sync: /etc/passwd is in none of the trees (/srv/www)\n")


def test_one_byte_is_singular(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(told(newest={**VERSION, "size": 1}))
    assert "a file of 1 byte, " in l2sync("why", "x")[1]
