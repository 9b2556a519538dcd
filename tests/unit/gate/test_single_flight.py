"""Many who ask at a time share an answer, which is never older than their question."""

from __future__ import annotations

import trio
from trio.testing import wait_all_tasks_blocked

from l2sync.gate.single_flight import SingleFlight


class Oracle:
    """Answers with the number of questions that were asked before, when it is told to."""

    def __init__(self) -> None:
        self.asked = 0
        self.go = trio.Event()

    async def ask(self) -> int:
        self.asked += 1
        number = self.asked
        await self.go.wait()
        return number


async def test_who_comes_while_a_question_runs_gets_the_answer_to_the_next_one() -> None:
    oracle, got = Oracle(), list[int]()
    shared = SingleFlight(oracle.ask, 0)

    async def get() -> None:
        got.append(await shared.get())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(get)
        await wait_all_tasks_blocked()
        for _ in range(100):
            nursery.start_soon(get)
        await wait_all_tasks_blocked()
        oracle.go.set()
    assert got == [1] + [2] * 100
    assert oracle.asked == 2


async def test_who_goes_away_while_he_asks_for_others_leaves_them_an_answer() -> None:
    oracle = Oracle()
    shared = SingleFlight(oracle.ask, 0)
    async with trio.open_nursery() as nursery:
        first = trio.CancelScope()

        async def go_away() -> None:
            with first:
                await shared.get()

        nursery.start_soon(go_away)
        await wait_all_tasks_blocked()
        first.cancel()
        oracle.go.set()
        with trio.fail_after(5):
            assert await shared.get() == 2


async def test_an_old_answer_will_do_for_those_who_say_so() -> None:
    oracle = Oracle()
    oracle.go.set()
    shared = SingleFlight(oracle.ask, 0)
    assert [await shared.get(), await shared.get(60), await shared.get()] == [1, 1, 2]
