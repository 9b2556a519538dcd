"""Directories whose owners differ between hosts: files keep their rights, and the hosts converge. Real stores."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from l2sync.modtree import ROOT
from l2sync.node.api import JoinMark
from l2sync.store import TreeOptions
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host

from .real_world import RealDiskWorld

pytestmark = pytest.mark.root
WEB, OTHER = 33, 34
LIVE = {"a": b"live", "b": b"b"}


class SiteWorld(RealDiskWorld):
    """Hosts with a directory `site` that only one group can read."""

    def __init__(self, base: Path) -> None:
        super().__init__(base, 0, Rules(rate=100_000_000))

    def add_site(self, files: dict[str, bytes], gid: int, mtime_s: int = 1000, invited: bool = False) -> Host:
        """One more host. Its agent is not started."""
        host = self.add()
        disk = self.disks[host.number]
        setup = disk.setup
        disk.store.reconfigure(TreeOptions(privileged=True))
        disk.root.chmod(0o755)
        disk.setup = lambda: replace(setup(), join=JoinMark.EXPECTED if invited else None)
        if files:
            self.deploy(host, files, gid, mtime_s)
        return host

    def deploy(self, host: Host, files: dict[str, bytes], gid: int, mtime_s: int) -> None:
        site = self.disks[host.number].root / "site"
        site.mkdir(exist_ok=True)
        for name, data in files.items():
            (site / name).write_bytes(data)
        for path in (*site.iterdir(), site):
            os.chown(path, 0, gid)
            path.chmod(0o750 if path == site else 0o640)
            os.utime(path, (mtime_s, mtime_s))

    def check(self, files: dict[str, bytes], gid: int) -> None:
        """All hosts have these files and maybe conflict copies, and the group can read the former."""
        for disk in self.disks:
            found = [path for path in (disk.root / "site").iterdir() if ".conflict-" not in path.name]
            assert {path.name: path.read_bytes() for path in found} == files
            assert {(path.stat().st_mode & 0o777, path.stat().st_gid) for path in found} == {(0o640, gid)}
            assert (disk.root / "site").stat().st_gid == gid


@pytest.fixture
def world(tmp_path: Path) -> Iterator[SiteWorld]:
    with closing(SiteWorld(tmp_path)) as made:
        yield made


@pytest.mark.sampled
@pytest.mark.parametrize("seed", [LIVE, LIVE | {"a": b"stale"}, {"a": b"live"}], ids=["equal", "stale", "incomplete"])
@pytest.mark.parametrize("found", [False, True], ids=["written", "found"])
@pytest.mark.parametrize("disk_s", [0, 2])
def test_a_seed_of_another_group_changes_no_file(
    world: SiteWorld, seed: dict[str, bytes], found: bool, disk_s: int
) -> None:
    world.start(world.add_site({} if found else LIVE, WEB))
    world.converge()
    world.start(world.add_site(LIVE if found else {}, WEB, invited=True))
    world.converge()
    new = world.add_site(seed, OTHER, mtime_s=2000, invited=True)
    new.slow = disk_s * SECOND
    world.start(new)
    world.converge(120)
    world.check(LIVE, WEB)


def test_two_first_hosts_with_the_same_files_in_other_groups(world: SiteWorld) -> None:
    world.start(world.add_site(LIVE, OTHER), world.add_site(LIVE, WEB, mtime_s=2000))
    world.converge()
    world.check(LIVE, WEB)


@pytest.mark.deep
@pytest.mark.slow
def test_a_long_change_of_the_group_on_one_host_narrows_nothing(world: SiteWorld) -> None:
    files = {f"f{number}": b"old" for number in range(1200)}
    world.start(origin := world.add_site(files, WEB))
    world.converge()
    world.start(other := world.add_site({}, WEB, invited=True))
    world.converge()
    other.slow = 6 * SECOND
    files |= {"f0": b"new", "a new one": b"new"}
    world.deploy(origin, files, OTHER, 3000)
    world.touch(origin, ROOT)
    world.run(SECOND)
    world.converge(300)
    world.check(files, OTHER)


@pytest.mark.system
def test_a_send_only_host_changes_the_group_and_replaces_a_file(world: SiteWorld) -> None:
    origin = world.add_site(LIVE, WEB)
    setup = origin.disk.setup
    origin.disk.setup = lambda: replace(setup(), direction="send")
    world.start(origin)
    world.converge()
    world.start(world.add_site({}, WEB, invited=True))
    world.converge()
    world.deploy(origin, files := LIVE | {"a": b"new"}, OTHER, 2000)
    world.touch(origin, ROOT)
    world.converge()
    world.check(files, OTHER)


@pytest.mark.seeds(deep=30)
def test_a_single_writer_loses_no_rights(world: SiteWorld, seed: int) -> None:
    single_writer(world, seed)


@pytest.mark.deep
def test_a_file_that_a_joining_host_relays_from_its_closed_directory_keeps_its_rights(world: SiteWorld) -> None:
    single_writer(world, 977366674)


@pytest.mark.deep
def test_a_batch_that_an_opening_has_overtaken_narrows_no_file_of_the_opener(world: SiteWorld) -> None:
    single_writer(world, 780589325)


@pytest.mark.deep
def test_a_chgrp_that_a_joining_host_relays_over_a_private_file_keeps_its_rights(world: SiteWorld) -> None:
    single_writer(world, 1048000022)


@pytest.mark.deep
def test_a_chgrp_that_a_joining_host_relays_over_a_shared_file_keeps_its_rights(world: SiteWorld) -> None:
    single_writer(world, 1049400022)


def single_writer(world: SiteWorld, seed: int) -> None:
    rng = Random(seed)
    world.start(origin := world.add_site(LIVE, WEB))
    world.converge()
    world.start(*(others := [world.add_site({}, WEB, invited=True) for _ in range(2)]))
    world.converge()
    site = world.disks[0].root / "site"
    for _ in range(30):
        what, directory = rng.choice(["write"] * 3 + ["delete", "chmod", "chgrp"]), site / rng.choice(["", "x", "y"])
        directory.mkdir(0o700, exist_ok=True)
        file = directory / f"f{rng.randrange(6)}"
        if what == "write":
            file.write_bytes(rng.randbytes(rng.choice([8, 8, 1_200_000])))
            file.chmod(0o644)
        elif what == "delete":
            file.unlink(missing_ok=True)
        elif what == "chmod":
            directory.chmod(rng.choice([0o700, 0o750, 0o755]))
        else:
            gid = rng.choice([WEB, OTHER])
            for path in (directory, *directory.rglob("*")):
                os.chown(path, 0, gid)
        world.touch(origin, ROOT)
        if rng.random() < 0.3:
            host = rng.choice(others)
            host.slow = rng.choice([0, 50 * MS, 3 * SECOND])
            if rng.random() < 0.5:
                (world.start if host.node is None else world.kill)(host)
        world.run(rng.choice([MS, 20 * MS, 300 * MS, 3 * SECOND]))
    for host in others:
        host.slow = 0
        if host.node is None:
            world.start(host)
    world.converge(180)
    assert {path.stat().st_mode & 0o777 for path in site.rglob("f*")} <= {0o644}
    assert not list(site.rglob("*.conflict-*"))
