"""approve and restore, against an agent that answers from a script."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Callable

import pytest

from l2sync.cli.commands import approve
from l2sync.schema.requests import DecideQuery, Named, Query, Reply, RestoreQuery, StatusQuery, success

from .conftest import STATUS, FakeAgent

Run = Callable[..., tuple[int, str, str]]


def test_what_was_decided_is_said(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(text="www: approved on web3")
    assert l2sync("approve", "www") == (0, "www: approved on web3\n", "")
    assert l2sync("restore", "/no/such/www")[0] == 0
    here = os.fsencode(os.path.abspath("www"))
    assert agent.asked == [DecideQuery(Named(here, here, b"www")), RestoreQuery(Named(*[b"/no/such/www"] * 3))]


def test_nothing_to_decide_is_a_no(agent: FakeAgent, l2sync: Run) -> None:
    agent.refuse("not_held", "nothing is held in www")
    assert l2sync("approve", "www") == (1, "", "l2sync: nothing is held in www\n")


HELD = {
    "by": "web3",
    "text": "60 of 62 entries are missing (97 %, the limit is 50 % within a minute): a",
    "since": 1_700_000_000,
}


@pytest.fixture
def held(agent: FakeAgent, monkeypatch: pytest.MonkeyPatch) -> FakeAgent:
    """A user at a terminal, and an agent that knows of a mass deletion."""
    tree = {**STATUS["trees"][0], "state": "held", "held": [HELD]}

    def answer(query: Query) -> Reply:
        return success({**STATUS, "trees": [tree]}) if isinstance(query, StatusQuery) else success(text="approved")

    agent.answer = answer
    monkeypatch.setattr(approve, "on_terminal", lambda: True)
    return agent


def decided(agent: FakeAgent) -> list[Query | str]:
    return [query for query in agent.asked if isinstance(query, DecideQuery)]


@pytest.mark.parametrize("word", ["y", "n"])
def test_on_a_terminal_the_loss_is_shown_and_asked_about(
    held: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch, word: str
) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"{word}\n"))
    code, out, _ = l2sync("approve", "www")
    assert "on web3, held since 2023-11-1" in out and str(HELD["text"]) in out
    assert (code, len(decided(held))) == ((0, 1) if word == "y" else (1, 0))


def test_who_says_yes_is_not_asked(held: FakeAgent, l2sync: Run) -> None:
    assert l2sync("approve", "--yes", "www") == (0, "approved\n", "")


def test_a_time_is_given_with_its_unit(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(text="www: mass deletions are allowed")
    assert l2sync("approve", "--for", "90m", "www")[0] == 0
    (query,) = decided(agent)
    assert isinstance(query, DecideQuery) and query.for_s == 5400
    for wrong in ("90", "2w", "0s", "8d", "-1h"):
        assert l2sync("approve", f"--for={wrong}", "www")[0] == 64
