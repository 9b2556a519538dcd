"""A user exchanges a directory that is being committed: no directory gets what was meant for another."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable

import pytest

from l2sync.modtree import TreePath
from l2sync.store.commit import applier
from tests.rig.replica import Replica
from tests.unit.store.exchanges import USER, Crash, Pair, after_the_look, amid_the_commit, exchange, looks, private

pytestmark = pytest.mark.root


def test_another_directory_at_the_name_gets_nothing(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    os.chmod(a.root / "D" / "folder", 0o750)
    before = looks(b.root / "D" / "roots")
    after_the_look(monkeypatch, b"D/folder", lambda: exchange(b.root / "D" / "folder", b.root / "D" / "roots"))
    assert TreePath(b"D/folder") in b.mirror(a).changed
    assert looks(b.root / "D" / "folder") == before


def test_another_directory_at_a_new_ones_name_gets_nothing(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    (a.root / "D" / "new").mkdir()
    (a.root / "D" / "new" / "f").write_text("f")
    os.chown(a.root / "D" / "new", USER, USER)
    before = looks(b.root / "D" / "roots")
    amid_the_commit(monkeypatch, lambda: exchange(b.root / "D" / "new", b.root / "D" / "roots"))
    assert TreePath(b"D/new") in b.mirror(a).changed
    assert looks(b.root / "D" / "new") == before


def test_the_private_directory_is_given_to_nobody(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    os.chown(a.root, USER, USER)
    (a.root / "folder").mkdir()
    b.mirror(a)
    os.chown(a.root / "folder", USER, USER)
    before = looks(b.root / ".l2sync")[:4]
    amid_the_commit(monkeypatch, lambda: exchange(b.root / "folder", b.root / ".l2sync"))
    b.mirror(a)
    assert looks(b.root / "folder")[:4] == before


def test_many_directories_are_known_again_one_by_one(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """More than are held open at once: those opened again are compared."""
    a, b = theirs
    for number in range(300):
        (a.root / "D" / f"n{number:03}").mkdir()
    b.mirror(a)
    for number in range(300):
        os.chown(a.root / "D" / f"n{number:03}", USER, USER)
        (a.root / "D" / f"n{number:03}" / "f").write_text("f")
    (a.root / "D" / "folder" / "g").write_text("g")
    os.chmod(a.root / "D" / "folder", 0o750)
    before = looks(b.root / "D" / "roots")
    amid_the_commit(monkeypatch, lambda: exchange(b.root / "D" / "folder", b.root / "D" / "roots"))
    result = b.mirror(a)
    assert result.changed == [TreePath(b"D/folder")]
    assert looks(b.root / "D" / "folder") == before


def test_another_empty_directory_is_not_removed(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    (b.root / "D" / "empty").mkdir()
    inode = os.stat(b.root / "D" / "empty").st_ino
    b.scan()
    (a.root / "D" / "folder").rmdir()
    (a.root / "D" / "folder").write_text("a file now")
    after_the_look(monkeypatch, b"D/folder", lambda: exchange(b.root / "D" / "folder", b.root / "D" / "empty"))
    assert TreePath(b"D/folder") in b.mirror(a).changed
    assert inode in {os.lstat(one).st_ino for one in (b.root / "D").iterdir()}


def test_what_the_owner_changes_amid_the_commit_stays_as_he_has_it(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = theirs
    os.chmod(a.root / "D" / "folder", 0o775)
    amid_the_commit(monkeypatch, lambda: os.chmod(b.root / "D" / "folder", 0o700))
    assert TreePath(b"D/folder") in b.mirror(a).changed
    assert stat.S_IMODE(os.stat(b.root / "D" / "folder").st_mode) == 0o700


def test_a_directory_brought_back_is_not_another(
    replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = replica("a"), replica("b", keep_versions_ns=10**15)
    b.scan()
    (a.root / "D" / "roots").mkdir(parents=True)
    os.chmod(a.root / "D" / "roots", 0o700)
    (a.root / "D" / "folder").mkdir()
    for one in (a.root / "D", a.root / "D" / "folder"):
        os.chown(one, USER, USER)
    (a.root / "D" / "folder" / "f").write_text("kept")
    b.mirror(a)
    (a.root / "D" / "folder" / "f").unlink()
    (a.root / "D" / "folder").rmdir()
    b.mirror(a)
    before = looks(b.root / "D" / "roots")
    real = os.mkdir

    def mkdir(path: str | bytes, mode: int = 0o777, *, dir_fd: int | None = None) -> None:
        real(path, mode, dir_fd=dir_fd)
        if path == b"folder":
            exchange(b.root / "D" / "folder", b.root / "D" / "roots")

    monkeypatch.setattr(os, "mkdir", mkdir)
    b.store.history.restore(TreePath(b"D/folder/f"), None)
    assert before in (looks(b.root / "D" / "folder"), looks(b.root / "D" / "roots"))


def test_a_directory_that_looks_half_made_after_a_crash_is_given_to_nobody(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = theirs
    (a.root / "D" / "new").mkdir()
    os.chown(a.root / "D" / "new", USER, USER)

    def dying(self: applier.Applier, job: object) -> None:
        raise Crash

    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(applier.Applier, "make_directory", dying)
        b.mirror(a)
    os.rename(b.root / "D" / "roots", b.root / "D" / "new")  # root's, 0700, as the agent's own were
    before = looks(b.root / "D" / "new")
    b.reopen()
    assert looks(b.root / "D" / "new")[:4] == before[:4]


@pytest.mark.parametrize("ignored", [False, True])
def test_what_is_not_kept_in_sync_goes_to_nobody_with_its_directory(
    replica: Callable[..., Replica], ignored: bool
) -> None:
    """The user has put a directory of his in the place of root's on one host; on another root's has more in it."""
    a, b = replica("a"), replica("b", ignore=("*.key",))
    b.scan()
    (a.root / "D" / "roots").mkdir(parents=True)
    os.chmod(a.root / "D" / "roots", 0o700)
    os.chown(a.root / "D", USER, USER)
    b.mirror(a)
    if ignored:
        (b.root / "D" / "roots" / "private.key").write_text("root's")
        b.scan()
    os.rename(a.root / "D" / "roots", a.root / "D" / "x")
    (a.root / "D" / "roots").mkdir()
    os.chown(a.root / "D" / "roots", USER, USER)
    result = b.mirror(a)
    assert (TreePath(b"D/roots") in result.failed) is ignored
    assert os.stat(b.root / "D" / "roots").st_uid == (0 if ignored else USER)


def test_what_is_anothers_does_not_change_hands_with_its_directory(theirs: Pair) -> None:
    """A version of the user's wins over root's directory, which has come to that place meanwhile."""
    a, b = theirs
    os.chmod(a.root / "D" / "folder", 0o755)
    exchange(b.root / "D" / "folder", b.root / "D" / "roots")
    b.scan()
    os.utime(a.root / "D" / "folder")
    result = b.receive(a, a.scan(b"D/folder"))
    assert TreePath(b"D/folder") in result.failed
    assert os.stat(b.root / "D" / "folder").st_uid == 0
    assert stat.S_IMODE(os.stat(b.root / "D" / "folder").st_mode) == 0o700


def test_no_file_is_put_into_another_directory(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    (a.root / "D" / "folder" / "evil.conf").write_text("evil")
    entries = a.scan()
    key, entries = b.stage(a, entries)
    exchange(b.root / "D" / "folder", b.root / "D" / "roots")
    before = looks(b.root / "D" / "folder")
    assert TreePath(b"D/folder/evil.conf") in b.commit(key, entries).changed
    assert looks(b.root / "D" / "folder") == before
    assert os.listdir(b.root / "D" / "folder") == ["secret"]


def test_what_is_bound_for_a_private_directory_is_put_into_no_other(replica: Callable[..., Replica]) -> None:
    a, b = replica("a"), replica("b")
    b.scan()
    private(a.root)
    os.chown(a.root / "D" / "mine" / "sub", 0, 0)
    b.mirror(a)
    (a.root / "D" / "roots" / "sub" / "secret").write_text("root's")
    key, entries = b.stage(a, a.scan())
    exchange(b.root / "D" / "mine", b.root / "D" / "roots")
    assert TreePath(b"D/roots/sub/secret") in b.commit(key, entries).changed
    assert not (b.root / "D" / "roots" / "sub" / "secret").exists()


def test_nothing_is_put_into_a_directory_that_nobody_has_told_of(theirs: Pair) -> None:
    a, b = theirs
    (a.root / "D" / "x").mkdir()
    (a.root / "D" / "x" / "f").write_text("f")
    for one in ("x", "x/f"):
        os.chown(a.root / "D" / one, USER, USER)
    (b.root / "D" / "x").mkdir(0o700)  # root's, made here at the same time
    result = b.mirror(a)
    assert {TreePath(b"D/x"), TreePath(b"D/x/f")} <= set(result.changed)
    assert os.listdir(b.root / "D" / "x") == []


@pytest.mark.parametrize(("before", "after"), [((0, 0o755), (0, 0o700)), ((USER, 0o700), (0, 0o700))])
def test_a_directory_is_closed_before_anything_is_put_into_it(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, before: tuple[int, int], after: tuple[int, int]
) -> None:
    a, b = pair
    d = a.root / "d"
    d.mkdir()
    os.chown(d, before[0], before[0])
    os.chmod(d, before[1])
    b.mirror(a)
    os.chown(d, after[0], after[0])
    os.chmod(d, after[1])
    (d / "secret").write_text("only for whom the directory is now")
    seen = []
    amid_the_commit(monkeypatch, lambda: seen.append(os.stat(b.root / "d")))
    result = b.mirror(a)
    assert not result.changed and not result.failed
    assert [(one.st_uid, stat.S_IMODE(one.st_mode)) for one in seen] == [after]
