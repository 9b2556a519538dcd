"""What was done last by somebody who knew all there was of a file holds, however late older versions arrive.

Several nodes write and delete one path. Some deletions are held and then approved. What a node has sent may wait for
any time before another one commits it.
"""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any, cast

import pytest

from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import Commit, Committed, NodeSettings, TreeSetup
from l2sync.node.deletions.holds import Withheld
from l2sync.node.deletions.pending_deletions import PendingDeletions
from l2sync.node.receive.batch_commits import BatchCommits
from l2sync.node.receive.incoming_batch import IncomingBatch
from l2sync.node.receive.incoming_state import CommitState, ContentState
from l2sync.node.tree.shared_tree import InitialScan, SharedTree

PATH = TreePath(b"file")
GONE = Observation(path=PATH, kind=Kind.TOMBSTONE)


def file(mtime: int, size: int) -> Observation:
    return Observation(path=PATH, kind=Kind.FILE, mtime_ns=mtime, size=size)


class Node:
    """A node with one tree, whose disk does at once what it is told."""

    def __init__(self, number: int) -> None:
        self.shared = SharedTree(TreeSetup("t", "/t", number, 0, ModTree([])), NodeSettings(), Random(0).randbytes)
        self.shared.initial_scan = InitialScan.DONE
        self._disk = list[Commit]()
        self._batches: dict[tuple[int, int], IncomingBatch] = {}
        context = SimpleNamespace(
            trees={"t": self.shared},
            name=f"web{number}",
            now=0,
            cluster=SimpleNamespace(id=number, session=number, peers={}, cluster_state=SimpleNamespace(sessions={})),
            emit=lambda effect: self._disk.append(effect) if isinstance(effect, Commit) else None,
            notify=lambda *_, **__: None,
            name_of=str,
            sharing=lambda shared: (),
            day=lambda now: None,
        )
        nothing = SimpleNamespace(**dict.fromkeys(("prepare", "discard", "forget"), lambda *_: None))
        self._commits = BatchCommits(cast(Any, context), self._batches, cast(Any, nothing), cast(Any, nothing))
        self._pending_deletions = PendingDeletions(cast(Any, context), lambda *_: None)

    @property
    def entry(self) -> Entry | None:
        return self.shared.tree.get(PATH)

    @property
    def holds(self) -> bool:
        return PATH in self.shared.local_only.known

    @property
    def stands(self) -> bool:
        return self.entry is not None and not self.entry.deleted and not self.holds

    def write(self, seen: Observation) -> None:
        """A user writes or deletes the file, and the agent sends that."""
        self.shared.local_only.known.pop(PATH, None)
        self.shared.observe([seen], "a user", 0)

    def delete_with_many(self) -> None:
        """A user deletes the file, and the agent holds the deletion."""
        self.shared.local_only.keep([GONE])
        self.shared.holds.deletions = self.shared.holds.deletions or Withheld(0, 0, None)

    def approve(self) -> None:
        """A user has the held deletions sent."""
        self._pending_deletions.let_go(self.shared, 0, "approved", approved=True)
        self.shared.observe(self.shared.found, "a user", 0)
        self.shared.found.take(len(self.shared.found))
        self._work()

    def commit(self, entry: Entry) -> None:
        """A batch with this entry is committed. It was news when it arrived."""
        batch = IncomingBatch((99, 1), 9, self.shared, ContentState.IN_MEMORY, CommitState.RELEASED)
        batch.relevant = PackedEntries.of([entry])
        self._batches[batch.key] = batch
        self._commits.queue(batch, 0)
        self._work()

    def _work(self) -> None:
        while self._disk:
            done = self._disk.pop(0)
            applied = tuple(target.entry for target in done.targets)
            self._commits.committed(Committed("t", done.key, applied, (), {}), 0)


def knows_all(node: Node, nodes: list[Node]) -> bool:
    """Whether a node's entry includes those of all others, and nobody else has deleted the file in silence."""
    mine = node.entry
    others = [other for other in nodes if other is not node]
    return mine is not None and all(
        other.entry is None or (mine.version.covers(other.entry.version) and not other.holds) for other in others
    )


def broken(seed: int) -> bool:
    """Whether a file that was deleted for good comes back, or one that was written last is gone in the end."""
    rng = Random(seed)
    nodes = [Node(number) for number in range(1, rng.choice((3, 4)))]
    sent, gone, written = list[Entry](), False, False

    def send(node: Node) -> None:
        if node.entry is not None and node.entry.version.dots:
            sent.append(node.entry)

    for time in range(rng.randrange(5, 18)):
        node, what = rng.choice(nodes), rng.choice(("write", "delete", "hold", "hold", "approve", *["commit"] * 5))
        if what == "write":
            node.write(
                Observation(path=PATH, kind=Kind.FILE, mtime_ns=rng.choice((time, rng.randrange(20))), size=time)
            )
            gone, written = False, knows_all(node, nodes)
        elif what in ("delete", "hold") and node.stands:
            gone, written = gone or knows_all(node, nodes), False
            node.write(GONE) if what == "delete" else node.delete_with_many()
        elif what == "approve":
            node.approve()
        elif what == "commit" and sent:
            node.commit(rng.choice(sent))
        send(node)
    for node in rng.sample(nodes, len(nodes)):
        node.approve()
    while len({node.entry for node in nodes}) > 1:
        for node in nodes:
            for other in nodes:
                if other.entry is not None and other.entry.version.dots:
                    node.commit(other.entry)
    return gone if nodes[0].stands else written


def test_a_version_that_was_replaced_meanwhile_ends_no_held_deletion() -> None:
    node = Node(1)
    node.write(file(1, 1))
    before = node.entry
    assert before is not None
    node.write(file(2, 2))
    node.delete_with_many()
    node.commit(before)
    assert node.holds


def test_a_file_that_a_user_made_again_outlives_the_deletion_before_it() -> None:
    node, other = Node(1), Node(2)
    node.write(file(1, 1))
    node.delete_with_many()
    other.write(file(2, 2))
    assert other.entry is not None
    node.commit(other.entry)
    assert node.stands, "the change takes the place of the held deletion"
    node.write(file(3, 3))
    node.approve()
    assert node.stands


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 3000, 1000))
def test_what_was_done_last_holds(first: int) -> None:
    assert [seed for seed in range(first, first + 1000) if broken(seed)] == []
