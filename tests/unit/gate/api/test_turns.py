"""The agent answers a few requests at a time, and few answers may be large. No caller gets all of these turns."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
import trio

from l2sync.client.errors import RequestFailed
from l2sync.client.fair_limiter import MAX_WAIT_S, FairLimiter, caller_name
from l2sync.client.trio_client import MAX_CONNECTIONS
from l2sync.gate.api.routes import MAX_LOCKS
from l2sync.gate.http.tokens import new_token, write_tokens
from l2sync.node import api
from tests.unit.agent.fakes import until

from .bench import gate


async def test_who_reads_large_answers_slowly_keeps_nobody_else_waiting(autojump_clock: object) -> None:
    turns, served = FairLimiter(2, max_wait_s=600), list[str]()

    async def read(name: str, wait_s: float) -> None:
        caller_name.set(name)
        async with turns.take():
            served.append(name)
            await trio.sleep(wait_s)

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(read, "ann", 60)
        await trio.sleep(1)
        nursery.start_soon(read, "bob", 1)
        await trio.sleep(1)
        assert served == ["ann", "bob"]
    assert served == ["ann", "bob", "ann", "ann"]


async def test_who_asks_for_what_takes_long_keeps_nobody_else_waiting(tmp_path: Path) -> None:
    """Given several callers who may only read, when they ask for what never ends, then an administrator is answered."""
    made = {name: new_token("read", "2026-12-23") for name in ("ann", "bob", "eve")}
    (tmp_path / "tokens").write_bytes(write_tokens({name: token for name, (_, token) in made.items()}))
    async with gate(tmp_path, tokens=str(tmp_path / "tokens")) as bench, trio.open_nursery() as nursery:
        bench.node.answer = lambda request: []  # it never ends
        ended = []

        async def ask(text: str) -> None:
            await bench.client.get("/l2sync/v1/why?path=t:x", headers={"Authorization": f"Bearer {text}"}, timeout=None)
            ended.append(text)

        for text, _ in made.values():
            for _ in range(20):
                nursery.start_soon(ask, text)
        while len(bench.agent.of(api.WhyRequest)) < 12:  # noqa: ASYNC110
            await trio.sleep(0.01)
        await trio.sleep(0.1)
        assert await bench.get("conflicts", tree="t") == []
        assert not ended
        nursery.cancel_scope.cancel()


async def test_a_caller_waits_for_a_turn_for_a_limited_time_and_the_service_for_any(autojump_clock: object) -> None:
    turns = FairLimiter(1)

    async def hold() -> None:
        async with turns.take():
            await trio.sleep(3600)

    async def call() -> None:
        caller_name.set("ann")
        with pytest.raises(RequestFailed, match="the gate has 1 such requests open") as refused:
            await hold()
        assert (refused.value.code, trio.current_time()) == ("busy", began + MAX_WAIT_S)

    began = trio.current_time()
    async with trio.open_nursery() as nursery, turns.take():
        nursery.start_soon(hold)
        nursery.start_soon(call)
        await trio.sleep(3600)


@pytest.mark.system
@pytest.mark.slow
async def test_a_lock_beyond_the_limit_is_refused_and_waiting_flushes_hold_up_nothing(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench, trio.open_nursery() as nursery:
        bench.node.answer = lambda request: []  # all of them wait
        post = partial(bench.client.post, timeout=None)
        lock = partial(post, "/l2sync/v1/locks", json={"paths": [{"path": "t:a"}]})
        for _ in range(MAX_LOCKS // 2):
            nursery.start_soon(lock)
        for _ in range(MAX_CONNECTIONS):
            nursery.start_soon(partial(post, "/l2sync/v1/flush", json={"timeout_s": 3600}))
        await until(lambda: len(bench.agent.of(api.LockRequest)) == MAX_LOCKS // 2)
        await until(lambda: len(bench.agent.of(api.FlushRequest)) == MAX_CONNECTIONS)
        refused = (await lock()).text
        assert "event: refused" in refused and "this caller has 32 such requests open" in refused
        assert await bench.get("conflicts", tree="t") == []
        nursery.cancel_scope.cancel()
