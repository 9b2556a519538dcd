"""While a small change is on its way, a node has other work put off, but not for ever."""

from __future__ import annotations

from l2sync.base.wakeups import Wake
from tests.rig.world import SECOND, World


def test_a_small_change_puts_off_other_work_for_a_limited_time() -> None:
    world = World(2, seed=1)
    world.start()
    assert world.run(10 * SECOND, world.in_sync)
    node = world.hosts[0].node
    assert node is not None
    assert not node.hurries(node.ctx.now) and node.needs_pings(node.ctx.now)
    world.write(world.hosts[0], b"small", b"x" * 100)
    assert world.run(SECOND, lambda: bool(node.outgoing_batches.batches))
    now, due = node.ctx.now, node.cluster.next_deadline()
    assert due is not None and now < due
    assert node.hurries(now) and not node.needs_pings(now)
    assert not node.hurries(now + Wake.BESIDE_CHANGE.delay)
    assert world.run(10 * SECOND, lambda: not node.outgoing_batches.batches)
    assert not node.hurries(node.ctx.now)


def test_pings_are_read_before_peers_are_checked_for_silence() -> None:
    world = World(2, seed=1)
    world.start()
    assert world.run(10 * SECOND, world.in_sync)
    node = world.hosts[0].node
    assert node is not None
    world.write(world.hosts[0], b"small", b"x" * 100)
    assert world.run(SECOND, lambda: bool(node.outgoing_batches.batches))
    check = node.cluster.liveness.next_deadline()
    assert check is not None
    assert node.hurries(check) and node.needs_pings(check)
