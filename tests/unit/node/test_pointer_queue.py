"""Which entries the queue of pointers takes away from the ordinary changes."""

from __future__ import annotations

import pytest

from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath, to_entry
from l2sync.modtree.order import paths_in_order
from l2sync.node.order.pointer_queue import PointerQueue
from l2sync.node.tree.unsent_changes import UnsentChanges
from tests.unit.modtree.make import file, nothing, written


def entry_of(kind: Kind) -> Entry:
    return to_entry(Observation(TreePath(b"current"), kind), None, 1, 1, "web1")


def test_an_ordinary_change_is_not_intercepted() -> None:
    queue = PointerQueue()
    assert not queue.intercept(entry_of(Kind.FILE), own=True)
    assert not queue.pending


def test_a_peer_s_link_at_a_queued_path_waits_for_the_next_group() -> None:
    queue, link = PointerQueue(), entry_of(Kind.LINK)
    assert queue.intercept(link, own=False)
    assert queue.waiting == {link.path: False}


def test_an_intercepted_pointer_keeps_its_place_in_the_current_group() -> None:
    link = entry_of(Kind.LINK)
    queue = PointerQueue(group={link.path: True})
    assert queue.intercept(link, own=False)
    assert (queue.group, queue.waiting) == ({link.path: True}, {})


@pytest.mark.parametrize("own", [False, True])
def test_a_peer_s_pointer_cancels_only_a_relay_of_an_ordinary_entry(own) -> None:
    path = TreePath(b"current")
    unsent = UnsentChanges(walk=None, named={path: own})
    unsent.cancel_relay(path)
    assert (path in unsent.named) == own


@pytest.mark.parametrize("peer_has_the_deletion", [False, True])
def test_a_relayed_file_in_place_of_a_directory_precedes_an_older_link_to_it(peer_has_the_deletion) -> None:
    deletion = written(nothing(b"d/f"), count=2, over=written(file(b"d/f")))
    link = written(Observation(TreePath(b"current"), Kind.LINK, target=b"d"), count=4)
    rewritten, tree = written(file(b"d", b"again"), count=5), ModTree()
    for entry in (deletion, link, rewritten):
        tree.put(entry)
    expected = [deletion.path, rewritten.path, link.path][peer_has_the_deletion:]
    assert paths_in_order(tree, dict.fromkeys(reversed(expected), False)) == expected


def test_committed_files_are_relayed_and_deletions_are_not():
    queue = PointerQueue()
    queue.relay([written(file(b"f")), written(nothing(b"gone"), count=2, over=written(file(b"gone")))])
    assert queue.maybe_missed == {b"f"} and not queue.pending


def test_a_pointer_that_a_relayed_entry_has_replaced_leaves_with_the_next_group():
    link = entry_of(Kind.LINK)
    queue = PointerQueue(group={link.path: True, TreePath(b"other"): True}, blockers={TreePath(b"f")})
    queue.relay([link])
    assert (queue.group, queue.blockers, queue.waiting) == ({}, set(), {link.path: True, b"other": True})
