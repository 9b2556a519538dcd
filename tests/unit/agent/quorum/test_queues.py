"""Senders and receivers of a message queue, on members of the quorum and beside them."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import TypeVar

import msgspec
import pytest
import trio

from l2sync.agent.control.path_names import Refusal
from l2sync.agent.control.queue_requests import QueueRequests
from l2sync.agent.quorum.queue_client import QueueClient
from l2sync.consensus import Envelope, Member
from l2sync.consensus.messages import Accept
from l2sync.schema.queues import (
    FreeMessageByIdQuery,
    FreeMessageQuery,
    LeaveQueueQuery,
    MessageInfo,
    NameQueueQuery,
    QueueInfo,
    QueueQuery,
    QueuesInfo,
    QueuesQuery,
    ReceiveMessageQuery,
    RenewMessageQuery,
    ReturnMessageQuery,
    SendMessageQuery,
)

from .network import Host, three

T = TypeVar("T")


@cache
def requests(host: Host) -> QueueRequests:
    return QueueRequests(QueueClient(host.client))


async def ask(host: Host, query: QueueQuery, kind: type[T]) -> T:
    reply = await requests(host).answer(query)
    return msgspec.json.decode(reply.data, type=kind)


async def receive(
    host: Host, queue: int | str = "jobs", wait_s: float = 0, dead: bool = False, lease_s: float = 60
) -> MessageInfo:
    return await ask(host, ReceiveMessageQuery(queue, host.name, lease_s, wait_s, dead, 1), MessageInfo)


def decided(host: Host) -> int:
    status = host.member.status()
    assert status is not None
    return status.decided


async def test_what_one_host_sends_another_one_receives_and_frees(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        for sender, payload in zip(hosts, (b"a", b"b", b"c"), strict=True):
            await ask(sender, SendMessageQuery("jobs", payload, 7, 8), type(None))
        for host, payload in zip(hosts[::-1], (b"a", b"b", b"c"), strict=True):
            got = await receive(host)
            assert (got.payload, got.sender, got.id, got.deliveries) == (payload, 7, 8, 1)
            await ask(hosts[0], FreeMessageQuery(got.token), type(None))
            with pytest.raises(Refusal, match="not held"):
                await ask(hosts[1], FreeMessageQuery(got.token), type(None))
        assert [await receive(host) for host in hosts] == [MessageInfo()] * 3


@pytest.mark.system
async def test_a_waiting_receiver_gets_a_message_at_once_and_writes_nothing_before(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 2) as hosts:
        await ask(hosts[0], SendMessageQuery("jobs", b""), type(None))
        await ask(hosts[0], FreeMessageQuery((await receive(hosts[0])).token), type(None))
        before, got = decided(hosts[0]), dict[str, float]()

        async def wait(host: Host, number: int) -> None:
            message = await receive(host, wait_s=600)
            assert message.token
            got[f"{host.name} {number}"] = trio.current_time()

        async with trio.open_nursery() as nursery:
            for host in hosts[:2]:
                for number in range(4):
                    nursery.start_soon(wait, host, number)
            await trio.sleep(300)
            assert not got and decided(hosts[0]) <= before + 1
            for number in range(1, 9):
                began = trio.current_time()
                await ask(hosts[0], SendMessageQuery("jobs", b""), type(None))
                await trio.sleep(1)
                assert len(got) == number and max(got.values()) < began + 0.1
        # One on the other host may ask in vain for each message
        assert decided(hosts[0]) - before <= 3 * 8


async def test_a_message_is_freed_with_the_next_request_also_if_there_is_no_other(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path, 2) as hosts:
        for host in hosts:
            for payload in (b"a", b"b"):
                await ask(host, SendMessageQuery(1, payload), type(None))
            await trio.sleep(1)
            token, before = 0, decided(hosts[0])
            for expected in (b"a", b"b", b""):
                got = await ask(host, ReceiveMessageQuery(1, host.name, free=token), MessageInfo)
                assert got.payload == expected
                token = got.token
            assert (await ask(host, QueuesQuery(1), QueuesInfo)).queues == (QueueInfo(1),)
            assert decided(hosts[0]) - before <= 3
            with pytest.raises(Refusal, match="not held"):
                await ask(host, ReceiveMessageQuery(1, host.name, free=99), MessageInfo)


async def test_a_host_that_is_no_member_is_told_of_a_message_too(
    autojump_clock: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path, 2) as hosts, trio.open_nursery() as nursery:
        got: list[MessageInfo] = []

        async def wait() -> None:
            got.append(await receive(hosts[2], wait_s=600))

        nursery.start_soon(wait)
        await trio.sleep(60)
        before = decided(hosts[0])
        await ask(hosts[0], SendMessageQuery("jobs", b"x"), type(None))
        await trio.sleep(0.1)
        assert got and got[0].payload == b"x" and before <= 4
        # If that gets lost, it still looks every three seconds
        nursery.start_soon(wait)
        await trio.sleep(1)
        monkeypatch.setattr(hosts[2].member.receivers, "called", lambda: None)
        await ask(hosts[0], SendMessageQuery("jobs", b"y"), type(None))
        await trio.sleep(3.1)
        assert len(got) == 2


async def test_a_host_that_was_removed_from_the_quorum_does_not_rely_on_its_old_copy(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path) as hosts, trio.open_nursery() as nursery:
        await ask(hosts[0], SendMessageQuery("old", b""), type(None))
        await trio.sleep(1)
        assert requests(hosts[2]).figures()
        await hosts[0].client.remove("web3", 5)
        await trio.sleep(2)
        assert not requests(hosts[2]).figures()
        got: list[MessageInfo] = []

        async def wait() -> None:
            got.append(await receive(hosts[2], wait_s=600))

        nursery.start_soon(wait)
        await trio.sleep(1)
        await ask(hosts[0], SendMessageQuery("jobs", b"x"), type(None))
        await trio.sleep(3.2)
        assert got and got[0].payload == b"x"


async def test_a_message_of_a_receiver_that_is_gone_comes_back(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        await ask(hosts[0], SendMessageQuery("jobs", b"x"), type(None))
        first = await receive(hosts[1], lease_s=10)
        await trio.sleep(8)
        await ask(hosts[2], RenewMessageQuery(first.token), type(None))
        await trio.sleep(8)
        assert await receive(hosts[2]) == MessageInfo()
        # When it renews no more, others wait no longer than its time
        began = trio.current_time()
        again = await receive(hosts[2], wait_s=60, dead=True)
        assert (again.payload, again.deliveries) == (b"x", 2) and 1 < trio.current_time() - began < 3
        with pytest.raises(Refusal, match="not held any more"):
            await ask(hosts[1], RenewMessageQuery(first.token), type(None))


async def test_a_message_for_a_user_who_has_gone_meanwhile_is_given_back(
    autojump_clock: object, tmp_path: Path
) -> None:
    async with three(tmp_path) as hosts:
        await ask(hosts[0], SendMessageQuery("jobs", b"x"), type(None))
        await trio.sleep(1)
        before = decided(hosts[0])
        hosts[0].net.cut = {"web1", "web2", "web3"}
        with trio.move_on_after(0.5):
            await receive(hosts[1])
        hosts[0].net.cut = set()
        await trio.sleep(3)
        assert decided(hosts[0]) == before + 2, "it was delivered, and given back"
        got = await receive(hosts[2], wait_s=5)
        assert (got.payload, got.deliveries) == (b"x", 1)
        # The same if only the answer does not reach him
        reply = await requests(hosts[0]).answer(ReturnMessageQuery(got.token))
        reply = await requests(hosts[0]).answer(ReceiveMessageQuery("jobs", "x", dead=True))
        requests(hosts[0]).not_taken(reply)
        assert (await receive(hosts[2], wait_s=5, dead=True)).payload == b"x"


async def test_a_name_and_a_number_mean_the_same_queue(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        await ask(hosts[2], NameQueueQuery("jobs", 100), type(None))
        await ask(hosts[2], SendMessageQuery(100, b"x", id=5), type(None))
        await ask(hosts[1], SendMessageQuery("new", b"y"), type(None))
        assert (await receive(hosts[0], "jobs")).queue == 100
        seen = (await ask(hosts[2], QueuesQuery(), QueuesInfo)).queues
        assert [(one.number, one.name, one.waiting, one.held) for one in seen] == [
            (100, "jobs", 0, 1),
            (1_000_000, "new", 1, 0),
        ]
        assert requests(hosts[1]).figures() == seen and requests(hosts[2]).figures() == ()
        await ask(hosts[0], FreeMessageByIdQuery("jobs", hosts[0].name, 5), type(None))
        assert (await ask(hosts[2], QueuesQuery("jobs"), QueuesInfo)).queues == (QueueInfo(100, "jobs"),)
        assert (await ask(hosts[2], QueuesQuery("other"), QueuesInfo)).queues == ()
        with pytest.raises(Refusal, match="queue 100 has the name jobs already"):
            await ask(hosts[2], NameQueueQuery("jobs", 7), type(None))
        await ask(hosts[2], NameQueueQuery("jobs", None), type(None))
        await ask(hosts[2], NameQueueQuery("jobs", 7), type(None))


async def test_who_leaves_gives_back_what_he_has(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        await ask(hosts[0], SendMessageQuery(5, b"x"), type(None))
        assert (await receive(hosts[2], 5)).token
        await ask(hosts[2], LeaveQueueQuery(5, hosts[2].name), type(None))
        assert (await receive(hosts[1], 5, wait_s=1)).payload == b"x"


async def test_a_sender_is_not_told_that_he_has_failed_if_nobody_knows(autojump_clock: object, tmp_path: Path) -> None:
    """Given a member that has an error while it waits for the others, then the message may be in the queue later."""
    async with three(tmp_path) as hosts, trio.open_nursery() as nursery:
        refusals: list[Refusal] = []

        async def send() -> None:
            with pytest.raises(Refusal, match="may still have") as refused:
                await ask(hosts[0], SendMessageQuery("jobs", b"x"), type(None))
            refusals.append(refused.value)

        hosts[0].net.cut = {"web1"}
        nursery.start_soon(send)
        await trio.sleep(0.5)
        hosts[0].member.receive(Envelope(0, Member("web2", 1), Accept(None, None)), 1)
        await trio.sleep(1)
        assert [refusal.code for refusal in refusals] == ["no_majority"]


async def test_without_a_majority_a_sender_knows_that_he_cannot_know(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path) as hosts:
        hosts[0].net.cut = {"web1"}
        with pytest.raises(Refusal, match="may still have") as refused:
            await ask(hosts[0], SendMessageQuery("jobs", b"x"), type(None))
        assert refused.value.code == "no_majority"
        with pytest.raises(Refusal) as refused:
            await receive(hosts[0], wait_s=3600)
        assert refused.value.code == "no_majority"
        with pytest.raises(Refusal, match="65536 bytes"):
            await ask(hosts[0], SendMessageQuery("jobs", bytes(65537)), type(None))
