"""Dots under changing replica ids: which writes are provisional, and what replaces them."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath, VersionVector
from l2sync.modtree.merge import supersedes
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
def test_only_provisional_writes_are_reissued(limit, monkeypatch):
    monkeypatch.setattr(write_counter, "MAX_PROVISIONAL", limit)
    old, both = entry(b"old", (OWN, 7)), entry(b"both", (OWN, 5), (OTHER, 4))
    shared = opened(old, both, counter=7)
    shared.write_counter.confirmers[1] = 0
    (first,) = write(shared, b"first")
    write(shared, b"new", b"both", b"forgotten")
    (provisional,) = write(shared, b"both", time=2)
    shared.tree.remove(TreePath(b"forgotten"))
    new, again = shared.reissue(1)
    assert (new.path, again.path, again.mtime_ns) == (b"new", b"both", 2), "in the order of their writes"
    assert first.dot < provisional.dot < new.dot < again.dot
    assert again.version.covers(both.version) and not again.version.covers(provisional.version)
    assert [shared.tree.get(one.path) for one in (old, first, again)] == [old, first, again]
    assert not shared.reissue(2)


def test_a_reply_confirms_the_writes_before_its_batch():
    shared = opened()
    shared.write_counter.confirmers[1] = 0
    write(shared, b"first")
    (confirmed,) = write(shared, b"confirmed")
    write(shared, b"later")
    shared.write_counter.confirm(confirmed.dot[1])
    assert [one.path for one in shared.reissue(1)] == [b"later"]


def test_without_a_confirmer_each_scan_has_its_own_id_and_is_final():
    shared = opened()
    scans = [write(shared, b"a", b"b", time=number + 1) for number in range(3)]
    assert [len({one.dot[0] for one in scan}) for scan in scans] == [1, 1, 1]
    assert len(scans[-1][0].version.dots) == 3
    assert shared.write_counter.last_final is None and not shared.reissue(1)


@pytest.mark.sampled
@pytest.mark.parametrize("known_dots", [1, 40, 255])
def test_a_busy_file_of_a_lone_node_replaces_all_that_was_sent_and_keeps_its_vector_short(known_dots):
    sent = entry(b"log", *((OTHER + number, 1000 + number) for number in range(known_dots)))
    shared = opened(sent)
    for partition in range(3):
        for number in range(300):
            (last,) = write(shared, b"log", time=1 + partition * 300 + number)
            assert supersedes(last, sent)
        assert len(last.version.dots) <= max(len(sent.version.dots), 16) + 1
        shared.write_counter.begin_batch()
        sent = last
