"""Chores wait for company, but not for ever."""

from __future__ import annotations

import trio

from l2sync.agent.host.coalesced_timers import CoalescedTimers


async def ended(coalesced_timers: CoalescedTimers, seconds: float, slack: float, told: list[float]) -> None:
    await coalesced_timers.sleep(seconds, slack)
    told.append(trio.current_time())


async def test_a_chore_waits_for_the_first_waking_after_it_is_due(autojump_clock: object):
    coalesced_timers, told, start = CoalescedTimers(), list[float](), trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ended, coalesced_timers, 5, 2, told)
        for _ in range(3):
            await trio.sleep(2)
            coalesced_timers.awake()
    assert told == [start + 6]


async def test_a_chore_waits_no_longer_than_its_slack(autojump_clock: object):
    coalesced_timers, told, start = CoalescedTimers(), list[float](), trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ended, coalesced_timers, 5, 2, told)
        await trio.sleep(4)
        coalesced_timers.awake()
    assert told == [start + 7]


async def test_each_timer_ends_at_the_first_wake_up_after_its_own_time(autojump_clock: object):
    coalesced_timers, ends, start = CoalescedTimers(), list[float](), trio.current_time()
    async with trio.open_nursery() as nursery:
        for seconds in (5, 1, 3):
            nursery.start_soon(ended, coalesced_timers, seconds, 10, ends)
        for _ in range(3):
            await trio.sleep(2)
            coalesced_timers.awake()
    assert ends == [start + 2, start + 4, start + 6]


async def test_a_cancelled_chore_is_forgotten(autojump_clock: object):
    coalesced_timers = CoalescedTimers()
    with trio.move_on_after(1):
        await coalesced_timers.sleep(5)
    coalesced_timers.awake()
    assert len(coalesced_timers.due) == 0
