"""A tree is paused for what is the tree's trouble: no user's quota, mount or full directory is."""

from __future__ import annotations

import errno
import os
import stat
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import Paused
from l2sync.store.fs import open_directories, openat, tree_root
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import Swapped
from l2sync.store.staging import pending_io
from tests.rig.replica import Replica

Pair = tuple[Replica, Replica]
ALICE, BOB = 12345, 12346
pytestmark = pytest.mark.root


@pytest.fixture
def theirs(pair: Pair) -> Pair:
    """Two users' directories, on both hosts; some of alice's files have a second name."""
    a, b = pair
    b.scan()
    for name, user in (("alice", ALICE), ("bob", BOB)):
        (a.root / name / "m").mkdir(parents=True)
        for file in "fgh":
            (a.root / name / "m" / file).write_text(file * 10)
        os.link(a.root / name / "m" / "f", a.root / name / "linked")
        for path in (a.root / name, *(a.root / name).rglob("*")):
            os.chown(path, user, user)
    b.mirror(a)
    return a, b


def refuse_chown(monkeypatch: pytest.MonkeyPatch, error: int, user: int) -> None:
    """What the kernel says to who gives a file to a user whose quota is used up, and has no CAP_SYS_RESOURCE."""
    real = os.chown

    def chown(path: int, uid: int, gid: int, **named: object) -> None:
        if uid == user:
            raise OSError(error, os.strerror(error))
        real(path, uid, gid, **named)

    monkeypatch.setattr(os, "chown", chown)


@pytest.mark.parametrize("error", [errno.EDQUOT, errno.ENOSPC])
@pytest.mark.parametrize("size", [0, 1000, 3 << 20])
def test_one_users_used_up_quota_fails_what_is_his(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch, error: int, size: int
) -> None:
    a, b = theirs
    (a.root / "alice" / "new").write_bytes(os.urandom(size))
    os.chown(a.root / "alice" / "new", ALICE, ALICE)
    (a.root / "bob" / "film").write_bytes(os.urandom(5 << 20))
    made = a.scan()
    refuse_chown(monkeypatch, error, ALICE)
    monkeypatch.setattr(pending_io, "write_files", lambda _, files: [None] * len(files))  # it would meet the quota, too

    key, entries = b.prepare(made)
    if size:
        b.missing[:2] = b.missing[1::-1]  # bob's file is begun when alice's meets her quota
    b.deliver(a, key, entries)
    result = b.commit(key, entries)

    assert result.failed.keys() == {b"alice/new"}
    assert (b.root / "bob" / "film").stat().st_size == 5 << 20
    assert b.store.health() is None


CHANGES: dict[str, Callable[[Path], object]] = {
    "mode of a name elsewhere": lambda alice: os.chmod(alice / "linked", 0o600),
    "mode within": lambda alice: os.chmod(alice / "m" / "g", 0o600),
    "content": lambda alice: (alice / "m" / "g").write_text("other"),
    "deletion": lambda alice: os.unlink(alice / "m" / "g"),
    "mode of the directory": lambda alice: os.chmod(alice / "m", 0o700),
    "renamed": lambda alice: os.rename(alice / "m" / "g", alice / "m" / "i"),
    "moved out": lambda alice: os.rename(alice / "m" / "g", alice / "i"),
    "moved in": lambda alice: os.rename(alice / "linked", alice / "m" / "i"),
    "linked": lambda alice: os.link(alice / "m" / "f", alice / "i"),
    "new directory": lambda alice: (alice / "m" / "n").mkdir(),
    "directory gone": lambda alice: subprocess.run(["rm", "-r", alice / "m"], check=True),
}


@pytest.fixture
def mounted(theirs: Pair) -> Iterator[Path]:
    """Alice mounts something over a directory of hers, on one host."""
    place = theirs[1].root / "alice" / "m"
    subprocess.run(["mount", "-t", "tmpfs", "none", place], check=True)
    yield place
    subprocess.run(["umount", place], check=True)


@pytest.mark.parametrize("change", CHANGES)
def test_what_a_user_mounts_holds_up_his_own_files_alone(theirs: Pair, mounted: Path, change: str) -> None:
    a, b = theirs
    b.scan()
    CHANGES[change](a.root / "alice")
    (a.root / "bob" / "new").write_text("bob's work")

    result = b.commit(*b.stage(a, a.scan()))

    assert (b.root / "bob" / "new").read_text() == "bob's work"
    assert all(path.startswith(b"alice") for path in (*b.unstaged, *result.failed, *result.changed))
    assert b.store.health() is None


@pytest.mark.parametrize("error", ["EIO", "EACCES", "ENOSPC", "EDQUOT", "EROFS", "ESTALE", "ENOTCONN", "ETIMEDOUT"])
@pytest.mark.parametrize("change", CHANGES)
def test_whatever_a_directory_says_is_said_of_it_alone(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch, change: str, error: str
) -> None:
    """Given a directory in which nothing can be opened or looked at, then all else is put in place."""
    a, b = theirs
    CHANGES[change](a.root / "alice")
    (a.root / "bob" / "new").write_text("bob's work")
    made = a.scan()
    inode = (b.root / "alice" / "m").stat().st_ino
    code = getattr(errno, error)

    def failing(real: Callable[..., object]) -> Callable[..., object]:
        def call(directory: int, child: bytes, *others: object) -> object:
            if os.fstat(directory).st_ino == inode or child.endswith(b"/m") or b"alice/m/" in child:
                raise OSError(code, os.strerror(code), os.fsdecode(child))
            return real(directory, child, *others)

        return call

    monkeypatch.setattr(tree_root, "open_beneath", failing(openat.open_beneath))
    monkeypatch.setattr(open_directories, "open_beneath", failing(openat.open_beneath))
    monkeypatch.setattr(open_directories, "stat_beneath", failing(openat.stat_beneath))
    result = b.commit(*b.stage(a, made))

    assert (b.root / "bob" / "new").read_text() == "bob's work"
    assert all(path.startswith(b"alice") for path in (*b.unstaged, *result.failed, *result.changed))
    assert b.store.health() is None


def test_who_exchanges_a_directory_while_it_is_restored_pauses_nothing(
    replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = replica("a"), replica("b", keep_versions_ns=3600 * 10**9, keep_versions_bytes=1 << 30)
    b.scan()
    for name in ("alice", "bob"):
        (a.root / name).mkdir()
        (a.root / name / "f").write_text(name)
    b.mirror(a)
    for name in ("alice", "bob"):
        (a.root / name / "f").unlink()
    b.mirror(a)
    real = Directories.stat

    def swapped(self: Directories, path: TreePath) -> os.stat_result | None:
        if path == b"alice/f" and self._fixed:
            raise Swapped("alice")
        return real(self, path)

    monkeypatch.setattr(Directories, "stat", swapped)
    changed, failed = b.store.history.restore(TreePath(b""), None)
    assert changed == [b"bob/f"]
    assert failed == {b"alice/f": "something else is there now"}


def test_a_disk_that_is_full_indeed_pauses(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    (a.root / "alice" / "new").touch()
    os.chown(a.root / "alice" / "new", ALICE, ALICE)
    made = a.scan()

    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        refuse_chown(patch, errno.ENOSPC, ALICE)
        patch.setattr(os, "posix_fallocate", full)
        with pytest.raises(Paused, match="no space"):
            b.prepare(made)
        assert "no space" in (b.store.health() or "")
    assert b.store.health() is None
    assert not b.receive(a, made).failed
    assert stat.S_ISREG((b.root / "alice" / "new").stat().st_mode)
