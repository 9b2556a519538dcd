"""Requests between gates, over a link that drops parts, or from a gate that was taken over."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from l2sync.bridge.links import NoLink, Refused
from l2sync.bridge.links.requests import Requests

THREE_PARTS = b"a" * 8192 + b"b" * 8192 + b"c"


class Pair:
    """One gate asks, and the other one answers the same. ``copies``: how often a packet arrives."""

    def __init__(self, nursery: trio.Nursery, copies: Callable[[bytes], int] = lambda packet: 1) -> None:
        self.nursery, self.copies = nursery, copies
        self.asked: list[bytes] = []
        self.asking, self.answering = Requests({}, self.send), Requests({"echo": self.echo}, self.send)

    async def echo(self, host: str, body: bytes) -> bytes:
        self.asked.append(body)
        await trio.sleep(1)
        return body

    async def send(self, host: str, packet: bytes) -> None:
        for _ in range(self.copies(packet)):
            (self.answering if packet[:1] == b"Q" else self.asking).handle_packet(host, packet, self.nursery)

    async def request(self, body: bytes, host: str = "web1", within_s: float = 10) -> bytes | None:
        with trio.move_on_after(within_s):
            return await self.asking.request(host, "echo", body)
        return None


@pytest.mark.parametrize("lost", [b"Qa", b"Qb", b"Ra", b"Rb"])
async def test_nothing_with_a_hole_is_taken_for_whole(
    nursery: trio.Nursery, autojump_clock: MockClock, lost: bytes
) -> None:
    pair = Pair(nursery, lambda packet: packet[:1] + packet[-1:] != lost)
    with pytest.raises(Refused, match="lost"):
        await pair.request(THREE_PARTS)
    assert set(pair.asked) <= {THREE_PARTS}


async def test_requests_without_an_end_keep_no_others_out(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    pair = Pair(nursery, lambda packet: not packet.endswith(b"c"))
    for _ in range(100):
        assert await pair.request(THREE_PARTS) is None
    assert await pair.request(b"x") == b"x"


async def test_a_request_that_is_repeated_is_answered_once_at_a_time(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    pair = Pair(nursery, lambda packet: 100)
    assert await pair.request(b"x") == b"x"
    assert pair.asked == [b"x"]


@pytest.mark.system
@pytest.mark.slow
async def test_all_hosts_together_have_one_limit(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    pair, endless = Pair(nursery, lambda packet: not packet.endswith(b"c")), bytes(10 << 20) + b"c"
    tracemalloc.start()
    try:
        for number in range(12):
            await pair.request(endless, f"name{number}")
        assert tracemalloc.get_traced_memory()[0] < 80 << 20
    finally:
        tracemalloc.stop()
    assert await pair.request(THREE_PARTS[:-1]) == THREE_PARTS[:-1]


async def test_a_gate_that_has_restarted_gets_no_answer_to_a_former_request(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    pair = Pair(nursery)
    await pair.request(b"former", within_s=0.5)
    pair.answering.on_closed("web1")
    pair.asking = Requests({}, pair.send)
    assert await pair.request(b"latter") == b"latter"


async def test_a_request_ends_with_its_link(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    async def close() -> None:
        await wait_all_tasks_blocked()
        pair.asking.on_closed("web1")

    pair = Pair(nursery)
    nursery.start_soon(close)
    with pytest.raises(NoLink):
        await pair.request(b"x")
