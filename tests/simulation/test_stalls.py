"""A node that is late takes no peer offline for it, and one that waits for its index is not taken offline."""

from __future__ import annotations

import pytest

from l2sync.node import Node, api
from tests.rig.world import MS, SECOND, Host, World


def started() -> World:
    world = World(2)
    world.start()
    assert world.run(20 * SECOND, world.in_sync)
    return world


def online(host: Host) -> list[str]:
    assert host.node is not None
    return [peer.name for peer in host.node.ctx.online()]


def went_offline(world: World) -> list[api.Notify]:
    return [note for host in world.hosts for note in host.notes if note.event == "peer_offline"]


@pytest.mark.parametrize("seconds", [3, 6, 60])
def test_a_stall_is_not_taken_for_the_silence_of_a_peer(seconds: int) -> None:
    """Both nodes stand still, as on one overloaded machine: with a message under way, and no ping to be read."""
    world = started()
    world.write(world.hosts[0], b"f", b"content")
    world.run(5 * MS + 1)
    world.now += seconds * SECOND
    for host in world.hosts:
        assert host.node is not None
        host.node.handle_timer(world.now)
        world.carry_out(host)
    assert world.run(5 * SECOND, lambda: world.in_sync() and world.same())
    assert not went_offline(world)


def test_a_node_that_is_always_late_still_notices_a_dead_peer() -> None:
    world = started()
    late, dead = world.hosts
    world.kill(dead)
    assert late.node is not None
    for _ in range(6):
        world.now += 4 * SECOND
        late.node.handle_timer(world.now)
        world.carry_out(late)
    assert not online(late) and went_offline(world)


class IndexWait:
    """Makes a host's agent wait for a write to its index: its node gets frames, but no time, and no effect is done."""

    def __init__(self, world: World, host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
        assert host.node is not None
        self._world, self._host, self._node = world, host, host.node
        self._held: list[api.Effect] | None = None
        monkeypatch.setattr(host.node, "take_effects", self._take_effects)
        monkeypatch.setattr(host.node, "next_deadline", lambda now: None)

    def _take_effects(self) -> list[api.Effect]:
        if self._held is None:
            effects = Node.take_effects(self._node)
            if not any(isinstance(effect, api.Persist) for effect in effects):
                return effects
            self._held = effects
        return []

    def last(self, seconds: int) -> None:
        for _ in range(2 * seconds):
            self._world.run(SECOND // 2)
            for frame in self._node.keep_alive(self._world.now):
                assert isinstance(frame, api.Send)
                self._world.segment.transmit(self._host.port, frame.frame, frame.address, self._world.now)

    def end(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.undo()
        assert self._held
        self._node.ctx.effects[:0] = self._held
        self._world.carry_out(self._host)


def test_a_node_that_waits_for_its_index_stays_online_and_announces_nothing_new(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = started()
    waiting, other = world.hosts
    assert other.node is not None
    (peer,) = other.node.ctx.online()
    before = peer.trees
    wait = IndexWait(world, waiting, monkeypatch)
    world.write(waiting, b"mine", b"content")
    wait.last(1)
    world.write(other, b"theirs", b"its messages need acks")
    wait.last(14)
    assert peer.trees == before and b"mine" not in other.disk.tree()
    wait.end(monkeypatch)
    assert world.run(30 * SECOND, lambda: world.in_sync() and world.same())
    assert not went_offline(world)


def test_peers_go_on_without_a_node_whose_index_hangs_before_they_give_up_its_lock_requests(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = started()
    waiting, other = world.hosts
    wait = IndexWait(world, waiting, monkeypatch)
    world.write(waiting, b"mine", b"content")
    wait.last(27)
    assert not online(other)
    wait.end(monkeypatch)
    assert world.run(30 * SECOND, lambda: world.in_sync() and world.same())
