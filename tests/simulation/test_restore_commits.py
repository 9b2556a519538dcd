"""The writes of a point-in-time restore beside those of users, and the calls that fetch its content."""

import itertools

import pytest

from l2sync.frames.ping_extensions import ALL_FEATURES, CALLS
from l2sync.node.api import FlushRequest, Prepare, Store
from l2sync.node.api.effects import CallReceived
from l2sync.node.api.requests import CallRequest, CommitRestoreRequest, IssueRestoreRequest, ReplyRequest, RestoreWrite
from l2sync.node.queries.call_carrier import MAX_SERVED, TOO_OLD
from tests.rig.world import SECOND

from .test_world import contents, settled, started

NUMBERS = itertools.count(1000)


def ask(world, host, kind, *arguments):
    world.submit(host, kind(number := next(NUMBERS), *arguments))
    assert world.run(60 * SECOND, lambda: number in host.answers)
    return host.answers[number]


def staged():
    """A world whose first host has staged the restore of d/f, and a function that commits it."""
    world = started(3)
    host = world.hosts[0]
    tree = host.node.trees["www"].tree
    world.write(host, b"d/f", b"good")
    world.touch(host, host.disk.chmod(b"d", 0o700))
    settled(world)
    good = tree.get(b"d/f")
    world.write(host, b"d/f", b"bad")
    settled(world)
    writes, key = [RestoreWrite(b"d/f", good, tree.get(b"d/f"), False)], (host.node.cluster.session, 1 << 32)
    entries, above = ask(world, host, IssueRestoreRequest, "www", writes).data, {b"d": tree.get(b"d")}
    host.disk.handle(Prepare("www", key, entries, tuple(good.chunk_list())))
    host.disk.handle(Store("www", key, ((0, b"good"),)))
    return world, lambda: ask(world, host, CommitRestoreRequest, "www", key, writes, entries, above).data


def test_a_flush_covers_the_restore():
    world, commit = staged()
    assert commit() == {}
    ask(world, world.hosts[0], FlushRequest, None)
    assert [contents(host) for host in world.hosts] == [{b"d/f": b"good"}] * 3


@pytest.mark.parametrize("writer", [0, 1])
@pytest.mark.parametrize("delay", [0, SECOND // 5000, SECOND // 1000, SECOND])
def test_an_edit_during_the_restore_is_not_lost(writer, delay):
    world, commit = staged()
    world.write(world.hosts[writer], b"d/f", b"edit")
    world.run(delay)
    commit()
    settled(world)
    assert b"edit" in contents(world.hosts[2]).values()


@pytest.mark.parametrize("opener", [0, 1])
def test_nothing_is_restored_into_a_directory_that_was_opened_since_the_plan(opener):
    world, commit = staged()
    world.touch(world.hosts[opener], world.hosts[opener].disk.chmod(b"d", 0o755))
    settled(world)
    assert "a directory above it" in commit()[b"d/f"]
    settled(world)
    assert contents(world.hosts[0]) == {b"d/f": b"bad"}


def calls_in(world):
    calls = []
    world.observer = lambda host, what: calls.append(what) if isinstance(what, CallReceived) else None
    return calls


def test_a_peer_gets_few_calls_served_at_a_time_and_each_its_own_reply():
    world = started(2)
    (caller, server), calls = world.hosts, calls_in(world)
    for number in range(20):
        world.submit(caller, CallRequest(number, "web1", b"%d" % number))
    world.run(SECOND)
    assert len(calls) == MAX_SERVED // 2
    for call in calls:
        world.submit(server, ReplyRequest(0, call.session, call.number, True, call.content * 5000))
    world.run(SECOND)
    assert [caller.answers[number].data for number in range(20)] == [b"%d" % number * 5000 for number in range(20)]


def test_a_call_that_cannot_be_answered_says_why():
    world = started(3)
    caller, old, lost = world.hosts
    old.node.ctx.features = ALL_FEATURES ^ CALLS
    world.write(old, b"f", b"announces its features anew")
    settled(world)
    world.run(3 * SECOND)
    world.kill(lost)
    reasons = [ask(world, caller, CallRequest, name, b"").detail for name in ("web1", "web2", "web9")]
    assert reasons == [TOO_OLD, "it went offline", "it is offline"]
