"""A peer's deletion frees space on a full file system."""

from __future__ import annotations

import contextlib
import os
import subprocess

import pytest

from l2sync.store import TreeOptions
from tests.rig.file_systems import mounted
from tests.rig.replica import Replica
from tests.system.store.test_late_mounts import left_over

pytestmark = [pytest.mark.root, pytest.mark.slow]
MIB = {"ext4": 40, "tmpfs": 40, "btrfs": 120}


def fill(file):
    for _ in range(2):
        with open(file, "ab", buffering=0) as out:
            for size in (1 << 20, 1 << 16, 4096, 1):
                with contextlib.suppress(OSError):
                    while True:
                        out.write(bytes(size))
        subprocess.run(["sync", "-f", file], check=True)


@contextlib.contextmanager
def on_a_small_disk(tmp_path, kind, is_nested):
    """Yields two replicas with files in `d`, and the path of a file that is not synced on B's disk."""
    disk = tmp_path / ("b/d" if is_nested else "disk")
    with mounted(kind, disk, tmp_path / "image", MIB[kind]):
        if not is_nested:
            (disk / "tree").mkdir()
            (tmp_path / "b").symlink_to(disk / "tree")
        options = TreeOptions(privileged=True, keep_versions_ns=0, keep_deleted_ns=0, cross_mounts=is_nested)
        a, b = Replica(tmp_path, "a", options), Replica(tmp_path, "b", options)
        with contextlib.closing(a.store), contextlib.ExitStack() as stack:
            stack.callback(lambda: b.store.close())
            (a.root / "d").mkdir()
            b.scan()
            for number in range(10):
                (a.root / f"d/{number}").write_bytes(os.urandom(500_000))
            assert not b.mirror(a).failed and b.store.health() is None
            yield a, b, disk / (".l2sync/filler" if is_nested else "filler")


@pytest.mark.parametrize("is_nested", [False, True], ids=["root", "crossed mount"])
@pytest.mark.parametrize(("kind", "refills"), [("ext4", False), ("tmpfs", True), ("btrfs", True)])
def test_deleted_files_are_freed(tmp_path, kind, refills, is_nested):
    with on_a_small_disk(tmp_path, kind, is_nested) as (a, b, filler):
        subprocess.run("rm d/*", shell=True, cwd=a.root, check=True)
        assert not b.mirror(a).failed
        fill(filler)
        if refills:
            next(b.root.glob("d/.l2sync/ballast" if is_nested else ".l2sync/ballast")).unlink()
            fill(filler)
        b.reopen()
        assert [b.store.health() for _ in range(2)][-1] is None
        assert not [*left_over(b), *b.root.glob("d/.l2sync/retired/*"), *b.store.warnings]


def test_a_full_crossed_mount_takes_a_deletion(tmp_path):
    with on_a_small_disk(tmp_path, "ext4", True) as (a, b, filler):
        fill(filler)
        with contextlib.suppress(OSError):
            for number in range(1000):
                filler.with_name(str(number)).mkdir()
        subprocess.run("rm d/*", shell=True, cwd=a.root, check=True)
        assert not b.mirror(a).failed and b.store.health() is None
        assert not list(b.root.glob("d/.l2sync/retired/*"))
