"""`l2sync workload`, against an agent with a real state of settings."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from l2sync.cli.base.exit_codes import Code
from l2sync.client.errors import RequestFailed
from l2sync.schema.requests import Query, Reply, failure, success
from l2sync.schema.workloads import Run
from tests.unit.workloads.quorum_settings import QuorumSettings

from .conftest import FakeAgent

Command = Callable[..., tuple[int, str, str]]
ADD = ("workload", "add", "shop", "--tree", "www", "--no-wait", "--", "serve", "--port", "80")


@pytest.fixture
def quorum(agent: FakeAgent) -> QuorumSettings:
    state = QuorumSettings()

    def answer(query: Query) -> Reply:
        try:
            return success(state.answer(query))
        except RequestFailed as error:
            return failure(error.code, str(error))

    agent.answer = answer
    return state


def test_a_workload_is_declared_with_its_command_and_limits(quorum: QuorumSettings, l2sync: Command) -> None:
    assert l2sync(*ADD[:5], "--cpu", "1.5", "--memory", "2G", *ADD[5:])[0] == 0
    (told,) = json.loads(l2sync("workload", "list", "--json")[1])
    declared = told["workload"]
    assert (declared["command"], declared["cpu"], declared["memory"]) == (["serve", "--port", "80"], 1.5, 2 << 30)
    assert told["why"] == "it will be started soon"


def test_the_list_says_where_a_workload_runs(quorum: QuorumSettings, l2sync: Command) -> None:
    l2sync(*ADD)
    quorum.run_on("web2", cpu_used=0.5, memory_used=3 << 20)
    status, out, _ = l2sync("workload", "list")
    assert status == 0 and out.splitlines()[1].split()[:3] == ["shop", "running", "web2"]
    assert "0.50" in out and "3.0 MiB" in out and max(map(len, out.splitlines())) <= 80


def test_a_command_says_when_it_is_done(quorum: QuorumSettings, l2sync: Command) -> None:
    l2sync(*ADD)
    quorum.run_on("web2")
    assert l2sync("workload", "start", "shop")[:2] == (
        0,
        "shop runs on web2\nnothing changed: shop is set to running\n",
    )
    quorum.locks = []
    assert l2sync("workload", "stop", "shop")[:2] == (0, "shop is stopped\n")


def test_a_workload_that_the_other_host_does_not_take_stays_with_the_reason(
    quorum: QuorumSettings, l2sync: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Given a workload on web1, and a web2 that is online, but never ready
    l2sync(*ADD)
    quorum.run_on("web1")
    monkeypatch.setattr("time.sleep", lambda _: quorum.run_on("web1", generation=2, declined="web2"))
    # When it is to move there
    l2sync("workload", "move", "shop", "web2", "--no-wait")
    assert "it will stop when web2 is ready to take over" in l2sync("workload", "list")[1]
    status, _, error = l2sync("workload", "move", "shop", "web2")
    # Then the command fails, and the list says why, too
    why = "web2 was to run it, but was not ready in time: it needs the tree www in sync, and l2sync service"
    assert status == 1 and f"shop still runs on web1: {why}" in error
    assert why in " ".join(l2sync("workload", "list")[1].split())


def test_the_list_names_the_hosts_without_which_nothing_goes_on(quorum: QuorumSettings, l2sync: Command) -> None:
    l2sync(*ADD)
    quorum.record(Run(host="web3", token=7, tree="www", replicas=("web3",)))
    out = " ".join(l2sync("workload", "list")[1].split())
    assert (
        "its latest data is only on hosts that are away (web3); to start it anyway: l2sync workload start shop"
        " --host NODE --force" in out
    )
    refused = l2sync("workload", "move", "shop", "web2")
    assert refused[0] == 1 and "www of web2 may lack the workload's latest data, which is on web3" in refused[2]


def test_a_workload_that_ends_by_itself_is_shown_with_the_reason(quorum: QuorumSettings, l2sync: Command) -> None:
    l2sync(*ADD)
    quorum.run_on("web2", problem="it has ended with status 1", restarts=3)
    assert "shop: it has ended with status 1; it will be started again" in l2sync("workload", "list")[1]


def test_a_program_that_ends_at_once_is_no_success(
    quorum: QuorumSettings, l2sync: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    l2sync(*ADD)
    quorum.run_on("web2")
    problem = "it has ended with status 127"
    monkeypatch.setattr("time.sleep", lambda _: quorum.run_on("web2", problem=problem, restarts=1))
    status, _, error = l2sync("workload", "start", "shop")
    assert status == 1 and f"shop was started, but did not keep running: {problem}" in error
    assert "on web2, l2sync workload logs shop shows its output" in error


@pytest.mark.parametrize(
    ("words", "status", "told"),
    [
        (("start", "shoop"), 1, "there is no workload shoop"),
        (("remove", "shoop"), 1, "there is no workload shoop"),
        (("add", "shop", "--no-wait"), 1, "a command is missing"),
        (("add", "a/b", "--no-wait", "--", "true"), 1, "a/b is no name of a workload, which has letters, digits"),
        (("add", "shop", "--memory", "lots", "--", "true"), Code.USAGE, "is not a size such as 512M or 2G"),
        (("start", "shop", "--force"), Code.USAGE, "--force needs --host"),
    ],
)
def test_what_is_wrong_is_said_in_words(
    quorum: QuorumSettings, l2sync: Command, words: tuple[str, ...], status: int, told: str
) -> None:
    done = l2sync("workload", *words)
    assert done[0] == status and told in done[2] and "Traceback" not in done[2]


def test_without_a_quorum_the_reason_is_the_agents(agent: FakeAgent, l2sync: Command) -> None:
    agent.refuse("no_majority", "there is no quorum: see l2sync quorum start")
    done = l2sync("workload", "list")
    assert done[0] == 3 and "there is no quorum" in done[2]


def test_nothing_is_shown_as_running_on_a_host_that_has_lost_its_lock(quorum: QuorumSettings, l2sync: Command) -> None:
    l2sync(*ADD)
    quorum.run_on("web2")
    quorum.locks = [replace(quorum.locks[0], holder="web1 (workload shop)")]
    assert l2sync("workload", "list")[1].splitlines()[1].split()[:3] == ["shop", "starting", "web1"]
