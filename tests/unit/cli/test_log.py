"""`l2sync log`, against an agent that answers from a script."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from l2sync.cli.commands import log
from l2sync.schema.requests import ChangeRecord, ChangesTold, LogQuery, Query, Reply, success

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
AT = 1_800_000_000_000
MOVED = ChangeRecord(2, AT + 1000, "www", b"b\xff", "moved", "web2", False, b"a\x1b[2J")


@pytest.fixture(autouse=True)
def utc(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log.time, "localtime", log.time.gmtime)


def test_a_line_says_when_what_who_and_where(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(
        ChangesTold((ChangeRecord(1, AT, "www", b"d/f", "added", "web1", True), MOVED))
    )
    assert l2sync("log", "www", "--since", "1h")[1].splitlines() == [
        "2027-01-15 08:00:00  added    web1  www:d/f",
        r"2027-01-15 08:00:01  moved    web2  www:a\x1b[2J -> b\xff",
    ]
    (asked,) = agent.asked
    assert isinstance(asked, LogQuery) and asked.tree == "www" and log.time.time() - 3700 < asked.since


def test_a_directory_that_was_moved_takes_one_line(agent: FakeAgent, l2sync: Run) -> None:
    def moved(number: int, source: bytes, path: bytes) -> ChangeRecord:
        return ChangeRecord(number, AT, "www", path, "moved", "web2", False, source)

    files = [moved(n, b"docs/old/%d" % n, b"manual/old/%d" % n) for n in range(3)]
    agent.answer = lambda query: success(
        ChangesTold((*files, moved(4, b"docs/a", b"docs/b"), moved(5, b"x/y", b"z/y")))
    )
    assert l2sync("log")[1].splitlines() == [
        "2027-01-15 08:00:00  moved    web2  www:docs/ -> manual/ (3 files)",
        "2027-01-15 08:00:00  moved    web2  www:docs/a -> docs/b",
        "2027-01-15 08:00:00  moved    web2  www:x/y -> z/y",
    ]
    assert len(l2sync("log", "--json")[1].splitlines()) == 5


def test_json_is_a_line_for_each_change(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(ChangesTold((MOVED,)))
    (line,) = l2sync("log", "--json")[1].splitlines()
    told = json.loads(line)
    assert told["what"] == "moved" and told["path_base64"] == "Yv8=" and told["source"] == "a\x1b[2J"


def test_following_asks_for_what_comes_next(agent: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def answer(query: Query) -> Reply:
        assert isinstance(query, LogQuery)
        if query.after == 2:
            raise ConnectionAbortedError  # the agent is started anew
        if query.after is None:
            return success(ChangesTold(tuple(ChangeRecord(n, AT, "www", b"%d" % n, "added") for n in range(30)), 1))
        return success(ChangesTold((MOVED,), 2))

    def sleep(seconds: float) -> None:
        if len(agent.asked) >= 4:
            raise KeyboardInterrupt

    agent.answer = answer
    monkeypatch.setattr(log.time, "sleep", sleep)
    status, out, _ = l2sync("log", "-f")
    assert status == 0 and len(out.splitlines()) == 11 and out.splitlines()[-1].endswith(r"b\xff")
    assert [query.after for query in agent.asked if isinstance(query, LogQuery)] == [None, 1, 2, 2]


def test_without_an_agent_it_says_so(l2sync: Run) -> None:
    assert l2sync("log", "-f", "--socket", "/nowhere/socket")[0] == 2


def test_it_says_how_many_changes_are_left_out(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(ChangesTold((MOVED,), 2, omitted=7))
    status, out, err = l2sync("log")
    assert (status, len(out.splitlines())) == (0, 1) and "7 earlier changes left out" in err


@pytest.mark.parametrize(("last", "paths"), [("2", ["3", "4"]), ("0", []), ("9", ["0", "1", "2", "3", "4"])])
def test_n_shows_the_last_changes(agent: FakeAgent, l2sync: Run, last: str, paths: list[str]) -> None:
    changes = tuple(ChangeRecord(n, AT, "www", b"%d" % n, "added") for n in range(5))
    agent.answer = lambda query: success(ChangesTold(changes, 5, omitted=7))
    _, out, err = l2sync("log", "-n", last)
    assert [line.rpartition(":")[2] for line in out.splitlines()] == paths
    assert ("left out" in err) == (last == "9")


def test_a_path_of_any_bytes_is_passed_on(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(ChangesTold(()))
    assert l2sync("log", "/srv/www/b\udcff")[0] == 0
    assert agent.asked[0].where.path == b"/srv/www/b\xff"
