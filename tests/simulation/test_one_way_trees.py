"""Nodes that only receive or only send: what each tells and takes, what is listed, and that nobody's bytes are lost."""

from __future__ import annotations

import pytest

from l2sync.modtree import Kind, TreePath, tree_path
from l2sync.node import api
from l2sync.schema.status import Status
from tests.rig.simulated_disk import Node as Thing
from tests.rig.world import SECOND, Host, World

from .test_world import contents, settled, started


def directed(world: World, host: Host, direction: api.Direction) -> None:
    host.disk.direction = direction
    world.kill(host)
    world.start(host)
    world.run(10 * SECOND, world.joined)


def mirrored(hosts: int = 3) -> tuple[World, list[Host]]:
    """All in sync, the last one only receives."""
    world = started(hosts)
    for number in range(3):
        world.write(world.hosts[0], b"d/f%d" % number, b"first %d" % number)
    settled(world)
    directed(world, world.hosts[-1], "receive")
    settled(world)
    return world, world.hosts


def status(world: World, host: Host) -> Status:
    assert host.node is not None
    return host.node.status(world.now)


def local(host: Host) -> dict[bytes, str]:
    assert host.node is not None
    return {bytes(change.path): change.what for change in host.node.local_changes("www")}


def ask(world: World, host: Host, request: api.Request) -> api.Answer:
    assert host.node is not None
    host.node.submit(request, world.now)
    world.carry_out(host)
    return host.answers[request.request]


def edited(world: World, r: Host) -> None:
    """One file is made, one changed, one removed, where changes are not told."""
    world.write(r, b"mine", b"only here")
    world.write(r, b"d/f0", b"changed here")
    world.delete(r, b"d/f1")
    world.run(3 * SECOND)


CHANGES = {b"mine": "added", b"d/f0": "changed", b"d/f1": "deleted"}


def test_what_is_changed_where_nothing_is_told_is_listed_and_reaches_nobody() -> None:
    world, (a, b, r) = mirrored()
    before = contents(a)
    edited(world, r)
    world.run(60 * SECOND)
    assert contents(a) == contents(b) == before
    assert local(r) == CHANGES and status(world, r).trees[0].local_changes == 3
    assert not status(world, r).in_sync and "not sent to other hosts" in " ".join(status(world, r).reasons)
    assert status(world, a).in_sync and status(world, b).in_sync
    assert not any(entry.author == r.name for entry in r.disk.index.values())


def test_the_others_changes_go_on_arriving_meanwhile() -> None:
    world, (a, b, r) = mirrored()
    edited(world, r)
    world.write(b, b"d/f2", b"newer")
    world.write(a, b"fresh", b"fresh")
    world.run(10 * SECOND)
    assert contents(r)[b"d/f2"] == b"newer" and contents(r)[b"fresh"] == b"fresh"
    assert local(r) == CHANGES


def test_a_change_of_the_same_path_elsewhere_wins_and_the_local_content_is_set_aside() -> None:
    world, (a, _, r) = mirrored()
    edited(world, r)
    for path in (b"mine", b"d/f0", b"d/f1"):
        world.write(a, path, b"theirs " + path)
    settled(world, 60)
    assert world.same() and local(r) == {}
    assert {node.data for node in r.disk.aside.values()} == {b"only here", b"changed here"}


def test_restore_brings_back_what_the_others_have() -> None:
    world, (a, b, r) = mirrored()
    before = contents(a)
    edited(world, r)
    answer = ask(world, r, api.UndoRequest(7, "www", TreePath(b"")))
    assert answer.ok and "3 local changes are undone" in answer.detail
    settled(world, 60)
    assert world.same() and contents(r) == contents(b) == before and local(r) == {}
    assert {node.data for node in r.disk.aside.values()} == {b"only here", b"changed here"}
    assert not ask(world, r, api.UndoRequest(8, "www", TreePath(b""))).ok


def test_restore_of_a_path_leaves_the_others_as_they_are() -> None:
    world, (a, _, r) = mirrored()
    edited(world, r)
    assert ask(world, r, api.UndoRequest(7, "www", TreePath(b"d"))).ok
    world.run(20 * SECOND)
    assert local(r) == {b"mine": "added"}
    assert {path: data for path, data in contents(r).items() if path != b"mine"} == contents(a)


