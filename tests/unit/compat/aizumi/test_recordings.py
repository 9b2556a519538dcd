"""Clients of aizumi get the answers that they know, but for differences that are made on purpose."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from l2sync.client.errors import RequestFailed
from tests.unit.compat.batu.recordings import includes

from .bench import BrokerBench, broker
from .recordings import load

DIFFERENCES = {
    ("code-order", 3): "hands out the message first that was sent last",
    ("code-order", 4): "hands out the message first that was sent last",
    ("code-stat", 1): "answers `STAT` without statistics",
    ("written", 5): "is written to answer `STAT` with `MSG_STAT_ACK` and an object",
}
"""What the broker does in which exchange of a case, where ours does otherwise."""


async def differences(name: str, bench: BrokerBench) -> set[tuple[str, int]]:
    """The exchanges of a case in which ours answers otherwise."""
    if name == "code-not-leader":
        bench.agent.failure = RequestFailed("no_majority", "1 of 3 members is here")
    found = set()
    for number, (body, answer) in enumerate(load()[name], 1):
        ours = await bench.client.post("/", content=body, headers={"Content-Type": "application/json"})
        assert ours.status_code == 200
        if answer is None:
            assert ours.json()["code"] in (200, 404)
        elif not includes(ours.json(), json.loads(answer)):
            found.add((name, number))
    return found


@pytest.mark.parametrize("name", load())
async def test_it_answers_as_the_broker_but_for_known_differences(name: str, tmp_path: Path) -> None:
    async with broker(tmp_path) as bench:
        assert await differences(name, bench) == {place for place in DIFFERENCES if place[0] == name}
