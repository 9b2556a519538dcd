"""The thread of a tree's disk work: in order, and no more wakings of the loop than somebody waits for."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator
from concurrent.futures import Future
from contextlib import asynccontextmanager
from typing import cast

import outcome
import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from l2sync.agent.runtime.worker import Ending, Order, Worker
from l2sync.base.wakeups import Urgency

from .fakes import until


class Bench:
    """A worker, what it did and what was handed over."""

    def __init__(self) -> None:
        self.worker = Worker("t")
        self.did: list[str] = []
        self.told: list[str] = []
        self.begun, self.held_up = threading.Event(), threading.Event()

    def post(self, name: str, urgency: Urgency = Urgency.AT_ONCE, held_up: bool = False, order=Order.STRICT) -> None:
        def job() -> str:
            self.begun.set()
            if held_up:
                self.held_up.wait(60)
            self.did.append(name)
            return name

        def done(result: outcome.Outcome[str]) -> None:
            self.told.append(result.unwrap())

        self.worker.post(job, done, urgency, order)


@asynccontextmanager
async def bench() -> AsyncIterator[Bench]:
    made = Bench()
    try:
        with trio.fail_after(60):
            yield made
    finally:
        made.held_up.set()
        await made.worker.close()


async def test_a_result_that_nobody_waits_for_comes_with_the_next_one():
    async with bench() as b:
        b.post("prepare", Urgency.SOON, held_up=True)
        b.post("store", Urgency.SOON)
        b.post("scan")
        b.held_up.set()
        await until(lambda: b.did == ["prepare", "store", "scan"])
        await until(lambda: b.told == ["prepare", "store", "scan"])
        assert b.worker.waiting == 0


async def test_a_result_that_is_of_use_only_with_the_next_one_waits_for_it():
    async with bench() as b:
        begun, may_end = threading.Event(), threading.Event()
        b.post("read", Urgency.WITH_NEXT, held_up=True)
        b.worker.post(lambda: (begun.set(), may_end.wait(60)), lambda _: b.told.append("persist"))
        b.held_up.set()
        await until(begun.is_set)
        await trio.sleep(0.01)
        assert b.told == []
        may_end.set()
        await until(lambda: b.told == ["read", "persist"])


async def test_a_result_that_nobody_waits_for_comes_by_itself_after_a_while():
    async with bench() as b:
        b.post("commit", Urgency.SOON, held_up=True)
        b.held_up.set()
        await until(lambda: b.told == ["commit"])
        assert b.worker.waiting == 0


async def test_who_ends_it_soon_waits_for_what_is_under_way_and_not_for_the_queue():
    async with bench() as b:
        heard: list[Exception] = []
        b.post("scan", held_up=True)
        b.worker.post(lambda: b.did.append("commit"), lambda result: heard.append(cast(outcome.Error, result).error))
        await until(b.begun.is_set)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(b.worker.finish, lambda: b.did.append("close"))
            await wait_all_tasks_blocked()
            b.held_up.set()
        assert b.did == ["scan", "close"]
        await until(lambda: len(heard) == 1)
        assert isinstance(heard[0], Ending)


async def test_the_end_leaves_nothing_undone():
    async with bench() as b:
        b.post("prepare", Urgency.SOON)
        b.post("store", Urgency.SOON)
    assert b.did == ["prepare", "store"]


@pytest.mark.parametrize("barrier", [False, True])
async def test_jobs_overtake_one_that_waits_but_no_strict_one(barrier: bool) -> None:
    async with bench() as b:
        sync = Future()
        b.worker.post(lambda: (b.worker.meanwhile(sync), sync.result(60)), lambda _: b.told.append("commit"))
        b.post("scan", order=Order.YIELDING)
        b.post("first", order=Order.OVERTAKING)
        b.post("discard", order=Order.STRICT if barrier else Order.YIELDING)
        b.post("second", order=Order.OVERTAKING)
        early = ["first"] if barrier else ["first", "second"]
        await until(lambda: b.told == early)
        sync.set_result(None)
        await until(lambda: len(b.told) == 5)
        assert b.told == [*early, "commit", "scan", "discard", *["second"] * barrier]


async def test_a_request_that_goes_on_after_the_end_meets_ending() -> None:
    async with bench() as b:
        pass
    with pytest.raises(Ending):
        await b.worker.run(lambda: b.did.append("late"))
    assert not b.did


@pytest.mark.parametrize("between", [None, Order.STRICT, Order.YIELDING])
async def test_an_interlude_does_the_next_jobs_and_keeps_their_order(between):
    async with bench() as b:
        may_end = threading.Event()

        def scan():
            b.held_up.wait(60)
            b.worker.interlude()
            may_end.wait(60)

        b.worker.post(scan, lambda _: b.told.append("scan"))
        b.post("first", order=Order.INTERLEAVED)
        if between is not None:
            b.post("between", order=between)
        b.post("second", order=Order.INTERLEAVED)
        b.held_up.set()
        expected = ["first", "second", "scan"] if between is None else ["first", "scan", "between", "second"]
        await until(lambda: b.told == expected[: expected.index("scan")])
        may_end.set()
        await until(lambda: b.told == expected)