def test_restore_takes_nothing_away_that_nobody_could_give() -> None:
    world, (a, b, r) = mirrored()
    edited(world, r)
    for host in (a, b):
        world.kill(host)
    world.run(10 * SECOND)
    answer = ask(world, r, api.UndoRequest(7, "www", TreePath(b"")))
    assert not answer.ok and "online" in answer.detail
    assert contents(r)[b"d/f0"] == b"changed here"


def test_a_receiver_forgets_what_was_removed_there_and_nobody_else_has() -> None:
    world, (a, b, r) = mirrored()
    # Given a file that only the receiver got before the others lost their state
    entry = r.disk.index[TreePath(b"d/f0")]
    for host in (a, b):
        world.kill(host)
        del host.disk.index[entry.path], host.disk.files[entry.path]
    world.start(a, b)
    # When it is removed there and the user wants back what the others have
    world.delete(r, b"d/f0")
    world.run(3 * SECOND)
    assert ask(world, r, api.UndoRequest(7, "www", TreePath(b""))).ok
    # Then nobody waits for it.
    settled(world, 60)
    assert world.same() and b"d/f0" not in contents(r)


def test_a_directory_that_was_removed_comes_back_as_far_as_it_is_needed() -> None:
    world, (a, _, r) = mirrored()
    world.delete(r, b"d")
    world.run(3 * SECOND)
    assert local(r).keys() == {b"d", b"d/f0", b"d/f1", b"d/f2"}
    world.write(a, b"d/f1", b"newer")
    world.run(20 * SECOND)
    assert contents(r) == {b"d/f1": b"newer"} and local(r).keys() == {b"d/f0", b"d/f2"}


def test_a_directory_that_goes_takes_nothing_along_that_was_made_here() -> None:
    world, (a, _, r) = mirrored()
    world.write(r, b"d/mine", b"only here")
    world.run(3 * SECOND)
    world.delete(a, b"d")
    settled(world, 60)
    assert contents(r) == {} and {node.data for node in r.disk.aside.values()} == {b"only here"}


def test_what_is_undone_by_hand_is_listed_no_more() -> None:
    world, (_, _, r) = mirrored()
    before = dict(r.disk.files)
    edited(world, r)
    r.disk.files = dict(before)
    world.touch(r, *(tree_path(path) for path in CHANGES))
    world.run(3 * SECOND)
    assert local(r) == {} and status(world, r).in_sync


def flushed(world: World, r: Host, number: int) -> api.Answer | None:
    ask_for = api.FlushRequest(number, "www")
    assert r.node is not None
    r.node.submit(ask_for, world.now)
    world.carry_out(r)
    world.run(20 * SECOND, lambda: number in r.answers)
    return r.answers.get(number)


def test_a_flush_fails_for_what_is_told_to_nobody_and_not_for_what_was() -> None:
    """Given local changes that are undone on disk, when no look has told of that yet, then a flush succeeds."""
    world, (_, _, r) = mirrored()
    before = dict(r.disk.files)
    edited(world, r)
    answer = flushed(world, r, 1)
    assert answer is not None and not answer.ok and "3 local changes are not sent to other hosts" in answer.detail
    r.disk.files = dict(before)
    assert local(r) == CHANGES
    answer = flushed(world, r, 2)
    assert answer is not None and answer.ok


def test_a_look_that_began_before_all_was_undone_fails_no_flush() -> None:
    """Given a node whose index is slow, so that looks overtake what it has asked of the disk."""
    world, (_, _, r) = mirrored()
    edited(world, r)
    late = r.disk.scan(tuple(tree_path(path) for path in CHANGES))
    assert ask(world, r, api.UndoRequest(7, "www", TreePath(b""))).ok and local(r) == {}
    assert r.node is not None
    r.node.disk_reported(late, world.now)
    assert local(r) != {}
    answer = flushed(world, r, 1)
    assert answer is not None and answer.ok and local(r) == {}


def test_nothing_is_told_after_a_restart_either_and_all_of_it_once_both_ways_are_on() -> None:
    world, (a, b, r) = mirrored()
    edited(world, r)
    directed(world, r, "receive")
    world.run(20 * SECOND)
    assert local(r) == CHANGES and b"mine" not in contents(a)
    directed(world, r, "both")
    settled(world, 60)
    assert contents(a) == contents(b) == contents(r)
    assert (
        contents(a)[b"mine"] == b"only here" and contents(a)[b"d/f0"] == b"changed here" and b"d/f1" not in contents(a)
    )


