"""Which entries the queue of pointers takes away from the ordinary changes."""

from __future__ import annotations

from l2sync.modtree import Entry, Kind, Observation, TreePath, to_entry
from l2sync.node.tree.pointer_queue import PointerQueue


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
