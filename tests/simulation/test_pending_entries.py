"""An entry that can't be applied yet stays pending, says why, and is applied when that ends."""

import pytest

from l2sync.modtree import TreePath
from l2sync.node.api import FlushRequest
from l2sync.node.receive import next_commit, retries
from tests.rig.world import MS, SECOND

from .test_world import contents, settled, started

DENIED = "Operation not permitted"
DIRECTORY, KEY = TreePath(b"d"), TreePath(b"d/key")


def pending(host):
    return host.node.trees["www"].pending


def failing(world, host):
    return {failure.path: failure.reason for failure in host.node.status(world.now).trees[0].failing}


def with_directory(mode):
    world = started(2)
    world.write(world.hosts[0], KEY, b"secret")
    world.touch(world.hosts[0], world.hosts[0].disk.chmod(DIRECTORY, mode))
    settled(world)
    return world, *world.hosts


def test_a_later_file_waits_for_a_closing_that_has_failed():
    world, a, b = with_directory(0o755)
    b.disk.cannot_apply[DIRECTORY] = DENIED
    world.touch(a, a.disk.chmod(DIRECTORY, 0o700))
    world.run(SECOND)
    world.write(a, b"d/new", b"private")
    world.write(a, b"other", b"public")
    world.run(20 * SECOND)
    assert contents(b).keys() == {KEY, b"other"}
    assert failing(world, b)["d/new"] == f"the stricter permissions of d could not be set: {DENIED}"
    b.disk.cannot_apply.clear()
    settled(world, 90)
    assert b"d/new" in contents(b) and not pending(b)


def test_a_later_opening_waits_for_a_removal_that_has_failed():
    world, a, b = with_directory(0o700)
    b.disk.cannot_apply[KEY] = DENIED
    world.delete(a, KEY)
    world.run(SECOND)
    world.touch(a, a.disk.chmod(DIRECTORY, 0o755))
    world.run(20 * SECOND)
    assert b.disk.files[DIRECTORY].mode == 0o700
    assert failing(world, b)["d"] == f"its wider permissions wait until d/key is in sync: {DENIED}"
    b.disk.cannot_apply.clear()
    settled(world, 90)
    assert b.disk.files[DIRECTORY].mode == 0o755 and not pending(b)


def test_a_flush_says_why_a_link_waits():
    world, a, b = with_directory(0o755)
    b.disk.cannot_apply[TreePath(b"d/new")] = DENIED
    world.write(a, b"d/new", b"page")
    world.run(SECOND)
    world.symlink(a, b"current", b"d")
    world.run(2 * SECOND)
    assert b"current" not in b.disk.files
    assert failing(world, b)["current"] == f"the link waits for d/new: {DENIED}"
    world.submit(a, FlushRequest(1))
    assert not world.run(2 * SECOND, lambda: 1 in a.answers)
    assert f"the link waits for d/new: {DENIED}" in "; ".join(a.node.lacking("www"))


def deployed():
    """The second host can't make the directory of the next release."""
    world = started(2)
    a, b = world.hosts
    world.write(a, b"v1/index", b"1")
    world.symlink(a, b"current", b"v1")
    settled(world)
    b.disk.cannot_apply[TreePath(b"v2")] = DENIED
    return world, a, b


@pytest.mark.parametrize("pause", [0, SECOND])
def test_the_live_release_stays_through_all_retries_of_the_next(pause):
    world, a, b = deployed()
    world.write(a, b"v2/index", b"2")
    world.run(pause)
    world.symlink(a, b"current", b"v2")
    world.run(pause)
    world.delete(a, b"v1")

    def is_broken():
        return b.disk.files[b"current"].target + b"/index" not in b.disk.files

    assert not world.run(60 * SECOND, is_broken)
    assert failing(world, b)["v1"] == f"its deletion waits for the link current, which still leads to it: {DENIED}"
    b.disk.cannot_apply.clear()
    assert not world.run(90 * SECOND, is_broken)
    assert contents(b) == contents(a) and not pending(b)


def test_other_changes_do_not_plan_what_waits_for_a_fault(monkeypatch):
    world, a, b = deployed()
    world.touch(a, *(a.disk.write(b"%s/%d" % (top, number), b"", 5) for number in range(100) for top in (b"v1", b"v2")))
    world.run(2 * SECOND)
    planned, plan = [], next_commit.plan_commit

    def counting(tree, pending, candidates, facts):
        planned.extend(record.path for record in candidates)
        return plan(tree, pending, candidates, facts)

    monkeypatch.setattr(next_commit, "plan_commit", counting)
    for number in range(5):
        world.symlink(a, b"link%d" % number, b"v1")
        world.run(50 * MS)
    assert len(pending(b)) == 101 and planned == [b"link%d" % number for number in range(5)]


def test_faults_do_not_count_toward_the_limit(monkeypatch):
    monkeypatch.setattr(retries, "MAX_PENDING", 2)
    world, a, b = deployed()
    world.touch(a, *(a.disk.write(b"v2/%d" % number, b"", 5) for number in range(5)))
    world.run(2 * SECOND)
    b.disk.write(b"v1/index", b"not scanned yet", world.now)
    world.write(a, b"v1/index", b"new")
    assert world.run(SECOND, lambda: any(record.wait for record in pending(b).at(b"v1/index")))


@pytest.mark.deep
def test_a_failed_version_that_no_host_has_holds_up_no_link_for_ever():
    world = started(3)
    a, b, c = world.hosts
    world.write(a, b"v2/index", b"2")
    settled(world)
    for host in (b, c):
        host.disk.cannot_apply[TreePath(b"v2/lost")] = DENIED
    world.write(a, b"v2/lost", b"only here")
    world.run(2 * SECOND)
    world.symlink(c, b"current", b"v2")
    world.run(2 * SECOND)
    world.kill(a)
    assert not world.run(60 * SECOND, lambda: b"current" in b.disk.files)
    assert world.run(1000 * SECOND, lambda: b"current" in b.disk.files) and not failing(world, b)


def test_a_newer_version_takes_a_pending_one_out():
    world, a, b = with_directory(0o755)
    b.disk.cannot_apply[KEY] = DENIED
    world.write(a, KEY, b"first")
    world.run(SECOND)
    assert len(pending(b)) == 1
    world.write(b, KEY, b"local")
    b.disk.cannot_apply.clear()
    settled(world, 90)
    assert not pending(b) and not failing(world, b)


@pytest.mark.parametrize("loss", ["overflow", "restart of the origin", "restart of the receiver"])
def test_entries_that_were_dropped_come_again_in_order(loss, monkeypatch):
    if loss == "overflow":
        monkeypatch.setattr(retries, "MAX_PENDING", 2)
    world, a, b = with_directory(0o755)
    world.kill(b)
    for number in range(8):
        world.write(a, b"v%d/index" % number, b"%d" % number * 500_000)
        world.symlink(a, b"link%d" % number, b"v%d" % number)
    world.run(SECOND)
    b.slow = SECOND // 10
    world.start(b)
    world.run(10 * SECOND, lambda: bool(b.node and pending(b)))
    assert pending(b)
    if loss != "overflow":
        world.kill(host := a if loss == "restart of the origin" else b)
        world.start(host)

    def has_all():
        links = [number for number in range(8) if b"link%d" % number in b.disk.files]
        assert all(b"v%d/index" % number in b.disk.files for number in links)
        return len(links) == 8

    assert world.run(60 * SECOND, has_all)
    settled(world)
    assert not pending(b)
