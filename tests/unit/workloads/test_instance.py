"""Where and when a workload runs, in simulated time.

`World` itself checks that it never runs twice, and never starts from a stale tree.
"""

from __future__ import annotations

from dataclasses import replace
from enum import Enum

import pytest
from msgspec.structs import replace as change

from l2sync.base.transitions import observed
from l2sync.schema.workloads import Run, Workload
from l2sync.workloads.instance import PHASES, Phase, Step, WorkloadInstance
from l2sync.workloads.placement import PlacementInput

from .test_placement import HERE, SHOP
from .worlds import SECOND, TICK, Host, World


def pass_time(world: World, seconds: float) -> None:
    for _ in range(int(seconds * SECOND / TICK)):
        world.tick()


def live_through(world: World) -> None:
    """Have an hour of faults and orders, and then none."""
    for _ in range(100):
        host = world.rng.choice(world.able)
        match world.rng.choice(["fail", "cut", "stop", "crash", "order", "move", "pause", "doubt", "nothing"]):
            case "fail":
                world.fail(host)
            case "cut":
                world.alone = host
            case "stop":
                host.stopped = True
            case "crash":
                world.crash()
            case "order":
                world.order(wanted="running", host="")
            case "move":
                world.order(wanted="running", host=host.name)
            case "pause":
                world.order(wanted="stopped")
            case "doubt":
                world.order(wanted="stopped")
                pass_time(world, 5)
                world.order(wanted="running", host="")
                while world.lock is None and world.rng.random() < 0.95:
                    world.tick()
                world.order(wanted="stopped")
        pass_time(world, world.rng.uniform(0, world.rng.choice([1, 25])))
        for one in world.hosts:
            if world.rng.random() < 0.6:
                one.up, one.stopped = True, False
        if world.rng.random() < 0.6:
            world.alone = None
    world.alone = None
    for one in world.hosts:
        one.up, one.stopped = True, False
    world.order(wanted="running", host="")
    pass_time(world, 70)


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("witness", [False, True])
def test_it_never_runs_twice_and_never_from_a_stale_tree(witness: bool) -> None:
    rows = set[tuple[Enum, Enum]]()
    with observed(lambda table, before, after: rows.add((before, after))):
        for seed in range(30):
            world = World(seed, witness=witness)
            live_through(world)
            assert world.runs_on(), f"seed {seed}: all faults are mended, and it doesn't run"
    assert rows == {(before, after) for before, following in PHASES.table.items() for after in following}


def test_it_is_started_elsewhere_when_its_host_fails() -> None:
    world = World(1)
    pass_time(world, 10)
    first = next(host for host in world.hosts if host.name == world.runs_on())
    world.fail(first)
    pass_time(world, 13)
    assert world.runs_on() not in ("", first.name)


@pytest.mark.parametrize("named", ["", "web0"])
def test_a_command_that_fails_on_some_hosts_is_tried_on_all(named: str) -> None:
    world = World(4)
    world.order(host=named)
    for host in world.hosts[:2]:
        host.broken = True
    pass_time(world, 60)
    assert world.runs_on() == "web2"
    # And it stays there
    starts = len(world.starts)
    pass_time(world, 120)
    assert len(world.starts) == starts


def test_a_command_that_fails_everywhere_is_tried_ever_more_rarely() -> None:
    world = World(5)
    for host in world.hosts:
        host.broken = True
    pass_time(world, 600)
    before = len(world.starts)
    pass_time(world, 600)
    assert set(world.starts[before:]) == {"web0", "web1", "web2"}
    assert len(world.starts) - before <= 3 * 600 / 60
    # When an administrator has mended the command, he need not wait
    for host in world.hosts:
        host.broken = False
    world.order()
    pass_time(world, 10)
    assert world.runs_on()


@pytest.mark.system
def test_a_hundred_hosts_that_cannot_run_it_do_not_keep_it_waiting() -> None:
    online = frozenset(f"web{n}" for n in range(100))
    inputs = PlacementInput(
        "web7", Workload(name="shop", command=("serve",)), online=online, engines=frozenset({"process"})
    )
    for host in online:
        one, now = WorkloadInstance(), SECOND
        while one.next_step(replace(inputs, host=host), now, 0) is not Step.REQUEST:
            now += TICK
        assert now < 8 * SECOND


