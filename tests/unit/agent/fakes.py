"""A node and a link that do as the test says, and note what was done to them."""

from __future__ import annotations

import socket
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from random import Random
from types import SimpleNamespace

import trio

from l2sync.base.wakeups import Urgency
from l2sync.cluster import Cluster
from l2sync.consensus import Send as SendToQuorum
from l2sync.link import LinkDown, LinkStatistics
from l2sync.modtree import ModTree, TreePath
from l2sync.node import api
from l2sync.node.tree.conflict_copies import Conflict
from l2sync.node.tree.local_only import LocalChange
from l2sync.schema.status import NodeInfo, PeerInfo, Status, TreeInfo
from l2sync.transfer.near_pacer import NearPacer


class FakeLink:
    """A link whose other end is a socket in the test's hands."""

    def __init__(self) -> None:
        self.interface = "fake0"
        self.mtu = 1500
        self.mac = b"\x02" * 6
        self.queue_full = False
        self.down = False
        self.full = 0
        """So many times it is."""
        self.room: int | None = None
        """After so many frames it is full once."""
        self.sent: list[bytes] = []
        self.reopened = 0
        self.unhurried: list[tuple[bytes, bytes]] = []
        self.flood: tuple[bytes, bytes] | None = None
        """A frame of which nobody waits for any, and of which there is no end."""
        self.unhurried_read = 0
        self.strangers: list[tuple[bytes, bytes]] = []
        self.heard: frozenset[int] | None = None
        self.no_room = False
        self._own, self.other = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._own.setblocking(False)

    def fileno(self) -> int:
        return self._own.fileno()

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        if self.down:
            raise LinkDown("fake0", "the interface is down")
        if self.full:
            self.full -= 1
            return False
        if self.room == 0:
            self.room = None
            return False
        if self.room is not None:
            self.room -= 1
        self.sent.append(payload)
        return True

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        for taken, payload in enumerate(payloads):
            if not self.send(payload, address):
                return taken
        return len(payloads)

    def receive_runs(self, limit: int = 64) -> list[tuple[bytes, bytes]]:
        return self.receive(limit)

    def receive(self, limit: int = 64) -> list[tuple[bytes, bytes]]:
        if self.down:
            self._own.recv(65536)
            raise LinkDown("fake0", "the interface is down")
        found = list[tuple[bytes, bytes]]()
        try:
            while len(found) < limit:
                found.append((self._own.recv(65536), b"\x04" * 6))
        except BlockingIOError:
            pass
        return found

    def hear(self, sessions: Collection[int]) -> None:
        if self.no_room:
            raise OSError(12, "Cannot allocate memory")
        self.heard = frozenset(sessions)

    def receive_strangers(self, limit: int = 64) -> list[tuple[bytes, bytes]]:
        found, self.strangers = self.strangers[:limit], self.strangers[limit:]
        return found

    def receive_unhurried(self, limit: int = 64) -> list[tuple[bytes, bytes]]:
        found, self.unhurried = self.unhurried[:limit], self.unhurried[limit:]
        if self.flood is not None:
            found += [self.flood] * (limit - len(found))
        self.unhurried_read += len(found)
        return found

    def refresh(self) -> bool:
        return False

    def reopen(self) -> None:
        if self.down:
            raise LinkDown("fake0", "the interface is down")
        self.reopened += 1

    def statistics(self) -> LinkStatistics:
        return LinkStatistics(kernel_drops=3)

    def close(self) -> None:
        self._own.close()
        self.other.close()


def _idle_tree() -> SimpleNamespace:
    counter = SimpleNamespace(replica=1, counter=0)
    return SimpleNamespace(tree=ModTree(), tag=0, write_counter=counter, found={}, local_only=SimpleNamespace(known={}))


