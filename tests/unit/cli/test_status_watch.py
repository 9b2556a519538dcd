"""`l2sync status --watch` outlives the agent that it watches."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.status import watch
from l2sync.schema.requests import Query, Reply

from .conftest import FakeAgent


def test_it_goes_on_when_the_agent_has_started_again(tmp_path: Path) -> None:
    def hang_up(query: Query) -> Reply:
        raise ConnectionAbortedError

    path = tmp_path / "socket"
    first = FakeAgent(path)
    seen = watch.statuses(path, 0.01)
    assert json.loads(next(seen))["in_sync"]
    first.refuse("starting", "reading the indexes")
    assert next(seen) == "reading the indexes"
    first.answer = hang_up
    assert "ended before it answered" in str(next(seen))
    first.close()
    path.unlink()
    assert "no agent answers" in str(next(seen))
    second = FakeAgent(path)
    assert json.loads(next(seen))["in_sync"]
    second.close()


def test_where_there_never_was_one_it_ends_and_says_so(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="no agent answers"):
        next(watch.statuses(tmp_path / "socket", 0.01))


def test_programs_get_a_line_each_time_also_of_no_agent(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(watch, "statuses", lambda socket, interval: iter([b'{"in_sync": true}', "it went away"]))
    watch.watch_json(None, 1)
    good, gone = map(json.loads, capsys.readouterr().out.splitlines())
    assert good["in_sync"] and not gone["in_sync"]
    assert gone["problems"] == [{"code": "no_agent", "text": "it went away", "tree": "", "node": ""}]


def test_people_get_a_picture_each_time(monkeypatch: pytest.MonkeyPatch, l2sync: Callable[..., tuple[int, str, str]]):
    told = [b'{"in_sync": true, "verdict": "IN SYNC on 3 of 3 hosts"}', "it went\x1b[2J away"]
    monkeypatch.setattr(watch, "statuses", lambda socket, interval: iter(told))
    status, out, _ = l2sync("status", "--watch")
    assert status == 0 and r"it went\x1b[2J away" in out
