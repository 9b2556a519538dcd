"""The agent answers a few requests at a time, and few answers may be large. No caller gets all of these turns."""

from __future__ import annotations

from pathlib import Path

import trio

from l2sync.gate.http.tokens import new_token, write_tokens
from l2sync.gate.shared_turns import SharedTurns, caller_name
from l2sync.node import api

from .bench import gate


async def test_who_reads_large_answers_slowly_keeps_nobody_else_waiting(autojump_clock: object) -> None:
    turns, served = SharedTurns(2), list[str]()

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
