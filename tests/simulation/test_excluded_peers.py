"""Nodes on which a tree is paused, or has other options: nothing is exchanged with them, and the others go on."""

from dataclasses import replace

import pytest

from l2sync.frames import Feature, TreeOption
from l2sync.modtree import ROOT
from l2sync.node.api import FlushRequest, LockRequest, TreePaused, TreeResumed, WhyRequest
from tests.rig.world import MS, SECOND, World


def started(*options: int) -> World:
    world = World(len(options))
    for host, option in zip(world.hosts, options, strict=True):
        set_options(host, option)
    world.start()
    world.run(3 * SECOND)
    return world


def set_options(host, option: int) -> None:
    host.disk.setup = lambda: replace(type(host.disk).setup(host.disk), options=TreeOption(option))


def flush(world: World, host):
    number = len(host.answers) + 1
    world.submit(host, FlushRequest(number))
    assert world.run(SECOND, lambda: number in host.answers)
    return host.answers[number]


def reasons(world: World, host) -> str:
    return "\n".join(host.node.status(world.now).reasons)


@pytest.mark.sampled
@pytest.mark.parametrize(("ours", "theirs"), [(1, 0), (0, 1), (2, 0), (1, 2), (3, 1)])
def test_nodes_with_other_options_exchange_nothing_until_they_agree(ours, theirs):
    world = started(ours, ours, theirs)
    a, b, c = world.hosts
    world.write(a, b"from-a", b"a")
    world.write(c, b"from-c", b"c")
    assert world.run(200 * MS, lambda: b"from-a" in b.disk.files)
    world.run(3 * SECOND)
    assert b"from-a" not in c.disk.files and b"from-c" not in a.disk.files
    for host, other in ((a, c), (c, a)):
        answer = flush(world, host)
        assert not answer.ok and f"not synced with {other.name}: {other.name} has " in answer.detail
        assert f"not synced with {other.name}" in reasons(world, host)
    assert [note.level for note in a.notes if note.event == "peer_excluded"] == ["error"]

    world.kill(c)
    set_options(c, ours)
    world.start(c)
    assert world.run(10 * SECOND, lambda: world.in_sync() and world.same())
    assert flush(world, a).ok


def test_the_remedy_depends_on_the_other_agent():
    world = started(1, 0, 0x101)
    a, old, _ = world.hosts
    old.node.ctx.features = Feature(0)
    old.node.components.digest_announcer.changed()
    world.run(2 * SECOND)
    assert 'web0 has owners = "name", which the agent on web1 is too old for' in reasons(world, a)
    assert "web2 has an option that the agent on web0 doesn't know" in reasons(world, a)
    world.submit(a, WhyRequest(1, "www", ROOT, SECOND))
    world.run(SECOND)
    assert [node.state for node in a.answers[1].data.nodes] == ["same", "other options", "other options"]


def test_the_files_of_a_newcomer_that_first_had_other_options_do_not_win():
    world = started(1)
    a, newcomer = world.hosts[0], world.add()
    world.write(a, b"file", b"of the cluster")
    world.run(SECOND)
    newcomer.disk.write(b"file", b"of the newcomer", world.now)
    world.start(newcomer)
    world.run(8 * SECOND)
    world.kill(newcomer)
    set_options(newcomer, 1)
    world.start(newcomer)
    assert world.run(10 * SECOND, lambda: world.in_sync() and world.same())
    assert newcomer.disk.files[b"file"].data == b"of the cluster"


def test_a_lock_also_excludes_a_node_with_other_options():
    world = started(1, 0)
    for host in world.hosts:
        world.submit(host, LockRequest(1, "www", (ROOT,)))
        world.run(SECOND)
    assert [1 in host.answers for host in world.hosts] == [True, False]


def test_the_others_go_on_without_a_paused_node_and_no_flush_succeeds():
    world = started(0, 0, 0)
    a, b, c = world.hosts
    world.report(c, TreePaused("www", "paused for maintenance", until=86_400))
    world.write(a, b"early", b"sent before the ping is read")
    world.run(10 * MS)
    assert not flush(world, a).ok
    world.run(SECOND)
    world.write(a, b"later", b"a")
    world.run(10 * MS)
    answer = flush(world, a)
    assert not answer.ok and "paused on web2 for maintenance until 1970-01-02 00:00:00 UTC" in answer.detail
    assert {b"early", b"later"} <= b.disk.files.keys() and not {b"early", b"later"} & c.disk.files.keys()
    world.run(SECOND)
    assert [host.node.status(world.now).trees[0].state for host in world.hosts] == ["partial", "partial", "paused"]

    world.report(c, TreeResumed("www"))
    assert world.run(5 * SECOND, lambda: world.in_sync() and world.same())
    assert [note.event for note in b.notes if note.event in ("peer_excluded", "peer_resumed")] == [
        "peer_excluded",
        "peer_resumed",
    ]


def test_a_pause_whose_end_no_calendar_has_is_shown_without_it():
    world = started(0, 0)
    world.report(world.hosts[1], TreePaused("www", "paused", until=2**64 - 1))
    world.run(2 * SECOND)
    assert "paused on web1 for maintenance; " in reasons(world, world.hosts[0])
