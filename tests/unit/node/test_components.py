"""The components of a node: each message has one receiver, and each component hears of everything in order."""

from __future__ import annotations

import pytest

from l2sync.cluster import Joined
from l2sync.frames import FRAME_KINDS, Kind, Owner, Query, Want
from l2sync.modtree import Kind as EntryKind
from l2sync.modtree import Observation, TreePath
from l2sync.node import api
from l2sync.node.base.component import Component, Sender
from l2sync.node.dispatch import receivers
from l2sync.node.node import Node
from l2sync.node.tree.shared_tree import InitialScan
from tests.rig.world import SECOND, World

OPENED = {Kind.DATA, Kind.PART}
"""Frames that the node itself opens, since it passes on what is in them."""
OF_GUESTS = {Kind.SURVEYED}
"""Answers that only a host gets which has not joined."""


@pytest.fixture
def node() -> Node:
    """The only member of a cluster, with one tree."""
    world = World(1, seed=1)
    world.start()
    assert world.run(10 * SECOND, world.in_sync)
    assert world.hosts[0].node is not None
    return world.hosts[0].node


def test_each_message_that_a_node_hears_has_one_receiver(node: Node) -> None:
    heard = {kind for kind, row in FRAME_KINDS.items() if row.owner is Owner.NODE} - OPENED - OF_GUESTS
    assert receivers(node.components.in_order).keys() == heard


def test_two_receivers_of_one_kind_are_an_error() -> None:
    class Wants(Component):
        messages = (Want,)

    with pytest.raises(ValueError, match="Want has two receivers"):
        receivers([Wants(), Wants()])


def test_components_hear_of_an_event_in_their_order(node: Node) -> None:
    heard = list[str]()

    class Hears(Component):
        def __init__(self, name: str) -> None:
            self.name = name

        def cluster_reported(self, event: object, now: int) -> None:
            heard.append(self.name)

        def settle(self, now: int) -> None:
            heard.append(f"{self.name} settles")

    node.components.arrange(Hears("one"), Hears("other"))
    node.cluster.cluster_state.events = [Joined(1)]
    node.resumed("a test", 0)
    assert heard == ["one", "other"] * 2 + ["one settles", "other settles"]


def test_peers_may_ask_about_a_tree_that_has_failed_while_its_disk_had_questions(node: Node) -> None:
    (shared,) = node.trees.values()
    for number in range(2 * 16):
        if number == 16:
            assert node.break_off(ValueError("a bug"), 20 * SECOND, "www")
            node.disk_reported(api.TakenUp("www"), 30 * SECOND)
        receivers(node.components.in_order)[Kind.QUERY].receive(Sender(2, 2), Query(number, shared.tag, b"a"), 0)
    assert not node.counters["queries_refused"]


def test_the_changes_of_a_tree_are_still_logged_after_it_has_failed(node: Node) -> None:
    logged = list[bytes]()
    node.trees["www"].on_change = lambda pairs, here: logged.extend(entry.path for entry, _ in pairs)
    assert node.break_off(ValueError("a bug"), 20 * SECOND, "www")
    node.disk_reported(api.TakenUp("www", counter=1), 30 * SECOND)
    seen = Observation(path=TreePath(b"new"), kind=EntryKind.FILE)
    node.disk_reported(api.Observed("www", (seen,), whole=True), 31 * SECOND)
    assert logged == [b"new"]


def test_only_what_a_first_scan_finds_is_no_change() -> None:
    world = World(1, seed=1)
    world.start()
    node = world.hosts[0].node
    assert node is not None and node.trees["www"].first

    def silent(second: int, *modes: int) -> list[bool]:
        node.trees["www"].initial_scan = InitialScan.SCANNING  # it takes long
        seen = [Observation(path=TreePath(b"%d" % at), kind=EntryKind.FILE, mode=mode) for at, mode in enumerate(modes)]
        node.disk_reported(api.Observed("www", tuple(seen), more=True), second * SECOND)
        node.handle_timer((second + 9) * SECOND)
        return [effect.silent for effect in node.take_effects() if isinstance(effect, api.Persist)]

    assert silent(1, 0o644, 0o644) == [True]
    assert silent(11, 0o644, 0o644, 0o644) == [True]
    assert silent(21, 0o644, 0o600) == [False]


def test_an_error_while_a_tree_is_stopped_ends_the_session(node: Node) -> None:
    """Given a component that can't forget a tree, when the caller hands in that error, too, then that is the end."""

    class Forgets(Component):
        def forget(self, shared: object, now: int) -> None:
            raise ValueError("another bug")

    node.components.arrange(Forgets())
    with pytest.raises(ValueError, match="another bug") as another:
        node.break_off(ValueError("a bug"), 20 * SECOND, "www")
    assert not node.break_off(another.value, 20 * SECOND)
