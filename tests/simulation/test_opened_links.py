"""A symbolic link that was removed before its directory was opened shows on no host. Real stores."""

from __future__ import annotations

import os

import pytest

from l2sync.modtree import TreePath
from l2sync.node import api
from tests.rig.world import SECOND

from .opened import mode, world, write
from .realdisk import RealDisk

__all__ = ["world"]

OPENER, BEHIND, THIRD = range(3)


def target(link):
    return os.readlink(link) if link.is_symlink() else None


def failures(world, number):
    return {path: one.reason for path, one in world.hosts[number].node.trees["www"].path_failures.failing.items()}


def open_without_the_removal(world, how="delete"):
    """The node that is behind has the link, and is away. The third gets the opening, while a lock delays the rest."""
    link = world.closed[OPENER] / "sub/link"
    world.hidden.clear()
    if how == "delete again":
        for step in (lambda: link.symlink_to("first"), link.unlink):
            step()
            world.scan(OPENER)
            world.converge()
    world.away(THIRD)
    link.symlink_to("secret")
    world.scan(OPENER)
    world.converge()
    world.away(BEHIND, OPENER)
    world.start(world.hosts[THIRD])
    world.submit(world.hosts[THIRD], api.LockRequest(1, "www", (TreePath(b"closed/sub/link"),)))
    world.run(10 * SECOND)
    world.start(world.hosts[OPENER])
    world.run(5 * SECOND)
    link.unlink()
    if how == "replace":
        link.symlink_to("public")
    world.scan(OPENER)
    world.run(5 * SECOND)
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    assert world.run(30 * SECOND, lambda: mode(world.closed[THIRD]) == 0o755)

    def check(host, _):
        closed = world.closed[host.number]
        assert mode(closed) == 0o700 or target(closed / "sub/link") != "secret", f"{host.name} shows the link"

    world.observer = check


def open_beside_a_new_link(world):
    """The opener never had the link, and is away when it comes."""
    world.hidden.clear()
    world.away(BEHIND)
    (world.closed[BEHIND] / "link").symlink_to("page")
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    world.away(OPENER)
    world.start(world.hosts[BEHIND])
    world.run(10 * SECOND)


def lose_index(world, host):
    host.disk.close()
    (base := world.base / "reinstalled").mkdir()
    host.disk = world.disks[host.number] = RealDisk(base, host.name, 9)
    host.disk.root.chmod(0o755)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["delete", "replace", "delete again"])
def test_a_removed_link_stays_hidden_while_the_opener_is_away(world, how):
    open_without_the_removal(world, how)
    world.away(OPENER)
    world.submit(world.hosts[THIRD], api.UnlockRequest(2, 1))
    world.start(world.hosts[BEHIND])
    world.run(200 * SECOND)
    assert mode(world.closed[BEHIND]) == 0o700
    world.start(world.hosts[OPENER])
    world.converge()
    expected = 0o755, "public" if how == "replace" else None
    assert {(mode(one), target(one / "sub/link")) for one in world.closed} == {expected}


@pytest.mark.system
def test_a_removed_link_stays_hidden_while_its_removal_is_late(world):
    open_without_the_removal(world)
    world.away(OPENER)
    world.start(world.hosts[BEHIND])
    world.run(10 * SECOND)
    world.start(world.hosts[OPENER])
    world.run(200 * SECOND)
    world.submit(world.hosts[THIRD], api.UnlockRequest(2, 1))
    world.converge()
    assert {(mode(one), target(one / "sub/link")) for one in world.closed} == {(0o755, None)}


@pytest.mark.system
def test_a_link_that_waits_is_reported_and_holds_up_nothing_else(world):
    open_beside_a_new_link(world)
    opener = world.hosts[OPENER].name
    assert opener in failures(world, THIRD)[b"closed/link"]
    assert opener in failures(world, BEHIND)[b"closed"] and "closed/link" in failures(world, BEHIND)[b"closed"]
    for writer, reader in ((BEHIND, THIRD), (THIRD, BEHIND)):
        write(world.closed[writer] / f"file {writer}", b"text")
        (world.disks[writer].root / f"link {writer}").symlink_to(f"closed/file {writer}")
        world.scan(writer)
        assert world.run(5 * SECOND, (world.disks[reader].root / f"link {writer}").exists)
    counters = [host.node.counters for host in world.running()]
    before = sum(one["catch_ups"] + one["comparisons"] for one in counters)
    world.run(300 * SECOND)
    assert sum(one["catch_ups"] + one["comparisons"] for one in counters) - before < 30


@pytest.mark.system
@pytest.mark.parametrize("opener", ["returns", "is forgotten", "is banned", "loses its index"])
def test_a_new_link_arrives_when_the_wait_for_the_opener_ends(world, opener):
    open_beside_a_new_link(world)
    assert target(world.closed[THIRD] / "link") is None
    host = world.hosts[OPENER]
    if opener == "is forgotten":
        world.submit(world.hosts[THIRD], api.DismissRequest(1, host.name))
    elif opener == "is banned":
        world.submit(world.hosts[THIRD], api.BanRequest(1, host.name, True))
    else:
        if opener == "loses its index":
            lose_index(world, host)
        world.start(host)
    world.converge()
    assert {(mode(one), target(one / "link")) for one in world.closed[BEHIND:]} == {(0o755, "page")}


@pytest.mark.system
def test_the_opener_s_reply_ends_the_wait_for_a_link_that_no_host_takes(world):
    open_beside_a_new_link(world)
    world.submit(world.hosts[THIRD], api.LockRequest(1, "www", (TreePath(b"closed/link"),)))
    world.run(SECOND)
    world.start(world.hosts[OPENER])
    world.run(60 * SECOND)
    write(world.disks[THIRD].root / "news", b"")  # the timeout takes effect with a commit
    world.scan(THIRD)
    assert world.run(5 * SECOND, lambda: mode(world.closed[BEHIND]) == 0o755)
    assert target(world.closed[THIRD] / "link") is None
