"""A moved file's old name is not reported as deleted while its new name can't be reported."""

import errno
import os

import pytest

from l2sync.store.scan.file_reader import FileReader
from l2sync.store.scan.scan_request import ScanRequest
from l2sync.store.tree_store import run_scan
from tests.rig.readers import patch_reader

pytestmark = pytest.mark.root


@pytest.fixture
def failing(monkeypatch):
    """The paths that can't be read."""
    paths, read = set(), FileReader.read

    def fail(self, path, *arguments):
        if path in paths:
            raise OSError(errno.EIO, "Input/output error")
        return read(self, path, *arguments)

    patch_reader(monkeypatch, FileReader, "read", fail)
    return paths


@pytest.fixture
def a(pair):
    made = pair[0]
    (made.root / "docs/empty").mkdir(parents=True)
    for path in ("docs/1", "docs/2", "other"):
        (made.root / path).write_bytes(path.encode() * 100_000)
    os.utime(made.root / "docs", (1, 1))
    made.scan()
    return made


def deleted(entries):
    return {entry.path for entry in entries if entry.deleted}


@pytest.mark.parametrize("paths", [(), (b"docs", b"new", b"other")], ids=["whole", "some"])
def test_only_the_deletions_of_the_failed_file_and_its_directory_wait(a, failing, paths):
    failing.add(b"new/1")
    (a.root / "docs").rename(a.root / "new")
    (a.root / "other").unlink()
    assert deleted(a.scan(*paths)) == {b"docs/2", b"docs/empty", b"other"}
    assert a.store.unreadable[b"docs/1"] == "its deletion waits for the new name new/1: Input/output error"
    assert not a.scan(b"docs/1", b"docs")
    failing.clear()
    assert [entry.path for entry in a.scan(b"new/1")] == [b"new/1"]
    assert deleted(a.scan(*a.store.unsettled)) == {b"docs", b"docs/1"} and not a.store.unreadable


@pytest.mark.parametrize(("group", "mode", "waits"), [(8, 0o755, True), (33, 0o750, False)])
def test_a_directory_above_an_old_name_waits_if_it_only_opens(a, failing, group, mode, waits):
    os.chown(a.root / "docs", 0, 8)
    os.chmod(a.root / "docs", 0o750)
    a.scan()
    failing.add(b"new")
    (a.root / "docs/1").rename(a.root / "new")
    os.chown(a.root / "docs", 0, group)
    os.chmod(a.root / "docs", mode)
    assert (b"docs" not in {entry.path for entry in a.scan()}) == waits
    assert a.store.unreadable.get(b"docs", "").startswith("its opening waits for the new name new") == waits
    failing.clear()
    assert {entry.path for entry in a.scan()} == {b"new", b"docs/1", *[b"docs"] * waits}


def test_all_waits_that_was_in_a_directory_which_cannot_be_read(a, failing):
    failing.add(b"new")
    (a.root / "docs").rename(a.root / "new")
    (a.root / "docs").symlink_to("new")
    assert [entry.path for entry in a.scan() if entry.path] == []
    failing.clear()
    assert deleted(a.scan()) == {b"docs/1", b"docs/2", b"docs/empty"}


def test_a_file_that_is_written_after_its_move_waits_also_after_a_restart(a, failing):
    failing.add(b"new")
    (a.root / "other").rename(a.root / "new")
    with open(a.root / "new", "ab") as file:
        file.write(b"more")
    a.reopen()
    assert not deleted(a.scan())
    (a.root / "new").unlink()
    a.scan(b"new")
    assert deleted(a.scan(*a.store.unsettled)) == {b"other"}


def test_a_new_file_does_not_hold_the_deletion_of_one_whose_inode_it_may_have(a, failing):
    failing.add(b"new")
    os.utime(a.root / "other", (1, 1))
    a.scan()
    while (a.root / "docs/2").stat().st_ctime_ns <= (a.root / "other").stat().st_ctime_ns:
        (a.root / "docs/2").touch()  # until the file system's clock has advanced
    (a.root / "other").unlink()
    (a.root / "new").write_bytes(b"fresh" * 100_000)
    assert deleted(a.scan()) == {b"other"}


def test_a_hard_link_that_other_hosts_have_holds_nothing(a, failing):
    os.link(a.root / "other", a.root / "link")
    a.scan()
    failing.add(b"link")
    (a.root / "link").chmod(0o600)
    (a.root / "other").unlink()
    assert deleted(a.scan()) == {b"other"}


@pytest.mark.parametrize("paths", [{b"new"}, {b"new", b"other"}], ids=["the new name", "both names"])
def test_a_deletion_that_was_found_before_the_new_name_is_retracted(a, failing, paths):
    failing.add(b"new")
    (a.root / "other").rename(a.root / "new")
    assert deleted(run_scan(a.store, ScanRequest({b"other"})).observations) == {b"other"}
    assert run_scan(a.store, ScanRequest(paths)).retracted == {b"other"}
    again = run_scan(a.store, ScanRequest({b"other"}, discarded={b"other"}))
    assert not deleted(again.observations) and not again.retracted
