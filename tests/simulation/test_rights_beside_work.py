"""A change of rights arrives while scans overtake its commits, and beside other openings that wait."""

import errno
import os
import random
from contextlib import closing

import pytest

from l2sync.base.time_units import MS
from l2sync.node import api
from l2sync.store.commit import applier
from tests.rig.world import SECOND

from .opened import FORMER_OWNER, USER, WatchedWorld, mode, write

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.fixture
def world(tmp_path):
    with closing(WatchedWorld(tmp_path)) as made:
        made.hidden.clear()
        yield made


@pytest.mark.parametrize("has_stages", [False, True])
def test_a_log_gets_its_new_owner_although_a_scan_precedes_each_commit(world, has_stages):
    os.chown(world.closed[0], FORMER_OWNER, 0)
    world.scan(0)
    world.converge()
    disk, handle, lines = world.disks[1], world.disks[1].handle, [b"page"]
    with (world.closed[1] / "page").open("ab", buffering=0) as log:

        def after_a_scan(request):
            if isinstance(request, api.Commit):
                lines.append(b"line")
                log.write(lines[-1])
                world.report(world.hosts[1], disk.scan(None))
            return handle(request)

        disk.handle = after_a_scan
        os.chown(world.closed[0] / "page", USER, -1)
        if has_stages:  # the directory closes before the new file comes
            os.chown(world.closed[0], 0, 0)
            write(world.closed[0] / "new", b"new")
        world.scan(0)
        world.run(500 * MS)
        assert os.fstat(log.fileno()).st_uid == USER and len(lines) > 1 + has_stages
        disk.handle = handle
    world.scan(1)
    world.converge()
    assert {((site / "page").read_bytes(), (site / "page").stat().st_uid) for site in world.closed} == {
        (b"".join(lines), USER)
    }
    assert not any(world.closed[0].glob("*.conflict-*"))


def test_content_that_has_waited_for_one_directory_holds_up_no_link_while_another_stays_closed(world, monkeypatch):
    root, take = world.disks[0].root, applier.Swapper.take
    (root / "site").mkdir(0o700)
    os.chown(root / "site", FORMER_OWNER, 0)
    write(root / "site/old", b"old")
    os.link(world.closed[0] / "page", world.closed[0] / "stuck")  # a hard link is removed by itself, not in bulk
    world.scan(0)
    world.converge()

    def failing(swapper, child, *arguments):
        if child == b"stuck":
            raise OSError(errno.EPERM, os.strerror(errno.EPERM))
        return take(swapper, child, *arguments)

    monkeypatch.setattr(applier.Swapper, "take", failing)
    (world.closed[0] / "stuck").unlink()
    world.scan(0)
    world.run(SECOND)
    world.closed[0].chmod(0o755)
    (root / "site/old").unlink()
    os.chown(root / "site", USER, 0)
    write(root / "site/new", b"new")
    world.scan(0)
    world.run(SECOND)
    (root / "current").symlink_to("site/new")
    world.scan(0)
    world.run(SECOND)
    assert [(disk.root / "current").exists() for disk in world.disks] == [True] * 3
    assert [mode(site) for site in world.closed] == [0o755, 0o700, 0o700]


@pytest.mark.seeds(quick=2, deep=20)
def test_sites_that_change_hands_one_after_the_other_do_not_wait_for_each_other(world, seed):
    rng, sites = random.Random(seed), [world.disks[0].root / f"site{number}" for number in range(6)]
    for site in sites:
        site.mkdir(0o700)
        os.chown(site, FORMER_OWNER, 0)
        write(site / "old", b"old")
        (site / "current").symlink_to("old")
    world.scan(0)
    world.converge()
    for site in sites:
        os.chown(site, USER, 0)
        if rng.random() < 0.6:
            write(site / "new", rng.randbytes(rng.choice((10, 300_000))))
        if rng.random() < 0.5:
            (site / "old").unlink()
        if rng.random() < 0.5:
            (site / "current").unlink()
            (site / "current").symlink_to("new")
        if rng.random() < 0.5:
            world.scan(0)
    world.scan(0)
    world.converge(10)


@pytest.mark.system
def test_a_site_changes_hands_while_its_new_file_is_on_its_way(world):
    site = world.disks[0].root / "site"
    site.mkdir(0o700)
    os.chown(site, FORMER_OWNER, 0)
    world.scan(0)
    world.converge()
    write(site / "new", random.Random(0).randbytes(5_000_000))
    world.scan(0)
    for path in (site / "new", site):
        os.chown(path, USER, 0)
        world.scan(0)
    world.converge(10)
    assert {(disk.root / path).stat().st_uid for disk in world.disks for path in ("site", "site/new")} == {USER}
