"""Programs that have the keys for clients, as docs/compat/dimint.md describes them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

import pytest
import trio
import zmq

from l2sync.bridge.coordinator.base import View
from l2sync.bridge.links import Host, JsonHandler, Links
from l2sync.bridge.links.client_keys import client_keys
from l2sync.bridge.settings import OverlaySettings
from l2sync.compat.dimint.overlord import Overlord
from tests.unit.workloads.quorum_settings import QuorumSettings

from .test_links import KEY, NEXT_KEY, info, until

ANY_PORT = ("127.0.0.1:0",)
KEYS = client_keys(KEY)


def no_link(host: Host) -> NoReturn:
    raise AssertionError(f"a client got a link as {host.name}")


async def start(nursery: trio.Nursery, handle_json: JsonHandler) -> Links:
    made = Links(
        info("web1", keys=[KEY, NEXT_KEY]),
        OverlaySettings(listen=ANY_PORT, clients=ANY_PORT),
        on_connected=no_link,
        on_closed=no_link,
        packet_handler_for=no_link,
        request_handlers={},
        handle_json=handle_json,
    )
    nursery.start_soon(made.run)
    await made.wait_listening()
    return made


@pytest.fixture
async def links(nursery: trio.Nursery) -> Links:
    return await start(nursery, Overlord(QuorumSettings(), View).handle_json)


@contextmanager
def client(address: str, keys: dict[str, str] = KEYS, kind: int = zmq.DEALER) -> Iterator[zmq.Socket[bytes]]:
    context: zmq.Context[Any]
    with zmq.Context() as context, context.socket(kind) as made:
        made.linger = 0
        for option, key in keys.items():
            setattr(made, option, key.encode())
        made.connect(f"tcp://{address}")
        yield made


async def answer(socket: zmq.Socket[bytes]) -> Any:
    await until(lambda: socket.poll(0))
    return json.loads(socket.recv())


async def ask(socket: zmq.Socket[bytes], **request: object) -> Any:
    socket.send_json(request)
    return await answer(socket)


@pytest.mark.parametrize("kind", [zmq.DEALER, zmq.REQ])
async def test_a_client_with_the_keys_is_answered(links: Links, kind: int) -> None:
    with client(links.client_listeners[0].address, kind=kind) as one:
        assert await ask(one, cmd="set", key="k", value=[1]) == await ask(one, cmd="get", key="k") == {"value": [1]}
        assert await ask(one, cmd="state") == {}
        assert await ask(one, cmd="get_overlords") == {"overlords": []}
        for wrong in (b"nonsense", b'{"cmd": "set", "key": "k", "value": "%s"}' % (b"x" * 70_000)):
            one.send(wrong)
            assert (await answer(one))["error"] == "DIMINT_PARSE_ERROR"


async def test_a_client_is_answered_at_the_port_for_gates_but_gets_no_link(links: Links) -> None:
    (address,) = links.addresses()
    with client(address) as one:
        assert await ask(one, cmd="connect", cluster="c", name="web2", segment="rack2", instance="1")
    assert not list(links.hosts())


async def test_the_keys_end_with_their_cluster_key(links: Links) -> None:
    keys = {**client_keys(NEXT_KEY), "curve_serverkey": KEYS["curve_serverkey"]}
    with client(links.client_listeners[0].address, keys) as one:
        assert await ask(one, cmd="state") == {}
        links.update_keys(info("web1", keys=[KEY]))
        assert "no longer valid" in (await ask(one, cmd="state"))["error"]


async def test_too_many_requests_at_a_time_get_an_error(nursery: trio.Nursery) -> None:
    async def never(*_: object) -> Any:
        await trio.sleep_forever()

    links = await start(nursery, never)
    with client(links.client_listeners[0].address) as one:
        for _ in range(65):
            one.send(b"{}")
        assert "too many requests" in (await answer(one))["text"]


def test_the_default_port_gives_way_to_one_that_is_configured() -> None:
    assert OverlaySettings().client_addresses() == ("127.0.0.1:5556",)
    assert OverlaySettings(foreign_clients=("10.0.1.5:5556",)).client_addresses() == ("127.0.0.1:5556",)
    assert OverlaySettings(foreign_clients=("0.0.0.0:5556",)).client_addresses() == ()
