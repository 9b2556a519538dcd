"""A host holds a position only if its disk has all that the position covers, and gets it as soon as it does."""

from __future__ import annotations

import copy
from random import Random

import pytest

from l2sync.frames import ALL_FEATURES, Verdict
from l2sync.frames.ping_extensions import POSITIONS
from l2sync.node.api import DecideRequest
from l2sync.node.api.effects import StorePositions
from l2sync.node.convergence.positions import MAX_HISTORIES, STORE_INTERVAL
from l2sync.schema.positions import IssuedPosition
from l2sync.schema.workloads import Position
from tests.rig.simulated_disk import SimDisk
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

from .test_world import contents, started

STEP = SECOND // 10
ORDERS = {b"order%d" % number: b"%d" % number for number in range(40)}


def report(world, host, histories):
    return host.node.components.position_tracker.report("www", histories, world.now)


def measure(world: World, host: Host, scanned: bool = True) -> dict[str, IssuedPosition | None]:
    """Ask as a gate does, when all writes are scanned unless ``scanned`` is False."""
    world.run(STEP // 10)
    assert host.node is not None
    host.node.lag("www", world.now if scanned else None, world.now)
    world.carry_out(host)
    return report(world, host, ()).issued


def issue(world: World, host: Host, scanned: bool = True) -> Position:
    """A position for all that was written on a host. Then time passes, in which others can get it."""
    measure(world, host, scanned)
    world.run(SECOND)
    assert host.node is not None
    issued = report(world, host, ()).issued[host.name]
    assert issued is not None
    return issued.position


def holders(world: World, asked: Host, position: Position) -> set[str]:
    assert asked.node is not None
    held = report(world, asked, {position.history}).held
    return {name for name, has in held.items() if has.get(position.history, -1) >= position.sequence}


def holds(world: World, host: Host, position: Position) -> bool:
    return host.name in holders(world, host, position)


def with_orders(hosts: int) -> tuple[World, Position]:
    world = started(hosts)
    for path, data in ORDERS.items():
        world.write(world.hosts[0], path, data)
    assert world.run(10 * SECOND, lambda: world.same() and world.in_sync())
    return world, issue(world, world.hosts[0])


def reinstall(world: World, host: Host) -> None:
    world.kill(host)
    host.disk = SimDisk("www", world.rng.getrandbits(64))
    world.start(host)


def test_all_hosts_hold_a_position_know_it_of_each_other_and_keep_it_through_restarts() -> None:
    world, position = with_orders(3)
    assert all(holders(world, host, position) == {"web0", "web1", "web2"} for host in world.hosts)
    for host in world.hosts:
        world.kill(host)
    world.start(*world.hosts[1:])
    world.run(5 * SECOND)
    assert holders(world, world.hosts[1], position) == {"web1", "web2"}


@pytest.mark.parametrize("number", [0, 1])
def test_a_reinstalled_host_inherits_it_from_a_complete_copy_and_not_before(number: int) -> None:
    world, position = with_orders(3)
    empty, third = world.hosts[number], world.hosts[2]
    for host in world.hosts:
        world.kill(host)
    reinstall(world, empty)
    assert not world.run(20 * SECOND, lambda: holds(world, empty, position))
    world.start(third)
    assert world.run(20 * SECOND, lambda: holds(world, empty, position))
    assert contents(empty) == ORDERS


def test_a_host_that_was_rolled_back_holds_only_what_its_snapshot_had() -> None:
    world, early = with_orders(2)
    writer, replica = world.hosts
    snapshot = copy.deepcopy(replica.disk)
    world.write(writer, b"late", b"1")
    late = issue(world, writer)
    assert late.history == early.history and holds(world, replica, late)
    world.kill(writer)
    world.kill(replica)
    replica.disk = snapshot
    world.start(replica)
    world.run(10 * SECOND)
    assert holds(world, replica, early) and not holds(world, replica, late)


def test_a_path_that_fails_is_not_hidden_by_later_changes() -> None:
    world, _ = with_orders(2)
    writer, replica = world.hosts
    replica.disk.cannot_apply[b"first"] = "Permission denied"
    for path in (b"first", b"second"):
        world.write(writer, path, b"1")
        position = issue(world, writer)
    world.run(5 * SECOND)
    assert b"second" in contents(replica) and holders(world, writer, position) == {"web0"}
    replica.disk.cannot_apply.clear()
    assert world.run(60 * SECOND, lambda: holds(world, replica, position))
    assert b"first" in contents(replica)


def test_equal_digests_do_not_prove_writes_that_were_not_scanned() -> None:
    world, _ = with_orders(2)
    writer, replica = world.hosts
    path = writer.disk.write(b"open", b"1", world.now)
    world.run(3 * SECOND)
    position = issue(world, writer, scanned=False)
    world.run(5 * SECOND)
    assert world.in_sync() and holders(world, writer, position) == {"web0"}
    world.touch(writer, path)
    issue(world, writer)
    assert holds(world, replica, position) and b"open" in contents(replica)


def test_an_emptied_tree_holds_nothing_until_its_files_are_back() -> None:
    world, position = with_orders(2)
    writer, replica = world.hosts
    world.kill(writer)
    world.kill(replica)
    for path in ORDERS:
        replica.disk.delete(path)
    world.start(replica)
    assert not world.run(10 * SECOND, lambda: holds(world, replica, position))
    world.submit(replica, DecideRequest(1, "www", Verdict.RESTORE))
    assert not world.run(10 * SECOND, lambda: holds(world, replica, position))
    assert replica.disk.positions == {}
    world.start(writer)
    assert world.run(30 * SECOND, lambda: holds(world, replica, position))
    assert contents(replica) == ORDERS


def test_what_a_peer_had_before_it_lost_files_earns_it_no_position() -> None:
    world, _ = with_orders(2)
    writer, replica = world.hosts
    for path in ORDERS:
        world.delete(replica, path)
        replica.disk.cannot_apply[path] = "Permission denied"
    world.run(5 * SECOND)
    world.submit(replica, DecideRequest(1, "www", Verdict.RESTORE))
    # The writer's log still has the replica at its end
    world.write(writer, b"late", b"1")
    position = issue(world, writer)
    assert not world.run(15 * SECOND, lambda: holds(world, replica, position))
    assert b"late" in contents(replica) and replica.disk.positions == {}


def test_a_receive_only_tree_says_that_its_files_were_changed() -> None:
    world, _ = with_orders(2)
    mirror = world.hosts[1]
    world.kill(mirror)
    mirror.disk.direction = "receive"
    world.start(mirror)
    for path, altered in ((b"stray", False), (b"order1", True)):
        world.write(mirror, path, b"local")
        world.run(3 * SECOND)
        assert mirror.node is not None and report(world, mirror, ()).altered == altered


def test_a_reinstalled_host_inherits_it_while_another_host_never_rests() -> None:
    world, position = with_orders(3)
    first, empty, busy = world.hosts
    world.kill(first)
    reinstall(world, empty)
    for _ in range(200):
        world.write(busy, b"clock", b"%d" % world.now)
        if world.run(STEP, lambda: holds(world, empty, position)):
            break
    assert holds(world, empty, position) and contents(empty).items() >= ORDERS.items()


@pytest.mark.deep
def test_writes_of_positions_follow_the_time_and_not_the_changes() -> None:
    world, first = with_orders(2)
    writer, replica = world.hosts
    stores = list[str]()
    world.observer = lambda host, what: stores.append(host.name) if isinstance(what, StorePositions) else None
    for _ in range(5):
        assert issue(world, writer) == first
    assert stores == []
    began = world.now
    for _ in range(100):
        world.write(writer, b"clock", b"%d" % world.now)
        world.run(STEP // 2)
        issued = measure(world, writer)[replica.name]
        assert issued is not None and issued.age_ns < 2 * SECOND
    assert 0 < max(map(stores.count, stores)) <= 1 + (world.now - began) // STORE_INTERVAL


def test_a_position_that_is_asked_for_outlasts_newer_ones() -> None:
    world, position = with_orders(1)
    (host,) = world.hosts
    world.kill(host)
    host.disk.positions |= dict.fromkeys(range(1, MAX_HISTORIES), 1)
    world.start(host)
    world.run(5 * SECOND)
    assert holds(world, host, position)
    issue(world, host)
    assert holds(world, host, position) and len(host.disk.positions) == MAX_HISTORIES


def test_an_agent_without_positions_gets_no_message_about_them() -> None:
    world = World(2)
    world.start()
    writer, old = world.hosts
    assert writer.node is not None and old.node is not None
    old.node.ctx.features = ALL_FEATURES ^ POSITIONS
    assert world.run(10 * SECOND, world.in_sync)
    position = issue(world, writer)
    world.run(3 * SECOND)
    assert report(world, writer, {position.history}).held.keys() == {"web0"}
    assert old.disk.positions == {} and report(world, old, {position.history}).held["web0"] == {}


@pytest.mark.slow
@pytest.mark.seeds(deep=20)
def test_no_host_ever_holds_a_position_without_its_writes(seed: int) -> None:
    rng, world = Random(seed), started(4, seed=seed, rules=Rules(loss=0.05, delay=5_000_000))
    writer, *others = world.hosts
    written = list[tuple[int, bytes]]()
    issued: dict[Position, int] = {}
    """Each with the time before which it covers all writes."""
    snapshots = {host.name: copy.deepcopy(host.disk) for host in others}
    for step in range(200):
        if rng.random() < 0.6:
            world.write(writer, path := b"file%d" % step, b"1")
            written.append((world.now, path))
        host = rng.choice(others)
        match rng.randrange(40):
            case 0:
                reinstall(world, host)
            case 1:
                snapshots[host.name] = copy.deepcopy(host.disk)
            case 2:
                world.kill(host)
                host.disk = copy.deepcopy(snapshots[host.name])
                world.start(host)
            case 3:
                host.disk.cannot_apply[b"file%d" % (step + 1)] = "Permission denied"
            case 4 | 5:
                host.disk.cannot_apply.clear()
        for one in filter(None, measure(world, writer, scanned=rng.random() < 0.8).values()):
            issued[one.position] = world.now - one.age_ns
        world.run(rng.randrange(3 * STEP))
        for host in others:
            until = max((at for position, at in issued.items() if holds(world, host, position)), default=0)
            assert {path for at, path in written if at < until} <= contents(host).keys(), f"{host.name}, step {step}"
    for host in others:
        host.disk.cannot_apply.clear()
    last = issue(world, writer)
    assert world.run(400 * SECOND, lambda: len(holders(world, writer, last)) == len(world.hosts))
