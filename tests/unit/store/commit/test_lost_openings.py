"""A directory that has only lost a conflict is not opened while it has a name that no scan has reported."""

import stat
import time

import pytest

from tests.rig.file_systems import mounted


@pytest.fixture
def opened_on_a(replica, request):
    """No generation shows that a user has opened it, so to b it is the winner of a conflict."""
    a, b = replica("a", privileged=True), replica("b", privileged=True, receive=getattr(request, "param", False))
    b.scan()
    (a.root / "d/s").mkdir(parents=True)
    (a.root / "d").chmod(0o700)
    (a.root / ".l2syncignore").write_text("*.tmp\n")
    b.mirror(a)
    b.scan()
    (a.root / "d").chmod(0o755)
    return a, b


def mode(replica):
    return stat.S_IMODE((replica.root / "d").stat().st_mode)


def test_it_stays_closed_until_a_new_file_is_scanned(opened_on_a):
    a, b = opened_on_a
    (b.root / "d/s/secret").write_text("private")
    assert b.mirror(a).changed == [b"d"] and mode(b) == 0o700
    b.scan()
    assert not b.receive(a, [a.entries[b"d"]]).changed and mode(b) == 0o755


def test_an_ignored_file_does_not_keep_it_closed(opened_on_a):
    a, b = opened_on_a
    (b.root / "d/s/x.tmp").write_text("ignored")
    assert not b.mirror(a).changed and mode(b) == 0o755


def test_a_file_that_is_never_indexed_does_not_keep_it_closed_for_ever(opened_on_a, monkeypatch):
    a, b = opened_on_a
    (b.root / "d/s/unsynced").write_text("old")
    later = time.time() + 120
    monkeypatch.setattr(time, "time", lambda: later)
    assert not b.mirror(a).changed and mode(b) == 0o755


@pytest.mark.parametrize("opened_on_a", [True], indirect=True)
def test_a_tree_that_only_receives_does_not_wait_for_its_own_files(opened_on_a):
    a, b = opened_on_a
    (b.root / "d/s/local").write_text("never indexed")
    assert not b.mirror(a).changed and mode(b) == 0o755


@pytest.mark.root
@pytest.mark.system
def test_a_mount_point_does_not_keep_it_closed(opened_on_a, tmp_path):
    a, b = opened_on_a
    with mounted("tmpfs", b.root / "d/s", tmp_path / "image", 1):
        result = b.mirror(a)
    assert not result.changed and not result.failed and mode(b) == 0o755
