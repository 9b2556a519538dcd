"""A private directory gets a new owner, and a directory in it is opened: the former owner never gets into that."""

import errno
import os
import stat

import pytest

from tests.unit.store.exchanges import looks

pytestmark = pytest.mark.root
FORMER, NEW, THIRD = 1001, 1002, 1003


def lets_in(directory, user):
    status = directory.stat()
    return status.st_uid == user or bool(status.st_mode & (stat.S_IXGRP if status.st_gid == user else stat.S_IXOTH))


@pytest.fixture(params=[(NEW, NEW, 0o755), (NEW, FORMER, 0o750), (FORMER, FORMER, 0o700), (0, 0, 0o755)], ids=str)
def handed(pair, request):
    """B has yet to get the hand-over. Neither before nor after it does FORMER get into D/S."""
    a, b = pair
    (a.root / "D/S").mkdir(parents=True)
    (a.root / "D/S/f").write_text("secret")
    for path, owner in (("D", FORMER), ("D/S", THIRD)):
        os.chown(a.root / path, owner, owner)
        os.chmod(a.root / path, 0o700)
    b.mirror(a)
    uid, gid, mode = request.param
    os.chown(a.root / "D", NEW, NEW)
    os.chown(a.root / "D/S", uid, gid)
    os.lchown(a.root / "D/S/f", uid, gid)
    os.chmod(a.root / "D/S", mode)
    return a, b


def watch(monkeypatch, root):
    """Returns a list of the calls after which FORMER gets into D/S."""
    exposed = []

    def watched(call):
        def run(*arguments, **options):
            call(*arguments, **options)
            if lets_in(root / "D", FORMER) and lets_in(root / "D/S", FORMER):
                exposed.append((call.__name__, *arguments))

        return run

    monkeypatch.setattr(os, "chmod", watched(os.chmod))
    monkeypatch.setattr(os, "chown", watched(os.chown))
    return exposed


def test_the_subdirectory_opens_after_the_hand_over(handed, monkeypatch):
    a, b = handed
    exposed = watch(monkeypatch, b.root)
    result = b.mirror(a)
    assert not exposed and not result.failed and not result.changed
    assert [looks(b.root / one)[1:] for one in ("D", "D/S")] == [looks(a.root / one)[1:] for one in ("D", "D/S")]


def test_it_stays_as_it_was_until_the_hand_over_succeeds(handed, monkeypatch):
    a, b = handed
    before, inode, chown = looks(b.root / "D/S")[:4], (b.root / "D").stat().st_ino, os.chown
    entries = a.scan()

    def over_quota(file, uid, gid, **options):
        if isinstance(file, int) and os.fstat(file).st_ino == inode and uid == NEW:
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))
        chown(file, uid, gid, **options)

    with monkeypatch.context() as patch:
        patch.setattr(os, "chown", over_quota)
        exposed = watch(patch, b.root)
        assert b.receive(a, entries).failed.keys() == {b"D", b"D/S"}
    assert not exposed and looks(b.root / "D/S")[:4] == before
    assert not b.receive(a, entries).failed
    assert looks(b.root / "D/S")[1:4] == looks(a.root / "D/S")[1:4]
