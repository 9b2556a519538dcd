"""A stranger holds frames back, over restarts, and plays a node its own old ones: when he stops, all meet again."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from l2sync.frames import Kind, parse_header
from tests.rig.world import MS, SECOND, Host, World

from .worlds import met, node, work_goes_on


class Stranger:
    """Has a tap in one host's cable: hears what it says, and may keep it from the others."""

    def __init__(self, world: World, host: Host) -> None:
        self.world, self.host = world, host
        self.heard: list[bytes] = []
        """All that the host said."""
        self.kept: list[bytes] = []
        """What the others have not heard."""
        self.keeps: Callable[[bytes], bool] = lambda frame: False
        self.silent = False
        world.segment.drop_when = self._pass

    def _pass(self, source: int, receiver: int, payload: bytes) -> bool:
        if source != self.host.port:
            return False
        self.heard.append(payload)
        if self.silent:
            return True
        if self.keeps(payload):
            self.kept.append(payload)
            return True
        return False

    def plays(self, frames: list[bytes], *hosts: Host) -> None:
        for host in hosts:
            for frame in frames:
                node(host).receive(frame, self.world.now, self.world.segment.mac(self.host.port))
                self.world.carry_out(host)


def of_kind(*kinds: Kind) -> Callable[[bytes], bool]:
    return lambda frame: parse_header(frame).kind in kinds


def a_life_that_nobody_met(world: World, host: Host, kind: Kind, stranger: Stranger | None = None) -> list[bytes]:
    """What a host said in a life of which the others heard its hellos at most; it lives again, and is met."""
    begins = stranger is None
    stranger = stranger or Stranger(world, host)
    stranger.keeps = lambda frame: parse_header(frame).kind != Kind.HELLO
    if begins:
        world.start(host)
    world.run(SECOND)
    held = list(filter(of_kind(kind), stranger.heard))
    assert held
    stranger.keeps, stranger.silent = (lambda frame: False), False
    restarts(world, host)
    return held


def restarts(world: World, host: Host) -> None:
    world.kill(host)
    world.start(host)
    assert world.run(20 * SECOND, world.joined)


@pytest.mark.sampled
@pytest.mark.parametrize("later", [2, 20, 90], ids=lambda s: f"{s} s later")
@pytest.mark.parametrize("seed", range(2))
def test_a_register_held_back_over_a_restart_ends_nobodys_session_for_good(seed: int, later: int) -> None:
    world = World(3, seed=seed)
    web0, web1, web2 = world.hosts
    world.start(web0, web2)
    world.run(3 * SECOND)
    held = a_life_that_nobody_met(world, web1, Kind.REGISTER)
    world.run(later * SECOND)
    stranger = Stranger(world, web1)
    stranger.silent = True
    world.run(1600 * MS)
    stranger.plays(held, web0, web2)
    world.run(SECOND)
    stranger.silent = False
    world.run(5 * SECOND)
    assert world.run(60 * SECOND, lambda: met(world)), "he has gone, and they do not meet"
    assert work_goes_on(world, b"after")


def test_a_session_that_was_replaced_and_never_noticed_goes_on_with_its_unicast_stream() -> None:
    world = World(3, seed=0)
    web0, web1, web2 = world.hosts
    world.start(web0, web2)
    world.run(3 * SECOND)
    held = a_life_that_nobody_met(world, web1, Kind.REGISTER)
    world.write(web0, b"before", b"web1 replies to this batch")
    world.run(2 * SECOND)
    stranger = Stranger(world, web1)
    stranger.silent = True
    world.run(1600 * MS)
    stranger.plays(held, web0, web2)
    stranger.silent = False
    assert node(web1).cluster.session not in node(web0).cluster.cluster_state.sessions
    assert world.run(60 * SECOND, lambda: met(world))
    world.write(web0, b"after", b"and to this one")
    world.run(3 * SECOND)
    sender, receiver = node(web1).cluster, node(web0).cluster
    sent = sender.cluster_state.sessions[receiver.session].unicast_next
    assert receiver.cluster_state.sessions[sender.session].unicast_in.expected == sent, "acked, but not delivered"


