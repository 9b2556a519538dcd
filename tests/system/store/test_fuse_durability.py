"""On FUSE, `syncfs` does nothing. What a scan reports, or a commit records, still outlasts a power failure."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import TreeOptions
from l2sync.store.commit import applier
from l2sync.store.fs.copy import Copy
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from tests.rig.fuse_disk import FuseDisk, fuse_disk
from tests.rig.replica import Replica, differences

pytestmark = [pytest.mark.root, pytest.mark.slow]
MANY = 20
CHANGES = {
    "many new files": f"mkdir new; for n in $(seq {MANY}); do echo new $n >new/$n; done",
    "many edits": 'for f in d/*; do echo "edit of $f" >$f; done',
    "one edit": "echo edit >d/1",
    "one deletion": "rm d/1",
    "many deletions": "rm -r d",
    "modes": "chmod 600 d/*",
    "a renamed directory": "mv d e",
}


class Hosts:
    """Two replicas with the files `d/N`. The tree of ``fuse`` is on the disk."""

    def __init__(self, disk: FuseDisk, base: Path) -> None:
        self.disk = disk
        (disk.top / "tree").mkdir()
        (base / "fuse").symlink_to(disk.top / "tree")
        options = TreeOptions(privileged=True, keep_versions_ns=10**15)
        self.other, self.fuse = Replica(base, "other", options), Replica(base, "fuse", options)
        self.fuse.scan()
        change(self.other, f"mkdir d; for n in $(seq {MANY}); do echo old $n >d/$n; done")
        self.fuse.mirror(self.other)
        subprocess.run(["sync", "--file-system", disk.lower], check=True)

    def fail_power(self, after_journal_commit: bool) -> None:
        if after_journal_commit:
            self.disk.commit_journal()
        self.disk.cut_power()
        self.fuse.store.close()
        self.disk.boot()
        self.fuse.open()

    def assert_equal(self) -> None:
        assert differences(self.other, self.fuse) == []
        assert self.fuse.scan() == [], "the failure would be sent to all hosts, as a user's change"


def change(replica: Replica, script: str) -> None:
    subprocess.run(["sh", "-ec", script], cwd=replica.root, check=True)


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    with fuse_disk(tmp_path / "disk") as disk:
        made = Hosts(disk, tmp_path)
        yield made
        made.other.store.close()
        made.fuse.store.close()


@pytest.mark.parametrize("job", CHANGES)
def test_a_commit_is_durable(hosts: Hosts, job: str) -> None:
    change(hosts.other, CHANGES[job])
    result = hosts.fuse.receive(hosts.other, made := hosts.other.scan())
    if result.changed:  # FUSE caches ctimes for a second. As a node does, scan and try again.
        assert hosts.fuse.scan() == []
        result = hosts.fuse.receive(hosts.other, made)
    assert (result.failed, result.changed) == ({}, [])
    kept = {one.place: (hosts.fuse.root / one.place.decode()).read_text() for one in kept_files(hosts.fuse)}
    hosts.fail_power(after_journal_commit=job == "many new files")
    hosts.assert_equal()
    assert {place: (hosts.fuse.root / place.decode()).read_text() for place in kept} == kept
    assert all(record.stat().st_size for record in (hosts.fuse.root / ".l2sync/ancestors").glob("*"))


def kept_files(replica: Replica) -> list:
    return [one for one in replica.store.history.versions() if (replica.root / one.place.decode()).is_file()]


@pytest.mark.parametrize("job", CHANGES)
def test_what_a_scan_reports_is_durable(hosts: Hosts, job: str) -> None:
    change(hosts.fuse, CHANGES[job])
    assert not hosts.other.mirror(hosts.fuse).failed
    hosts.fail_power(after_journal_commit=job == "many new files")
    hosts.assert_equal()


def test_what_a_restart_adopts_is_durable(hosts: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    def die(*_: object) -> None:
        raise KeyboardInterrupt

    change(hosts.other, CHANGES["one edit"])
    key, entries = hosts.fuse.stage(hosts.other, hosts.other.scan())
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(applier.TouchedDirectories, "restore", die)
        hosts.fuse.commit(key, entries)
    hosts.fuse.reopen()
    assert hosts.fuse.entries[TreePath(b"d/1")].size == len("edit\n")
    hosts.fail_power(after_journal_commit=False)
    hosts.assert_equal()


def test_what_is_set_aside_does_not_come_back(hosts: Hosts) -> None:
    hosts.fuse.set_aside(b"d/1")
    hosts.fail_power(after_journal_commit=False)
    assert not (hosts.fuse.root / "d/1").exists()
    assert [file.read_text() for file in hosts.fuse.root.glob(".l2sync/aside/*/d/1")] == ["old 1\n"]


def test_the_copy_of_a_directory_is_durable_before_its_original_goes(hosts: Hosts) -> None:
    with opened(os.open(hosts.disk.top, DIRECTORY)) as top, opened(os.open(hosts.fuse.root / ".", os.O_RDONLY)) as root:
        Copy(b"copy", top).make(b"d", root)
    hosts.fail_power(after_journal_commit=True)
    assert sorted(file.read_text() for file in hosts.disk.top.glob("copy/*")) == sorted(
        f"old {number + 1}\n" for number in range(MANY)
    )
