"""What a node remembers of the paths that its peers could not put in place."""

from __future__ import annotations

from random import Random

from l2sync.frames import Done, Stage
from l2sync.modtree import Entry, Kind, ModTree, TreePath
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import NodeSettings, TreeSetup
from l2sync.node.send.outgoing_batch import OutgoingBatch
from l2sync.node.send.refused_paths import RefusedPaths
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.transfer import BatchSender, chunk_table

TREE = SharedTree(TreeSetup("www", "/www", 1, 0, ModTree()), NodeSettings(), Random(0).randbytes)


def batch(*paths: bytes) -> OutgoingBatch:
    table = chunk_table([])
    entries = PackedEntries.of(Entry(path=TreePath(path), kind=Kind.FILE) for path in paths)
    return OutgoingBatch((7, 1), TREE, entries, table, BatchSender(1, table, 1000), {}, 0)


def test_a_refused_path_is_known_until_the_peer_has_it_or_is_offline() -> None:
    refused = RefusedPaths()
    refused.note(1, batch(b"a", b"b"), Done(1, Stage.COMMITTED, ((b"a", "no space"),)))
    assert refused.of(TREE, 1) == {b"a": "no space"} and refused.has(TREE, TreePath(b"a"))
    assert refused.of(TREE, 2) == {} and not refused.has(TREE, TreePath(b"b"))
    refused.note(1, batch(b"a"), Done(1, Stage.COMMITTED))
    assert refused.of(TREE, 1) == {}
    refused.note(1, batch(b"a"), Done(1, Stage.STAGED, ((b"a", "no space"),)))
    refused.forget(1)
    assert not refused.has(TREE, TreePath(b"a"))


def test_a_peer_cannot_fill_the_memory_with_paths() -> None:
    """Given a peer that refuses more than any honest one, then only some is kept, and nothing that it was not sent."""
    refused = RefusedPaths()
    paths = [b"%d" % number for number in range(1500)]
    refused.note(1, batch(*paths), Done(1, Stage.STAGED, tuple((path, "no") for path in (b"never sent", *paths))))
    assert len(refused.of(TREE, 1)) == 1000 and not refused.has(TREE, TreePath(b"never sent"))
