"""Members of a quorum as the agent runs them, with real logs and a network in memory."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import TypeVar

import trio

from l2sync.agent.quorum.client import QuorumClient
from l2sync.agent.quorum.common_settings import CommonSettings
from l2sync.agent.quorum.member import QuorumMember
from l2sync.consensus import Envelope, Send, pack_message, unpack_message
from l2sync.replicated import (
    GetSetting,
    Setting,
)
from tests.rig.agent_parts import ignore

SECOND = 1_000_000_000


T = TypeVar("T")


NAMES = ("web1", "web2", "web3")


class InlineWorker:
    """Does each job at once, in no thread: the test's clock would leap while a thread works."""

    def __init__(self, name: str) -> None:
        pass

    async def run(self, job: Callable[[], T]) -> T:
        await trio.lowlevel.checkpoint()
        return job()

    finish = run

    async def close(self) -> None:
        pass


class Host:
    """A host's carrier. It loses what is sent to hosts that are cut off."""

    def __init__(self, net: Net, name: str) -> None:
        self.net = net
        self.name = name
        self.scope = trio.CancelScope()
        self.ended = trio.Event()
        self.obey: Callable[[Mapping[str, bytes]], None] = ignore
        self.ban: Callable[[frozenset[str]], None] = ignore
        self.member: QuorumMember
        self.client: QuorumClient
        self.begin()

    def begin(self) -> None:
        """Start the agent's part."""
        self.scope, self.ended = trio.CancelScope(), trio.Event()
        self.member = QuorumMember(
            self.name,
            self.net.state_dir(self.name),
            self,
            lambda: tuple(
                name for name in self.net.hosts if name != self.name and not {name, self.name} & self.net.cut
            ),
            CommonSettings(lambda settings: self.obey(settings), lambda names: self.ban(names)),
            Random(self.name),
            lambda: int(trio.current_time() * SECOND),
        )
        self.client = QuorumClient(self.member)
        self.net.nursery.start_soon(self._run)

    async def _run(self) -> None:
        with self.scope:
            await self.member.run()
        self.ended.set()

    async def end(self) -> None:
        """End it, as a restart does."""
        self.scope.cancel()
        await self.ended.wait()

    def send_quorum(self, messages: Sequence[Send]) -> None:
        """Carry messages, packed as on the segment."""
        for message in messages:
            self._send(message)

    def _send(self, message: Send) -> None:
        other = self.net.hosts.get(message.address)
        if other is None or {self.name, message.address} & self.net.cut:
            return
        group, sender, content = message.envelope
        packed = pack_message(content)
        envelope = Envelope(group, sender, unpack_message(packed))
        self.net.sent += 1
        self.net.group = group or self.net.group
        trio.lowlevel.current_trio_token().run_sync_soon(lambda: other.member.receive(envelope, len(packed)))


class Net:
    """All hosts. ``cut``: those that reach nobody."""

    def __init__(self, nursery: trio.Nursery, root: Path) -> None:
        self.nursery = nursery
        self.root = root
        self.cut: set[str] = set()
        self.sent = 0
        self.group = 0
        """The number of the quorum, which every host of the segment can read."""
        self.hosts: dict[str, Host] = {}
        for name in NAMES:
            self.hosts[name] = Host(self, name)

    def state_dir(self, name: str) -> Path:
        (self.root / name).mkdir(exist_ok=True)
        return self.root / name


@asynccontextmanager
async def three(tmp_path: Path, members: int = 3) -> AsyncIterator[list[Host]]:
    """Given three hosts, of which so many are members of a quorum."""
    async with trio.open_nursery() as nursery:
        net = Net(nursery, tmp_path)
        hosts = list(net.hosts.values())
        if members:
            await hosts[0].client.start("web")
        for host in hosts[1:members]:
            await hosts[0].client.add(host.name, 8)
        yield hosts
        for host in hosts:
            await host.end()


async def setting(host: Host, name: str) -> bytes:
    found = await host.client.ask(GetSetting(name), 5)
    assert isinstance(found, Setting)
    return found.value
