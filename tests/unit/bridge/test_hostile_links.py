"""Strangers at the port of a gate, gates that were taken over, and bad luck."""

from __future__ import annotations

import contextlib
import json
import socket
from collections.abc import Iterator
from typing import Any

import pytest
import trio
import zmq

from l2sync.bridge.coordinator.base import HostRecord
from l2sync.bridge.links import sockets
from l2sync.bridge.links.dialer import Dialer
from l2sync.bridge.links.messages import UNKNOWN_PEER, pack_packets
from l2sync.schema.overlay import OverlaySecret
from l2sync.system.settings import split_address

from .test_links import KEY, Gate, info, start, until

pytestmark = pytest.mark.slow
INTRODUCTION = json.dumps({"cluster": "c", "name": "evil", "segment": "rack9", "instance": "1"}).encode()


async def linked(nursery: trio.Nursery) -> tuple[Gate, Gate]:
    one = Gate(info("web1"))
    await start(nursery, one)
    two = Gate(info("web2"), one.links.addresses())
    await start(nursery, two)
    await until(lambda: one.there and two.there)
    return one, two


@contextlib.contextmanager
def taken_over(address: str) -> Iterator[zmq.Socket[bytes]]:
    """The socket of another gate of the cluster."""
    context: zmq.Context[Any]
    with zmq.Context() as context, sockets.dealer_socket(context, KEY, address) as made:
        made.set(zmq.IMMEDIATE, 0)
        made.connect(f"tcp://{address}")
        yield made


def has_ended(stranger: socket.socket) -> bool:
    try:
        while stranger.recv(1000, socket.MSG_DONTWAIT):
            pass
    except BlockingIOError:
        return False
    except ConnectionError:
        pass
    return True


async def test_idle_strangers_lose_their_oldest_connections(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sockets, "HANDSHAKE_MS", 0)  # so that no time ends them
    one, two = await linked(nursery)
    link, address = one.link("web2"), one.links.addresses()[0]
    with contextlib.ExitStack() as stack:
        crowd = []
        for _ in range(300):
            crowd.append(stack.enter_context(socket.create_connection(split_address(address))))
            await trio.lowlevel.checkpoint()
        await until(lambda: all(map(has_ended, crowd[:-128])))
        # The link has stayed, though it is older, and another host gets one
        await start(nursery, Gate(info("web3"), [address]))
        two.send("web1", b"Hello")
        await until(lambda: one.got and one.names() == ["web2", "web3"])
        assert one.link("web2") == link


@pytest.mark.parametrize(
    "sent",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x01\x00" + bytes([len(INTRODUCTION) + 1, 0]) + INTRODUCTION,
        b"\xff" + bytes(8) + b"\x7f\x01\x05\x00\x00" + bytes([0, len(INTRODUCTION)]) + INTRODUCTION,
        b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"NULL".ljust(52, b"\0"),
        b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"CURVE".ljust(52, b"\0") + b"\x06" + b"\x7f" * 8,
    ],
    ids=["HTTP", "ZMTP 1", "ZMTP 2", "no encryption", "exabytes"],
)
async def test_who_speaks_without_encryption_is_sent_away(nursery: trio.Nursery, sent: bytes) -> None:
    one, _ = await linked(nursery)
    with socket.create_connection(split_address(one.links.addresses()[0])) as stranger:
        stranger.sendall(sent)
        await until(lambda: has_ended(stranger))
    assert one.names() == ["web2"]


@pytest.mark.parametrize("sent", [pack_packets(1, 2**64 - 1, ()), pack_packets(1, 1, [b""]), b"A", b"M", b"?"])
async def test_a_message_without_a_meaning_ends_its_own_link_only(nursery: trio.Nursery, sent: bytes) -> None:
    one, _ = await linked(nursery)
    with taken_over(one.links.addresses()[0]) as evil:
        evil.send(INTRODUCTION)
        await until(lambda: "evil" in one.names())
        evil.send(sent)
        evil.send(pack_packets(0, 1, ()))
        await until(lambda: evil.poll(0) and evil.recv() == UNKNOWN_PEER)
    assert one.names() == ["web2"]


async def test_no_address_is_called_that_is_no_ip_address(nursery: trio.Nursery) -> None:
    """ZeroMQ would look a name up in the one thread that serves all links."""
    one = Gate(info("web1"))
    await start(nursery, one)
    one.links.connect_to([HostRecord("evil", "rack9", ("localhost:1",))])
    await until(one.links.problems)
    assert one.links.problems() == ["localhost:1 is not an IP address with a port"]


async def test_a_gate_that_gets_no_socket_goes_on(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    def no_socket(*_: object) -> None:
        raise zmq.ZMQError(24)

    one, two = Gate(info("web1")), Gate(info("web2"))
    await start(nursery, one, two)
    with monkeypatch.context() as meanwhile:
        meanwhile.setattr(zmq.Context, "socket", no_socket)
        one.links.connect_to([HostRecord("web2", "rack1", two.links.addresses())])
        await until(one.links.problems)
    await until(lambda: one.there)


async def test_the_right_key_does_not_wait_for_wrong_ones(nursery: trio.Nursery) -> None:
    """One after the other, these keys would take minutes."""
    one = Gate(info("web1"))
    await start(nursery, one)
    others = [OverlaySecret(bytes([n]) * 32, bytes([n]) * 32) for n in range(10, 30)]
    two = Gate(info("web2", keys=[*others, KEY]), one.links.addresses())
    await start(nursery, two)
    await until(lambda: two.there)
    assert not two.links.problems()


async def test_a_gate_that_calls_itself_finds_that_out(nursery: trio.Nursery) -> None:
    """So it has no problem if it is among its own overlords."""
    one = Gate(info("web1"))
    await start(nursery, one)
    dialer = Dialer(one.links, one.links.addresses())
    async with trio.open_nursery() as calling:
        calling.start_soon(dialer.run)
        await until(lambda: dialer.problem)
        dialer.close()
    assert dialer.is_self and not one.there
