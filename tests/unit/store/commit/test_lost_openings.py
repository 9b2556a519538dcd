"""A directory that has only lost a conflict is not opened while it would show a file that the index lacks."""

import os
import stat

import pytest

from l2sync.store.commit import directories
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
    assert "s/secret is not synced" in b.mirror(a).failed[b"d"] and mode(b) == 0o700
    b.scan()
    assert not b.receive(a, [a.entries[b"d"]]).failed and mode(b) == 0o755


@pytest.mark.parametrize(("opened_on_a", "name"), [(False, "x.tmp"), (True, "local")], indirect=["opened_on_a"])
def test_a_file_that_is_never_indexed_keeps_it_closed_until_it_is_private(opened_on_a, name):
    a, b = opened_on_a
    (b.root / "d/s" / name).write_text("private")
    assert f"s/{name} is not synced" in b.mirror(a).failed[b"d"] and mode(b) == 0o700
    (b.root / "d/s" / name).chmod(0o600)
    assert not b.receive(a, [a.entries[b"d"]]).failed and mode(b) == 0o755


def test_it_stays_closed_until_an_edit_is_scanned(opened_on_a):
    a, b = opened_on_a
    (b.root / "d/s/file").write_text("public")
    b.scan()
    (b.root / "d/s/file").write_text("now private")
    assert "d/s/file is not synced" in b.mirror(a).failed[b"d"] and mode(b) == 0o700


@pytest.mark.parametrize("content", ["public", "secret"])
def test_a_rewrite_that_keeps_size_and_mtime_is_judged_by_its_content(opened_on_a, content):
    a, b = opened_on_a
    file = b.root / "d/s/file"
    file.write_text("public")
    b.scan()
    before = file.stat()
    file.write_text(content)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    b.mirror(a)
    assert mode(b) == (0o755 if content == "public" else 0o700)


def test_a_file_that_is_written_while_another_is_read_keeps_it_closed(opened_on_a, monkeypatch):
    a, b = opened_on_a
    (b.root / "d/s/file").write_text("public")
    b.scan()
    (b.root / "d/s/file").chmod((b.root / "d/s/file").stat().st_mode)
    compare = directories.is_already

    def compare_slowly(*arguments):
        (b.root / "d/secret").write_text("private")
        return compare(*arguments)

    monkeypatch.setattr(directories, "is_already", compare_slowly)
    assert "d/secret is not synced" in b.mirror(a).failed[b"d"] and mode(b) == 0o700


def test_what_stays_hidden_or_comes_along_does_not_keep_it_closed(opened_on_a):
    a, b = opened_on_a
    (b.root / "d/s/cache.tmp").mkdir(0o700)
    (b.root / "d/s/cache.tmp/file").write_text("hidden")
    (b.root / "d/s/link.tmp").symlink_to("..")
    (a.root / "d/s/new").mkdir()
    (a.root / "d/s/new/file").write_text("public")
    assert not b.mirror(a).failed and mode(b) == 0o755


@pytest.mark.root
@pytest.mark.system
def test_a_skipped_mount_keeps_it_closed(opened_on_a, tmp_path):
    a, b = opened_on_a
    with mounted("tmpfs", b.root / "d/s", tmp_path / "image", 1):
        result = b.mirror(a)
    assert "a mount point is not synced" in result.failed[b"d"] and mode(b) == 0o700
