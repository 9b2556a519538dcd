"""Without leases, no write is lost to a file that is opened after a large commit's snapshot of /proc."""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from l2sync.base.time_units import DAY
from l2sync.modtree import TreePath
from l2sync.store.commit.unshare import SharedInodes
from l2sync.store.fs import in_use, writers
from l2sync.store.fs.openat import CrossDevice
from l2sync.store.fs.process_files import ProcessFiles
from l2sync.store.staging import swap
from tests.rig.leases import refuse_leases
from tests.rig.replica import differences
from tests.unit.store.exchanges import Pair

FILES = 9


@pytest.fixture
def scans(monkeypatch: pytest.MonkeyPatch) -> list[ProcessFiles]:
    """The snapshots, of which each after an operation's first is reused without end."""
    made = list[ProcessFiles]()

    def scan() -> ProcessFiles:
        made.append(ProcessFiles(own=True))
        return made[-1]

    refuse_leases(monkeypatch, errno.EINVAL)
    monkeypatch.setattr(writers, "ProcessFiles", scan)
    monkeypatch.setattr(writers, "SCAN_BUDGET_NS", 0)
    monkeypatch.setattr(writers, "REUSE_FACTOR", 10**9)
    return made


@pytest.fixture(params=[0, DAY], ids=["no versions", "versions"])
def filled(scans: list[ProcessFiles], replica: Any, request: pytest.FixtureRequest) -> Pair:
    a, b = replica("a"), replica("b", keep_versions_ns=request.param)
    (a.root / "d").mkdir()
    for number in range(FILES):
        (a.root / f"d/{number}").write_text(f"old {number}")
    b.scan()
    b.mirror(a)
    return a, b


def edit(directory: Path) -> None:
    for file in directory.iterdir():
        file.write_text(f"edited {file.name}")


@pytest.mark.parametrize("change", [edit, shutil.rmtree])
@pytest.mark.parametrize("stays_open", [True, False])
def test_the_file_goes_aside(filled: Pair, monkeypatch: pytest.MonkeyPatch, change: Any, stays_open: bool) -> None:
    a, b = filled
    change(a.root / "d")
    made, opened, old = a.scan(), list[int](), (b.root / "d/4").stat()

    def write() -> None:
        os.write(fd := opened.pop(), b"local")
        os.utime(fd, ns=(old.st_atime_ns, old.st_mtime_ns))
        os.close(fd)

    def check(child: bytes, directory: int, status: os.stat_result) -> None:
        if child == b"4":
            opened.append(os.open(b.root / "d/4", os.O_WRONLY))
        elif opened and not stays_open:
            write()
        in_use.check_unused(child, directory, status)

    monkeypatch.setattr(swap, "check_unused", check)
    failed = b.receive(a, made).failed
    if stays_open:
        write()
    assert [file.read_text() for file in b.root.glob(".l2sync/aside/*/*")] == ["local"]
    assert list(failed) == [b"d/4"] and ".l2sync/aside" in failed[TreePath(b"d/4")]
    assert [one for one in b.scan() if one.host != made[-1].host] == []
    assert not b.receive(a, made).failed and differences(a, b) == []


def test_a_file_in_a_transit_directory_gets_a_scan_of_its_own(filled: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    (a, b), rename, opened = filled, swap.rename_beneath, []
    shutil.rmtree(a.root / "d")

    def other_domain(source, directory, target, area, flags):
        if "/staging/" in os.readlink(f"/proc/self/fd/{area}"):
            raise CrossDevice(os.fsdecode(target))
        if source == b"4":
            opened.append((b.root / "d/4").open("a"))
        rename(source, directory, target, area, flags)

    monkeypatch.setattr(swap, "rename_beneath", other_domain)
    b.mirror(a)
    with opened[0] as writer:
        writer.write(" and more")
    assert [file.read_text() for file in b.root.glob("d/*")] == ["old 4 and more"]


def test_one_more_scan_clears_all_and_their_directory_is_kept_last(filled: Pair, scans: list[ProcessFiles]) -> None:
    a, b = filled
    shutil.rmtree(a.root / "d")
    made = a.scan()
    scans.clear()
    assert not b.receive(a, made).failed and len(scans) == 3
    if b.options.keep_versions_ns:
        (directory,) = b.root.glob(".l2sync/versions/d/*-*")
        assert [one.id.decode() < directory.name for one in b.store.history.versions()] == [True] * FILES


def test_an_error_that_ends_the_commit_loses_no_version(filled: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    (a, b), real = filled, SharedInodes.separate

    def failing(self: SharedInodes) -> None:
        real(self)
        raise MemoryError

    edit(a.root / "d")
    monkeypatch.setattr(SharedInodes, "separate", failing)
    with pytest.raises(MemoryError):
        b.mirror(a)
    assert len(b.store.history.versions()) == FILES * bool(b.options.keep_versions_ns)
