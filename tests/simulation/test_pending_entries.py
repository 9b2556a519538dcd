"""An entry that can't be applied yet stays pending, says why, and is applied when that ends."""

import pytest

from l2sync.modtree import TreePath
from l2sync.node.api import FlushRequest
from l2sync.node.receive import retries
from tests.rig.world import SECOND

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
    assert failing(world, b)["d/new"] == f"d could not be closed as on the other host: {DENIED}"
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
    assert failing(world, b)["d"] == f"it is not opened to more users until d/key is in sync: {DENIED}"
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
    assert failing(world, b)["current"] == f"its target lacks d/new: {DENIED}"
    world.submit(a, FlushRequest(1))
    assert not world.run(2 * SECOND, lambda: 1 in a.answers)
    assert f"its target lacks d/new: {DENIED}" in "; ".join(a.node.lacking("www"))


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
