"""A commit's watches where an inode's names have events of their own, or where it places copies."""

import subprocess
import time
from contextlib import closing, contextmanager

import pytest

from l2sync.store import TreeOptions
from l2sync.store.fs.stat import is_racy
from tests.rig.file_systems import mounted
from tests.rig.replica import Replica, differences
from tests.unit.store.commit.test_masked_writes import before_the_sync, overwrite, reported

pytestmark = [pytest.mark.root, pytest.mark.slow]
CHANGES = ["mv f g", "ln f g", "echo hello >e; ln e g", "echo hello >g"]
DOMAINS = {"btrfs": "btrfs -q subvolume create s", "xfs": "mkdir s; xfs_io -c 'chproj 42' -c 'chattr +P' s"}
FUSE_CACHE_S = 1.2


def shell(command, directory):
    subprocess.run(command, shell=True, cwd=directory, check=True)


@contextmanager
def synced(kind, place):
    with mounted(kind, place / "mount", place / "image", 400) as mount:
        a, b = Replica(place, "a", TreeOptions()), Replica(mount, "b", TreeOptions())
        with closing(a.store), closing(b.store):
            shell(DOMAINS.get(kind, "mkdir s"), b.root)
            b.scan()
            shell("mkdir s; echo old text >s/f", a.root)
            b.mirror(a)
            yield a, b


@pytest.mark.parametrize("kind", ["bindfs", "btrfs"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_write_by_the_new_name_is_reported(tmp_path, monkeypatch, kind, change):
    with synced(kind, tmp_path) as (a, b):
        time.sleep(FUSE_CACHE_S * (kind == "bindfs"))
        b.scan()
        shell(change, a.root / "s")
        before_the_sync(monkeypatch, lambda: overwrite(b.root / "s/g"))
        b.mirror(a)
        assert b"s/g" in reported(b)


@pytest.mark.parametrize("kind", DOMAINS)
def test_a_copy_for_another_rename_domain_is_not_read_again(tmp_path, kind):
    with synced(kind, tmp_path) as (a, b):
        for change in "echo more >>f", "ln f g", "echo hello >e; ln e h", "touch 1 2 3":
            shell(change, a.root / "s")
            b.mirror(a)
            assert [path for path, sig in b.store.index.seen() if is_racy(sig)] == []
        assert differences(a, b) == []
