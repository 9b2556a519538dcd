"""What the agent tells a gate of its segment, and what it tells users of what the gate knows."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing
from trio.testing import wait_all_tasks_blocked

from l2sync.agent.control.overlay_requests import OverlayRequests, secret_of
from l2sync.agent.control.path_names import Refusal
from l2sync.client.errors import RequestFailed
from l2sync.schema.overlay import BridgeInfo, BridgeQuery, SegmentsInfo, SegmentsQuery, TellSegmentsQuery
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status

from .control_bench import agent

MINUTE = 60_000_000_000
KEYS = [bytes(32), bytes(range(32))]
RACK = BridgeInfo("", "web", "web1", "rack1", "/run/l2sync/frames.sock")


async def test_a_gate_gets_secrets_of_each_key_that_reveal_nothing_of_it() -> None:
    requests = OverlayRequests(RACK, KEYS, Status, bool, lambda: 0)
    told = await requests.answer(BridgeQuery())
    assert isinstance(told, BridgeInfo) and (told.segment, told.socket) == (RACK.segment, RACK.socket)
    secrets = [secret for pair in told.secrets for secret in (pair.server, pair.client)]
    assert len({*secrets, *KEYS}) == 6 and {len(secret) for secret in secrets} == {32}
    # other hosts with the key derive the same ones, other clusters do not
    assert told.secrets == tuple(secret_of(key, "web") for key in KEYS)
    assert secret_of(KEYS[0], "other") != told.secrets[0]


async def test_without_a_segment_there_is_no_secret_and_no_problem() -> None:
    now = 0
    requests = OverlayRequests(BridgeInfo("", "web", "web1"), KEYS, Status, bool, lambda: now)
    now = MINUTE
    told = await requests.answer(BridgeQuery())
    assert isinstance(told, BridgeInfo) and (told.segment, told.secrets) == ("", ())
    assert not list(requests.problems())
    with pytest.raises(Refusal, match="one segment"):
        await requests.answer(SegmentsQuery())


async def test_a_gate_can_wait_for_a_change(autojump_clock: trio.testing.MockClock) -> None:
    # given a gate that knows the present answer
    requests, answers = OverlayRequests(RACK, KEYS[:1], Status, bool, lambda: 0), list[object]()
    first = await requests.answer(BridgeQuery())
    assert isinstance(first, BridgeInfo)

    async def ask() -> None:
        answers.append(await requests.answer(BridgeQuery(first.version, 30)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        await wait_all_tasks_blocked()
        # when the key changes, then it gets the new answer at once
        requests.renew(KEYS)
        await wait_all_tasks_blocked()
    (second,) = answers
    assert isinstance(second, BridgeInfo) and second.version != first.version and len(second.secrets) == 2
    # when nothing changes, then it gets the same answer after its time
    assert await requests.answer(BridgeQuery(second.version, 30)) == second
    assert trio.current_time() == pytest.approx(30, abs=1)


async def test_a_gate_that_is_silent_or_has_a_problem_is_told_of() -> None:
    now = 0
    requests = OverlayRequests(RACK, KEYS, Status, bool, lambda: now)
    assert not list(requests.problems()), "it may start a moment later"
    with pytest.raises(Refusal, match="l2sync service enable gate"):
        await requests.answer(SegmentsQuery())
    now = MINUTE
    assert [one.code for one in requests.problems()] == ["segments"]
    # when the gate tells what it knows
    await requests.answer(TellSegmentsQuery(SegmentsInfo(role="bridge")))
    assert not list(requests.problems())
    assert await requests.answer(SegmentsQuery()) == SegmentsInfo(role="bridge")
    # when it has a problem, whose text may come from anybody
    await requests.answer(TellSegmentsQuery(SegmentsInfo(problem="no quorum\x1b[2J" + "x" * 9999)))
    (problem,) = requests.problems()
    assert problem.text.startswith("no quorum\\x1b[2Jxxx") and len(problem.text) < 1000
    # when it falls silent
    now = 2 * MINUTE
    (problem,) = requests.problems()
    assert "l2sync service enable gate" in problem.text


async def test_users_of_the_control_socket_see_the_segments_and_the_problem(tmp_path: Path) -> None:
    async with agent(tmp_path) as d:
        with pytest.raises(RequestFailed):
            await d.ask(SegmentsQuery())
        d.control_service.overlay = OverlayRequests(RACK, KEYS, Status, bool, lambda: 0)
        assert (await d.ask(BridgeQuery(), BridgeInfo)).segment == "rack1"
        told = SegmentsInfo(role="standby", problem="no host of another segment can be reached")
        await d.ask(TellSegmentsQuery(told))
        assert await d.ask(SegmentsQuery(), SegmentsInfo) == told
        status = await d.ask(StatusQuery(), Status)
        assert told.problem in [one.text for one in status.problems]
