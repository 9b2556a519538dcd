"""A host is put back to a snapshot of its memory and disk, or a copy of it speaks too: it comes back by itself."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.frames import parse_header
from tests.rig.world import SECOND, Host, World

from .test_copies import Place, place, serials, synced
from .worlds import met, node, work_goes_on


def put_back(world: World, host: Host, before: Host) -> None:
    host.node, host.disk, host.registry, host.bans = before.node, before.disk, before.registry, before.bans


def listened(world: World, host: Host) -> list[bytes]:
    """What a host says from now on."""
    said: list[bytes] = []
    transmit = world.segment.transmit

    def listen(port: int, frame: bytes, address: bytes | None, now: int) -> bool:
        if port == host.port:
            said.append(frame)
        return transmit(port, frame, address, now)

    world.segment.transmit = listen
    return said


def by_place(frames: list[bytes]) -> dict[Place, bytes]:
    """By key and nonce; one that goes by several ways is one."""
    found: dict[Place, bytes] = {}
    for frame in frames:
        assert found.setdefault(place(frame), frame) == frame, "a key and a nonce were used for two frames"
    return found


@pytest.mark.deep
@pytest.mark.parametrize("size", [20, 4_000_000], ids=["little was said", "ten thousands of serials were used"])
@pytest.mark.parametrize("pause", [0, 600], ids=["at once", "ten minutes later"])
def test_a_host_that_is_put_back_by_five_minutes_comes_back_by_itself(size: int, pause: int) -> None:
    world = synced()
    web1 = world.hosts[1]
    session, before, said = node(web1).cluster.session, web1.snapshot(), listened(world, web1)
    for number in range(5):
        world.write(web1, b"lost%d" % number, Random(number).randbytes(size))
        world.run(60 * SECOND)
    used, node_before = list(said), web1.node
    if pause:
        world.kill(web1)
        world.run(pause * SECOND)
    put_back(world, web1, before)
    world.write(web1, b"in the other time", b"other" * 100)
    assert node_before is not web1.node
    assert world.run(90 * SECOND, lambda: met(world))
    assert world.run(60 * SECOND, lambda: world.in_sync() and world.same())
    # Who used few serials has caught up with himself before anybody noticed, and may go on.
    assert size == 20 or node(web1).cluster.session != session
    assert work_goes_on(world, b"after")
    again = serials(by_place(used)) & serials(by_place(said[len(used) :]))
    assert again, "serials were used twice"
    by_place(said)


def test_of_two_copies_that_both_go_on_one_leaves_the_session_and_is_told_why() -> None:
    world = synced()
    web1 = world.hosts[1]
    session, twin = node(web1).cluster.session, world.add()
    copied = web1.snapshot()
    twin.name = web1.name
    put_back(world, twin, copied)
    said = listened(world, web1), listened(world, twin)
    world.write(web1, b"a", b"by the one")
    world.write(twin, b"b", b"by the other")
    world.run(20 * SECOND)
    left = [host for host in (web1, twin) if node(host).cluster.session != session]
    assert left, "both speak in one session"
    by_place([*said[0], *said[1]])
    refused = [why for host in (web1, twin) if (why := node(host).refused)]
    assert len(refused) == 1 and "if the host was copied" in refused[0]


def test_a_recording_of_a_host_that_is_gone_makes_nobody_begin_anew() -> None:
    world = synced()
    web1 = world.hosts[1]
    said = listened(world, web1)
    world.write(web1, b"a", b"x" * 5000)
    world.run(20 * SECOND)
    session, recorded = node(web1).cluster.session, list(said)
    world.segment.partition([web1.port])
    world.run(40 * SECOND)
    out = node(world.hosts[0]).counters["frames_out_welcome"]
    for _ in range(20):
        for frame in recorded:
            node(world.hosts[0]).receive(frame, world.now, world.segment.mac(web1.port))
            world.carry_out(world.hosts[0])
        world.run(SECOND)
    assert node(world.hosts[0]).counters["frames_out_welcome"] - out <= 4
    world.segment.heal()
    assert world.run(30 * SECOND, lambda: met(world) and world.in_sync())
    assert node(web1).cluster.session == session and node(web1).outworn is None


def test_what_comes_back_of_its_own_frames_is_no_other_copy() -> None:
    world = synced()
    web1 = world.hosts[1]
    said = listened(world, web1)
    world.run(5 * SECOND)
    for frame in said:
        node(web1).receive(frame, world.now, bytes(6))
    assert said and parse_header(said[-1]).serial == node(web1).cluster.cluster_state.serial - 1
    assert node(web1).outworn is None