def test_what_only_a_receiver_has_at_the_first_meeting_stays_there() -> None:
    world = World(3)
    a, b, r = world.hosts
    r.disk.direction = "receive"
    a.disk.write(b"same", b"same", 5)
    a.disk.write(b"other", b"theirs", 5)
    r.disk.write(b"same", b"same", 5)
    r.disk.write(b"other", b"mine", 9)
    r.disk.write(b"more", b"more", 9)
    world.start()
    world.run(30 * SECOND)
    assert contents(a) == contents(b) == {b"same": b"same", b"other": b"theirs"}
    assert contents(r) == {**contents(a), b"more": b"more"} and local(r) == {b"more": "added"}
    assert {node.data for node in r.disk.aside.values()} == {b"mine"}, "what is the same is not even moved"


@pytest.mark.system
def test_a_newcomer_gets_all_though_the_lowest_id_is_a_receivers_that_was_changed() -> None:
    world = started(3)
    r, a, _ = world.hosts
    for number in range(3):
        world.write(a, b"d/f%d" % number, b"first %d" % number)
    settled(world)
    directed(world, r, "receive")
    edited(world, r)
    world.run(5 * SECOND)
    newcomer = world.add()
    world.start(newcomer)
    world.run(60 * SECOND)
    assert contents(newcomer) == contents(a)


def test_a_receiver_helps_others_to_what_it_has() -> None:
    world, (a, b, r) = mirrored()
    for host in (a, b):
        world.kill(host)
    newcomer = world.add()
    world.start(newcomer)
    world.run(30 * SECOND)
    assert contents(newcomer) == contents(r) and len(contents(r)) == 3


def test_a_flush_says_no_where_a_change_is_told_to_nobody() -> None:
    world, (a, _, r) = mirrored()
    edited(world, r)
    answer = flushed(world, r, 3)
    assert answer is not None and not answer.ok and "not sent to other hosts" in answer.detail
    assert ask(world, a, api.FlushRequest(4)) and world.run(5 * SECOND, lambda: a.answers[4].ok)


def test_removing_everything_here_is_no_mass_deletion() -> None:
    world, (a, _, r) = mirrored()
    for number in range(60):
        world.write(a, b"many/%d" % number, b"x")
    settled(world, 60)
    world.delete(r, b"many")
    world.run(20 * SECOND)
    assert len(local(r)) == 61 and status(world, r).trees[0].state == "in sync"
    assert status(world, a).in_sync and len(contents(a)) == 63


@pytest.mark.system
@pytest.mark.parametrize("first", [True, False])
def test_a_sender_takes_nothing_and_says_so(first: bool) -> None:
    world = World(3)
    s, a, b = world.hosts
    s.disk.direction = "send"
    s.disk.write(b"ours", b"ours", 5)
    if first:
        a.disk.write(b"theirs", b"theirs", 5)
    world.start()
    world.run(20 * SECOND)
    if not first:
        world.write(a, b"theirs", b"theirs")
        world.write(b, b"ours", b"overwritten")
        world.run(20 * SECOND)
    assert contents(s) == {b"ours": b"ours"}
    assert b"theirs" in contents(a) and b"theirs" in contents(b)
    told = status(world, s)
    assert not told.in_sync and "theirs" in {failure.path for failure in told.trees[0].failing}
    assert all('direction = "send"' in failure.reason for failure in told.trees[0].failing)
    assert any("accepts no changes" in reason for reason in status(world, a).reasons)
    world.write(s, b"ours", b"newest")
    world.run(20 * SECOND)
    assert contents(s)[b"ours"] == b"newest" == contents(a)[b"ours"] == contents(b)[b"ours"]


@pytest.mark.parametrize("number", range(3))
def test_a_sender_whose_changes_alone_there_are_is_in_sync(number: int) -> None:
    world = World(3)
    s, a, b = sorted(world.hosts, key=lambda host: host.number != number)
    s.disk.direction = "send"
    for host in (s, a):
        host.disk.write(b"same", b"same", 5)
    for host in world.hosts:  # roots were made at different times
        host.disk.files[tree_path(b"")] = Thing(Kind.DIR, mode=0o755, mtime_ns=100 - host.number)
    a.disk.direction = "receive"
    world.start()
    for number in range(5):
        world.write(s, b"d/%d" % number, b"%d" % number)
    world.delete(s, b"same")
    settled(world, 60)
    assert world.same() and contents(b).keys() == {b"d/%d" % number for number in range(5)}
    assert all(node.kind in (Kind.FILE, Kind.DIR) for node in b.disk.files.values())