@pytest.mark.system
@pytest.mark.parametrize("later", [2, 90], ids=lambda s: f"{s} s later")
def test_a_welcome_held_back_over_a_restart_ends_no_session(later: int) -> None:
    world = World(3, seed=4)
    web0, web1, web2 = world.hosts
    world.start(web1, web2)
    world.run(3 * SECOND)
    stranger = Stranger(world, web1)
    stranger.silent = True
    world.start(web0)
    held = a_life_that_nobody_met(world, web1, Kind.WELCOME, stranger)
    world.run(later * SECOND)
    living = node(web1).cluster.session
    stranger.plays(held, web0)
    world.run(100 * MS)
    assert living in node(web0).cluster.cluster_state.sessions and met(world)


def old_registers(world: World, host: Host) -> list[bytes]:
    """What a host said in an earlier life when it registered; another life of it has begun."""
    stranger = Stranger(world, host)
    restarts(world, host)
    world.run(SECOND)
    found = list(filter(of_kind(Kind.REGISTER, Kind.HELLO), stranger.heard))
    assert found
    restarts(world, host)
    world.run(5 * SECOND)
    return found


@pytest.mark.system
def test_its_own_old_registers_make_a_node_say_and_log_nothing_much() -> None:
    world = World(3, seed=2)
    world.start()
    assert world.run(10 * SECOND, world.joined)
    frames = old_registers(world, world.hosts[1])
    web1, notes = node(world.hosts[1]), len(world.hosts[1].notes)
    stranger, refused = Stranger(world, world.hosts[1]), web1.cluster.counters["names_refused"]
    for _ in range(100):
        stranger.plays(frames, world.hosts[1])
        world.run(50 * MS)
    assert not list(filter(of_kind(Kind.DIE, Kind.REJ), stranger.heard))
    assert web1.cluster.counters["names_refused"] == refused
    assert not [note for note in world.hosts[1].notes[notes:] if note.level != "info"]


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "late"), [(3, 0), (20, 2 * MS)], ids=["three", "twenty, 2 ms late"])
def test_recorded_refusals_keep_nobody_out(hosts: int, late: int) -> None:
    """Whoever registers is told all refusals that were ever heard, each time."""
    world = World(hosts + 1, seed=5)
    members, newcomer = world.hosts[:-1], world.hosts[-1]
    world.start(*members)
    assert world.run(20 * SECOND, world.joined)
    # A host with a name that another has is refused, and old registers are played: what is said is recorded.
    recorded: list[bytes] = []

    def record(source: int, receiver: int, payload: bytes) -> bool:
        if parse_header(payload).kind in (Kind.DIE, Kind.REJ) and payload not in recorded:
            recorded.append(payload)
        return False

    frames = old_registers(world, members[1])
    world.segment.drop_when = record
    newcomer.name = members[1].name
    world.start(newcomer)
    world.run(5 * SECOND)
    for _ in range(20):
        node(members[1]).receive(frames[-1], world.now, bytes(6))
        world.carry_out(members[1])
        world.run(50 * MS)
    assert recorded, "the second of a name is refused"
    world.kill(newcomer)
    world.segment.drop_when = None
    restarts(world, members[1])
    newcomer.name, newcomer.registry = "newcomer", {}

    def react(source: int, receiver: int, payload: bytes) -> bool:
        if source == newcomer.port and receiver == 0 and parse_header(payload).kind == Kind.REGISTER:
            world.at(world.now + late, lambda: [tell(frame) for frame in recorded] and None)
        return False

    def tell(frame: bytes) -> None:
        node(newcomer).receive(frame, world.now, world.segment.mac(members[1].port))
        world.carry_out(newcomer)

    world.segment.drop_when = react
    world.start(newcomer)
    assert world.run(30 * SECOND, lambda: met(world))
