"""Stop timeouts, health checks and draining in `l2sync workload`."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from l2sync.cli.base.exit_codes import Code
from l2sync.client.errors import RequestFailed
from l2sync.schema.events import Incident
from l2sync.schema.workloads import Run
from tests.unit.workloads.quorum_settings import QuorumSettings

from .test_workload import ADD, Command, quorum

__all__ = ["quorum"]
KILL = Incident("killed", 5.0, "shop was killed on web2")
ENDED = Run(host="web2", token=7, ended_at=6.0)


def test_the_options_are_declared(quorum: QuorumSettings, l2sync: Command) -> None:
    l2sync(*ADD[:5], "--stop-timeout", "2m", "--health-check", "probe -q", "--health-start-period", "0", *ADD[5:])
    declared = json.loads(l2sync("workload", "list", "--json")[1])[0]["workload"]
    check = {"command": "probe -q", "interval_s": 10, "timeout_s": 10, "start_period_s": 0, "retries": 3}
    assert (declared["stop_timeout_s"], declared["health_check"]) == (120, check)


@pytest.mark.parametrize(
    ("earlier", "record", "error"),
    [
        (None, replace(ENDED, incident=KILL), KILL.text),
        (None, replace(ENDED, ended_at=0), "shop may have been killed on web2"),
        (KILL, ENDED, ""),
    ],
)
def test_stop_fails_unless_the_workload_has_stopped_in_order(
    quorum: QuorumSettings,
    l2sync: Command,
    monkeypatch: pytest.MonkeyPatch,
    earlier: Incident | None,
    record: Run,
    error: str,
) -> None:
    def end(_: float) -> None:
        quorum.record(record)
        quorum.locks = []

    l2sync(*ADD)
    quorum.run_on("web2", incident=earlier)
    monkeypatch.setattr("time.sleep", end)
    status, _, printed = l2sync("workload", "stop", "shop")
    assert status == bool(error) and error in printed


def test_restart_fails_after_a_kill(quorum: QuorumSettings, l2sync: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    l2sync(*ADD)
    quorum.run_on("web2")
    monkeypatch.setattr("time.sleep", lambda _: quorum.run_on("web2", generation=1, incident=KILL))
    status, out, error = l2sync("workload", "restart", "shop")
    assert (status, out) == (1, "shop runs on web2\n") and KILL.text in error


def test_a_drained_host_takes_no_workload_until_it_is_undrained(quorum: QuorumSettings, l2sync: Command) -> None:
    l2sync(*ADD)
    assert l2sync("workload", "drain", "web2")[:2] == (0, "web2 is drained\n")
    assert "drained: web2" in l2sync("workload", "list")[1]
    assert "first run l2sync workload undrain web2" in l2sync("workload", "move", "shop", "web2")[2]
    assert l2sync("workload", "undrain", "web2")[0] == 0
    assert l2sync("workload", "move", "shop", "web2", "--no-wait")[0] == 0


def test_a_stale_list_needs_no_majority(
    quorum: QuorumSettings, l2sync: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    def without_majority(query: object) -> object:
        if not getattr(query, "stale", False):
            raise RequestFailed("no_majority", "there is no majority")
        return QuorumSettings.answer(quorum, query)

    l2sync(*ADD)
    l2sync("workload", "drain", "web2")
    quorum.run_on("web2", incident=KILL)
    monkeypatch.setattr(quorum, "answer", without_majority)
    status, out, _ = l2sync("workload", "list", "--stale")
    assert status == 0 and "drained: web2" in out and KILL.text in out
    assert json.loads(l2sync("workload", "list", "--stale", "--json")[1])[0]["drained"]


@pytest.mark.parametrize(
    ("words", "status", "error"),
    [
        (("drain", "web9"), 1, "there is no host web9"),
        (("undrain", "web9"), 1, "there is no host web9"),
        (("add", "a", "--health-retries", "2", "--", "true"), Code.USAGE, "need --health-check"),
        (("add", "a", "--health-check", " ", "--", "true"), 1, "a health check needs a shell command"),
        (("add", "a", "--stop-timeout", "2h", "--", "true"), Code.USAGE, "2h is more than 1h"),
    ],
)
def test_bad_input_is_explained(
    quorum: QuorumSettings, l2sync: Command, words: tuple[str, ...], status: int, error: str
) -> None:
    done = l2sync("workload", *words)
    assert done[0] == status and error in done[2]
