"""Users' locks: what goes on under one, what waits for it, and how it ends with its host."""

from __future__ import annotations

from dataclasses import replace

from l2sync.modtree import tree_path
from l2sync.node.api import FlushRequest, LockRequest, UnlockRequest
from l2sync.node.send.batch_pacing import BatchPacing
from tests.rig.world import MS, SECOND, Host, World

from .test_world import contents, settled, started


def lock(world: World, host: Host, *paths: bytes) -> int:
    """Ask for a lock; the request's number."""
    assert host.node is not None
    number = 1 + len(host.answers) + 100 * world.now
    host.node.submit(LockRequest(number, "www", tuple(map(tree_path, paths))), world.now)
    return number


def unlock(world: World, host: Host, number: int) -> None:
    assert host.node is not None
    host.node.submit(UnlockRequest(number + 50, number), world.now)


def flush(world: World, host: Host) -> int:
    assert host.node is not None
    number = 2 + len(host.answers) + 100 * world.now
    host.node.submit(FlushRequest(number), world.now)
    return number


def test_what_its_own_host_changes_under_a_lock_is_everywhere_while_it_is_held() -> None:
    # Given a host that holds a directory
    world = started(3)
    holder, other, third = world.hosts
    held = lock(world, holder, b"site")
    assert world.run(2 * SECOND, lambda: held in holder.answers)
    # When others want the same, and change files in it and beside it at once
    waiting = lock(world, third, b"site")
    world.write(other, b"site/theirs", b"not yet")
    world.write(other, b"beside", b"now")
    world.run(100 * MS)
    world.write(holder, b"site/ours", b"deployed")
    world.write(holder, b"other", b"as well")
    world.run(50 * MS)
    done = flush(world, holder)
    # Then what the holder wrote comes everywhere, and what does not touch the lock; the rest waits
    assert world.run(5 * SECOND, lambda: done in holder.answers)
    assert contents(other)[b"site/ours"] == contents(third)[b"site/ours"] == b"deployed"
    assert world.run(5 * SECOND, lambda: contents(holder).get(b"beside") == b"now")
    assert contents(other)[b"other"] == b"as well" and b"site/theirs" not in contents(holder)
    assert waiting not in third.answers
    # And comes when the lock has ended
    unlock(world, holder, held)
    assert world.run(5 * SECOND, lambda: waiting in third.answers)
    unlock(world, third, waiting)
    settled(world)
    assert contents(holder)[b"site/theirs"] == b"not yet"


def test_a_change_that_waited_before_the_lock_was_had_does_not_hold_up_a_flush_under_it() -> None:
    # Given a host that waits for a lock, and has changes in it that wait as well, as others have
    world = started(3)
    first, second, third = world.hosts
    held = lock(world, first, b"site")
    assert world.run(2 * SECOND, lambda: held in first.answers)
    wanted = lock(world, second, b"site")
    world.run(50 * MS)
    world.write(second, b"site/a", b"from the one who waits")
    world.run(50 * MS)
    world.write(third, b"site/b", b"from a third")
    world.run(100 * MS)
    # When it gets the lock
    unlock(world, first, held)
    assert world.run(2 * SECOND, lambda: wanted in second.answers)
    # Then its own changes come everywhere, before those of the third
    assert world.run(2 * SECOND, lambda: b"site/a" in contents(third) and b"site/a" in contents(first))
    assert b"site/b" not in contents(first)
    unlock(world, second, wanted)
    settled(world)


def test_what_waits_for_a_lock_is_told_with_its_holder() -> None:
    world = started(2)
    holder, other = world.hosts
    held = lock(world, holder, b"site")
    assert world.run(2 * SECOND, lambda: held in holder.answers)
    world.write(other, b"site/theirs", b"not yet")
    world.run(SECOND)
    assert other.node is not None
    assert any("web0 has locked site" in line for line in other.node.lacking())


