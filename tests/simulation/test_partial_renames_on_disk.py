"""A partial host's renames with real stores: how scans find them, and what keeps a commit from losing a file."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from l2sync.modtree import ROOT, TreePath, covers
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node import api
from l2sync.store import TreeStore
from l2sync.store.options import AgentTreeOptions
from l2sync.store.scan.scan_request import ScanReport, ScanRequest
from l2sync.store.tree_store import run_scan
from tests.rig.world import SECOND

from .real_world import RealDiskWorld
from .realdisk import RealDisk

pytestmark = pytest.mark.slow

EXCLUDE = ("media/", "*.iso")
SHOP = {"code": "code", "a.iso": "image", "media/film": "film", "media/empty": ""}


class PartialDisk(RealDisk):
    def __init__(self, base: Path) -> None:
        super().__init__(base, "partial", 9)
        self.store.close()
        self.store = TreeStore.open("www", self.root, base / "state", AgentTreeOptions(exclude=EXCLUDE), "partial")

    def setup(self) -> api.TreeSetup:
        return replace(super().setup(), exclude=ExcludeRules(EXCLUDE))

    def report(self, *paths: bytes) -> ScanReport:
        return run_scan(self.store, ScanRequest(set(map(TreePath, paths)) or None, in_parts=False))

    def scan(self, paths: tuple[TreePath, ...] | None) -> api.Observed:
        report = self.report()
        observed = [seen.path for seen in report.observations]
        renamed = frozenset(path for path in observed for new in report.new_names.values() if covers(new, path))
        return api.Observed("www", report.observations, True, renamed=renamed, new_names=report.new_names)


class Shop(RealDiskWorld):
    """The only host with the whole tree, and a partial one."""

    def __init__(self, base: Path) -> None:
        super().__init__(base, 2)
        self.disks[1].close()
        self.disks[1] = self.hosts[1].disk = self.partial = PartialDisk(base)
        self.whole, self.part = (disk.root for disk in self.disks)
        (self.whole / "shop/media").mkdir(parents=True)
        for path, text in SHOP.items():
            (self.whole / "shop" / path).write_text(text)
        self.start()
        self.settle()

    def settle(self) -> None:
        for host in self.hosts:
            self.touch(host, ROOT)
        self.run(SECOND)
        assert self.run(60 * SECOND, self.in_sync)

    def rename_shop(self) -> None:
        (self.part / "shop").rename(self.part / "store")
        self.touch(self.hosts[1], ROOT)
        self.run(SECOND)


@pytest.fixture
def world(tmp_path: Path) -> Iterator[Shop]:
    with closing(Shop(tmp_path)) as made:
        yield made


def texts(top: Path) -> dict[str, str]:
    return {str(path.relative_to(top)): path.read_text() for path in top.rglob("*") if path.is_file()}


def test_moved_files_keep_their_inodes_and_hard_links(world: Shop) -> None:
    os.link(world.whole / "shop/media/film", world.whole / "shop/media/same")
    (world.whole / "shop/media/link").symlink_to("film")
    world.settle()
    inodes = [(world.whole / "shop" / path).stat().st_ino for path in ("a.iso", "media/film", "media/film")]
    world.rename_shop()
    world.settle()
    assert texts(world.whole / "store") == SHOP | {"media/same": "film", "media/link": "film"}
    assert [(world.whole / "store" / path).stat().st_ino for path in ("a.iso", "media/film", "media/same")] == inodes
    assert not (world.whole / "shop").exists()


def test_a_busy_file_holds_up_no_rename_and_follows_when_it_rests(world: Shop) -> None:
    disk, handle = world.disks[0], world.disks[0].handle

    def after_a_write(request: object) -> object:
        if isinstance(request, api.Commit):
            with (world.whole / "shop/media/film").open("a") as file:
                file.write("+")
        return handle(request)

    disk.handle = after_a_write
    world.rename_shop()
    assert texts(world.whole / "store").keys() == SHOP.keys() - {"media/film"}
    disk.handle, last = handle, (world.whole / "shop/media/film").read_text()
    world.settle()
    assert texts(world.whole / "store") == SHOP | {"media/film": last}
    assert not (world.whole / "shop").exists()


@pytest.mark.parametrize("mtime_s", [1, 4_000_000_000], ids=["older", "newer"])
def test_an_unscanned_file_at_the_new_name_costs_no_content(world: Shop, mtime_s: int) -> None:
    (world.whole / "store").mkdir()
    world.settle()
    disk, handle = world.disks[0], world.disks[0].handle

    def after_a_write(request: object) -> object:
        if isinstance(request, api.Commit):
            disk.handle, times = handle, (world.whole / "store").stat()
            (world.whole / "store/a.iso").write_text("other")
            os.utime(world.whole / "store/a.iso", (mtime_s, mtime_s))
            os.utime(world.whole / "store", ns=(times.st_atime_ns, times.st_mtime_ns))
        return handle(request)

    disk.handle = after_a_write
    world.rename_shop()
    world.settle()
    assert sorted(texts(world.whole / "store").values()) == sorted([*SHOP.values(), "other"])


@pytest.mark.parametrize("scans", [[()], [(b"shop",), (b"store",)], [(b"store",), (b"shop",)]])
def test_scans_pair_the_names_in_any_order_although_the_directory_has_changed(world: Shop, scans) -> None:
    (world.part / "shop/sub").mkdir()
    world.settle()
    (world.part / "shop").rename(world.part / "store")
    (world.part / "store/new").touch()
    assert [world.partial.report(*paths).new_names for paths in scans][-1] == {b"shop": b"store"}


def test_a_name_that_the_index_never_had_is_passed_over(world: Shop) -> None:
    for old, new in (("shop", "store"), ("store", "market")):
        (world.part / old).rename(world.part / new)
        new_names = world.partial.report().new_names
    assert new_names[b"shop"] == b"market"


def test_a_new_directory_with_the_inode_number_of_a_deleted_one_is_no_rename(world: Shop) -> None:
    old = (world.part / "shop").stat()
    shutil.rmtree(world.part / "shop")
    (world.part / "store").mkdir()
    os.utime(world.part / "store", ns=(old.st_atime_ns, old.st_mtime_ns))
    if (world.part / "store").stat().st_ino != old.st_ino:
        pytest.skip("the file system did not reuse the number")
    assert not world.partial.report().new_names
