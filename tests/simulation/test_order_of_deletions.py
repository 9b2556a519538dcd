"""A deletion does not overtake a link that receivers have deferred, and that is sent again."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.modtree import tree_path
from l2sync.node.order.catch_up_responder import CatchUpResponder
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, World

from .test_order import current, deploy, serves_whole_releases, write_release
from .test_world import settled, started

pytestmark = pytest.mark.slow

OLD = tree_path(b"releases/1")


def with_deferred_link() -> World:
    """Three hosts. The first has switched the link. Both others have deferred it, and are about to catch up."""
    world = started(3, 1, Rules(delay=10 * MS))
    origin, *others = world.hosts
    deploy(world, origin, 1)
    write_release(world, origin, b"releases/2")
    world.write(origin, b"a/b/c/d/e/f/g/h/log", b"")
    settled(world)
    for host in others:
        host.node.ctx.trees["www"].caught_up.missed(world.now)
    world.symlink(origin, b"current", b"releases/2")
    pointers = origin.node.ctx.trees["www"].unsent.pointers
    assert world.run(SECOND, lambda: bool(pointers.in_flight))
    # This makes the comparison long, and the link's second batch wait.
    origin.node.outgoing_batches.pacing.limit(100_000)
    world.write(origin, b"a/b/c/d/e/f/g/h/log", Random(1).randbytes(100_000))
    assert world.run(SECOND, lambda: bool(pointers.replay) and not pointers.pending)
    return world


def catch_up(world: World) -> None:
    """Run until the comparisons have ended. The link is still to come."""
    states = [host.node.ctx.trees["www"].caught_up for host in world.hosts[1:]]
    assert world.run(SECOND, lambda: not any(state.deferred for state in states))
    assert [current(host) for host in world.hosts[1:]] == [OLD, OLD]


def test_a_deletion_that_is_unsent_when_a_comparison_ends() -> None:
    world = with_deferred_link()
    origin = world.hosts[0]
    for number in range(4):  # they fill both lanes
        world.write(origin, b"upload%d" % number, Random(number + 2).randbytes(50_000))
        world.run(10 * MS)
    world.delete(origin, b"releases/1/0/f0")
    catch_up(world)
    serves_whole_releases(world, b"releases/2")


def test_a_deferred_deletion_that_anti_entropy_finds() -> None:
    world = with_deferred_link()
    origin = world.hosts[0]
    world.delete(origin, b"releases/1/0/f0")
    catch_up(world)
    shared = origin.node.ctx.trees["www"]
    shared.offer(shared.tree.paths(OLD), world.now)
    serves_whole_releases(world, b"releases/2")


def test_a_deletion_by_a_host_that_has_to_relay_the_link(monkeypatch: pytest.MonkeyPatch) -> None:
    world = started(3)
    origin, relay, behind = world.hosts
    deploy(world, origin, 1)
    write_release(world, origin, b"releases/2")
    settled(world)
    state = behind.node.ctx.trees["www"].caught_up
    state.missed(world.now)
    world.symlink(relay, b"other", b"releases")  # the third host catches up with this one alone
    assert world.run(SECOND, lambda: b"other" in behind.disk.files)
    monkeypatch.setattr(CatchUpResponder, "compare", lambda *_: None)
    world.symlink(origin, b"current", b"releases/2")
    assert world.run(SECOND, lambda: current(relay) != OLD and bool(state.deferred))
    world.delete(relay, b"releases/1/0/f0")
    assert world.run(SECOND, lambda: b"releases/1/0/f0" not in behind.disk.files)
    assert current(behind) != OLD
