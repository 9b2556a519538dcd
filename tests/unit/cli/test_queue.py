"""`l2sync queue`, against an agent with real queues."""

from __future__ import annotations

import io
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.schema.queues import (
    ClearQueueQuery,
    FreeMessageQuery,
    MessageInfo,
    QueueInfo,
    QueuesInfo,
    ReceiveMessageQuery,
    RenewMessageQuery,
    ReturnMessageQuery,
    SendMessageQuery,
)
from l2sync.schema.requests import Query, Reply, failure, success
from tests.unit.agent.fakes import until
from tests.unit.compat.aizumi.agent import QueueAgent

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
EVERY_BYTE = bytes(range(256))


@pytest.fixture
def queues(agent: FakeAgent) -> QueueAgent:
    state = QueueAgent()
    agent.answer = state.answer
    return state


def started(agent: FakeAgent, *words: str) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "l2sync.cli", "queue", *words]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def test_messages_come_in_the_order_in_which_they_were_sent(queues: QueueAgent, l2sync: Run) -> None:
    for text in ("one", "two"):
        assert l2sync("queue", "send", "jobs", text) == (0, "", "")
    assert [l2sync("queue", "recv", "jobs")[:2] for _ in range(2)] == [(0, "one"), (0, "two")]
    assert l2sync("queue", "recv", "jobs") == (3, "", "")
    assert queues.queues.queues() == []


def test_a_quorum_that_does_not_answer_is_no_empty_queue(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: failure("no_majority", "no member of a quorum answers")
    for words in ((), ("--", "true")):
        assert l2sync("queue", "recv", "jobs", *words) == (1, "", "l2sync: no member of a quorum answers\n")


def test_the_list_of_commands_fits_into_80_columns(l2sync: Run) -> None:
    assert "..." not in l2sync("queue", "--help")[1].partition("Commands:")[2]


def test_a_message_passes_unchanged(queues: QueueAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(EVERY_BYTE)))
    assert l2sync("queue", "send", "7")[0] == 0
    assert l2sync("queue", "recv", "7", "--", "od", "-An", "-v", "-tu1")[1].split() == list(map(str, EVERY_BYTE))
    queues.answer(SendMessageQuery(7, b"\xff", 3, 4))
    told = json.loads(l2sync("queue", "recv", "7", "--json")[1])
    assert (told["payload_base64"], told["sender"], told["id"], told["deliveries"]) == ("/w==", 3, 4, 1)


def test_a_message_that_is_too_long_is_not_sent(queues: QueueAgent, l2sync: Run) -> None:
    status, _, error = l2sync("queue", "send", "7", "x" * 65537)
    assert status == 64 and "65536 bytes at the most" in error and not queues.asked


def test_a_command_that_succeeds_deletes_the_message(queues: QueueAgent, l2sync: Run) -> None:
    queues.answer(SendMessageQuery("jobs", b"x", 3, 4))
    script = 'echo "$L2SYNC_QUEUE $L2SYNC_MESSAGE_ID $L2SYNC_DELIVERIES $L2SYNC_TOKEN $(cat)"'
    assert l2sync("queue", "recv", "jobs", "--", "sh", "-c", script) == (0, "jobs 4 1 2 x\n", "")
    assert queues.queues.queues() == []


def test_who_gets_a_message_again_knows_it_by_its_number(queues: QueueAgent, l2sync: Run) -> None:
    for _ in range(2):
        l2sync("queue", "send", "jobs", "same text")
    script = 'echo "$L2SYNC_MESSAGE_ID"; exit $((2 - L2SYNC_DELIVERIES))'
    first, again, other = (
        l2sync("queue", "recv", "jobs", "--retry-delay", "0", "--", "sh", "-c", script)[1] for _ in range(3)
    )
    assert first == again != other


def test_a_command_that_fails_gives_the_message_back(queues: QueueAgent, l2sync: Run) -> None:
    l2sync("queue", "send", "jobs", "x")
    assert l2sync("queue", "recv", "jobs", "--retry-delay", "0", "--", "sh", "-c", "exit 7")[0] == 7
    again = ("queue", "recv", "jobs", "--max-deliveries", "2", "--", "sh", "-c", 'echo "$L2SYNC_DELIVERIES"; exit 7')
    assert l2sync(*again)[:2] == (7, "2\n")
    assert l2sync("queue", "recv", "jobs")[0] == 3
    assert l2sync("queue", "recv", "jobs", "--dead")[:2] == (0, "x")


