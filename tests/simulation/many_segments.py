"""A large cluster on many segments: it starts, spreads a file, and rests. Each step's traffic is counted.

`python -m tests.simulation.many_segments` prints figures for docs/performance.md.
"""

from __future__ import annotations

import argparse
import gc
import heapq
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from random import Random
from unittest.mock import patch

from l2sync.frames import NOID, Header, Kind, Message
from l2sync.frames.header import parse_header
from l2sync.node.api import Send, SendRun
from tests.rig.joined_segments import JoinedSegments, WideRules
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

FILE_SIZE = 100_000
_TURN = 10 * MS
"""An agent reads all frames that wait before it looks at its timers. Here it does so once in this time."""
_GLANCE = 100 * MS
_PATIENCE = 60 * SECOND
_PARSED_ONCE: object = classmethod(lru_cache(maxsize=8192)(vars(Message)["parse"].__func__))
"""All nodes get the same bodies, and messages are frozen. So they can share what one of them has parsed."""


@dataclass
class Traffic:
    """What a step took, for all nodes together. Bytes are without Ethernet's own. ``lasted``: ns."""

    step: str
    lasted: int = 0
    sent: Counter[str] = field(default_factory=Counter)
    """Frames, by kind."""
    bytes_sent: int = 0
    received: int = 0
    bytes_received: int = 0
    busiest_link: int = 0
    """The most bytes that one segment sent to one other."""


class ManySegments(World):
    """Hosts in turn on segments, with links of 20 ms and 50 Mbit/s. They have been a cluster before."""

    def __init__(self, nodes: int, segments: int, met: bool = False) -> None:
        """``met``: the nodes don't join, but are put into each other's tables."""
        super().__init__(0)
        self.met = met
        places = [number % segments for number in range(nodes)]
        self.segment = self.network = JoinedSegments(Random(1), Rules(), WideRules(20 * MS, rate=50_000_000), places)
        self.traffic = Traffic("")
        self.observer = self._count
        for _ in range(nodes):
            self.add()
        alone = World(1, seed=1)
        alone.start()
        alone.run(5 * SECOND)
        for host in self.hosts:
            host.disk.index = dict(alone.hosts[0].disk.index)
            host.registry = {other.name: other.number for other in self.hosts}
        self.network.deliver(self.now)

    def _introduce(self) -> None:
        """Leave each node as joining and the probes for the frame size would. Their cost grows as nodes³."""
        clusters = [host.node.cluster for host in self.hosts if host.node is not None]
        places = len(self.network.segments)
        for host, cluster in zip(self.hosts, clusters, strict=True):
            cluster.membership._begin_register(self.now)  # noqa: SLF001
            cluster.take_frames()
            bridge = self.network.segments[host.number % places].mac(0)
            for other, theirs in zip(self.hosts, clusters, strict=True):
                if other is not host:
                    far = other.number % places != host.number % places
                    header = Header(Kind.REGISTER, b"", 1, other.number, NOID, theirs.session, 0, 0, crossed=far)
                    address = bridge if far else self.network.mac(other.port)
                    peer = cluster.membership.peer_table._add(header, other.name, bytes(8), self.now, address)  # noqa: SLF001
                    cluster.liveness.online(peer, 0, self.now)
                    cluster.path_mtu._paths[peer.session].confirmed = self.network.rules.mtu  # noqa: SLF001

    def _count(self, host: Host, effect: object) -> None:
        if isinstance(effect, Send | SendRun):
            for frame in (effect.frame,) if isinstance(effect, Send) else effect.frames:
                self.traffic.sent[Kind(parse_header(frame).kind).name.lower()] += 1
                self.traffic.bytes_sent += len(frame)

    def turn(self) -> None:
        """Let each agent run once. `World.run` asks all nodes after each frame, which is too slow for so many."""
        self.now += _TURN
        waiting: dict[int, list[tuple[bytes, bytes]]] = {host.port: [] for host in self.hosts}
        for _, port, payload, source in self.network.deliver(self.now):
            waiting[port].append((payload, source))
            self.traffic.received += 1
            self.traffic.bytes_received += len(payload)
        while self._queue and self._queue[0][0] <= self.now:
            heapq.heappop(self._queue)[2]()
        for host in self.hosts:
            if host.node is None:
                continue
            frames, at = [one for one in waiting[host.port] if host.reads(one[0], self.now)], 0
            while at < len(frames):
                at = host.node.receive_run(frames, at, self.now)
            self.carry_out(host)
            host.notes.clear()
            if (due := host.node.next_deadline(self.now)) is not None and due <= self.now:
                host.node.handle_timer(self.now)
                self.carry_out(host)

    def measure(self, step: str, done: Callable[[], bool]) -> Traffic:
        """Let time pass until a step is done. Raises TimeoutError."""
        self.traffic = traffic = Traffic(step)
        self.network.bytes_between.clear()
        while not done():
            if traffic.lasted >= _PATIENCE:
                raise TimeoutError(traffic)
            with patch.object(Message, "parse", _PARSED_ONCE):
                for _ in range(_GLANCE // _TURN):
                    self.turn()
            traffic.lasted += _GLANCE
        traffic.busiest_link = max(self.network.bytes_between.values(), default=0)
        return traffic

    def steps(self) -> Iterator[Traffic]:
        """Go through all steps."""
        self.start()
        if self.met:
            self._introduce()
        yield self.measure("first pings" if self.met else "all start at once", self.in_sync)
        if not self.met:
            yield self.measure("they probe the frame size", lambda: self.traffic.lasted >= 2 * SECOND)
        self.write(self.hosts[0], b"file", Random(1).randbytes(FILE_SIZE))
        yield self.measure("a file of 100 kB", lambda: self.same() and self.in_sync())
        yield self.measure("nothing happens", lambda: self.traffic.lasted >= 1100 * MS)


def main() -> None:
    """Print a row for each step."""
    parser = argparse.ArgumentParser(description="Frames and bytes for each node of a large simulated cluster.")
    parser.add_argument("--nodes", type=int, default=200, metavar="N", help="nodes (200)")
    parser.add_argument("--segments", type=int, default=10, metavar="N", help="segments (10)")
    parser.add_argument("--met", action="store_true", help="leave joining out, which costs most")
    arguments = parser.parse_args()
    gc.disable()  # it would search a million peers again and again
    nodes = arguments.nodes
    print("| step | s | frames sent | bytes sent | frames received | bytes received | busiest link | sent most |")
    print("| --- " * 8 + "|")
    for one in ManySegments(nodes, arguments.segments, arguments.met).steps():
        sums = " | ".join(f"{total / nodes:,.0f}" for total in (one.bytes_sent, one.received, one.bytes_received))
        kinds = ", ".join(f"{count / nodes:.1f} {kind}" for kind, count in one.sent.most_common(4))
        head = f"| {one.step} | {one.lasted / SECOND:.1f} | {one.sent.total() / nodes:.1f}"
        print(f"{head} | {sums} | {one.busiest_link:,} | {kinds} |", flush=True)
    print(f"{time.process_time():.0f} s of processor time")


if __name__ == "__main__":
    main()
