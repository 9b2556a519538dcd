"""`l2sync status --check`, as monitoring reads it."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import pytest

from l2sync.schema.requests import success

from .conftest import STATUS, FakeAgent

Run = Callable[..., tuple[int, str, str]]
NUMBERS = "entries=12345 pending=0 conflicts=2 failing=0 online=1 away=0"


def away(seconds: float) -> dict[str, Any]:
    """One of two nodes is away for so long."""
    gone = {"name": "web3", "since": int(time.time() - seconds)}
    problem = {"code": "away", "text": "web3 away", "node": "web3"}
    return {"attendance": {"others": 2, "here": 1, "away": [gone]}, "problems": [problem]}


def test_all_is_well_in_one_line_with_numbers(agent: FakeAgent, l2sync: Run) -> None:
    assert l2sync("status", "--check") == (0, f"L2SYNC OK - IN SYNC on 2 of 2 hosts | {NUMBERS}\n", "")


@pytest.mark.parametrize("code", ["alone", "held", "paused", "refused", "link", "index"])
def test_what_needs_somebody_is_critical(agent: FakeAgent, l2sync: Run, code: str) -> None:
    agent.answer = lambda query: success({**STATUS, "problems": [{"code": code, "text": "x"}]})
    status, out, _ = l2sync("status", "--check")
    assert status == 2 and out.startswith("L2SYNC CRITICAL - ")


def test_dead_letters_are_a_warning(agent: FakeAgent, l2sync: Run) -> None:
    queues: list[dict[str, Any]] = [{"number": 7, "name": "jobs", "waiting": 3, "delayed": 3}]
    agent.answer = lambda query: success({**STATUS, "queues": queues})
    assert l2sync("status", "--check")[0] == 0
    queues[0]["dead"] = 2
    status, out, _ = l2sync("status", "--check")
    assert status == 1 and "; 2 dead letters in jobs (to send again: l2sync queue redrive)" in out
    queues.append({"number": 8, "dead": 1})
    assert "3 dead letters in 2 queues" in l2sync("status", "--check")[1]


def test_what_passes_is_a_warning(agent: FakeAgent, l2sync: Run) -> None:
    late = {"in_sync": False, "verdict": "NOT IN SYNC", "reasons": ["www: 3 entries under | way"]}
    agent.answer = lambda query: success({**STATUS, **late, "problems": [{"code": "behind", "text": "x"}]})
    status, out, _ = l2sync("status", "--check")
    assert (status, out) == (1, f"L2SYNC WARNING - NOT IN SYNC; www: 3 entries under / way | {NUMBERS}\n")


def test_a_mass_deletion_that_waits_alarms_nobody_yet(agent: FakeAgent, l2sync: Run) -> None:
    late = {"in_sync": False, "verdict": "NOT IN SYNC", "reasons": ["www: deletions wait"]}
    waits = {"code": "waiting", "text": "www: deletions wait"}
    agent.answer = lambda query: success({**STATUS, **late, "problems": [waits]})
    assert l2sync("status", "--check")[0] == 0
    agent.answer = lambda query: success({**STATUS, **late, "problems": [waits, {"code": "failing", "text": "x"}]})
    assert l2sync("status", "--check")[0] == 1


def test_who_is_away_may_be_so_for_a_while(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success({**STATUS, **away(1800)})
    assert l2sync("status", "--check")[0] == 0
    assert l2sync("status", "--check", "--max-away", "10m")[0] == 1
    agent.answer = lambda query: success({**STATUS, **away(7200)})
    assert l2sync("status", "--check")[0] == 1
    assert l2sync("status", "--check", "--max-away", "1d")[0] == 0


def test_of_two_hosts_one_may_be_restarted(agent: FakeAgent, l2sync: Run) -> None:
    def alone(seconds: float) -> dict[str, Any]:
        seen = away(seconds)
        attendance = {**seen["attendance"], "others": 1, "here": 0, "alone_since": int(time.time() - seconds)}
        return {**STATUS, "attendance": attendance, "problems": [*seen["problems"], {"code": "alone", "text": "x"}]}

    agent.answer = lambda query: success(alone(300))
    assert l2sync("status", "--check")[0] == 1
    assert l2sync("status", "--check", "--max-away", "1m")[0] == 2
    agent.answer = lambda query: success(alone(7200))
    assert l2sync("status", "--check")[0] == 2


def test_an_agent_that_starts_is_a_warning_and_none_is_critical(agent: FakeAgent, l2sync: Run) -> None:
    agent.refuse("starting", "reading the indexes")
    assert l2sync("status", "--check") == (1, "L2SYNC WARNING - reading the indexes\n", "")
    agent.refuse("waiting", "waiting for the interface: eth0 is down")
    assert l2sync("status", "--check")[0] == 2
    status, out, err = l2sync("status", "--check", "--socket", "/nowhere/socket")
    assert status == 2 and out.startswith("L2SYNC CRITICAL - no agent answers at /nowhere/socket") and not err