def test_a_command_that_can_not_run_gets_no_message(queues: QueueAgent, l2sync: Run, tmp_path: Path) -> None:
    (tmp_path / "script").touch(0o644)
    status, _, error = l2sync("queue", "recv", "jobs", "--", tmp_path / "script")
    assert status == 126 and "chmod +x" in error
    assert l2sync("queue", "recv", "jobs", "--", "no such command")[0] == 127
    status, _, error = l2sync("queue", "recv", "jobs", "make")
    assert status == 64 and "unexpected extra argument (make); write a command after --" in error
    status, _, error = l2sync("queue", "recv", "jobs", "make", "-j")
    assert status == 64 and "'-j'; write a command after --" in error
    assert not queues.asked


@pytest.mark.slow
def test_a_command_is_ended_if_others_may_have_its_message(agent: FakeAgent, l2sync: Run, renew_now: str) -> None:
    """The first renewal is made before the command begins."""

    def answer(query: Query) -> Reply:
        match query:
            case ReceiveMessageQuery():
                return success(MessageInfo(5, 7, b"x"))
            case RenewMessageQuery() if sum(isinstance(one, RenewMessageQuery) for one in agent.asked) > 1:
                return failure("failed", "this message is not held")
        return success()

    agent.answer = answer
    began = time.monotonic()
    status, _, error = l2sync("queue", "recv", "7", "--lease", "600", "--", "sh", "-c", f"{renew_now}; exec sleep 60")
    assert (status, error) == (
        1,
        "l2sync: this host no longer holds the message, so the command was ended: this message is not held\n",
    )
    assert time.monotonic() - began < 30


def test_who_can_not_delete_a_message_after_the_work_says_so(agent: FakeAgent, l2sync: Run) -> None:
    def answer(query: Query) -> Reply:
        if isinstance(query, FreeMessageQuery):
            return failure("failed", "this message is not held")
        return success(MessageInfo(5, 7, b"x") if isinstance(query, ReceiveMessageQuery) else None)

    agent.answer = answer
    for words in ((), ("--", "true")):
        status, _, error = l2sync("queue", "recv", "7", *words)
        assert status == 1 and "the work is done, but the message may be delivered again" in error


def test_a_message_is_deleted_also_if_the_first_answer_to_that_is_lost(agent: FakeAgent, l2sync: Run) -> None:
    tried: list[Query] = []

    def answer(query: Query) -> Reply:
        if isinstance(query, FreeMessageQuery):
            tried.append(query)
            return failure(*(("no_majority", "no answer") if len(tried) == 1 else ("failed", "it is not held")))
        return success(MessageInfo(5, 7, b"x") if isinstance(query, ReceiveMessageQuery) else None)

    agent.answer = answer
    assert l2sync("queue", "recv", "7") == (0, "x", "")
    assert len(tried) == 2


@pytest.mark.slow
async def test_who_stops_waiting_leaves_nothing_behind(agent: FakeAgent) -> None:
    def answer(query: Query) -> Reply:
        if isinstance(query, ReceiveMessageQuery):
            time.sleep(60)
        return success()

    agent.answer = answer
    with started(agent, "recv", "7", "--wait", "60") as waiting:
        await until(lambda: bool(agent.asked))
        os.kill(waiting.pid, signal.SIGINT)
        assert waiting.wait() == 130
    assert [type(one).__name__ for one in agent.asked] == ["ReceiveMessageQuery", "LeaveQueueQuery"]


@pytest.mark.slow
async def test_who_interrupts_a_command_gives_the_message_back(agent: FakeAgent, tmp_path: Path) -> None:
    agent.answer = lambda query: success(MessageInfo(5, 7, b"x") if isinstance(query, ReceiveMessageQuery) else None)
    with started(agent, "recv", "7", "--", "sh", "-c", f"echo > {tmp_path}/begun; exec sleep 60") as working:
        await until((tmp_path / "begun").exists)
        os.kill(working.pid, signal.SIGINT)
        assert working.wait() == 130
    assert agent.asked[-1] == ReturnMessageQuery(5, 5)


def test_a_failed_message_waits_while_later_ones_are_delivered(queues: QueueAgent, l2sync: Run) -> None:
    for text in ("bad", "good"):
        l2sync("queue", "send", "jobs", text)
    assert l2sync("queue", "recv", "jobs", "--", "false")[0] == 1
    assert list(queues.queues.times.values()) == [5 * 10**9]
    assert [l2sync("queue", "recv", "jobs")[:2] for _ in range(2)] == [(0, "good"), (3, "")]
    assert "1 of the waiting delayed" in l2sync("queue", "stat")[1]
    assert l2sync("queue", "clear", "jobs")[1] == "1 message deleted\n"


