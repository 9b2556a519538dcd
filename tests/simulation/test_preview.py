"""A host asks what would happen if its tree met the cluster's: it hears, and nobody is changed by it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import pytest

from l2sync.frames import Keyring, Outlook
from l2sync.modtree import Entry
from l2sync.node.api import JoinMark
from l2sync.node.queries.merge_preview import MergePreview, found_here, meet
from l2sync.node.queries.survey_client import CannotSurvey, SurveyClient
from tests.rig.simulated_disk import SimDisk
from tests.rig.simulated_segment import Rules
from tests.rig.world import KEY, MS, SECOND, World

from .test_world import contents, settled


def visitor(world: World, tree: str = "www", key: bytes = KEY, cluster: str = "sim") -> SurveyClient:
    """A host that is no member, on a port of its own."""
    ring = Keyring(cluster, {1: key}, 1, lambda: world.entropy.randbytes(16))
    return SurveyClient("new", cluster, tree, ring, world.rng.getrandbits(64), world.rng.randbytes(8), 1500)


def visits(world: World, guest: SurveyClient, seconds: float = 30) -> SurveyClient:
    """Let it ask until it knows all."""
    port = world.plug_in(lambda frame, source: guest.receive(frame, world.now, source))
    end = world.now + int(seconds * SECOND)
    while world.now < end and not guest.done:
        guest.handle_timer(world.now)
        if guest.called and not guest.source:
            guest.read(world.now)
        out, guest.out = guest.out, []
        for frame, address in out:
            world.segment.transmit(port, frame, address, world.now)
        world.run(MS // 2)
    return guest


def preview(disk: SimDisk, guest: SurveyClient) -> MergePreview:
    """What the host with this disk is told."""
    company = len(guest.entries) > 1
    mine = found_here(disk.index, disk.scan(None).observations, guest.name, disk.replica, company)
    return meet(mine, guest.entries, joining=company)


def names(paths: Iterable[bytes]) -> list[bytes]:
    return [bytes(path) for path in paths]


def a_cluster(rules: Rules | None = None) -> World:
    """Two hosts with a tree in use, in which something was deleted."""
    world = World(2, rules=rules)
    disk = world.hosts[0].disk
    for path in (b"both/same", b"both/other", b"there", b"gone"):
        disk.write(path, b"of the cluster: " + path, 5 * SECOND)
    world.start()
    settled(world)
    world.delete(world.hosts[1], b"gone")
    settled(world)
    return world


def newcomer(world: World) -> SimDisk:
    """A tree that has not met the others."""
    disk = SimDisk("www", 77)
    disk.write(b"both/same", b"of the cluster: both/same", 5 * SECOND)
    disk.write(b"both/other", b"newer, and only found", 99 * SECOND)
    disk.write(b"here", b"new", 5 * SECOND)
    disk.write(b"gone", b"newer than its deletion", 99 * SECOND)
    return disk


def indexes(world: World) -> list[Mapping[object, Entry]]:
    return [dict(host.disk.index) for host in world.hosts]


def test_it_tells_what_then_happens_and_changes_nothing() -> None:
    world = a_cluster()
    before = [host.disk.tree() for host in world.hosts], indexes(world), [host.registry for host in world.hosts]
    notes = [len(host.notes) for host in world.hosts]
    disk = newcomer(world)
    told = preview(disk, visits(world, visitor(world)))
    assert ([host.disk.tree() for host in world.hosts], indexes(world), [h.registry for h in world.hosts]) == before
    assert [len(host.notes) for host in world.hosts] == notes, "nobody has anything to say of it"
    assert all(len(host.node.cluster.cluster_state.sessions) == 1 for host in world.hosts if host.node)
    assert names(told.only_here) == [b"gone", b"here"] and names(told.back) == [b"gone"]
    assert names(told.only_there) == [b"there"]
    assert told.equal == 2 and [(bytes(one.path), one.winner, one.copy) for one in told.differing] == [
        (b"both/other", "there", True)
    ]
    host = world.add()
    host.disk = disk
    world.start(host)
    settled(world)
    after = contents(world.hosts[0])
    assert after.keys() >= {b"here", b"there", b"gone"} and after[b"both/other"] == b"of the cluster: both/other"
    assert b"newer, and only found" in after.values()


def test_it_names_what_will_be_set_aside() -> None:
    world = World(2)
    for path in (b"gone", b"dir/a", b"mixed/a", b"file", b"stays"):
        world.hosts[0].disk.write(path, b"old", 5 * SECOND)
    disk = SimDisk("www", 77, dict(world.hosts[0].disk.files))
    disk.write(b"mixed/new", b"never in the cluster", 5 * SECOND)
    disk.write(b"file/below", b"a directory here", 99 * SECOND)
    world.start()
    settled(world)
    for path in (b"gone", b"dir", b"mixed"):
        world.delete(world.hosts[1], path)
    settled(world)
    told = preview(disk, visits(world, visitor(world)))
    assert names(told.aside) == [b"dir/a", b"file", b"file/below", b"gone", b"mixed/a"]
    assert (names(told.only_here), names(told.back)) == ([b"mixed", b"mixed/new"], [b"mixed"])
    assert (names(told.going), names(told.only_there)) == ([b"dir"], [b"file"])
    host = world.add()
    host.disk = disk
    world.start(host)
    settled(world)
    assert sorted(disk.aside) == told.aside
    assert sorted(world.hosts[0].disk.files) == [b"", b"file", b"mixed", b"mixed/new", b"stays"]


@pytest.mark.system
@pytest.mark.parametrize("loss", [0, 0.2])
def test_a_tree_of_many_entries_comes_whole(loss: float) -> None:
    """Also some names that no frame can hold, and a loss of frames."""
    world = World(1, rules=Rules(loss=loss))
    disk = world.hosts[0].disk
    for number in range(700):
        disk.write(b"d%d/f%d" % (number % 9, number), b"%d" % number, 5 * SECOND)
    for number in range(3):
        disk.write(b"d4/" + b"/".join([b"%d" % number * 200] * 8), b"deep", 5 * SECOND)
    world.start()
    settled(world)
    guest = visits(world, visitor(world))
    assert guest.done and guest.untold >= 3
    assert len(guest.entries) + guest.untold == len(disk.index)
    assert not meet(dict(guest.entries), guest.entries).differing


@pytest.mark.parametrize(
    ("asks", "why"),
    [
        ({"tree": "ww"}, "web0, web1: no tree is named 'ww'"),
        ({"key": bytes(32)}, "have another key"),
        ({"cluster": "other"}, "no host of the cluster 'other' answers"),
    ],
)
def test_it_says_why_nothing_can_be_told(asks: dict[str, str], why: str) -> None:
    world = a_cluster()
    with pytest.raises(CannotSurvey, match=why):
        visits(world, visitor(world, **asks))


def test_a_host_that_has_not_joined_does_not_pass_for_the_cluster() -> None:
    world = World(1)
    world.hosts[0].disk = newcomer(world)
    world.hosts[0].disk.join = JoinMark.EXPECTED
    world.start()
    world.run(SECOND)
    with pytest.raises(CannotSurvey, match="has not joined the cluster yet"):
        visits(world, visitor(world))


def test_who_is_banned_hears_that() -> None:
    world = a_cluster()
    assert world.hosts[0].node is not None
    world.hosts[0].node.cluster.ban("new", True, world.now)
    world.run(SECOND)
    with pytest.raises(CannotSurvey, match="refuses a host named 'new'"):
        visits(world, visitor(world))


def test_a_question_that_was_recorded_gets_no_entries() -> None:
    world = a_cluster()
    guest = visitor(world)
    said = list[tuple[bytes, bytes | None]]()
    transmit = world.segment.transmit
    members = {host.port for host in world.hosts}

    def recorded(port: int, frame: bytes, address: bytes | None, now: int) -> bool:
        if port not in members:
            said.append((frame, address))
        return transmit(port, frame, address, now)

    world.segment.transmit = recorded
    visits(world, guest)
    answers = sum(host.node.counters["surveyed"] for host in world.hosts if host.node)
    stranger = world.plug_in(lambda frame, source: None)
    for frame, address in said * 3:
        world.now += 3 * MS
        transmit(stranger, frame, address, world.now)
        world.run(MS)
    assert answers and sum(host.node.counters["surveyed"] for host in world.hosts if host.node) == answers
    assert guest.hosts[0].outlook is Outlook.READY