def test_it_moves_to_the_host_that_is_named_and_stays_there() -> None:
    world = World(2)
    pass_time(world, 10)
    target = next(host.name for host in world.hosts if host.name != world.runs_on())
    world.order(host=target)
    pass_time(world, 10)
    assert world.runs_on() == target
    pass_time(world, 30)
    assert len(world.starts) == 2


def moving(seed: int) -> tuple[World, Host]:
    """A world in which the workload runs, and the host to which it is to move."""
    world = World(seed)
    pass_time(world, 10)
    target = next(host for host in world.hosts if host.name != world.runs_on())
    return world, target


@pytest.mark.parametrize("seed", range(10))
def test_a_slow_host_gets_what_is_moved_to_it(seed: int) -> None:
    world, target = moving(seed)
    # Given a host that stands still for moments
    world.order(host=target.name)
    for _ in range(8):
        target.stopped = True
        pass_time(world, 3)
        target.stopped = False
        pass_time(world, 1)
    pass_time(world, 10)
    # Then it runs there, and has run nowhere else meanwhile
    assert (world.runs_on(), len(world.starts)) == (target.name, 2)


def test_a_host_whose_tree_is_behind_gets_the_workload_when_it_has_caught_up() -> None:
    world, target = moving(6)
    world.order(host=target.name)
    while len(world.ends) < 1:
        pass_time(world, 0.1)
    target.late = True
    pass_time(world, 6)
    target.late = False
    pass_time(world, 8)
    assert (world.runs_on(), len(world.starts)) == (target.name, 2)


def test_it_goes_on_undisturbed_if_the_other_host_is_never_ready() -> None:
    world, target = moving(7)
    before = world.runs_on()
    target.stopped = True
    world.order(host=target.name)
    pass_time(world, 60)
    assert (world.runs_on(), world.starts) == (before, [before])
    # Also when that host can again
    target.stopped = False
    pass_time(world, 20)
    assert world.starts == [before]


def test_it_is_started_elsewhere_if_the_other_host_fails_before_it_has_it() -> None:
    world, target = moving(8)
    world.order(host=target.name)
    while len(world.ends) < 1:
        pass_time(world, 0.1)
    target.stopped = True
    pass_time(world, 16)
    assert world.runs_on() not in ("", target.name)


def test_a_host_that_was_away_does_not_start_it_from_its_old_tree() -> None:
    world = World(3)
    away = world.hosts[0]
    world.order(host="web1")
    pass_time(world, 10)
    world.fail(away)
    pass_time(world, 20)
    # Given only the host that was away, and one whose tree is as old
    for host in world.hosts[1:]:
        world.fail(host)
    away.up = world.hosts[2].up = True
    world.hosts[2].tree = dict(away.tree)
    world.run, world.version = type(world.run)(host="web1", tree="www", replicas=("web1",)), world.version + 1
    pass_time(world, 60)
    assert world.runs_on() == ""
    # Unless an administrator wants that
    world.ends.clear()
    for host in world.hosts:
        host.tree = dict(away.tree)
    world.hosts[1].up = False
    world.order(host="web0", forced=True)
    pass_time(world, 20)
    assert world.runs_on() == "web0"


@pytest.mark.parametrize(("partial", "replicas"), [((), ("web0", "web1")), (("web0",), ("web0",))])
def test_a_host_that_became_partial_during_a_run_names_no_other_replica(partial, replicas) -> None:
    instance = WorkloadInstance()
    instance.phase = Phase.REQUESTING
    instance.requested(7, 0)
    instance.started(0)
    inputs = replace(
        HERE,
        host="web0",
        declared=change(SHOP, wanted="stopped"),
        run=Run(host="web0", token=7, tree="www"),
        equal=frozenset({"web1"}),
        partial=frozenset(partial),
    )
    assert instance.next_step(inputs, 0, 1.0) is Step.END
    instance.ended(0, "")
    instance.settled(True, 0)
    assert instance.next_step(inputs, 0, 1.0) is Step.RECORD
    assert instance.record.replicas == replicas