def test_dead_letters_are_sent_again_as_far_as_there_is_room(queues: QueueAgent, l2sync: Run) -> None:
    for text in ("one", "two"):
        l2sync("queue", "send", "jobs", text)
        l2sync("queue", "recv", "jobs", "--max-deliveries", "1", "--", "false")
    queues.queues.MAX_MESSAGES = 1
    status, out, error = l2sync("queue", "redrive", "jobs")
    assert (status, out) == (1, "1 dead letter sent again\n") and "no room for 1 dead letter" in error
    assert l2sync("queue", "recv", "jobs")[1] == "one"
    assert l2sync("queue", "redrive") == (0, "1 dead letter sent again\n", "")
    assert l2sync("queue", "recv", "jobs")[1] == "two"
    assert l2sync("queue", "redrive") == (0, "0 dead letters sent again\n", "")


@pytest.mark.parametrize("upgraded", [True, False])
def test_a_queue_is_emptied_but_for_what_others_have(
    agent: FakeAgent, queues: QueueAgent, l2sync: Run, upgraded: bool
) -> None:
    if not upgraded:
        refusal = failure("failed", "a member is not upgraded")
        agent.answer = lambda query: refusal if isinstance(query, ClearQueueQuery) else queues.answer(query)
    for text in ("held", "one", "two", "dead"):
        l2sync("queue", "send", "jobs", text)
    queues.answer(ReceiveMessageQuery("jobs", "web2"))
    assert l2sync("queue", "clear", "jobs") == (0, "3 messages deleted\n", "")
    assert l2sync("queue", "stat", "jobs")[1] == "0 waiting, 1 held, 0 dead\n"
    assert l2sync("queue", "clear", "jobs") == (0, "0 messages deleted\n", "")
    l2sync("queue", "send", "jobs", "bad")
    l2sync("queue", "recv", "jobs", "--max-deliveries", "1", "--", "false")
    l2sync("queue", "send", "jobs", "good")
    assert l2sync("queue", "clear", "jobs", "--dead") == (0, "1 message deleted\n", "")
    assert l2sync("queue", "recv", "jobs")[1] == "good"


def test_a_long_name_is_told_as_a_whole(queues: QueueAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    name = "".join(chr(ord("!") + at) for at in range(64))
    l2sync("queue", "send", name, "x")
    told = l2sync("queue", "list")[1].splitlines()[1:]
    assert "".join(line.split()[0 if line[0] == " " else 1] for line in told) == name


def test_a_time_that_no_calendar_has_hides_no_queue(agent: FakeAgent, l2sync: Run) -> None:
    """It is that of another host's clock."""
    agent.answer = lambda query: success(QueuesInfo((QueueInfo(7, "jobs", 1, oldest=2**62),)))
    for words in (("list",), ("stat",)):
        status, out, error = l2sync("queue", *words)
        assert (status, error) == (0, "") and "a time out of range" in out


def test_queues_are_listed_and_named(queues: QueueAgent, l2sync: Run) -> None:
    assert l2sync("queue", "list")[:2] == (0, "no queue has messages or a name\n")
    assert l2sync("queue", "names", "jobs", "7") == (0, "", "")
    l2sync("queue", "send", "jobs", "x")
    l2sync("queue", "send", "7", "y")
    assert l2sync("queue", "names")[1] == "7  jobs\n"
    assert l2sync("queue", "names", "jobs")[1] == "7\n"
    assert l2sync("queue", "list")[1].splitlines()[1].split()[:5] == ["7", "jobs", "2", "0", "0"]
    assert l2sync("queue", "stat", "jobs")[1].startswith("2 waiting, 0 held, 0 dead; the oldest was sent 2025-")
    assert l2sync("queue", "stat")[1] == l2sync("queue", "stat", "7")[1]
    assert json.loads(l2sync("queue", "stat", "8", "--json")[1]) == {
        "waiting": 0,
        "held": 0,
        "dead": 0,
        "oldest": 0,
        "delayed": 0,
    }
    assert l2sync("queue", "names", "jobs", "--delete") == (0, "", "")
    assert l2sync("queue", "names", "jobs")[0] == 1
    assert l2sync("queue", "names", "--delete")[0] == 64
