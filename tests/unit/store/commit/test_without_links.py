"""File systems without hard links, whose rename lacks some flags."""

from __future__ import annotations

import ctypes
import errno
import os

import pytest

from l2sync.store.fs.libc import libc
from l2sync.store.fs.openat import RENAME_EXCHANGE, RENAME_NOREPLACE


def restrict(monkeypatch, lacking):
    real = libc.renameat2

    def rename(*arguments):
        if not arguments[-1] & lacking:
            return real(*arguments)
        ctypes.set_errno(errno.EINVAL)
        return -1

    def link(*_, **__):
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(libc, "renameat2", rename)
    monkeypatch.setattr(os, "link", link)


@pytest.fixture
def pair(replica):
    a, b = replica("a"), replica("b")
    (a.root / "file").write_text("first")
    (a.root / "directory").mkdir()
    b.mirror(a)
    (a.root / "file").write_text("second")
    (a.root / "directory").rmdir()
    (a.root / "directory").write_text("a file")
    (a.root / "new").symlink_to("file")
    return a, b


def test_without_noreplace_each_path_fails_and_stays_as_it_is(pair, monkeypatch):
    a, b = pair
    before = (b.root / "file").stat()
    restrict(monkeypatch, RENAME_EXCHANGE | RENAME_NOREPLACE)
    failed = b.mirror(a).failed
    assert failed.keys() == {b"file", b"directory", b"new"}
    assert all("neither hard links nor RENAME_NOREPLACE" in reason for reason in failed.values())
    assert (b.root / "file").stat().st_ctime_ns == before.st_ctime_ns
    assert sorted(os.listdir(b.root)) == [".l2sync", "directory", "file"]


def test_noreplace_is_enough(pair, monkeypatch):
    a, b = pair
    restrict(monkeypatch, RENAME_EXCHANGE)
    assert not b.mirror(a).failed and (b.root / "new").read_text() == "second"
