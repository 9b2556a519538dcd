"""A node that has lost its state gives what others want back, and nothing that somebody has deleted."""

from __future__ import annotations

import pytest

from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath, to_entry
from l2sync.node.deletions.deletion_guard import unversioned
from l2sync.node.joining.stale_rejoin import StaleRejoin

PATH = TreePath(b"f")
HERE, THERE = 1 << 40, 2 << 40
NOTHING = Observation(path=PATH, kind=Kind.TOMBSTONE)


def file(replica: int) -> Entry:
    return to_entry(Observation(path=PATH, kind=Kind.FILE, mtime_ns=5), None, replica, 1, "web")


MISSED = unversioned(NOTHING, file(THERE))
DELETED = to_entry(NOTHING, file(THERE), THERE, 2, "web")


def offered(*told: Entry) -> list[TreePath]:
    """What is offered of a file after peers have told of these entries for its path."""
    tree, probation = ModTree([file(HERE)]), StaleRejoin("this node has lost its state", lost=True)
    for theirs in told:
        probation.hear(tree.get(PATH), theirs, HERE)
        probation.beats(tree.get(PATH), theirs)
    return probation.sift(tree, [PATH], set(), HERE)


def test_what_others_have_lost_and_want_back_is_offered() -> None:
    assert offered() == []
    assert offered(MISSED) == [PATH]


@pytest.mark.parametrize("told", [(DELETED, MISSED), (MISSED, DELETED)])
def test_what_one_has_deleted_is_not_offered_though_another_wants_it_back(told: tuple[Entry, ...]) -> None:
    assert offered(*told) == []


def test_what_stays_after_a_user_has_set_the_extras_aside_is_sent_again() -> None:
    """A directory that others had deleted stays if something is in it. All nodes kept it from each other for ever."""
    rejoin = StaleRejoin("this node has lost its state", lost=True)
    assert rejoin.beats(file(HERE), DELETED)
    assert rejoin.free([PATH]) == []
    rejoin.settle()
    assert rejoin.free([PATH]) == [PATH]


def test_a_user_is_asked_about_what_peers_know_from_this_node_alone_until_another_has_it() -> None:
    tree, rejoin = ModTree([file(HERE)]), StaleRejoin("this node has lost its state", lost=True)
    rejoin.hear(file(HERE), file(HERE), HERE)
    assert rejoin.sift(tree, [PATH], set(), HERE) == [] and rejoin.reason is not None
    rejoin.hear(file(HERE), file(THERE), HERE)
    assert rejoin.reason is None


def test_a_member_cannot_fill_the_memory_with_paths_that_are_not_here() -> None:
    rejoin = StaleRejoin("this node has lost its state", lost=True)
    rejoin.hear(None, file(HERE), HERE)
    assert not rejoin.own_only
