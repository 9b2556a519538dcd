"""Any number of clients may wait for messages. They cost little, keep nobody else waiting, and lose nothing."""

from __future__ import annotations

import random
import time
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from l2sync.client import queue_receiver as receiving
from l2sync.client.queue_receiver import QueueReceiver
from l2sync.schema.queues import LeaveQueueQuery, ReceiveMessageQuery, ReturnMessageQuery, SendMessageQuery
from tests.unit.agent.fakes import until
from tests.unit.compat.aizumi.agent import running
from tests.unit.compat.aizumi.bench import BrokerBench, broker


def waiting(bench: BrokerBench, most: int) -> bool:
    """Whether so many requests wait at the agent."""
    return sum(isinstance(one, ReceiveMessageQuery) and one.wait_s > 0 for one in bench.agent.asked) >= most


async def test_who_waits_first_gets_the_first_message(tmp_path: Path) -> None:
    async with broker(tmp_path) as bench, trio.open_nursery() as nursery:
        got: list[tuple[int, str]] = []

        async def wait(number: int) -> None:
            got.append((number, (await bench.ask("RECV", wait_ms=30000))["payload"]))

        for number in range(3):
            nursery.start_soon(wait, number)
            # Each client asks once without waiting, and the first one then waits at the agent.
            await until(lambda number=number: len(bench.agent.asked) >= number + 2)
            await wait_all_tasks_blocked()
        for text in "abc":
            await bench.ask("SEND", 1, 100, payload=text)
        await until(lambda: len(got) == 3)
        assert sorted(got) == [(0, "a"), (1, "b"), (2, "c")]


async def test_who_waits_in_vain_is_told_in_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(receiving, "LONG_POLL_S", 60)
    monkeypatch.setattr(receiving, "GRACE_S", 60)
    async with broker(tmp_path) as bench:
        began = time.monotonic()
        assert (await bench.ask("RECV", wait_ms=200))["code"] == 404
        assert 0.2 <= time.monotonic() - began < 30
        assert all(one.wait_s <= 0.2 for one in bench.agent.asked if isinstance(one, ReceiveMessageQuery))
        assert (await bench.call("receive", queue="jobs", wait_s=0.01))["token"] == 0


@pytest.mark.parametrize("given", [{}, {"max_deliveries": 1}])
async def test_a_message_for_a_client_that_has_gone_is_given_back(tmp_path: Path, given: dict[str, Any]) -> None:
    """It has not failed, so it isn't a dead letter either."""
    async with broker(tmp_path) as bench:
        async with trio.open_nursery() as client:
            client.start_soon(lambda: bench.call("receive", queue=100, wait_s=30, **given))
            await until(lambda: waiting(bench, 1))
            client.cancel_scope.cancel()
        await wait_all_tasks_blocked(0.05)  # the gate sees that the connection has ended
        await bench.ask("SEND", 1, 100, payload="a")
        await until(lambda: bench.agent.kinds()[LeaveQueueQuery if given else ReturnMessageQuery] == 1)
        assert (await bench.ask("RECV"))["payload"] == "a"


@pytest.mark.system
@pytest.mark.slow
async def test_hundreds_of_waiting_clients_keep_nobody_waiting(tmp_path: Path) -> None:
    async with broker(tmp_path) as bench, trio.open_nursery() as nursery:
        for number in range(300):
            nursery.start_soon(lambda number=number: bench.ask("RECV", number % 10, wait_ms=60000))
        await until(lambda: len(bench.agent.asked) >= 300 + 10, 60)
        await until(lambda: bench.agent.connections == 10)
        with trio.fail_after(receiving.LONG_POLL_S / 2):  # well before a waiting client's turn ends
            await bench.ask("SEND", 1, 5000, payload="x")
            assert (await bench.ask("RECV", 5000))["payload"] == "x"
        nursery.cancel_scope.cancel()


async def test_clients_of_many_queues_take_turns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(receiving, "MAX_WAITING", 8)
    monkeypatch.setattr(receiving, "MANY_QUEUES", 2)
    monkeypatch.setattr(receiving, "SHORT_POLL_S", 0.05)
    async with broker(tmp_path) as bench, trio.open_nursery() as nursery:
        got: list[str] = []

        async def wait(queue: int) -> None:
            got.append((await bench.ask("RECV", queue, wait_ms=30000))["payload"])

        for queue in range(12):
            nursery.start_soon(wait, queue)
        await until(lambda: waiting(bench, 8))
        for queue in range(12):
            await bench.ask("SEND", 1, queue, payload="x")
        await until(lambda: len(got) == 12)
        assert got == ["x"] * 12


@pytest.mark.seeds(system=1, deep=4)
async def test_no_message_is_held_for_a_client_that_has_gone(tmp_path: Path, seed: int) -> None:
    """Whenever clients go: before their request is sent, while it waits, or when the answer is on its way."""
    chance, got = random.Random(seed), list[int]()

    async def client(receiving: QueueReceiver, number: int) -> None:
        await trio.sleep(chance.random() / 10)
        with trio.move_on_after(chance.random()):
            query = ReceiveMessageQuery(number % 3, f"client {number}", wait_s=30, max_deliveries=number % 2)
            got.append((await receiving.receive(query)).token)

    async with running(tmp_path / "sock") as agent, trio.open_nursery() as nursery:
        receiving = QueueReceiver(tmp_path / "sock")
        nursery.start_soon(receiving.run)
        # One client stays, so that a message is held however slow the machine is.
        agent.answer(SendMessageQuery(0, b"x"))
        got.append((await receiving.receive(ReceiveMessageQuery(0, "patient", wait_s=60))).token)
        async with trio.open_nursery() as clients:
            for number in range(300):
                clients.start_soon(client, receiving, number)
            for number in range(199):
                await trio.sleep(0.001)
                agent.answer(SendMessageQuery(number % 3, b"x"))
        nursery.cancel_scope.cancel()
    queues = [agent.queues.stat(queue) for queue in range(3)]
    assert sum(one.held for one in queues) == len(got) > 0
    assert sum(one.waiting for one in queues) == 200 - len(got)


async def test_clients_that_wait_do_not_keep_the_gate_from_its_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(receiving, "LONG_POLL_S", 60)
    async with running(tmp_path / "sock") as agent, trio.open_nursery() as nursery:
        waits = QueueReceiver(tmp_path / "sock")
        nursery.start_soon(waits.run)
        nursery.start_soon(waits.receive, ReceiveMessageQuery(1, "a", wait_s=60))
        await until(lambda: len(agent.asked) == 2)
        began = time.monotonic()
        nursery.cancel_scope.cancel()
    assert time.monotonic() - began < 30
