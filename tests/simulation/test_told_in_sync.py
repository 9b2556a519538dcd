"""No node says "in sync", and no flush ends well, while another node lacks something or can't tell."""

from __future__ import annotations

import pytest

from l2sync.node.api import FlushRequest, Observed, TreePaused, TreeResumed
from tests.rig.world import MS, SECOND, Host, World

from .test_world import contents, started


def reasons(world: World, host: Host) -> tuple[str, ...]:
    """Why this host is not in sync, as it says."""
    assert host.node is not None
    return host.node.status(world.now).reasons


def test_a_flush_waits_for_a_host_that_was_paused_when_the_change_came() -> None:
    """Given a change that a paused host could not take, when the pause ends, then no flush ends before it has it."""
    for pause in (500 * MS, 2 * SECOND, 10 * SECOND):
        world = started(2)
        world.run(2 * SECOND)
        origin, other = world.hosts
        world.report(other, TreePaused("www", "the disk is full"))
        world.write(origin, b"new", b"content")
        world.run(pause)
        world.submit(origin, FlushRequest(1))
        world.run(SECOND)
        world.report(other, TreeResumed("www"))
        assert world.run(60 * SECOND, lambda origin=origin: 1 in origin.answers)
        assert origin.answers[1].ok and contents(other) == {b"new": b"content"}


def test_a_host_whose_tree_is_paused_is_not_called_in_sync_by_the_others() -> None:
    """Given equal trees, when the disk of one host is gone, then the other one's status says so."""
    world = started(2)
    origin, other = world.hosts
    world.report(other, TreePaused("www", "/srv/www is not mounted"))
    world.run(SECOND)
    assert reasons(world, origin) == ("www: paused on web1",)
    world.report(other, TreeResumed("www"))
    assert world.run(2 * SECOND, world.in_sync)


def test_a_host_that_still_scans_its_tree_is_not_called_in_sync_by_the_others() -> None:
    """Given equal indexes, when a host starts again, then nobody knows yet what was changed there meanwhile."""
    world = started(2)
    origin, other = world.hosts
    world.kill(other)
    world.run(5 * SECOND)
    other.disk.write(b"changed while no agent ran", b"x", world.now)
    scan, other.disk.scan = other.disk.scan, lambda paths: Observed("www", ())
    world.start(other)
    world.run(2 * SECOND)
    assert reasons(world, origin) == ("www: being scanned on web1",)
    other.disk.scan = scan
    world.report(other, other.disk.scan(None))
    assert world.run(10 * SECOND, lambda: world.in_sync() and world.same())


@pytest.mark.deep
def test_a_host_that_stays_paused_holds_up_no_change_between_the_others() -> None:
    """Given a host whose disk is gone for long, when file follows file on another, then each arrives at once."""
    world = started(3)
    origin, other, gone = world.hosts
    world.report(gone, TreePaused("www", "/srv/www is not mounted"))
    for number in range(80):
        name = b"%d" % number
        world.write(origin, name, b"x")
        assert world.run(SECOND, lambda name=name: name in contents(other)), number
    assert origin.node is not None and len(origin.node.outgoing_batches.batches) < 40
    assert gone.node is not None and not gone.node.incoming_batches.batches
    world.report(gone, TreeResumed("www"))
    assert world.run(30 * SECOND, lambda: world.in_sync() and world.same())