class FakeNode:
    """Returns the effects that were put into it."""

    def __init__(self) -> None:
        self.cluster = Cluster(name="me", session=1, nonce=bytes(8), room=1400, registry={}, rng=Random(0))
        self.outgoing_batches = SimpleNamespace(pacing=SimpleNamespace(near=NearPacer()))
        self.seen: list[object] = []
        self.effects: list[api.Effect] = []
        self.deadline: int | None = None
        self.on_request: list[api.Effect] = []
        self.conflicting: list[TreePath] = []
        self.fail_on: bytes | None = None
        self.refused: str | None = None
        self.peers: tuple[PeerInfo, ...] = ()
        self.timers = 0
        self.ping_urgency = Urgency.WITH_OTHERS
        self.hurried = False
        self.expected_bytes: int | None = None
        self.times: list[int] = []
        """When frames and timers were handed over."""
        self.walls: list[int] = []
        self.trees = defaultdict[str, SimpleNamespace](_idle_tree)
        self.ctx = SimpleNamespace(name="me", sharing=lambda shared: [])
        self.tree_infos: tuple[TreeInfo, ...] = ()
        self.in_sync = True
        self.lacks = ["t: web2 lacks 3 entries"]
        self.contains = True
        """Whether what it raises is one tree's fault."""
        self.broken_off: list[tuple[Exception, str | None]] = []

    def resumed(self, reason: str, now: int) -> None:
        self.seen.append(("resumed", reason))

    def tell_wall(self, wall: int, now: int) -> None:
        self.walls.append(wall)

    def start(self, now: int) -> None:
        self.seen.append("start")

    def receive_run(self, frames: Sequence[tuple[bytes, bytes | None]], at: int, now: int) -> int:
        if frames[at][0] == self.fail_on:
            raise RuntimeError("a bug")
        self.seen.append(frames[at][0])
        self.times.append(now)
        return at + 1

    def disk_reported(self, event: api.DiskEvent, now: int) -> None:
        self.seen.append(event)

    def break_off(self, error: Exception, now: int, tree: str | None = None) -> bool:
        self.broken_off.append((error, tree))
        return self.contains

    def send_quorum(self, messages: Iterable[SendToQuorum], now: int) -> None:
        self.seen += messages

    def submit(self, request: api.Request, now: int) -> None:
        self.seen.append(request)
        self.effects += self.answer(request)

    def answer(self, request: api.Request) -> list[api.Effect]:
        return []

    def handle_timer(self, now: int) -> None:
        self.times.append(now)
        self.timers += 1
        self.deadline = None

    def next_deadline(self, now: int) -> int | None:
        return self.deadline

    def take_effects(self) -> list[api.Effect]:
        effects, self.effects = self.effects, []
        return effects

    def hurries(self, now: int) -> bool:
        return self.hurried

    def needs_pings(self, now: int) -> bool:
        return not self.hurried

    def keep_alive(self, now: int) -> list[api.Effect]:
        return [api.Send(b"alive", None)]

    def status(self, now: int) -> Status:
        node = NodeInfo(0, "me", "0" * 16, "0")
        return Status(node, self.peers, self.tree_infos, self.in_sync, (), (), {"bad_forged": 1})

    def local_changes(self, tree: str) -> list[LocalChange]:
        return [LocalChange(TreePath(b"d/mine"), "added")] if tree == "www" else []

    def is_out(self, tree: str) -> bool:
        return False

    def restored(self, tree: str, paths: Iterable[TreePath]) -> None:
        """Nothing is put back."""

    def undoes(self, tree: str, path: TreePath) -> bool:
        return path in (b"d", b"d/mine")

    def conflicts(self, tree: str) -> list[TreePath]:
        return self.conflicting

    def disagreeing(self) -> list[str]:
        return []

    def in_conflict(self, tree: str) -> list[Conflict]:
        return []

    def lag(self, tree: str, scanned_until: int | None, now: int) -> dict[str, int]:
        return {}

    def waiting_paths(self, tree: str | None) -> list[str]:
        return []

    def lacking(self, tree: str | None = None) -> list[str]:
        return self.lacks

    def leave(self, now: int, text: str = "") -> None:
        self.effects.append(api.Send(b"bye", None))


async def until(true: Callable[[], object], seconds: float = 60) -> None:
    """Wait until it is so."""
    with trio.fail_after(seconds):
        while not true():  # noqa: ASYNC110
            await trio.sleep(0.001)
