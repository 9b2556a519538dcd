"""Segments on which not all hear each other: private VLANs, client isolation, cables that work one way."""

from __future__ import annotations

from functools import partial
from random import Random

import pytest

from l2sync.frames import HANDED_ON
from l2sync.modtree import tree_path
from l2sync.node.api import LockRequest, UnlockRequest
from tests.rig.world import MS, SECOND, Host, World

from .test_world import contents, settled


def mesh(hosts: int, heard: set[tuple[int, int]], both: bool = True, seed: int = 1) -> World:
    """Hosts of which only these pairs hear each other; not ``both``: the second hears the first."""
    world = World(hosts, seed)
    pairs = heard | {(b, a) for a, b in heard} if both else heard
    for a in range(hosts):
        for b in range(hosts):
            if a != b and (a, b) not in pairs:
                world.segment.cut([a], [b])
    return world


SHAPES = {
    "star of three": (3, {(0, 1), (0, 2)}),
    "star of six": (6, {(0, n) for n in range(1, 6)}),
    "chain of four": (4, {(0, 1), (1, 2), (2, 3)}),
    "ring of five": (5, {(0, 1), (1, 2), (2, 3), (3, 4), (4, 0)}),
    "two halves that share one": (5, {(0, 1), (0, 2), (1, 2), (2, 3), (2, 4), (3, 4)}),
}


@pytest.mark.sampled
@pytest.mark.parametrize("shape", SHAPES)
def test_what_is_written_anywhere_comes_everywhere(shape: str) -> None:
    # Given hosts that do not all hear each other
    hosts, heard = SHAPES[shape]
    world = mesh(hosts, heard)
    world.start()
    settled(world)
    # When each writes something, small and large
    expected = {}
    for host in world.hosts:
        name, data = b"of-%d" % host.number, Random(host.number).randbytes(200_000 * (host.number % 2) + 50)
        world.write(host, name, data)
        expected[name] = data
    # Then all have all of it
    settled(world)
    assert all(contents(host) == expected for host in world.hosts)


@pytest.mark.system
@pytest.mark.parametrize(
    ("heard", "seeds"),
    [
        pytest.param(
            {(0, 1), (1, 2), (1, 3), (2, 3)}, (0, 20, 23), id="a half-registered peer takes a hidden node's id"
        ),
        pytest.param({(0, 1), (1, 2), (2, 3)}, (9,), id="two pairs have the same ids"),
    ],
)
def test_hidden_nodes_that_start_together_get_different_ids(heard: set[tuple[int, int]], seeds: tuple[int]) -> None:
    for seed in seeds:
        world, rng = mesh(4, heard, seed=seed), Random(seed)
        world.segment.set_rules(jitter=rng.choice((1, 10, 60)) * MS, loss=rng.choice((0, 0.2)))
        for host in world.hosts:
            world.at(world.now + rng.randrange(100 * MS), partial(world.start, host))
        world.run(SECOND)
        world.segment.set_rules(jitter=0, loss=0)
        assert world.run(30 * SECOND, world.joined), seed


def lock(host: Host, path: bytes, world: World, number: int = 1) -> None:
    assert host.node is not None
    host.node.submit(LockRequest(number, "www", (tree_path(path),)), world.now)


def unlock(host: Host, world: World, number: int = 1) -> None:
    assert host.node is not None
    host.node.submit(UnlockRequest(100 + number, number), world.now)


@pytest.mark.parametrize("gap_ms", [0, 45, 150, 290])
def test_the_first_two_hosts_start_together_and_only_one_gets_the_lock(gap_ms: int) -> None:
    """Neither answers a hello before it has an id, so each becomes a member alone."""
    world = mesh(2, {(0, 1)})
    for host in world.hosts:
        world.start(host)
        lock(host, b"one", world)
        world.run(gap_ms * MS)
    world.run(5 * SECOND)
    assert sum(1 in host.answers for host in world.hosts) == 1


def test_a_host_waits_for_a_neighbor_that_was_joining_during_all_its_hellos() -> None:
    """It starts after the neighbor's last hello, and hears only its register and pings."""
    test_no_two_hosts_hold_one_lock_at_any_time_and_each_gets_it("chain of four", 1048200002)


