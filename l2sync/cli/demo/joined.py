"""Agents on several segments, joined by their gates: one tree everywhere, also when a bridge fails."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

from l2sync.agent.host.key_file import write_key
from l2sync.cli.base.exit_codes import Failure
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError
from l2sync.schema.overlay import SegmentsInfo, SegmentsQuery
from l2sync.schema.quorum import QuorumStartQuery
from l2sync.schema.shown_segments import shown_segments
from l2sync.schema.wording import amount, count

from .joined_lab import JoinedLab
from .nodes import POLL_S, DemoNode, build_nodes
from .play import FIRST_S, LATER_S, Play

DELAY_S = 0.02
RATE = 50.0
"""Of each link between two segments, in each direction (Mbit/s)."""


class JoinedSegments(Play):
    """Segments whose hosts hear each other only through the bridges."""

    def __init__(self, lab: JoinedLab, folder: Path) -> None:
        key = folder / "cluster.key"
        write_key(key)
        names = [f"rack{number}" for number, segment in enumerate(lab.segments, 1) for _ in segment.hosts]
        super().__init__(folder, build_nodes(lab.hosts, folder, key, names))
        self.lab = lab

    def play(self, size: int) -> None:
        """Run all steps. Raises Failure if one has another result than expected."""
        links = f"links of {DELAY_S * 1000:.0f} ms and {RATE:.0f} Mbit/s"
        self.act(f"{len(self.nodes)} agents on {count(len(self.lab.segments), 'segment')}, with {links} between them")
        with self.timed("the segments are joined"):
            self._join()
        self.act("node1 has had the tree all the time, the others had nothing")
        with self.timed("all nodes have the tree"):
            self.settle(FIRST_S, least=self.count(self.nodes[0].tree))
        for link in self.lab.links:
            one, other = (f"rack{end + 1}" for end in link.ends)
            sent = sum(map(link.sent_from, link.ends))
            self.say(f"{amount(sent)} between {one} and {other}, for {amount(size)} of content")
        self.edit_everywhere()
        self._lose_a_bridge()
        self.prove()

    def _join(self) -> None:
        for node in self.nodes:
            node.start()
        _wait(lambda: all(node.status() is not None for node in self.nodes), "not all agents answer")
        with Client(self.nodes[0].socket) as client:
            client.request(QuorumStartQuery())
        for node in self.nodes:
            node.start_gate()
        _wait(lambda: all(map(_is_joined, self.nodes)), "the segments are not joined", self.nodes[0])

    def _lose_a_bridge(self) -> None:
        """The bridge of the last segment loses its power while a file comes in."""
        far = [node for node in self.nodes if node.segment == self.nodes[-1].segment]
        victim = next(node for node in far if node.name == _bridge(far[0]))
        self.act(f"{victim.name}, the bridge of {victim.segment}, loses its power while 16 MiB come in")
        (self.nodes[0].tree / "big").write_bytes(os.urandom(16 << 20))
        time.sleep(1)
        victim.kill()
        rest = [node for node in far if node is not victim]
        with self.timed("another host is the bridge"):
            _wait(lambda: _bridge(rest[0]) in {node.name for node in rest}, f"{victim.segment} has no bridge", rest[0])
        self.say(f"{_bridge(rest[0])} has taken over")
        with self.timed("the other nodes are in sync"):
            self.settle(LATER_S)
        self.act(f"{victim.name} returns")
        with self.timed("all nodes are in sync again"):
            victim.start()
            _wait(lambda: victim.status() is not None, f"{victim.name} does not answer")
            victim.start_gate()
            self.settle(LATER_S)


def _segments(node: DemoNode) -> SegmentsInfo | None:
    """What a node knows of the segments; None: nothing yet."""
    try:
        with Client(node.socket) as client:
            return client.ask(SegmentsQuery(), SegmentsInfo)
    except AgentError:
        return None


def _is_joined(node: DemoNode) -> bool:
    told = _segments(node)
    return told is not None and shown_segments(told).joined


def _bridge(node: DemoNode) -> str:
    """The bridge of the node's own segment. Empty: there is none."""
    told = _segments(node)
    return told.segments[0].bridge if told is not None and told.segments else ""


def _wait(until: Callable[[], bool], complaint: str, node: DemoNode | None = None) -> None:
    """Wait for a condition. Raises Failure with what the node says."""
    deadline = time.monotonic() + LATER_S
    while not until():
        if time.monotonic() > deadline:
            told = node and _segments(node)
            why = [f"  {line}" for line in shown_segments(told).problems] if told else []
            raise Failure([f"{complaint} after {LATER_S:.0f} s", *why])
        time.sleep(POLL_S)
