"""No table of transitions lists what never happens: each row occurs in some run."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from functools import partial
from typing import Any

import pytest

from l2sync.base.transitions import Transitions, observed
from l2sync.cluster import SelfState
from l2sync.frames import Die, DieReason
from l2sync.node.api import ContinueScan, Observed
from l2sync.node.receive.incoming_state import COMMIT, CommitState
from l2sync.node.send.outgoing_batch import OfferState
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

from .swarm.maker import make
from .swarm.run import Row, run

OUTSIDE_THE_NODE = ("Workload on a host", "Pending path", "Scan")
"""Their rows are checked in tests/unit: workloads/test_instance.py and agent/scheduler/test_any_schedule.py."""
ROWS = {
    (table.name, before.name, after.name)
    for table in Transitions.tables
    if table.name not in OUTSIDE_THE_NODE
    for before, following in table.table.items()
    for after in following
}
MOST_SEEDS = 40
"""The swarm's first ten seeds have all rows that it is to find. More are tried in case its scenarios change."""


@contextmanager
def noted() -> Iterator[set[Row]]:
    """The transitions that are made in this context."""
    rows = set[Row]()

    def note(table: Transitions[Any], before: Enum, after: Enum) -> None:
        rows.add((table.name, before.name, after.name))

    with observed(note):
        yield rows


def met(hosts: int) -> World:
    """Hosts that are in sync."""
    world = World(hosts)
    world.start()
    assert world.run(20 * SECOND, world.in_sync)
    return world


def break_off(world: World, host: Host) -> None:
    """An error in the agent stops its work on the tree, until that is taken up again and scanned."""
    node = host.node
    assert node is not None
    assert node.break_off(RuntimeError("an error"), world.now, "www")
    world.carry_out(host)
    assert world.run(60 * SECOND, lambda: not node.is_out("www"))
    world.report(host, host.disk.scan(None))


def leave(world: World, host: Host) -> None:
    assert host.node is not None
    host.node.leave(world.now)


def refuse(world: World, host: Host) -> None:
    """Another node says that it has this one's name."""
    assert host.node is not None
    cluster = host.node.cluster
    echo = cluster.cluster_state.nonces.tell(world.now)
    cluster.membership.die(Die(DieReason.NAME_TAKEN, cluster.session, echo, "the name is taken"), world.now)


def ended_while_joining() -> None:
    """Nodes leave, or are refused, in each state in which they can."""
    for end in (leave, refuse):
        for state in (SelfState.HELLO, SelfState.REGISTERING, SelfState.MEMBER):
            world = World(2, rules=Rules(delay=5 * MS))
            member, newcomer = world.hosts
            world.start(member)
            world.run(SECOND)
            world.start(newcomer)
            assert world.run(SECOND, partial(is_in, newcomer, state))
            end(world, newcomer)


def is_in(host: Host, state: SelfState) -> bool:
    assert host.node is not None
    return host.node.cluster.membership.state is state


def stopped_while_receiving(state: CommitState) -> None:
    """An error in the agent stops a receiver with one batch in this state, and others before it."""
    world = met(3)
    receiver = world.hosts[2]
    receiver.slow = 50 * MS
    for origin in world.hosts[:2]:
        world.write(origin, origin.name.encode(), bytes(range(256)) * 1000)
    node = receiver.node
    assert node is not None
    batches = node.incoming_batches.batches
    assert world.run(20 * SECOND, lambda: any(batch.commit is state for batch in batches.values()))
    break_off(world, receiver)
    assert world.run(60 * SECOND, lambda: world.in_sync() and world.same())


def left_behind(then: Callable[[World], None]) -> None:
    """One of two receivers has so slow a disk that the others go on without it."""
    world = met(3)
    origin, _, receiver = world.hosts
    receiver.slow = 8 * SECOND
    world.write(origin, b"large", bytes(range(256)) * 1000)
    assert origin.node is not None and receiver.node is not None
    offered, batches = origin.node.outgoing_batches.batches, receiver.node.incoming_batches.batches
    assert world.run(SECOND, lambda: any(batch.state is OfferState.LOCKED for batch in offered.values()))
    if then is not stop_origin:
        assert world.run(20 * SECOND, lambda: any(batch.released for batch in batches.values()))
    then(world)
    receiver.slow = 0
    assert world.run(90 * SECOND, lambda: world.in_sync() and world.same())


def stop_origin(world: World) -> None:
    break_off(world, world.hosts[0])


def stop_receiver(world: World) -> None:
    break_off(world, world.hosts[2])


def scanned_in_parts() -> None:
    """A scan reports three parts; the node asks for the second and the third."""
    world = met(1)
    host = world.hosts[0]
    left, handle = [True, False], host.disk.handle

    def answer(effect: object) -> object:
        return Observed("www", (), more=left.pop(0)) if isinstance(effect, ContinueScan) else handle(effect)

    host.disk.handle = answer
    world.report(host, Observed("www", (), more=True))
    assert world.run(SECOND, lambda: not left)
    world.run(SECOND)


@pytest.mark.deep
@pytest.mark.slow
def test_each_row_of_each_table_occurs() -> None:
    with noted() as rows:
        ended_while_joining()
        for state in (CommitState.QUEUED, CommitState.COMMITTING):
            stopped_while_receiving(state)
        for then in (lambda world: None, stop_origin, stop_receiver):
            left_behind(then)
        scanned_in_parts()
    for seed in range(MOST_SEEDS):
        if rows >= ROWS:
            break
        rows |= run(make(seed)).transitions.keys()
    assert not ROWS - rows, "these rows never occur: is there a need for them?"


@pytest.mark.slow
def test_the_swarm_fails_on_a_transition_that_its_table_lacks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(COMMIT, "allows", lambda before, after: before is not CommitState.LOCKED)
    assert run(make(0)).promise == "unlisted"
