"""Questions about a tree by who joins nothing: what they cost who is asked has bounds, whoever asks."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from l2sync.frames import NOID, Kind, Survey, tree_tag
from l2sync.modtree import ModTree, TreePath, walk_after
from l2sync.node.queries import survey
from tests.rig.world import MS, SECOND, World
from tests.simulation.test_preview import visitor, visits
from tests.simulation.test_world import settled

MANY = 1500


@pytest.fixture
def walked(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many paths each walk through the tree has come to."""
    counts: list[int] = []

    def counted(tree: ModTree, last: TreePath) -> Iterator[TreePath]:
        at = len(counts)
        counts.append(0)
        for path in walk_after(tree, last):
            counts[at] += 1
            yield path

    monkeypatch.setattr(survey, "walk_after", counted)
    return counts


@pytest.fixture
def world() -> World:
    """One host with a directory of many files."""
    made = World(1)
    for number in range(MANY):
        made.hosts[0].disk.write(b"d/f%04d" % number, b"%d" % number, 5 * SECOND)
    made.start()
    settled(made)
    return made


def test_a_tree_is_walked_through_once_for_who_asks_for_all_of_it(world: World, walked: list[int]) -> None:
    guest = visits(world, visitor(world))
    assert guest.done and len(guest.entries) == MANY + 2
    assert walked == [MANY + 1]


def test_who_asks_for_what_comes_last_has_nobody_walk_there(world: World, walked: list[int]) -> None:
    """Given a member that says of billions of entries that it knows them, or begins anew elsewhere each time."""
    guest = visitor(world)
    port = world.plug_in(lambda frame, source: guest.receive(frame, world.now, source))
    guest.handle_timer(world.now)
    for frame, address in guest.out:
        world.segment.transmit(port, frame, address, world.now)
    world.run(10 * MS)
    (asked,) = guest.answerers.values()
    began = world.now
    for number in range(200):
        skip, after = ((1 << 32) - 1, b"") if number % 2 else (0, b"d/f%04d" % (MANY - 3 * number))
        question = Survey("new", guest.nonce, asked.nonce, number, tree_tag("www"), 1400, after, skip)
        frame = guest.keyring.seal(Kind.SURVEY, NOID, asked.id, guest.session, 100 + number, question.pack())
        world.segment.transmit(port, frame, asked.address, world.now)
        world.run(MS // 10)
    assert 1 <= len(walked) <= 2 + (world.now - began) // (survey.REST * MANY)
    assert max(walked) <= 2 * survey.ENTRIES
