"""Dots under changing replica ids: which writes are provisional, and what replaces them."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath, VersionVector
from l2sync.modtree.replicas import lineage, successor
from l2sync.node.api import NodeSettings, TreeSetup
from l2sync.node.tree import write_counter
from l2sync.node.tree.shared_tree import SharedTree

OWN, OTHER = 1 << 40, 2 << 40


def entry(path, *dots):
    return Entry(path=TreePath(path), kind=Kind.FILE, version=VersionVector(dots), dot=dots[-1], author="other")


def opened(*known, counter=0, seed=0):
    return SharedTree(TreeSetup("tree", "/tree", OWN, counter, ModTree(known)), NodeSettings(), Random(seed).randbytes)


def write(shared, *paths, time=1):
    return shared.observe([Observation(path=TreePath(path), kind=Kind.FILE, mtime_ns=time) for path in paths], "me", 0)


def test_two_starts_from_one_index_make_concurrent_versions():
    old = entry(b"f", (OWN, 7))
    (one,), (other,) = (write(opened(old, counter=7, seed=seed), b"f") for seed in (1, 2))
    assert one.version.covers(old.version) and other.version.covers(old.version)
    assert not one.version.covers(other.version) and not other.version.covers(one.version)


def test_the_ids_of_a_lineage_grow_and_wrap_around_within_it():
    assert successor(OWN, bytes(3)) == OWN + 1
    last = OWN | (1 << 36) - 1
    assert successor(last, b"\xff" * 3) < last and lineage(successor(last, b"\xff" * 3)) == lineage(OWN)


@pytest.mark.parametrize("limit", [1, 100], ids=["too many to name", "named"])
@pytest.mark.parametrize("witnessed", [False, True])
def test_only_provisional_writes_are_reissued(limit, witnessed, monkeypatch):
    monkeypatch.setattr(write_counter, "MAX_PROVISIONAL", limit)
    old, both = entry(b"old", (OWN, 7)), entry(b"both", (OWN, 5), (OTHER, 4))
    shared = opened(old, both, counter=7)
    (first,) = write(shared, b"first")
    if witnessed:
        shared.write_counter.witnesses[1] = 0
    write(shared, b"new", b"both", b"forgotten")
    (provisional,) = write(shared, b"both", time=2)
    shared.tree.remove(TreePath(b"forgotten"))
    new, again = shared.reissue(1)
    assert (new.path, again.path, again.mtime_ns) == (b"new", b"both", 2), "in the order of their writes"
    assert first.dot < provisional.dot < new.dot < again.dot
    assert again.version.covers(both.version) and again.version.covers(provisional.version) != witnessed
    assert [shared.tree.get(one.path) for one in (old, first, again)] == [old, first, again]
    assert not shared.reissue(2)


def test_a_reply_confirms_the_writes_before_its_batch():
    shared = opened()
    write(shared, b"first")
    (confirmed,) = write(shared, b"confirmed")
    write(shared, b"later")
    shared.write_counter.confirm(confirmed.dot[1])
    assert [one.path for one in shared.reissue(1)] == [b"later"]


def test_a_large_scan_of_a_node_that_is_alone_is_never_reissued():
    shared = opened()
    for portion in range(3):
        write(shared, *(b"%d-%d" % (portion, number) for number in range(1000)))
    assert not shared.reissue(1)
