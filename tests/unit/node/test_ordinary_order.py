"""Which entries a node puts into the next batch that it sends."""

from __future__ import annotations

from random import Random

import msgspec
import pytest

from l2sync.modtree import Chunk, Kind, ModTree, Observation, TreePath, pack_chunks, to_entry
from l2sync.node.api import NodeSettings, TreeSetup
from l2sync.node.send.ordinary_order import choose
from l2sync.node.tree.shared_tree import SharedTree


@pytest.mark.system
def test_a_batch_of_moved_large_files_is_one_that_receivers_can_hold() -> None:
    """Given large files whose content receivers have, when they are offered, then some of them at a time."""
    shared = SharedTree(TreeSetup("www", "/www", 1, 0, ModTree()), NodeSettings(), Random(0).randbytes)
    for number in range(40):
        chunks = pack_chunks([Chunk(number.to_bytes(32, "big"), 1 << 17)] * 8192)
        seen = Observation(TreePath(b"%02d" % number), Kind.FILE, size=1 << 30, chunks=chunks)
        old = to_entry(msgspec.structs.replace(seen, path=TreePath(b"old%d" % number)), None, 1, 1, "web0")
        shared.delta_bases.note(old)
        shared.tree.put(to_entry(seen, None, 1, 1, "web0"))
        shared.unsent.named[seen.path] = True
    sizes = []
    while shared.unsent.named:
        entries, _ = choose(shared, 1000, 64 << 20)
        sizes.append(len(entries))
    assert sizes == [14, 14, 12]
