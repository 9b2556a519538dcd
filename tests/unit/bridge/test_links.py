"""Links between gates: who has a key of the cluster gets one, and each host counts once."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import pytest
import trio

from l2sync.bridge.coordinator.base import HostRecord
from l2sync.bridge.links import Caller, Host, Links, NoLink, Refused, RequestHandler
from l2sync.bridge.settings import OverlaySettings
from l2sync.schema.overlay import BridgeInfo, OverlaySecret

KEY, NEXT_KEY = (OverlaySecret(bytes([n]) * 32, bytes([n + 1]) * 32) for n in (1, 3))


def info(name: str, segment: str = "rack1", keys: Sequence[OverlaySecret] = (KEY,), cluster: str = "c") -> BridgeInfo:
    return BridgeInfo("1", cluster, name, segment, secrets=tuple(keys))


async def empty_reply(message: bytes, caller: Caller) -> bytes:
    return b"{}"


class Gate:
    """The links of a gate, and what they have told."""

    def __init__(
        self,
        bridge_info: BridgeInfo,
        overlords: Sequence[str] = (),
        listen: str = "127.0.0.1:0",
        rate: str = "",
        handlers: Mapping[str, RequestHandler] | None = None,
    ) -> None:
        settings = OverlaySettings(listen=(listen,), overlords=tuple(overlords), clients=(), max_rate=rate)
        self.scope = trio.CancelScope()
        self.there: list[Host] = []
        self.got: list[tuple[str, bytes]] = []
        self.links = Links(
            bridge_info,
            settings,
            on_connected=self.there.append,
            on_closed=self.there.remove,
            packet_handler_for=lambda host: lambda packet: self.got.append((host.name, packet)),
            request_handlers=handlers or {},
            handle_json=empty_reply,
        )

    async def run(self) -> None:
        with self.scope:
            await self.links.run()

    def names(self) -> list[str]:
        return sorted(host.name for host in self.there)

    def link(self, name: str) -> int:
        return next(host.link for host in self.there if host.name == name)

    def send(self, name: str, packet: bytes) -> None:
        self.links.send(self.link(name), packet, urgent=True)
        self.links.flush()


async def start(nursery: trio.Nursery, *gates: Gate) -> None:
    for gate in gates:
        nursery.start_soon(gate.run)
        await until(lambda gate=gate: not gate.links.addresses()[0].endswith(":0"))


async def until(true: Callable[[], object], seconds: float = 60) -> None:
    with trio.fail_after(seconds):
        while not true():  # noqa: ASYNC110
            await trio.sleep(0.01)


async def test_hosts_with_the_key_find_each_other_and_exchange_packets(nursery: trio.Nursery) -> None:
    one = Gate(info("web1"))
    await start(nursery, one)
    two = Gate(info("web2", "rack2"), one.links.addresses())
    await start(nursery, two)
    await until(lambda: one.names() == ["web2"] and two.names() == ["web1"])
    assert one.there[0].segment == "rack2"
    one.send("web2", b"Hello")
    two.send("web1", b"Hi" * 40_000)
    await until(lambda: one.got and two.got)
    assert (one.got, two.got) == ([("web2", b"Hi" * 40_000)], [("web1", b"Hello")])
    two.scope.cancel()
    await until(lambda: not one.there)


async def test_a_host_that_is_reached_in_two_ways_counts_once(nursery: trio.Nursery) -> None:
    one, two = Gate(info("web1")), Gate(info("web2"))
    await start(nursery, one, two)
    one.links.connect_to([HostRecord("web2", "rack1", two.links.addresses())])
    two.links.connect_to([HostRecord("web1", "rack1", one.links.addresses())])
    await until(lambda: one.names() == ["web2"] and two.names() == ["web1"])
    for number in range(50):
        one.send("web2", b"H%d" % number)
        await trio.sleep(0.01)
    await until(lambda: len(two.got) == 50)
    assert one.names() == ["web2"] and two.names() == ["web1"]


@pytest.mark.system
async def test_nobody_gets_in_without_a_key_of_the_cluster(nursery: trio.Nursery) -> None:
    one = Gate(info("web1"))
    await start(nursery, one)
    stranger = Gate(info("web2", keys=[NEXT_KEY]), one.links.addresses())
    half = Gate(info("web3", keys=[OverlaySecret(KEY.server, NEXT_KEY.client)]), one.links.addresses())
    await start(nursery, stranger, half)
    await until(lambda: stranger.links.problems() and half.links.problems())
    assert "has the key of this cluster" in stranger.links.problems()[0]
    assert not one.there and not stranger.there and not half.there


async def test_another_cluster_and_a_second_host_of_a_name_are_told_so(nursery: trio.Nursery) -> None:
    one = Gate(info("web1"))
    await start(nursery, one)
    other = Gate(info("web2", cluster="other"), one.links.addresses())
    twin = Gate(info("web1"), one.links.addresses())
    await start(nursery, other, twin)
    await until(lambda: other.links.problems() and twin.links.problems())
    assert "the cluster other" in other.links.problems()[0]
    assert "two hosts have the name web1" in twin.links.problems()[0]


async def test_a_gate_that_restarts_is_found_again(nursery: trio.Nursery) -> None:
    one = Gate(info("web1"))
    await start(nursery, one)
    address = one.links.addresses()[0]
    two = Gate(info("web2"), [address])
    await start(nursery, two)
    await until(lambda: two.names() == ["web1"])
    former = two.link("web1")
    one.scope.cancel()
    await until(lambda: not two.there)
    again = Gate(info("web1"), listen=address)
    await start(nursery, again)
    await until(lambda: two.names() == ["web1"] and again.names() == ["web2"])
    assert two.link("web1") != former
    two.send("web1", b"Hello")
    await until(lambda: again.got)


@pytest.mark.system
async def test_the_keys_can_be_replaced_while_links_are_in_use(nursery: trio.Nursery) -> None:
    """Given two hosts that get a new key at different times, then their link outlives the old one."""
    one = Gate(info("web1"))
    await start(nursery, one)
    two = Gate(info("web2"), one.links.addresses())
    await start(nursery, two)
    await until(lambda: one.names() == ["web2"] and two.names() == ["web1"])
    one.links.update_keys(info("web1", keys=[NEXT_KEY, KEY]))
    await trio.sleep(0.1)
    two.links.update_keys(info("web2", keys=[KEY, NEXT_KEY]))
    one.links.update_keys(info("web1", keys=[NEXT_KEY]))
    two.links.update_keys(info("web2", keys=[NEXT_KEY]))
    late = Gate(info("web3"), one.links.addresses())
    await start(nursery, late)
    await until(lambda: late.links.problems() and one.names() == ["web2"] and two.names() == ["web1"])
    one.send("web2", b"Hello")
    await until(lambda: two.got)


async def test_links_keep_to_the_highest_rate(nursery: trio.Nursery) -> None:
    """Given 1 Mbit/s, when 100 kB are sent, then they take most of a second, and a ping passes them."""
    one = Gate(info("web1"))
    await start(nursery, one)
    two = Gate(info("web2"), one.links.addresses(), rate="1Mbit")
    await start(nursery, two)
    await until(lambda: two.names() == ["web1"])
    begin = trio.current_time()
    for _ in range(80):
        two.links.send(two.link("web1"), b"F" * 1250, urgent=False)
    two.send("web1", b"Hello")
    await until(lambda: len(one.got) == 81)
    assert trio.current_time() - begin > 0.6
    assert one.got.index(("web2", b"Hello")) < 20


async def test_requests_are_answered_refused_or_lost(nursery: trio.Nursery) -> None:
    async def answer(name: str, body: bytes) -> bytes:
        if not body:
            raise Refused(f"nothing for {name}")
        return body[::-1]

    one = Gate(info("web1"), handlers={"turn": answer})
    await start(nursery, one)
    two = Gate(info("web2"), one.links.addresses())
    await start(nursery, two)
    long = bytes(range(256)) * 4000
    assert await two.links.request("web1", "turn", long, 60) == long[::-1]
    assert await two.links.request(None, "turn", b"abc", 60) == b"cba"
    with pytest.raises(Refused, match="nothing for web2"):
        await two.links.request("web1", "turn", b"", 60)
    with pytest.raises(Refused, match="no requests of the kind 'other'"):
        await two.links.request(None, "other", b"", 60)
    with pytest.raises(NoLink, match="web3"):
        await two.links.request("web3", "turn", b"x", 0.1)
