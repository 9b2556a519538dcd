"""Retry delays, redriving and clearing, through the agents of a quorum."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from l2sync.agent.control.path_names import Refusal
from l2sync.schema.queues import (
    AffectedInfo,
    ClearQueueQuery,
    MessageInfo,
    QueueInfo,
    QueuesInfo,
    QueuesQuery,
    ReceiveMessageQuery,
    RedriveQueueQuery,
    ReturnMessageQuery,
    SendMessageQuery,
)

from .network import Host, three
from .test_queues import ask, decided


async def fail(host: Host, max_deliveries: int = 0) -> MessageInfo:
    got = await ask(host, ReceiveMessageQuery(7, host.name, wait_s=100, max_deliveries=max_deliveries), MessageInfo)
    await ask(host, ReturnMessageQuery(got.token, 5), type(None))
    return got


async def test_five_deliveries_span_a_minute_and_a_redrive_counts_anew(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as hosts:
        await ask(hosts[0], SendMessageQuery(7, b"x", id=9), type(None))
        began = trio.current_time()
        assert [(await fail(hosts[turn % 3], 5)).deliveries for turn in range(5)] == [1, 2, 3, 4, 5]
        assert 75 <= trio.current_time() - began < 90
        assert (await ask(hosts[0], QueuesQuery(), QueuesInfo)).queues == (QueueInfo(7, dead=1),)
        assert [await ask(host, RedriveQueueQuery(), AffectedInfo) for host in hosts[1:]] == [
            AffectedInfo(1),
            AffectedInfo(0),
        ]
        got = await fail(hosts[0])
        assert (got.payload, got.id, got.deliveries) == (b"x", 9, 1)


async def test_clearing_takes_one_write_and_none_if_the_queue_is_empty(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as (host, *_):
        assert await ask(host, ClearQueueQuery(7), AffectedInfo) == AffectedInfo(0)
        assert host.member.state.version == 0
        for _ in range(30):
            await ask(host, SendMessageQuery(7, b"x"), type(None))
        await fail(host)
        before = decided(host)
        assert await ask(host, ClearQueueQuery(7), AffectedInfo) == AffectedInfo(30)
        await trio.sleep(10)
        assert decided(host) == before + 1
        assert await ask(host, QueuesQuery(), QueuesInfo) == QueuesInfo()


async def test_queues_work_as_before_while_a_member_is_not_upgraded(autojump_clock: object, tmp_path: Path) -> None:
    async with three(tmp_path, 2) as (new, old, _):
        old.member.state.VERSION = 1
        await trio.sleep(1)
        await ask(new, SendMessageQuery(7, b"x"), type(None))
        began = trio.current_time()
        assert [(await fail(new, 2)).deliveries for _ in range(2)] == [1, 2]
        assert trio.current_time() - began < 5
        with pytest.raises(Refusal, match="upgraded"):
            await ask(new, RedriveQueueQuery(7), AffectedInfo)
        assert new.member.state.version == 1
        old.member.state.VERSION = 2
        await trio.sleep(1)
        assert await ask(new, RedriveQueueQuery(7), AffectedInfo) == AffectedInfo(1)
