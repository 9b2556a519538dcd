"""Neither a fault of the overlord nor a crowd of strangers costs the gate or the quorum much."""

from __future__ import annotations

import json
import socket
from pathlib import Path
from typing import Any

import msgspec
import pytest
import trio
from trio.testing import MockClock

from l2sync.bridge.coordinator.base import View
from l2sync.bridge.links.base import Caller
from l2sync.bridge.settings import OverlaySettings
from l2sync.compat.dimint.health_checker import NodeHealthChecker
from l2sync.compat.dimint.messages import RequestError
from l2sync.compat.dimint.node_table import NodeTable
from l2sync.compat.dimint.overlord import Overlord
from l2sync.compat.dimint.plain_socket import PlainSocket
from l2sync.compat.dimint.service import OverlordService
from l2sync.compat.dimint.values import KeyValueStore
from l2sync.compat.dimint.zmtp import Connection, pack
from l2sync.schema.dimint_settings import NODES, ForeignNode
from l2sync.schema.quorum import LeaseInfo, RenewLeaseQuery, SetSettingQuery
from tests.unit.bridge.test_links import until
from tests.unit.workloads.quorum_settings import QuorumSettings

OURS, STRANGER = Caller("10.0.0.8", True), Caller("10.0.0.9", False)


@pytest.mark.system
async def test_the_overlord_begins_anew_after_an_error(
    nursery: trio.Nursery, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    starts = []

    async def fail(checker: NodeHealthChecker) -> None:
        starts.append(checker)
        raise ZeroDivisionError

    monkeypatch.setattr(NodeHealthChecker, "run", fail)
    nursery.start_soon(OverlordService(OverlaySettings(foreign_nodes=("127.0.0.1:0",)), tmp_path / "s", View).run)
    await trio.sleep(7)
    assert len(starts) == 2


async def test_an_error_in_a_request_is_its_answer() -> None:
    def fail() -> View:
        raise ZeroDivisionError

    reply = json.loads(await Overlord(QuorumSettings(), fail).handle_json(b'{"cmd": "state"}', OURS))
    assert reply["error"] == "DIMINT_NODE_NOT_AVAILABLE"


@pytest.mark.parametrize("command", ["move_key", "move_all_key"])
async def test_who_wants_to_move_keys_is_told_why_none_moves(command: str) -> None:
    reply = json.loads(await Overlord(QuorumSettings(), View).handle_json(json.dumps({"cmd": command}).encode(), OURS))
    assert reply["error"] == "DIMINT_NOT_FOUND"
    assert reply["text"].startswith(f"{command} is left out: there is no hash ring")


@pytest.mark.slow
async def test_strangers_can_not_use_up_the_number_of_settings() -> None:
    values = KeyValueStore(QuorumSettings())
    with pytest.raises(RequestError):
        for number in range(4097):
            await values.set(b'{"key": %d, "value": 1}' % number, STRANGER)


@pytest.mark.parametrize("interval_s", [2, 120])
async def test_an_overlord_that_stands_by_renews_its_lock_in_time_and_no_more(
    autojump_clock: MockClock, interval_s: int
) -> None:
    asked = []

    class Patient(QuorumSettings):
        async def ask(self, query: Any, kind: Any) -> Any:
            asked.append(type(query))
            await trio.sleep(getattr(query, "wait_s", 0))
            return self.answer(query)

    agent = Patient()
    agent.locks = [LeaseInfo(99, True)]
    agent.answer(SetSettingQuery(NODES, msgspec.json.encode([ForeignNode("a", "127.0.0.1", 1, 2)])))
    with trio.move_on_after(60):
        await NodeHealthChecker(agent, NodeTable(agent), interval_s).run()
    assert 20 <= asked.count(RenewLeaseQuery) <= 40


async def test_a_request_ends_with_a_connection_that_has_to_give_way(nursery: trio.Nursery) -> None:
    """Otherwise requests would pile up without a limit while the quorum does not answer."""
    begun, ended = [], []

    async def answer(message: Any, caller: Caller) -> None:
        begun.append(message)
        try:
            await trio.sleep_forever()
        finally:
            ended.append(message)

    client = Connection("DEALER", 100)
    client.receive(bytes(client.to_send))
    listener = socket.create_server(("127.0.0.1", 0))
    address = listener.getsockname()
    nursery.start_soon(PlainSocket(answer, max_connections=2).serve, listener)
    for count in range(1, 6):
        with socket.create_connection(address) as stranger:
            stranger.sendall(client.to_send + pack((b"{}",)))
            await until(lambda count=count: len(begun) == count)
    await until(lambda: len(ended) == 3)
