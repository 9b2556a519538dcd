"""A lock lasts as long as its client wants, and nobody else can end it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from l2sync.gate.api.operations.locks import Locks, ToLease, ToRenew
from l2sync.gate.api.status_source import StatusSource
from l2sync.node import api
from tests.unit.agent.control_bench import grant
from tests.unit.agent.fakes import until
from tests.unit.workloads.quorum_settings import QuorumSettings

from .bench import gate
from .test_events import Listener

PATHS = {"paths": [{"path": "t:a"}]}


async def test_a_lock_lasts_as_long_as_its_response(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        bench.node.answer = grant
        async with bench.client.stream("POST", "/l2sync/v1/locks", json=PATHS) as answer:
            assert await Listener(answer.aiter_lines()).next() == ("held", {})
            assert not bench.agent.of(api.CancelRequest)
        await until(lambda: bench.agent.of(api.CancelRequest))


async def test_the_client_is_told_that_its_lock_is_lost(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        bench.node.answer = grant
        async with bench.client.stream("POST", "/l2sync/v1/locks", json=PATHS) as answer:
            events = Listener(answer.aiter_lines())
            await events.next()
            bench.agent.server.shut("a new session begins")
            assert await events.next() == ("lost", {})


async def test_a_lock_that_is_not_granted_is_refused_with_the_reason(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        outside = {"paths": [{"path": "/etc"}]}
        async with bench.client.stream("POST", "/l2sync/v1/locks", json=outside) as answer:
            kind, why = await Listener(answer.aiter_lines()).next()
            assert (kind, why["code"]) == ("refused", "outside")


async def test_who_knows_only_the_token_of_a_lock_can_not_end_it(tmp_path: Path) -> None:
    async with gate(tmp_path) as bench:
        for key in ("5", "5-00", "x", "5-" + "0" * 64):
            answer = await bench.client.post("/l2sync/v1/quorum/locks/release", json={"key": key})
            assert (answer.status_code, answer.json()["code"]) == (404, "no_lock")


async def test_a_lock_can_be_renewed_after_the_gate_has_got_new_settings() -> None:
    """Each state of the settings has its own API."""
    agent: Any = QuorumSettings()
    before, after = Locks(agent, StatusSource(agent), agent), Locks(agent, StatusSource(agent), agent)
    lock = await before.lease(ToLease(ttl_s=10, names=("backup",)))
    assert (await after.renew(ToRenew(lock.key))).held
