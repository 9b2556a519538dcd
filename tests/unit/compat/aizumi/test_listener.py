"""The broker has listeners of its own, beside those of the gate."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from l2sync.client.trio_client import TrioClient
from l2sync.gate.http.settings import GateSettings
from l2sync.gate.wiring import Gate
from l2sync.system.listeners import Listeners
from l2sync.workloads.supervisor import Supervisor
from tests.unit.gate.http.test_server import make_certificates, new_client

from .agent import running

HELLO = {"msg_type": "MSG_HELO_REQ", "saddr": 1, "daddr": 5000}


@asynccontextmanager
async def gate(place: Path, settings: GateSettings) -> AsyncIterator[list[str]]:
    """The URLs of a whole gate: its own, and the broker's."""
    path = place / "control.sock"
    async with running(path), trio.open_nursery() as nursery:
        made = Gate(settings, path, Supervisor(TrioClient(path), {}))
        sockets = [Listeners(()).open(some) for some in (settings.listen, settings.broker)]
        yield await nursery.start(made.run, *sockets)
        nursery.cancel_scope.cancel()


async def status(method: str, url: str) -> int:
    async with new_client() as client:
        return (await client.request(method, url, json=HELLO)).status_code


async def test_neither_has_the_routes_of_the_other(tmp_path: Path) -> None:
    settings = GateSettings(listen=("127.0.0.1:0",), broker=("127.0.0.1:0",))
    async with gate(tmp_path, settings) as (own, broker):
        assert [await status("POST", broker), await status("POST", own)] == [200, 405]
        assert [await status("GET", f"{one}/l2sync/v1/queues") for one in (broker, own)] == [404, 200]


async def test_clients_on_this_host_need_no_tls(tmp_path: Path) -> None:
    """aizumi's clients can't speak it."""
    hosts = make_certificates(tmp_path)
    files = {"certificate": hosts.certificate, "key": hosts.key, "ca": hosts.ca}
    settings = GateSettings(listen=("127.0.0.1:0",), broker=("127.0.0.1:0", "0.0.0.0:0"), **files)
    async with gate(tmp_path, settings) as (own, broker, elsewhere):
        assert await status("POST", broker) == 200
        assert own.startswith("https://") and elsewhere.startswith("https://")


@pytest.mark.parametrize("broker", [("8080",), ("localhost:8080",)])
def test_a_wrong_address_is_reported(broker: tuple[str, ...]) -> None:
    ((key, reason),) = GateSettings(broker=broker).faults()
    assert key == "broker" and f"{broker[0]} is not an IP address with a port" in reason
