"""Foreign clients and nodes at real sockets, as programs in any language would use them."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import trio
import zmq

from l2sync.bridge.coordinator.base import HostRecord, Segment, View
from l2sync.bridge.links.base import Caller
from l2sync.client.errors import NoAgent
from l2sync.compat.dimint.messages import MAX_MESSAGE_BYTES
from l2sync.compat.dimint.overlord import Overlord
from l2sync.compat.dimint.plain_socket import PlainSocket
from l2sync.schema.quorum import SetSettingQuery
from tests.unit.workloads.quorum_settings import QuorumSettings

from .site import Site, overlords

PATIENCE_MS = 60_000
OURS = Caller("10.0.0.8", True)


@pytest.fixture
def context() -> Iterator[zmq.Context[Any]]:
    with zmq.Context() as made:
        yield made
        made.destroy(linger=0)


class Client:
    """A program with a socket of ZeroMQ. It blocks, so it runs in a thread."""

    def __init__(self, context: zmq.Context[Any], port: int, kind: int = zmq.DEALER) -> None:
        self.socket = context.socket(kind)
        self.socket.connect(f"tcp://127.0.0.1:{port}")

    async def ask(self, request: object) -> Any:
        """Send JSON, or bytes as they are; returns the answer."""
        await self.send(request if isinstance(request, bytes) else json.dumps(request).encode())
        return json.loads((await self.receive())[-1])

    async def send(self, *parts: bytes) -> None:
        await trio.to_thread.run_sync(self.socket.send_multipart, parts)

    async def receive(self) -> list[bytes]:
        assert await trio.to_thread.run_sync(self.socket.poll, PATIENCE_MS), "nothing has come"
        received: list[bytes] = self.socket.recv_multipart()
        return received


class Node(Client):
    """A node that takes commands."""

    def __init__(self, context: zmq.Context[Any], port: int) -> None:
        super().__init__(context, port)
        self.commands = context.socket(zmq.PULL)
        self.port = self.commands.bind_to_random_port("tcp://127.0.0.1")

    async def connect(self, **fields: Any) -> Any:
        """Say `connect` as the program does, and return the answer."""
        ports = {"cmd_receive_port": self.port, "push_to_slave_port": self.port + 1, "transfer_port": 5700}
        return await self.ask(
            {"cmd": "connect", "ip": "127.0.0.1", **ports, "receive_slave_port": self.port + 2, **fields}
        )

    async def command(self) -> Any:
        """The next command."""
        assert await trio.to_thread.run_sync(self.commands.poll, PATIENCE_MS), "no command has come"
        return json.loads(self.commands.recv_multipart()[-1])

    def die(self) -> None:
        self.commands.close(linger=0)
        self.socket.close(linger=0)


@contextmanager
def talking_to(port: int) -> Iterator[socket.socket]:
    with socket.create_connection(("127.0.0.1", port)) as plain:
        yield plain


async def test_a_value_comes_back_as_it_was_set_and_users_see_it_among_the_settings(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:
        client = Client(context, site.hosts[0].clients)
        value: Any
        for value in ("v1", "5", "", " x ", "null", '"', 5, 1.5, None, [1, "a"], {"b": {"c": []}}, "값", 2**80):
            assert await client.ask({"cmd": "set", "key": "k", "value": value}) == {"value": value}
            assert await client.ask({"cmd": "get", "key": "k"}) == {"value": value}
        await client.ask({"cmd": "set", "key": "k", "value": "v1"})
        assert site.value("foreign/k") == b"v1"


async def test_strangers_reach_no_other_setting_and_see_no_host(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:
        site.hosts[0].agent.answer(SetSettingQuery("backup/host", b"web2"))
        client = Client(context, site.hosts[0].clients)
        for key in ("backup/host", "../backup/host", "l2sync/max_rate"):
            assert await client.ask({"cmd": "get", "key": key}) == {}
            await client.ask({"cmd": "set", "key": key, "value": "1Mbit"})
        assert site.value("backup/host") == b"web2"
        assert site.value("l2sync/max_rate") is None
        assert await client.ask({"cmd": "state"}) == {}


async def test_strangers_can_not_fill_the_quorum(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:
        client = Client(context, site.hosts[0].clients)
        answers = [await client.ask({"cmd": "set", "key": n, "value": "x" * 60_000}) for n in range(20)]
        assert [list(one) for one in answers] == [["value"]] * 17 + [["error", "text"]] * 3
        assert answers[-1]["text"] == "all values together have 1048576 bytes at the most"


async def test_a_client_with_the_other_kind_of_socket_is_answered_too(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:
        client = Client(context, site.hosts[0].clients, zmq.REQ)
        assert await client.ask({"cmd": "get", "key": "k"}) == {}


@pytest.mark.parametrize(
    ("sent", "code"),
    [
        ([b"\xff\xfe"], "DIMINT_PARSE_ERROR"),
        ([b"[" * 50_000], "DIMINT_PARSE_ERROR"),
        ([b'{"cmd": "set", "key": "k", "value": ' + b"[" * 50_000 + b"]" * 50_000 + b"}"], "DIMINT_PARSE_ERROR"),
        ([b'{"cmd": "set", "key": "k", "value": "' + b"x" * 70_000 + b'"}'], "DIMINT_PARSE_ERROR"),
        ([b"x" * 3 * MAX_MESSAGE_BYTES], "DIMINT_PARSE_ERROR"),
        ([b'{"cmd": "get"}', b'{"cmd": "get"}', b""], "DIMINT_PARSE_ERROR"),
        ([b'{"cmd": "get", "key": "' + b"k" * 2000 + b'"}'], ""),
        ([b'{"cmd": "incr", "key": "k"}'], "DIMINT_NOT_FOUND"),
        ([b'{"cmd": ["get"]}'], "DIMINT_NOT_FOUND"),
    ],
)
async def test_what_is_no_request_gets_an_error_and_the_client_can_go_on(
    context: zmq.Context[Any], sent: list[bytes], code: str
) -> None:
    async with overlords("web1") as site:
        client = Client(context, site.hosts[0].clients)
        await client.send(*sent)
        assert json.loads((await client.receive())[-1]).get("error", "") == code
        assert await client.ask({"cmd": "get_overlords"}) == {"overlords": [f"127.0.0.1:{site.hosts[0].clients}"]}


async def test_without_an_agent_there_is_an_error_that_says_so(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:

        async def fail(query: Any, kind: Any) -> Any:
            raise NoAgent("no agent answers")

        site.hosts[0].agent.ask = fail
        answer = await Client(context, site.hosts[0].clients).ask({"cmd": "get", "key": "k"})
        assert answer == {"error": "DIMINT_NODE_NOT_AVAILABLE", "text": "no agent answers"}


async def test_a_node_as_it_is_written_gets_an_answer_as_it_is_written(context: zmq.Context[Any]) -> None:
    async with overlords("web1", zookeeper=("10.0.0.1:2181", "10.0.0.2:2181")) as site:
        written = {"transfer_port": None, "receive_slave_port": None, "transfer_addr": "127.0.0.1:5700"}
        first, second = (Node(context, site.hosts[0].nodes) for _ in range(2))
        master, slave = await first.connect(**written), await second.connect(**written)
        assert master == {**master, "role": "master", "zookeeper_hosts": "10.0.0.1:2181,10.0.0.2:2181"}
        assert slave == {**slave, "role": "slave", "master_addr": f"127.0.0.1:{first.port + 1}"}


async def test_a_node_is_told_which_setting_is_missing(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:
        reply = await Node(context, site.hosts[0].nodes).connect()
        assert reply["role"] == "master" and "set zookeeper under [overlay]" in reply["warning"]


async def test_a_node_can_not_have_the_gate_connect_to_another_host(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:
        answer = await Node(context, site.hosts[0].nodes).connect(ip="192.0.2.9")
        assert answer["error"] == "DIMINT_PARSE_ERROR"
        assert "'192.0.2.9' is not 127.0.0.1" in answer["text"]
        assert not site.nodes()


async def gone(site: Site, count: int) -> None:
    """Wait until there are so few nodes."""
    with trio.fail_after(PATIENCE_MS / 1000):
        while len(site.nodes()) > count:  # noqa: ASYNC110
            await trio.sleep(0.01)


async def test_a_dead_master_is_replaced_and_nodes_that_die_leave_nothing(context: zmq.Context[Any]) -> None:
    async with overlords("web1", "web2", check_interval_s=0.1) as site:
        first, second, third = (Node(context, site.hosts[number % 2].nodes) for number in range(3))
        dead = await first.connect()
        heir, other = await second.connect(), await third.connect()
        assert [heir["role"], other["role"]] == ["slave", "slave"]
        first.die()
        assert await second.command() == {"cmd": "nominate_master", "node_id": dead["node_id"]}
        assert await third.command() == {"cmd": "change_master", "master_addr": f"127.0.0.1:{second.port + 1}"}
        state = [await Client(context, host.clients).ask({"cmd": "state"}) for host in site.hosts]
        assert state[0] == state[1]
        assert [one["node_id"] for one in state[0]["state"]] == [heir["node_id"], other["node_id"]]
        second.die()
        third.die()
        await gone(site, 0)
        assert site.value("l2sync/foreign/nodes") is None


async def test_another_overlord_goes_on_looking_after_nodes(context: zmq.Context[Any]) -> None:
    async with overlords("web1", "web2", check_interval_s=0.1) as site:
        first, second = Node(context, site.hosts[1].nodes), Node(context, site.hosts[1].nodes)
        await first.connect()
        await second.connect()
        await site.stop(site.hosts[0])
        first.die()
        assert (await second.command())["cmd"] == "nominate_master"
        clients = Client(context, site.hosts[1].clients)
        assert await clients.ask({"cmd": "get_overlords"}) == {"overlords": [f"127.0.0.1:{site.hosts[1].clients}"]}


async def test_clients_that_vanish_in_the_middle_disturb_nobody(context: zmq.Context[Any]) -> None:
    async with overlords("web1") as site:
        client = Client(context, site.hosts[0].clients)
        for sent in (b"", b"GET / HTTP/1.1\r\n\r\n", b"\xff" + bytes(8) + b"\x7f\x03", b"\xff" * 100):
            with talking_to(site.hosts[0].clients) as plain:
                plain.sendall(sent)
            assert await client.ask({"cmd": "state"}) == {}


async def test_one_address_with_too_many_connections_loses_its_oldest() -> None:
    async def answer(message: Any, caller: Caller) -> None:
        """Nobody asks."""

    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        port = listener.getsockname()[1]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(PlainSocket(answer, max_connections=3).serve, listener.dup())
            streams = [await trio.open_tcp_stream("127.0.0.1", port) for _ in range(4)]
            with trio.fail_after(PATIENCE_MS / 1000):
                while await streams[0].receive_some():
                    pass
            with trio.move_on_after(0.1) as waited:
                while await streams[3].receive_some():
                    pass
            assert waited.cancelled_caught, "the others stay"
            nursery.cancel_scope.cancel()


async def test_a_host_is_told_who_is_the_bridge_of_its_segment() -> None:
    hosts = (HostRecord("web1", "rack1", ("10.0.1.5:5557",)), HostRecord("web2", "rack1"))
    overlord = Overlord(QuorumSettings(), lambda: View((Segment("rack1", 0, "web1", 7, hosts),)))

    async def ask(**request: Any) -> Any:
        return json.loads(await overlord.handle_json(json.dumps(request).encode(), OURS))

    master = await ask(cmd="connect", name="web1", segment="rack1")
    slave = await ask(cmd="connect", name="web2", segment="rack1")
    assert (master["role"], slave["role"], slave["master_addr"]) == ("master", "slave", "tcp://10.0.1.5:5557")
    shown = (await ask(cmd="state"))["state"]
    assert [(one["name"], one.get("master_node_id")) for one in shown] == [("web1", None), ("web2", master["node_id"])]
    assert await ask(cmd="get_overlords") == {"overlords": ["10.0.1.5:5557"]}


async def test_a_client_with_the_key_has_all_settings_but_those_of_hosts() -> None:
    agent = QuorumSettings()
    agent.answer(SetSettingQuery("backup/host", b"web2"))
    overlord = Overlord(agent, View)
    assert await overlord.handle_json(b'{"cmd": "get", "key": "backup/host"}', OURS) == b'{"value":"web2"}'
    refused = json.loads(
        await overlord.handle_json(b'{"cmd": "set", "key": "l2sync/max_rate", "value": "1Mbit"}', OURS)
    )
    assert refused["text"] == "settings that begin with l2sync/ are those of hosts: use l2sync setting"
