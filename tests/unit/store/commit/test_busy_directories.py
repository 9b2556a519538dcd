"""New rights of a directory in which a local program has written since the last scan."""

from __future__ import annotations

import os

import pytest

USER = 12345


@pytest.fixture
def hosts(replica):
    a, b = replica("a", privileged=True), replica("b", privileged=True)
    (a.root / "d").mkdir()
    (a.root / "d/log").write_text("first\n")
    b.scan()
    b.mirror(a)
    return a, b


@pytest.mark.parametrize(("mode", "is_taken"), [(0o750, True), (0o775, False)])
def test_only_a_narrower_mode_does_not_wait_for_the_scan_of_an_upload(hosts, mode, is_taken):
    a, b = hosts
    (a.root / "d").chmod(mode)
    (b.root / "d/upload").touch()
    os.utime(b.root / "d", ns=(0, 1))
    b.mirror(a)
    assert ((b.root / "d").stat().st_mode & 0o777 == mode) is is_taken
    assert b"d/upload" in [entry.path for entry in b.scan()]


@pytest.mark.root
@pytest.mark.parametrize("is_same_file", [True, False])
def test_a_new_owner_does_not_wait_for_a_log_that_shows_the_directory_to_be_the_same(hosts, is_same_file):
    a, b = hosts
    for path in (a.root, a.root / "d"):
        os.chown(path, USER, USER)
    before = (b.root / "d").stat()
    if not is_same_file:
        (b.root / "d/log").unlink()
    with open(b.root / "d/log", "a") as log:
        log.write("second\n")
    os.utime(b.root / "d", ns=(before.st_atime_ns, before.st_mtime_ns))
    b.mirror(a)
    assert ((b.root / "d").stat().st_uid == USER) is is_same_file
