"""A flood of forged and recorded frames: how many get past the kernel's filter, and how many of these are opened."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from l2sync.frames import FROM_ANYBODY, MORE_FOLLOWS, NOID, UNHURRIED, Header, Keyring, Kind, parse_header
from l2sync.link.ethernet.bpf import KIND_OFFSET
from tests.rig.world import MS, SECOND, Host, World

from .test_strangers import recorded
from .worlds import attacked, honest, node, work_goes_on

KINDS = [*Kind, *(kind | MORE_FOLLOWS for kind in Kind)]
BODY = 60


def forged(kind: int, session: int, rng: Random) -> bytes:
    """A frame as a stranger makes it: everything in clear as it should be, and a body that nothing opens."""
    keyring = Keyring("sim", {1: bytes(32)}, 1, lambda: rng.randbytes(16))
    return keyring.seal(kind, 3, NOID, session, rng.getrandbits(30), rng.randbytes(BODY))


def replayed(host: Host) -> int:
    """Frames that were dropped as known."""
    return node(host).counters["replayed"] + node(host).cluster.counters["replayed"]


class Flood:
    """Frames said on the segment by nobody's port."""

    def __init__(self, world: World) -> None:
        self.world, self.port = world, world.plug_in(lambda frame, source: None)

    def let_in(self, frames: list[bytes], spread: int = 100_000) -> int:
        """How many of these an honest host's link lets in, of its own and others' frames meanwhile none counted."""
        seen: list[bytes] = []
        said = set(frames)
        first = self.world.hosts[0]
        before = first.ear.lets_in

        def noting(payload: bytes, now: int) -> bool:
            passes = before(payload, now)
            if passes and payload in said:
                seen.append(payload)
            return passes

        first.ear.lets_in = noting
        for frame in frames:
            self.world.segment.transmit(self.port, frame, None, self.world.now)
            self.world.run(spread)
        self.world.run(10 * MS)
        first.ear.lets_in = before
        return len(seen)


@pytest.fixture
def counted(monkeypatch: pytest.MonkeyPatch) -> Callable[[], int]:
    """How many frames were opened, or tried, one by one."""
    opened: list[Header] = []
    open_one = Keyring.open

    def noting(self: Keyring, header: Header, frame: bytes) -> bytes:
        opened.append(header)
        return open_one(self, header, frame)

    monkeypatch.setattr(Keyring, "open", noting)
    return lambda: len(opened)


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
def test_made_up_sessions_end_in_the_kernel_but_for_the_kinds_of_joining(kind: int) -> None:
    """Given 300 frames of a kind within 30 ms, each of another made-up session, then none gets past the filter; one of
    those that nobody waits for does now and then, as it may be of a node that has yet to be met."""
    world, _ = attacked()
    rng = Random(kind)
    frames = [forged(kind, rng.getrandbits(64), rng) for _ in range(300)]
    passed = Flood(world).let_in(frames)
    assert passed == (300 if kind in FROM_ANYBODY else 1 if kind in UNHURRIED else 0)
    assert work_goes_on(world, b"after")


@pytest.mark.slow
def test_recorded_frames_are_dropped_before_they_are_opened(counted: Callable[[], int]) -> None:
    """Given what all hosts said, when all of it is said again, then no frame of a session that is placed is opened."""
    world, heard = recorded()
    first = world.hosts[0]
    sessions = node(first).cluster.cluster_state.sessions
    headers = [(parse_header(frame), frame, source) for frame, source in heard]
    meant = (NOID, node(first).cluster.id)
    again = [(frame, source) for h, frame, source in headers if h.session in sessions and h.dst in meant]
    assert len(again) > 100 and {f[KIND_OFFSET] for f, _ in again} >= {Kind.DATA, Kind.PING, Kind.ACK, Kind.REGISTER}
    for frame, source in again:  # what its filter kept out while it joined, it has not heard before
        node(first).receive(frame, world.now, source)
    before, dropped = counted(), replayed(first)
    for frame, source in again:
        node(first).receive(frame, world.now, source)
    assert counted() == before and replayed(first) - dropped == len(again)
    node(first).take_effects()


def test_a_forged_serial_does_not_move_the_window() -> None:
    """Looking at a serial before the frame has proven itself must note nothing: the honest one has yet to come."""
    world, _ = attacked()
    first, second = honest(world)
    cluster_state = node(second).cluster.cluster_state
    rng = Random(2)
    for ahead in range(1, 200):
        keyring = Keyring("sim", {1: bytes(32)}, 1, lambda: rng.randbytes(16))
        node(first).receive(
            keyring.seal(Kind.PING, cluster_state.id, NOID, cluster_state.session, cluster_state.serial + ahead, b"x"),
            world.now,
        )
    assert node(first).counters["bad_forged"] >= 199
    world.run(3 * SECOND)
    assert work_goes_on(world, b"after") and replayed(first) == 0


@pytest.mark.system
@pytest.mark.slow
def test_nodes_that_have_never_met_meet_though_only_members_are_heard() -> None:
    """Given two halves that started apart, when the segment is whole again, then a ping of a session that nobody heard
    before is enough for all to meet, also while a flood of such pings goes on."""
    world = World(4, seed=3)
    world.segment.partition((0, 1), (2, 3))
    world.start()
    assert world.run(10 * SECOND, lambda: len(list(node(world.hosts[0]).ctx.online())) == 1)
    world.segment.heal()
    rng = Random(1)
    flood = Flood(world)
    for _ in range(2000):
        world.segment.transmit(flood.port, forged(Kind.PING, rng.getrandbits(64), rng), None, world.now)
        world.run(2 * MS)
    assert world.run(30 * SECOND, world.joined)


def test_the_sessions_that_are_heard_are_those_placed_and_those_asked_to_be() -> None:
    world, _ = attacked(4)
    for host in world.hosts:
        cluster_state = node(host).cluster.cluster_state
        assert (
            host.ear.sessions == set(cluster_state.sessions) | cluster_state.unanswered and len(host.ear.sessions) == 3
        )
    gone = node(world.hosts[3]).cluster.session
    node(world.hosts[3]).leave(world.now)
    world.carry_out(world.hosts[3])
    world.run(SECOND)
    assert all(gone not in (host.ear.sessions or ()) for host in world.hosts[:3]), "who said goodbye is heard no more"
