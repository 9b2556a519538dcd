"""The batches of a new subtree are committed together, unless something holds one of them up."""

from dataclasses import replace

from l2sync.node.api import Commit
from tests.rig.world import MS, SECOND, World

FILES = 2500


def unpacking():
    """A world in which the first host has just got a new directory; and the sizes of the other's commits."""
    world, commits = World(2), []
    world.start(*world.hosts)
    assert world.run(20 * SECOND, world.in_sync)
    origin, receiver = world.hosts
    world.observer = lambda host, what: (
        isinstance(what, Commit) and host is receiver and commits.append(len(what.targets))
    )
    paths = [origin.disk.write(b"release/%d/%d" % divmod(number, 100), b"%d" % number, 1) for number in range(FILES)]
    world.touch(origin, *paths)
    return world, commits


def held(host):
    return sum(batch.is_held and batch.released for batch in host.node.incoming_batches.batches.values())


def test_three_batches_are_one_commit():
    world, commits = unpacking()
    assert world.run(20 * SECOND, lambda: world.same() and world.in_sync())
    assert max(commits) == FILES + 26


def test_a_small_change_beside_it_is_not_held():
    world, commits = unpacking()
    origin, receiver = world.hosts
    receiver.slow = 100 * MS
    assert world.run(20 * SECOND, lambda: held(receiver))
    world.write(origin, b"small", b"x")
    assert world.run(20 * SECOND, lambda: b"small" in receiver.disk.files)
    assert b"release" not in receiver.disk.files
    assert world.run(20 * SECOND, world.same) and max(commits) == FILES + 26


def test_what_was_released_is_committed_as_soon_as_its_origin_is_offline():
    world, _ = unpacking()
    origin, receiver = world.hosts
    assert world.run(20 * SECOND, lambda: held(receiver))
    world.kill(origin)
    assert world.run(4 * SECOND, lambda: b"release/0/0" in receiver.disk.files)
    world.start(origin)
    assert world.run(60 * SECOND, world.same)


def test_staged_parts_keep_no_chunk_tables():
    world, _ = unpacking()
    origin, receiver = world.hosts
    origin.node.ctx.settings = replace(origin.node.ctx.settings, batch_entries=150)
    assert world.run(20 * SECOND, lambda: held(receiver) >= 12)
    for host, batches in (origin, "outgoing_batches"), (receiver, "incoming_batches"):
        first = next(batch for batch in getattr(host.node, batches).batches.values() if len(batch.entries) > 100)
        assert not first.table
    assert world.run(20 * SECOND, world.same)


def test_what_is_sent_again_for_a_catch_up_does_not_divide_it():
    world, commits = unpacking()
    origin, receiver = world.hosts
    origin.node.ctx.settings = replace(origin.node.ctx.settings, batch_entries=300, batches_in_flight=1)
    assert world.run(20 * SECOND, lambda: held(receiver))
    origin.node.ctx.trees["www"].offer([b"release/0/0"], world.now)
    assert world.run(20 * SECOND, lambda: world.same() and world.in_sync())
    assert max(commits) == FILES + 26
