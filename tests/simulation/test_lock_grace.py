"""A user's lock lasts 10 s beyond its node, however that vanishes, and also for nodes that never saw the lock."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from l2sync.cluster import PeerState
from l2sync.cluster.lock.lock_table import LockEntry
from l2sync.frames import Purpose
from tests.rig.world import MS, SECOND, Host, World

from .test_locks import flush, lock, unlock
from .test_world import contents, settled, started

GRACE = 10 * SECOND


def holding(hosts: int) -> tuple[World, int]:
    """A cluster whose first host holds ``site``, and the number of that request."""
    world = started(hosts)
    held = lock(world, world.hosts[0], b"site")
    assert world.run(2 * SECOND, lambda: held in world.hosts[0].answers)
    world.run(100 * MS)
    return world, held


def start_batch(world: World, host: Host) -> None:
    """Have a host begin to send a file in ``site``, which takes 16 s."""
    world.segment.set_rules(rate=1_000_000)
    world.write(host, b"site/page", Random(1).randbytes(2_000_000))
    world.run(300 * MS)
    assert all(any(one.purpose == Purpose.BATCH for one in peer.node.cluster.locks) for peer in world.hosts)


def run_until_missed(world: World, host: Host, session: int) -> int:
    """Run until a host no longer has a session online; returns that time."""
    assert world.run(8 * SECOND, lambda: host.node.cluster.session_peer(session) is None)
    return world.now


def assert_granted_after_grace(world: World, host: Host, request: int, missed_at: int) -> None:
    assert not world.run(missed_at + GRACE - 50 * MS - world.now, lambda: request in host.answers)
    assert world.run(5 * SECOND, lambda: request in host.answers)


def user_locks(world: World, host: Host) -> list[tuple[str, bool]]:
    return sorted((one.holder, one.granted) for one in host.node.status(world.now).locks if one.purpose == "user")


@pytest.mark.sampled
@pytest.mark.parametrize("end", ["killed", "cut off", "goodbye"])
def test_a_holder_that_vanishes_during_its_batch_has_its_grace(end: str) -> None:
    world, _ = holding(3)
    holder, other, _ = world.hosts
    session = holder.node.cluster.session
    start_batch(world, holder)
    wanted = lock(world, other, b"site")
    if end == "goodbye":
        holder.node.leave(world.now)
    elif end == "killed":
        world.kill(holder)
    else:
        world.segment.partition([holder.port])
    assert_granted_after_grace(world, other, wanted, run_until_missed(world, other, session))


def test_a_restarted_agent_waits_for_the_lock_of_its_last_session() -> None:
    world, _ = holding(2)
    holder, other = world.hosts
    session = holder.node.cluster.session
    world.kill(holder)
    world.start(holder)
    wanted = lock(world, holder, b"site")
    assert_granted_after_grace(world, holder, wanted, run_until_missed(world, other, session))


@pytest.mark.parametrize("restarts", range(1, 7))
def test_a_stand_in_precedes_the_first_request_of_an_older_agent(
    restarts: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before it has heard a peer, an agent requests with logical time 1. The random sessions would break a tie."""
    # Agents up to 0.2.0 order stand-ins like all other locks.
    monkeypatch.setattr(LockEntry, "stamp", property(lambda entry: (entry.lamport, entry.session, entry.number)))
    world, _ = holding(2)
    holder, other = world.hosts
    session = holder.node.cluster.session
    holder.node.leave(world.now)
    missed_at = run_until_missed(world, other, session)
    for _ in range(restarts):
        world.kill(holder)
        world.start(holder)
    assert_granted_after_grace(world, holder, lock(world, holder, b"site"), missed_at)


@pytest.mark.parametrize("silent_ms", [500, 2500])
def test_a_restarted_agent_waits_for_a_holder_that_is_silent_for_a_moment(silent_ms: int) -> None:
    world, held = holding(2)
    holder, other = world.hosts
    world.kill(other)
    world.segment.partition([holder.port])
    world.start(other)
    wanted = lock(world, other, b"site")
    assert not world.run(silent_ms * MS, lambda: wanted in other.answers)
    world.segment.heal()
    assert not world.run(20 * SECOND, lambda: wanted in other.answers)
    unlock(world, holder, held)
    assert world.run(SECOND, lambda: wanted in other.answers)


@pytest.mark.parametrize(("peer_runs", "within_s"), [(True, 1), (False, 5)])
def test_a_restarted_agent_grants_locks_once_its_peers_are_online_or_overdue(peer_runs: bool, within_s: int) -> None:
    world = started(2)
    host, other = world.hosts
    world.kill(host)
    world.run(5 * SECOND)
    if not peer_runs:
        world.kill(other)
    world.start(host)
    wanted = lock(world, host, b"site")
    assert world.run(within_s * SECOND, lambda: wanted in host.answers)


