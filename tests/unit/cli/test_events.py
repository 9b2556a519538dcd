"""`l2sync events`, against an agent that answers from a script."""

from __future__ import annotations

import json
import time
from collections.abc import Callable

import pytest

from l2sync.cli.base.exit_codes import Code
from l2sync.cli.commands import events
from l2sync.schema.events import Event, EventsTold, SubscribeQuery
from l2sync.schema.requests import Query, Reply, success

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
AT = 1_800_000_000_000
KNOWN = (
    Event(7, AT, "batch", "www: 1,200 paths have changed, a among them", "www", paths=(b"a\xff",), goes_on=True),
    Event(8, AT, "batch", "www: 1,200 paths have changed, a among them", "www", paths=(b"b",)),
    Event(9, AT + 1000, "peer", "web\x1b[2J is online", subject="web2", state="online"),
)


@pytest.fixture(autouse=True)
def journal(agent: FakeAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent that has these events, two in an answer."""

    def answer(query: Query) -> Reply:
        assert isinstance(query, SubscribeQuery)
        if query.after is None:
            return success(EventsTold(last=9))
        some = [event for event in KNOWN if event.number > query.after][:2]
        if query.wait_s and not some:
            raise ConnectionAbortedError  # the agent ends
        return success(EventsTold(tuple(some), some[-1].number if some else 9))

    def sleep(seconds: float) -> None:
        raise KeyboardInterrupt

    agent.answer = answer
    monkeypatch.setattr(events.time, "localtime", events.time.gmtime)
    monkeypatch.setattr(events.time, "sleep", sleep)


def test_a_line_says_when_and_what(l2sync: Run) -> None:
    assert l2sync("events") == (
        0,
        "2027-01-15 08:00:00  www: 1,200 paths have changed, a among them\n"
        r"2027-01-15 08:00:01  web\x1b[2J is online" + "\n",
        "",
    )


def test_json_is_a_line_for_each_event_with_its_exact_paths(l2sync: Run) -> None:
    first, *_, last = map(json.loads, l2sync("events", "--json")[1].splitlines())
    assert (first["number"], first["paths"], first["paths_base64"], first["goes_on"]) == (7, ["a\\xff"], ["Yf8="], True)
    assert last == {
        "number": 9,
        "at_ms": AT + 1000,
        "kind": "peer",
        "text": "web\x1b[2J is online",
        "subject": "web2",
        "state": "online",
    }


def test_it_asks_for_what_was_chosen(agent: FakeAgent, l2sync: Run) -> None:
    l2sync("events", "--since", "8", "--kind", "peer", "--kind", "held", "--tree", "www")
    l2sync("events", "--since", "1h")
    first, _, second, *_ = agent.asked
    assert first == SubscribeQuery(8, 0, ("peer", "held"), "www")
    assert isinstance(second, SubscribeQuery) and events.time.time() - 3700 < second.since < events.time.time() - 3500
    told = l2sync("events", "--since", "lately")[2]
    assert "is not a time such as 03:00, yesterday 14:05 or 2026-12-25 03:00 UTC, nor a duration" in told
    assert l2sync("events", "--since", "24:00")[0] == l2sync("events", "--kind", "x")[0] == Code.USAGE


@pytest.mark.parametrize(("text", "day"), [("03:00", 23), ("3:00", 23), ("12:30", 23), ("12:31", 22), ("23:59", 22)])
def test_a_time_of_day_is_the_last_one(
    agent: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch, text: str, day: int
) -> None:
    now = time.mktime((2026, 12, 23, 12, 30, 1, 0, 0, -1)) + 0.5
    monkeypatch.setattr(time, "time", lambda: now)
    assert l2sync("events", "--since", text)[0] == 0
    hour, minute = map(int, text.split(":"))
    (asked, *_) = agent.asked
    assert isinstance(asked, SubscribeQuery)
    assert 0 <= time.mktime((2026, 12, day, hour, minute, 0, 0, 0, -1)) - asked.since <= 1


def test_following_begins_with_the_last_ones_and_waits(agent: FakeAgent, l2sync: Run) -> None:
    status, out, err = l2sync("events", "--follow")
    assert (status, len(out.splitlines()), err) == (0, 2, "")
    assert [query.wait_s for query in agent.asked if isinstance(query, SubscribeQuery)] == [0, 0, 60, 60]


def test_without_an_agent_it_says_so(l2sync: Run) -> None:
    assert l2sync("events", "-f", "--socket", "/nowhere/socket")[0] == 2


def test_it_says_that_events_are_gone(agent: FakeAgent, l2sync: Run) -> None:
    answer = agent.answer

    def dropped(query: Query) -> Reply:
        assert isinstance(query, SubscribeQuery)
        return success(EventsTold(KNOWN[2:], 9, missed=True)) if query.after == 3 else answer(query)

    agent.answer = dropped
    assert l2sync("events", "--since", "3")[2] == "l2sync: some events after number 3 are gone\n"
    assert l2sync("events")[2] == ""
