"""A recursive chmod or chown is repeated in a packed loop, on the same inodes."""

import os

import pytest

from l2sync.store.commit import new_rights
from l2sync.store.commit.new_files import MIN_ENTRIES
from l2sync.store.tree_store import own_arrivals
from l2sync.store.watch.inotify import InotifyWatcher
from tests.rig.replica import differences

NAMES = [f"f{number}" for number in range(MIN_ENTRIES + 1)]
CHANGES = [
    lambda path: path.chmod(0o664),
    pytest.param(lambda path: os.chown(path, 1001, 1002), marks=pytest.mark.root),
]


@pytest.fixture(params=CHANGES)
def trees(pair, request):
    a, b = pair
    a.marks_rights = True
    (a.root / "d").mkdir()
    for name in NAMES:
        (a.root / "d" / name).write_text(name)
    b.mirror(a)
    for name in NAMES:
        request.param(a.root / "d" / name)
    return a, b


def inodes(one):
    return [(one.root / "d" / name).stat().st_ino for name in NAMES]


def test_no_file_is_copied_or_reported(trees):
    a, b = trees
    before, watcher = inodes(b), InotifyWatcher(b.root, lambda path: False)
    try:
        watcher.watch()
        own_arrivals(b.store).watcher = watcher
        assert len(b.mirror(a).applied) == len(NAMES)
        assert not [path for path in watcher.read().paths if path.startswith(b"d/")]
    finally:
        watcher.close()
    assert inodes(b) == before and not differences(a, b) and b.scan() == []


def test_a_file_that_a_user_has_put_there_gets_no_right(trees):
    a, b = trees
    entries = a.scan()
    (secret := b.root / "secret").write_text("f0")
    secret.chmod(0o600)
    secret.rename(b.root / "d/f0")
    assert b.receive(a, entries).changed == [b"d/f0"]
    status = (b.root / "d/f0").stat()
    assert (status.st_mode & 0o777, status.st_uid) == (0o600, os.geteuid())


def test_a_write_just_after_it_is_found(trees, monkeypatch):
    a, b = trees
    apply = new_rights.NewRights.apply

    def then_write(*arguments):
        left = apply(*arguments)
        before = (path := b.root / "d/f0").stat()
        path.write_text("F0")
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
        return left

    monkeypatch.setattr(new_rights.NewRights, "apply", then_write)
    b.mirror(a)
    assert [entry.path for entry in b.scan()] == [b"d/f0"]
