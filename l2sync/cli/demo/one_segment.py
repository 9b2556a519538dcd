"""Agents on one segment: edits everywhere, a crash, and a return."""

from __future__ import annotations

import os
import time
from pathlib import Path

from l2sync.agent.host.key_file import write_key
from l2sync.cli.base.exit_codes import Failure
from l2sync.schema.wording import amount

from .lab import Lab
from .nodes import build_nodes
from .play import FIRST_S, LATER_S, Play


class OneSegment(Play):
    """Agents on one segment, of which one crashes."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        key = folder / "cluster.key"
        write_key(key)
        super().__init__(folder, build_nodes(lab.hosts, folder, key))
        self.lab = lab

    def play(self, size: int) -> None:
        """Run all steps. Raises Failure if one has another result than expected."""
        self.act(f"{len(self.nodes)} agents on one segment; node1 has the tree, the others have nothing")
        before = self.lab.traffic()
        with self.timed("all nodes have the tree"):
            for node in self.nodes:
                node.start()
            self.settle(FIRST_S, least=self.count(self.nodes[0].tree))
        sent = sum(t.sent for t in self.lab.traffic()) - sum(t.sent for t in before)
        self.say(f"{amount(sent)} on the wire for {amount(size)} of content on {len(self.nodes) - 1} receivers")
        self.edit_everywhere()
        self._crash_and_return()
        self.prove()

    def _crash_and_return(self) -> None:
        victim, other = self.nodes[-1], self.nodes[0]
        self.act(f"{victim.name} is killed while it receives 32 MiB; then both sides edit the same file")
        shared = "edited-on-both-sides"
        (other.tree / shared).write_text("before\n")
        other.flush(LATER_S)
        (other.tree / "big").write_bytes(os.urandom(32 << 20))
        time.sleep(0.15)
        victim.kill()
        (victim.tree / shared).write_text(f"by {victim.name}, while it was down\n")
        (victim.tree / "made-while-down").write_text("made without an agent\n")
        with self.timed("the other nodes are in sync"):
            (other.tree / shared).write_text(f"by {other.name}, while {victim.name} was down\n")
            self.settle(LATER_S)
            other.flush(LATER_S)
        self.act(f"{victim.name} returns")
        with self.timed("all nodes are in sync again"):
            victim.start()
            self.settle(LATER_S)
        copies = sorted(path.name for path in other.tree.glob(f".l2sync/conflicts/*/{shared}.conflict-*"))
        if not copies:
            raise Failure(f"both sides edited {shared}, but there is no conflict copy")
        self.say(f"both versions are kept on every node: {shared}, and in .l2sync/conflicts {', '.join(copies)}")
