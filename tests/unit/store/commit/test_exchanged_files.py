"""A user exchanges a file that is being committed: nobody's owner, mode, list or content goes to another."""

from __future__ import annotations

import os
import random
import stat
import subprocess
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store.commit import applier
from l2sync.store.fs import holdings
from tests.unit.store.exchanges import USER, Crash, Pair, after_the_look, amid_the_commit, exchange, looks, twin

pytestmark = pytest.mark.root


@pytest.mark.parametrize("mode", [0o4755, 0o644, 0o777])
def test_another_file_at_the_name_does_not_get_the_mode(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch, mode: int
) -> None:
    a, b = theirs
    os.chmod(a.root / "D" / "mine", mode)
    before = looks(b.root / "D" / "tool")
    after_the_look(monkeypatch, b"D/mine", lambda: exchange(b.root / "D" / "mine", b.root / "D" / "tool"))
    result = b.mirror(a)
    assert result.changed == [TreePath(b"D/mine")]
    assert before in (looks(b.root / "D" / "mine"), looks(b.root / "D" / "tool"))


def test_another_file_at_the_name_does_not_get_the_owner(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    os.chown(a.root / "D" / "mine", USER, USER + 1)
    before = looks(b.root / "D" / "tool")
    after_the_look(monkeypatch, b"D/mine", lambda: exchange(b.root / "D" / "mine", b.root / "D" / "tool"))
    b.mirror(a)
    assert before in (looks(b.root / "D" / "mine"), looks(b.root / "D" / "tool"))


def test_another_file_at_the_name_does_not_get_the_list_of_access(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = theirs
    subprocess.run(["setfacl", "-m", f"u:{USER}:rwx", a.root / "D" / "mine"], check=True)
    after_the_look(monkeypatch, b"D/mine", lambda: exchange(b.root / "D" / "mine", b.root / "D" / "tool"))
    assert b.mirror(a).changed == [TreePath(b"D/mine")]
    assert [one for one in ("mine", "tool") if os.listxattr(b.root / "D" / one)] == []


def test_a_file_at_a_links_name_does_not_get_its_owner(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    os.chown(a.root / "D" / "link", USER, USER + 1, follow_symlinks=False)
    before = looks(b.root / "D" / "tool")
    after_the_look(monkeypatch, b"D/link", lambda: exchange(b.root / "D" / "link", b.root / "D" / "tool"))
    b.mirror(a)
    assert before in (looks(b.root / "D" / "link"), looks(b.root / "D" / "tool"))


def test_where_setting_fails_half_way_the_old_ones_go_to_the_same_inode(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = theirs
    mine, tool = b.root / "D" / "mine", b.root / "D" / "tool"
    os.chmod(b.root / "D" / "tool", 0o700)
    b.scan()
    before, was = looks(tool), looks(mine)
    os.chmod(a.root / "D" / "mine", 0o775)
    os.setxattr(a.root / "D" / "mine", b"user.x", b"y")

    def full(*_: object, **__: object) -> None:
        exchange(mine, tool)
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "setxattr", full)
    assert TreePath(b"D/mine") in b.receive(a, a.scan(b"D/mine")).failed
    assert {looks(mine), looks(tool)} == {before, was}


def test_a_file_put_in_the_place_of_a_new_one_is_noticed(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    (a.root / "D" / "n").write_text("theirs")
    os.chown(a.root / "D" / "n", USER, USER)
    n = b.root / "D" / "n"

    def user() -> None:
        twin(b.root / "other", "mine!!", n)
        os.rename(b.root / "other", n)

    amid_the_commit(monkeypatch, user)
    b.mirror(a)
    assert n.read_text() == "mine!!"
    assert TreePath(b"D/n") in [entry.path for entry in b.scan()]


def test_what_is_read_is_what_was_looked_at(theirs: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = theirs
    (a.root / "D" / "n").write_text("theirs")
    os.chown(a.root / "D" / "n", USER, USER)
    key, entries = b.stage(a, a.scan())
    twin(b.root / "D" / "n", "mine!!", a.root / "D" / "n")
    twin(b.root / "D" / "n2", "theirs", a.root / "D" / "n")
    real = holdings.read_again

    def read_again(child: bytes, *more: object, **options: object) -> object:
        if child != b"n":
            return real(child, *more, **options)
        exchange(b.root / "D" / "n", b.root / "D" / "n2")
        try:
            return real(child, *more, **options)
        finally:
            exchange(b.root / "D" / "n", b.root / "D" / "n2")

    monkeypatch.setattr(holdings, "read_again", read_again)
    assert TreePath(b"D/n") in b.commit(key, entries).changed
    assert (b.root / "D" / "n").read_text() == "mine!!"


def test_a_file_that_looks_half_done_after_a_crash_is_given_to_nobody(
    theirs: Pair, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    a, b = theirs
    os.link(b.root / "D" / "tool", tmp_path / "backup")
    b.scan()
    os.chown(a.root / "D" / "tool", USER, USER)
    os.chmod(a.root / "D" / "tool", 0o4755)

    def dying(self: applier.Applier, job: object) -> None:
        raise Crash

    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(applier.Applier, "place", dying)
        b.mirror(a)
    os.chmod(b.root / "D" / "tool", 0o4755)  # root, here, at this moment: one of two attributes looks as it shall
    before = looks(tmp_path / "backup")
    b.reopen()
    assert looks(tmp_path / "backup") == before


def attack(pairs: list[tuple[Path, Path]], seed: int) -> int:
    """A process of the user's, with none of root's rights: each time that a file's neighbour has got its new mode, he
    exchanges the file for root's. Its number."""
    child = os.fork()
    if child:
        return child
    code = 1
    try:
        os.chdir(pairs[0][0].parent)  # who runs other tests meanwhile may close what is above
        pairs = [(Path(mine.name), Path(tool.name)) for mine, tool in pairs]
        os.setgroups([])
        os.setgid(USER)
        os.setuid(USER)
        chance = random.Random(seed)
        modes = [os.stat(mine).st_mode for mine, _ in pairs]
        for number in range(2, len(pairs), 3):
            while os.stat(pairs[number - 1][0]).st_mode == modes[number - 1]:
                pass
            for _ in range(chance.randrange(200)):
                pass
            exchange(*pairs[number])
        code = 0
    finally:
        os._exit(code)


@pytest.mark.system
@pytest.mark.slow
def test_a_user_of_his_own_number_wins_no_race(pair: Pair) -> None:
    a, b = pair
    d = b.root / "D"
    (a.root / "D").mkdir()
    pairs = [(d / f"mine{number:03}", d / f"tool{number:03}") for number in range(150)]
    for names in pairs:
        for one, owner in zip(names, (USER, 0), strict=True):
            (a.root / "D" / one.name).write_text("#!/bin/sh\n")
            os.chmod(a.root / "D" / one.name, 0o755)
            os.chown(a.root / "D" / one.name, owner, owner)
    os.chown(a.root / "D", USER, USER)
    b.mirror(a)
    roots = {os.stat(tool).st_ino for _, tool in pairs}
    for number in range(20):
        for mine, _ in pairs:
            os.chmod(a.root / "D" / mine.name, 0o750 if number % 2 else 0o700)
        entries = a.scan()
        child = attack(pairs, number)
        b.receive(a, entries)
        os.kill(child, 9)
        assert os.waitpid(child, 0)[1] in (0, 9)
        for status in map(os.lstat, d.iterdir()):
            assert status.st_ino not in roots or (status.st_mode, status.st_uid) == (stat.S_IFREG | 0o755, 0)
        for mine, tool in pairs:
            if os.stat(mine).st_ino in roots:
                exchange(mine, tool)
        b.scan()
