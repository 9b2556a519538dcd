"""A rollback of memory that leaves a stream's two ends at different places is noticed by the next pings."""

from __future__ import annotations

import pytest

from l2sync.frames import Ask, Kind, pack_updtree
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World

from .rollbacks import cluster, roll_back, save
from .test_world import contents, settled


def send(world: World, sender: Host, receiver: Host | None, messages: int = 1) -> None:
    """Send messages that get no reply, to one host or to all."""
    assert sender.node is not None and (receiver is None or receiver.node is not None)
    body = pack_updtree(sender.node.trees["www"].tag, 0, Ask(()))
    for _ in range(messages):
        sender.node.cluster.send(Kind.UPDTREE, body, world.now, receiver and receiver.node.cluster.id)
    world.carry_out(sender)
    world.run(100 * MS)


def roll_back_unnoticed(world: World, host: Host, snapshot: Host) -> None:
    """Roll back, and use up the serials that peers have seen, as a transfer would. Its broadcasts catch up too."""
    world.run(SECOND)  # until all is acked
    before = host.node.cluster.cluster_state
    roll_back(world, host, snapshot, memory=True)
    state = host.node.cluster.cluster_state
    state.serial, state.broadcast_next = before.serial, before.broadcast_next


def restarts(host: Host) -> int:
    return sum(note.event == "session_outworn" for note in host.notes)


@pytest.mark.sampled
@pytest.mark.parametrize("age_s", [0, 100], ids=["just met", "the nonces of the meeting have expired"])
@pytest.mark.parametrize("stream", ["to it", "to all", "from it"])
def test_a_host_that_has_forgotten_messages_begins_a_new_session(stream: str, age_s: int) -> None:
    world = cluster()
    host, peer = world.hosts
    sender, receiver = {"to it": (peer, host), "to all": (peer, None), "from it": (host, peer)}[stream]
    world.run(age_s * SECOND)
    snapshot = host.snapshot()
    send(world, sender, receiver, 3)
    roll_back_unnoticed(world, host, snapshot)
    if receiver is not None:  # pings tell how far the stream to all has come
        send(world, sender, receiver)
    world.run(3 * SECOND)
    assert (restarts(host), restarts(peer)) == (1, 0) and world.in_sync()


def test_a_host_that_has_forgotten_a_whole_connection_begins_a_new_session() -> None:
    world = cluster()
    host, peer = world.hosts
    snapshot = host.snapshot()
    world.segment.partition([host.port])
    world.run(5 * SECOND)
    world.segment.heal()
    settled(world)
    send(world, host, peer)
    roll_back_unnoticed(world, host, snapshot)
    send(world, host, peer, 5)
    world.run(3 * SECOND)
    assert (restarts(host), restarts(peer)) == (1, 0) and world.in_sync()


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(3))
def test_saves_that_use_up_the_forgotten_serials_reach_all_in_seconds(seed: int) -> None:
    world = cluster(3, seed)
    host = world.hosts[0]
    snapshot = host.snapshot()
    save(world, host, b"index.html", b"reached all")
    roll_back(world, host, snapshot, memory=True)
    for number in range(3):
        save(world, host, b"index.html", b"%d" % number * 3000)
    assert world.run(5 * SECOND, lambda: world.in_sync() and world.same())
    assert sorted(contents(world.hosts[1]).values()) == [b"2" * 3000, b"reached all"]


@pytest.mark.sampled(system=0)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_loss_reordering_and_partitions_end_no_session(seed: int) -> None:
    world = World(3, seed, Rules(loss=0.3, duplication=0.2, jitter=200 * MS))
    world.start()
    assert world.run(60 * SECOND, world.in_sync)
    for step in range(200):
        sender, receiver = world.rng.sample(world.hosts, 2)
        send(world, sender, world.rng.choice((receiver, None)), 3)
        if step % 100 == 10:
            world.segment.cut([sender.port], [receiver.port])
        elif step % 100 == 70:
            world.segment.heal()
    assert not any(map(restarts, world.hosts))
