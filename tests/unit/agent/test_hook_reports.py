"""What the status says of hooks: who runs them, and which fail."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing

from l2sync.agent.control import server
from l2sync.agent.control.hook_reports import HookReports
from l2sync.client.blocking import Client
from l2sync.client.errors import RequestFailed
from l2sync.schema.requests import HooksQuery, StatusQuery
from l2sync.schema.status import HookInfo, Status

from .control_bench import agent
from .fakes import until

MINUTE = 60_000_000_000


async def test_hooks_that_nobody_runs_are_told_after_a_while() -> None:
    now = 0
    reports = HookReports(2, lambda: now)
    assert not list(reports.problems()), "the runner may start a moment later"
    now = MINUTE
    (problem,) = reports.problems()
    assert "2 hooks configured, but nothing runs them" in problem.text and "systemctl start" in problem.text
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reports.take, HooksQuery((), revision=reports.revision))
        await trio.testing.wait_all_tasks_blocked()
        assert not list(reports.problems())
        nursery.cancel_scope.cancel()
    assert not list(reports.problems())
    now = 2 * MINUTE
    assert list(reports.problems())
    reports.configure(0)
    assert not list(reports.problems())


async def test_hooks_are_as_the_runner_says_only_while_there_is_one() -> None:
    """The agent may have read the configuration before it had any hook."""
    now = 0
    reports = HookReports(0, lambda: now)
    told = HookInfo("nginx", "failing", 7, 1, "status 1", 9)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reports.take, HooksQuery((told,), revision=reports.revision))
        await trio.testing.wait_all_tasks_blocked()
        assert reports.hooks() == (told,) and [one.code for one in reports.problems()] == ["hook"]
        nursery.cancel_scope.cancel()
    assert reports.hooks() == ()
    reports.configure(1)
    assert reports.hooks() == (told,), "it may only be connecting again"
    now = MINUTE
    assert reports.hooks() == (HookInfo("nginx", "not running", 7, 1, "status 1"),)


async def test_a_reload_answers_whoever_runs_the_hooks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "is_root", lambda stream: True)
    async with agent(tmp_path) as bench:
        reports = bench.control_service.hook_reports
        reports.configure(1)
        failing = HookInfo("nginx", "failing", failures=3, reason="status 1: no")
        told = HooksQuery((failing,), "f: run: none", reports.revision)
        with Client(bench.path) as client:
            client.send(told)
            await until(lambda: bool(reports.hooks()))
            with Client(bench.path) as other:
                status = await trio.to_thread.run_sync(other.ask, StatusQuery(), Status)
            assert status.hooks == told.hooks
            assert [(one.code, one.text) for one in status.problems if one.code.startswith("hook")] == [
                ("hooks", "the previous hooks stay in force, because the new ones have an error: f: run: none"),
                ("hook", "the hook nginx has failed 3 times: status 1: no"),
            ]
            reports.configure(1)
            assert (await trio.to_thread.run_sync(client.receive)).ok


async def test_a_reload_between_two_reports_is_not_missed() -> None:
    reports = HookReports(1, int)
    known = await reports.take(HooksQuery(()))
    reports.configure(1)
    with trio.fail_after(10):
        assert await reports.take(HooksQuery((), revision=known)) == reports.revision != known


async def test_only_root_tells_what_hooks_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "is_root", lambda stream: False)
    async with agent(tmp_path) as bench:
        with Client(bench.path) as client, pytest.raises(RequestFailed, match="only root"):
            await trio.to_thread.run_sync(client.request, HooksQuery(()))
