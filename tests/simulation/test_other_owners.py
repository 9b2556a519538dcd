"""Directories whose owners differ between hosts: files keep their rights, and the hosts converge. Real stores."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from l2sync.node.api import JoinMark
from l2sync.store import TreeOptions
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host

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