def test_whatever_its_host_changes_elsewhere_many_changes_under_a_lock_stop_nobody() -> None:
    world = started(2)
    holder, other = world.hosts
    held = lock(world, holder, b"site")
    assert world.run(2 * SECOND, lambda: held in holder.answers)
    for number in range(8):
        world.write(other, b"site/%d" % number, b"waits")
        world.run(100 * MS)
    world.write(other, b"beside", b"now")
    assert world.run(2 * SECOND, lambda: b"beside" in contents(holder))
    unlock(world, holder, held)
    settled(world)
    assert len(contents(holder)) == 9


def test_new_rights_of_many_files_lock_their_directories_and_not_each_file(monkeypatch):
    world = started(2)
    host, locked = world.hosts[0], []
    paths = [host.disk.write(b"site/%d" % number, bytes([number]) * 60_000, world.now) for number in range(200)]
    world.touch(host, tree_path(b"site"))
    settled(world)
    monkeypatch.setattr(BatchPacing, "carries", lambda *_: 1 << 20)
    request = host.node.cluster.lock
    monkeypatch.setattr(
        host.node.cluster, "lock", lambda tree, paths, *more: locked.extend(paths) or request(tree, paths, *more)
    )
    world.touch(host, *[host.disk.chmod(path, 0o664) for path in paths])
    settled(world)
    assert locked == [b"site"]


def test_new_rights_of_unsent_files_still_lock_each_file(monkeypatch):
    world = started(2)
    host, locked = world.hosts[0], []
    host.node.ctx.settings = replace(host.node.ctx.settings, batch_entries=150, batches_in_flight=1)
    monkeypatch.setattr(BatchPacing, "carries", lambda *_: 1 << 20)
    paths = [host.disk.write(b"site/%03d" % number, b"%03d" % number * 20_000, world.now) for number in range(450)]
    request = host.node.cluster.lock
    monkeypatch.setattr(
        host.node.cluster, "lock", lambda tree, paths, *more: locked.extend(paths) or request(tree, paths, *more)
    )
    world.hosts[1].slow = 500 * MS
    world.touch(host, tree_path(b"site"))
    assert world.run(SECOND, lambda: locked)
    world.touch(host, *[host.disk.chmod(path, 0o664) for path in paths[150:]])
    settled(world, 60)
    assert set(paths) <= set(locked)


def test_what_a_dead_agent_held_is_granted_when_its_command_has_had_time_to_end() -> None:
    # Given a lock whose holder's agent dies
    world = started(3)
    holder, other, _ = world.hosts
    held = lock(world, holder, b"site")
    assert world.run(2 * SECOND, lambda: held in holder.answers)
    world.kill(holder)
    wanted = lock(world, other, b"site")
    # When it has been missed, and comes back at once as it does under systemd
    world.run(SECOND)
    world.start(holder)
    world.run(9 * SECOND)
    # Then the lock is nobody else's yet, and a while later it is
    assert wanted not in other.answers
    assert world.run(8 * SECOND, lambda: wanted in other.answers)


def test_a_holder_that_was_only_out_of_sight_keeps_its_lock() -> None:
    world = started(3)
    holder, other, _ = world.hosts
    held = lock(world, holder, b"site")
    assert world.run(2 * SECOND, lambda: held in holder.answers)
    world.segment.partition([holder.port])
    wanted = lock(world, other, b"site")
    world.run(7 * SECOND)
    world.segment.heal()
    assert not world.run(20 * SECOND, lambda: wanted in other.answers)
    unlock(world, holder, held)
    assert world.run(5 * SECOND, lambda: wanted in other.answers)


def test_a_log_under_another_hosts_lock_holds_up_no_change_beside_it() -> None:
    """Given a lock that is held for long, when a file under it changes time and again, then all else goes on."""
    world = started(3)
    holder, writer, third = world.hosts
    held = lock(world, holder, b"site")
    assert world.run(2 * SECOND, lambda: held in holder.answers)
    for number in range(40):
        world.write(writer, b"site/log", b"line %d" % number)
        world.run(200 * MS)
    world.write(writer, b"beside", b"now")
    assert world.run(SECOND, lambda: b"beside" in contents(third))
    assert writer.node is not None and writer.node.status(world.now).trees[0].pending
    unlock(world, holder, held)
    settled(world)
    assert contents(third)[b"site/log"] == b"line 39"