@pytest.mark.sampled
@pytest.mark.parametrize("starts_after_s", [0, 1, 5, 11])
@pytest.mark.parametrize("loss", [0.0, 0.2])
def test_a_node_that_never_saw_the_lock_waits_too(starts_after_s: int, loss: float) -> None:
    world, _ = holding(3)
    holder, other, late = world.hosts
    world.kill(late)
    world.run(5 * SECOND)
    died_at = world.now
    world.kill(holder)
    world.segment.set_rules(loss=loss)
    world.run(starts_after_s * SECOND)
    world.start(late)
    assert world.run(4 * SECOND, lambda: late.node.cluster.session_peer(other.node.cluster.session) is not None)
    wanted = lock(world, late, b"site/page")
    assert not world.run(died_at + 12 * SECOND - world.now, lambda: wanted in late.answers)
    assert world.run(8 * SECOND, lambda: wanted in late.answers)


def test_a_new_node_keeps_the_grace_if_its_only_peer_vanishes_too() -> None:
    world, _ = holding(2)
    holder, other = world.hosts
    world.kill(holder)
    world.start(holder)
    wanted = lock(world, holder, b"site")
    world.run(3 * SECOND)
    world.kill(other)
    assert not world.run(8 * SECOND, lambda: wanted in holder.answers)
    assert world.run(4 * SECOND, lambda: wanted in holder.answers)


def test_the_grace_holds_up_only_changes_under_the_lock_and_leaves_nothing() -> None:
    world, _ = holding(3)
    holder, other, late = world.hosts
    world.kill(late)
    world.kill(holder)
    world.run(5 * SECOND)
    world.start(late)
    world.run(SECOND)
    world.write(late, b"site/page", b"waits")
    world.write(late, b"beside", b"now")
    assert world.run(SECOND, lambda: b"beside" in contents(other))
    assert not world.run(4 * SECOND, lambda: b"site/page" in contents(other))
    assert user_locks(world, late) == [("an offline node", True)]
    assert user_locks(world, other) == [("web0", True)]
    assert any("an offline node has locked site" in line for line in late.node.lacking())
    assert world.run(6 * SECOND, lambda: b"site/page" in contents(other))
    world.run(SECOND)
    assert not len(other.node.cluster.locks) and not len(late.node.cluster.locks)


def test_a_waiter_that_vanishes_does_not_hold_up_the_holder() -> None:
    world, held = holding(4)
    holder, waiter, third, _ = world.hosts
    lock(world, waiter, b"site")
    world.run(100 * MS)
    session = waiter.node.cluster.session
    world.kill(waiter)
    run_until_missed(world, third, session)
    world.run(2 * SECOND)
    world.write(holder, b"site/page", b"deployed")
    world.run(50 * MS)
    done = flush(world, holder)
    assert world.run(SECOND, lambda: done in holder.answers)
    assert contents(third)[b"site/page"] == b"deployed"
    assert user_locks(world, third) == [("web0", True), ("web1", False)]
    unlock(world, holder, held)
    settled(world)


def test_the_grace_begins_again_if_the_holder_returns_and_vanishes_again() -> None:
    world, _ = holding(2)
    holder, other = world.hosts
    session = holder.node.cluster.session
    wanted = lock(world, other, b"site")
    world.segment.partition([holder.port])
    world.run(7 * SECOND)
    world.segment.heal()
    peer = other.node.cluster.cluster_state.sessions[session]
    assert world.run(3 * SECOND, lambda: peer.state is PeerState.ONLINE)
    world.kill(holder)
    assert_granted_after_grace(world, other, wanted, run_until_missed(world, other, session))


def test_status_shows_a_lock_as_held_during_its_holders_batch() -> None:
    world, _ = holding(3)
    holder, other, third = world.hosts
    lock(world, other, b"site")
    start_batch(world, holder)
    assert user_locks(world, third) == [("web0", True), ("web1", False)]


def test_status_does_not_show_the_first_request_as_held_before_it_is_granted() -> None:
    world = started(3)
    first, other, silent = world.hosts
    world.kill(silent)
    wanted = lock(world, first, b"site")
    world.run(SECOND)
    assert wanted not in first.answers and user_locks(world, other) == [("web0", False)]
    assert world.run(5 * SECOND, lambda: wanted in first.answers)
    world.run(100 * MS)
    assert user_locks(world, other) == [("web0", True)]


@pytest.mark.system
def test_its_own_batches_do_not_restart_the_time_limit_of_a_lock() -> None:
    world, _ = holding(2)
    holder, other = world.hosts
    state = other.node.cluster.cluster_state
    state.settings = replace(state.settings, claim_most=8 * SECOND)
    start_batch(world, holder)
    world.run(6 * SECOND)
    assert user_locks(world, other) == [("web0", True)]
    world.run(4 * SECOND)
    assert user_locks(world, other) == []