def test_a_host_that_has_said_hello_and_died_holds_up_no_lock_for_long() -> None:
    world = mesh(2, {(0, 1)})
    world.start()
    lock(world.hosts[0], b"one", world)
    world.run(150 * MS)
    world.kill(world.hosts[1])
    assert world.run(3 * SECOND, lambda: 1 in world.hosts[0].answers)


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.seeds(quick=1, deep=3)
def test_no_two_hosts_hold_one_lock_at_any_time_and_each_gets_it(shape: str, seed: int) -> None:
    # Given hosts that start one after the other, each in hearing of one that runs, and ask for one lock at once
    hosts, heard = SHAPES[shape]
    world, rng = mesh(hosts, heard, seed=seed), Random(seed)
    running: list[int] = []
    while len(running) < hosts:
        near = [n for n in range(hosts) if any((n, r) in heard or (r, n) in heard for r in running)]
        running.append(rng.choice([n for n in near or range(hosts) if n not in running]))
        world.start(world.hosts[running[-1]])
        lock(world.hosts[running[-1]], b"one", world)
        world.run(rng.randrange(1500) * MS)
    # When each gives it back after a while
    served: list[int] = []

    def hold_manager() -> list[int]:
        return [host.number for host in world.hosts if 1 in host.answers and host.number not in served]

    while len(served) < hosts:
        assert world.run(30 * SECOND, lambda: bool(hold_manager())), f"served {served}"
        # Then it is one's at a time
        world.run(rng.randrange(1, 800) * MS, lambda: len(hold_manager()) > 1)
        assert len(hold_manager()) == 1
        served += hold_manager()
        unlock(world.hosts[served[-1]], world)
    assert sorted(served) == list(range(hosts))


def told(host: Host, world: World) -> str:
    assert host.node is not None
    return "\n".join(host.node.status(world.now).segment.suspects)


def test_status_names_on_every_node_who_does_not_hear_whom() -> None:
    world = mesh(4, {(0, 1), (0, 2), (0, 3), (2, 3)})
    world.start()
    settled(world)
    world.run(3 * SECOND)
    for host in world.hosts:
        text = told(host, world)
        assert "web1 and web2 do not hear each other" in text and "web1 and web3 do not hear each other" in text
        assert "relayed by web0" in text and "web2 and web3" not in text
    world.segment.heal()
    world.run(4 * SECOND)
    assert not any(told(host, world) for host in world.hosts)


def test_two_of_one_name_that_do_not_hear_each_other_are_named_by_who_hears_both() -> None:
    world = mesh(3, {(0, 1), (0, 2)})
    world.hosts[2].name = "web1"
    world.start(*world.hosts[:2])
    settled(world)
    world.start(world.hosts[2])

    def said() -> list[str]:
        notes = (str(note.fields.get("reason", "")) for note in world.hosts[0].notes)
        return [text for text in notes if "two nodes are named 'web1' and do not hear each other" in text]

    assert world.run(30 * SECOND, lambda: bool(said()))
    world.run(10 * SECOND)
    assert len(said()) == 1


def test_a_cable_that_works_one_way_only_is_gone_around_and_named() -> None:
    # Given a whole segment, on which one comes to hear another no more
    world = World(3)
    world.start()
    settled(world)
    first, deaf = world.hosts[0], world.hosts[2]
    world.segment.cut([first.port], [deaf.port])
    world.run(8 * SECOND)
    for host in world.hosts:
        assert "web2 does not hear web0" in told(host, world)
        assert not any(note.event == "peer_offline" for note in host.notes)
    # When it changes something, then the other has it
    world.write(first, b"big", b"x" * 500_000)
    settled(world)
    assert contents(deaf) == {b"big": b"x" * 500_000}


def test_who_hears_all_comes_last() -> None:
    """Two that are members each for itself, perhaps with one id, become members together."""
    world = mesh(3, {(2, 0), (2, 1)})
    world.write(world.hosts[0], b"one", b"1")
    world.write(world.hosts[1], b"two", b"2")
    world.start(world.hosts[0], world.hosts[1])
    world.run(4 * SECOND)
    world.start(world.hosts[2])
    settled(world)
    assert all(contents(host) == {b"one": b"1", b"two": b"2"} for host in world.hosts)


def test_what_a_stranger_plays_again_or_makes_up_is_handed_on_by_nobody() -> None:
    # Given one who hands on for two others, and a stranger who has recorded all that one of these said
    world = mesh(3, {(0, 1), (0, 2)})
    world.start()
    settled(world)
    between, said = world.hosts[0], list[bytes]()

    def record(source: int, port: int, payload: bytes) -> bool:
        if (source, port) == (1, 0):
            said.append(payload)
        return False

    world.segment.drop_when = record
    world.write(world.hosts[1], b"one", Random(1).randbytes(100_000))
    settled(world)
    world.run(2 * SECOND)
    world.segment.drop_when = None
    assert between.node is not None and len(said) > 40
    before = between.node.status(world.now).counters["frames_handed_on"]
    # When he plays it, as it was, marked as handed on, and with another serial
    stranger = world.segment.add_port()
    for payload in said:
        marked = payload[:3] + bytes([payload[3] | HANDED_ON]) + payload[4:]
        for one in (payload, marked, payload[:27] + b"\x00\x00\x7f\xff\xff\xff" + payload[33:]):
            world.segment.transmit(stranger, one, world.segment.mac(between.port), world.now)
    world.run(20 * MS)
    # Then nothing of it goes on
    assert between.node.status(world.now).counters["frames_handed_on"] - before <= 2
