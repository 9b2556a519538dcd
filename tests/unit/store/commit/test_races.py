"""A user who is a moment quicker than a commit: between the last look at a file and the rename over it."""

from __future__ import annotations

import errno
import os
import sqlite3
import threading
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from l2sync.modtree import Kind, Target, TreePath, is_conflict_copy, original_path
from l2sync.store.commit import content_sources
from l2sync.store.history import quarantine
from l2sync.store.staging import swap as placing
from tests.rig.replica import Replica, differences

Pair = tuple[Replica, Replica]


def path(text: str) -> TreePath:
    return TreePath(text.encode())


def save(file: Path, text: str) -> None:
    """As editors do: written aside, renamed into place."""
    aside = file.with_name(file.name + "~")
    aside.write_text(text)
    os.rename(aside, file)


@pytest.fixture
def synced(pair: Pair) -> Pair:
    a, b = pair
    (a.root / "f").write_text("old f")
    (a.root / "g").write_text("old g")
    (a.root / "d").mkdir()
    b.mirror(a)
    return a, b


def quicker(monkeypatch: pytest.MonkeyPatch, child: bytes, user: Callable[[], None]) -> None:
    """Let the user act once, just before the tree's ``child`` is renamed, over or away."""
    real = placing.rename_beneath
    left = [user]

    def rename(old: bytes, old_directory: int, new: bytes, new_directory: int, flags: int) -> None:
        if child in (old, new) and left:
            left.pop()()
        real(old, old_directory, new, new_directory, flags)

    monkeypatch.setattr(placing, "rename_beneath", rename)


@pytest.mark.parametrize("same_size", [False, True])
def test_a_file_saved_at_the_last_moment_is_kept(
    synced: Pair, monkeypatch: pytest.MonkeyPatch, same_size: bool
) -> None:
    a, b = synced
    (a.root / "f").write_text("theirs")
    mine = "my f!!" if same_size else "mine"
    quicker(monkeypatch, b"f", lambda: save(b.root / "f", mine))
    assert b.mirror(a).changed == [path("f")]
    assert (b.root / "f").read_text() == mine
    assert path("f") in [entry.path for entry in b.scan(b"f")]


def test_a_file_written_in_place_at_the_last_moment_is_kept(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced
    (a.root / "f").write_text("theirs")
    quicker(monkeypatch, b"f", lambda: (b.root / "f").write_text("mine") and None)
    assert b.mirror(a).changed == [path("f")]
    assert (b.root / "f").read_text() == "mine"


def test_a_file_saved_again_while_it_is_put_back_is_kept(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced
    (a.root / "f").write_text("theirs")
    real, left = placing.rename_beneath, ["third", "second", "first"]

    def rename(old: bytes, old_directory: int, new: bytes, new_directory: int, flags: int) -> None:
        if b"f" in (old, new) and left:
            save(b.root / "f", left.pop())
        real(old, old_directory, new, new_directory, flags)

    monkeypatch.setattr(placing, "rename_beneath", rename)
    assert b.mirror(a).changed == [path("f")]
    assert not left and (b.root / "f").read_text() == "third"


def test_a_file_moved_away_while_it_is_put_back_loses_nothing(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced
    (a.root / "f").write_text("theirs")
    real = placing.rename_beneath
    left = [lambda: os.rename(b.root / "f", b.root / "moved"), lambda: save(b.root / "f", "mine")]

    def rename(old: bytes, old_directory: int, new: bytes, new_directory: int, flags: int) -> None:
        if b"f" in (old, new) and left:
            left.pop()()
        real(old, old_directory, new, new_directory, flags)

    monkeypatch.setattr(placing, "rename_beneath", rename)
    assert b.mirror(a).changed == [path("f")]
    assert (b.root / "f").read_text() == "mine" and (b.root / "moved").read_text() == "theirs"


def acting(monkeypatch: pytest.MonkeyPatch, child: bytes, *acts: Callable[[], object]) -> None:
    """Let the user do one thing before each renaming of the tree's ``child``, over or away."""
    real, left = placing.rename_beneath, list(acts)

    def rename(old: bytes, old_directory: int, new: bytes, new_directory: int, flags: int) -> None:
        if child in (old, new) and left:
            left.pop(0)()
        real(old, old_directory, new, new_directory, flags)

    monkeypatch.setattr(placing, "rename_beneath", rename)


def contents(folder: Path) -> list[str]:
    return sorted(one.read_text() for one in folder.iterdir() if one.is_file())


def test_a_log_that_is_rotated_while_it_is_put_back_loses_nothing(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The log that was written to at the last moment is out of sight when its name is moved on and made anew."""
    a, b = synced
    (a.root / "f").write_text("theirs")

    def rotate() -> None:
        os.rename(b.root / "f", b.root / "f.1")
        (b.root / "f").write_text("a new log")

    acting(monkeypatch, b"f", lambda: save(b.root / "f", "a line more"), rotate)
    assert b.mirror(a).changed == [path("f")]
    assert (b.root / "f").read_text() == "a new log"
    assert contents(b.root) == ["a line more", "a new log", "old g", "theirs"]
    (copy,) = [entry.path for entry in b.scan() if is_conflict_copy(entry.path)]
    assert original_path(copy) == b"f"


def full(*_: object) -> bytes:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def crashed(synced: Pair, monkeypatch: pytest.MonkeyPatch, one: str, other: str) -> Replica:
    """A host whose user exchanges two files just before the first is replaced, and whose agent is killed just after."""
    a, b = synced
    (a.root / one).write_text("theirs")
    names = [os.fsencode(b.root / name) for name in (one, other)]
    real = placing.rename_beneath
    child = os.path.basename(names[0])
    quicker(monkeypatch, child, lambda: real(names[0], -100, names[1], -100, placing.RENAME_EXCHANGE))

    def crash(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(placing, "judge", crash)
    with pytest.raises(KeyboardInterrupt):
        b.mirror(a)
    monkeypatch.undo()
    b.store.index.close()
    return b


def test_a_file_exchanged_for_another_just_before_a_crash_is_not_lost(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What was out of sight when the agent was killed was to be replaced by nobody."""
    b = crashed(synced, monkeypatch, "f", "g")
    b.open()
    assert contents(b.root) == ["old f", "old g", "theirs"]


def test_a_directory_exchanged_for_a_file_just_before_a_crash_is_set_aside_with_all_in_it(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who may rename a directory may not always remove what is in it."""
    a, b = synced
    (a.root / "d/own").write_text("old own")
    b.mirror(a)
    b = crashed(synced, monkeypatch, "f", "d")
    b.open()
    assert [one.read_text() for one in (b.root / ".l2sync/aside").rglob("own")] == ["old own"]


def test_it_waits_for_the_next_start_where_the_disk_is_full(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given that there is no room for a new directory, it is not removed either."""
    a, b = synced
    (a.root / "d/own").write_text("old own")
    b.mirror(a)
    b = crashed(synced, monkeypatch, "f", "d")
    with monkeypatch.context() as patch:
        patch.setattr(quarantine, "new_place", full)
        b.open()
    b.reopen()
    assert [one.read_text() for one in (b.root / ".l2sync/aside").rglob("own")] == ["old own"]


def test_a_file_saved_just_before_a_crash_is_set_aside(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given one that no scan has seen."""
    _, b = synced
    (b.root / "new").write_text("the newest")
    b = crashed(synced, monkeypatch, "f", "new")
    b.open()
    assert [one.read_text() for one in (b.root / ".l2sync/aside").rglob("f")] == ["the newest"]
    b.reopen()
    assert len(list((b.root / ".l2sync/aside").iterdir())) == 1


def test_a_file_comes_back_into_a_directory_that_stat_did_not_know(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = synced
    (a.root / "d/own").write_text("old own")
    b.mirror(a)
    b = crashed(synced, monkeypatch, "f", "d/own")
    (index,) = b.state.rglob("*.db")
    with sqlite3.connect(index) as database:
        database.execute("UPDATE entry SET signature=x'' WHERE path=?", (b"d",))
    database.close()
    b.open()
    assert "old own" in contents(b.root / "d")


@pytest.mark.root
def test_after_a_crash_nothing_comes_back_into_a_directory_that_a_user_has_put_in_its_place(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Given a file of a private directory, that was out of sight when the agent was killed."""
    a, _ = synced
    (a.root / "d").chmod(0o700)
    (a.root / "d/private").write_text("secret")
    synced[1].mirror(a)
    b = crashed(synced, monkeypatch, "f", "d/private")
    (b.root / "d").rename(b.root / "away")
    (b.root / "d").mkdir()
    os.chown(b.root / "d", 12345, 12345)
    b.open()
    assert contents(b.root / "d") == []
    assert "secret" in [one.read_text() for one in (b.root / ".l2sync/versions/d/private").iterdir()]


def test_a_save_that_the_next_one_cannot_have_read_is_kept(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced
    (a.root / "f").write_text("theirs")
    acting(monkeypatch, b"f", lambda: save(b.root / "f", "second"), lambda: save(b.root / "f", "third"))
    assert b.mirror(a).changed == [path("f")]
    assert ((b.root / "f").read_text(), contents(b.root)) == ("third", ["old g", "second", "third"])


def test_a_file_made_where_another_is_being_removed_takes_nothing_from_it(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = synced
    os.unlink(a.root / "f")
    acting(monkeypatch, b"f", lambda: save(b.root / "f", "mine"), lambda: (b.root / "f").write_text("another"))
    assert path("f") in b.mirror(a).changed
    assert (b.root / "f").read_text() == "another"
    assert contents(b.root) == ["another", "mine", "old g"]


def test_a_file_made_at_the_last_moment_is_kept(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced
    (a.root / "n").write_text("theirs")
    os.link(a.root / "n", a.root / "o")  # so that it has a job; test_new_files has the other way
    quicker(monkeypatch, b"n", lambda: (b.root / "n").write_text("mine") and None)
    assert path("n") in b.mirror(a).changed
    assert (b.root / "n").read_text() == "mine"


def test_a_file_saved_just_before_its_removal_is_kept(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced
    os.unlink(a.root / "f")
    quicker(monkeypatch, b"f", lambda: save(b.root / "f", "mine"))
    assert path("f") in b.mirror(a).changed
    assert (b.root / "f").read_text() == "mine"


def test_a_file_deleted_at_the_last_moment_stays_deleted(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced
    (a.root / "f").write_text("theirs")
    quicker(monkeypatch, b"f", lambda: os.unlink(b.root / "f"))
    assert b.mirror(a).changed == [path("f")]
    assert not (b.root / "f").exists()


def test_a_directory_filled_at_the_last_moment_does_not_become_a_file(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = synced
    os.rmdir(a.root / "d")
    (a.root / "d").write_text("a file now")
    quicker(monkeypatch, b"d", lambda: (b.root / "d" / "x").write_text("mine") and None)
    assert path("d") in b.mirror(a).changed
    assert (b.root / "d" / "x").read_text() == "mine"


def test_a_file_saved_at_the_last_moment_does_not_become_a_directory(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = synced
    os.unlink(a.root / "f")
    (a.root / "f").mkdir()
    (a.root / "f" / "x").write_text("below")
    quicker(monkeypatch, b"f", lambda: save(b.root / "f", "mine"))
    result = b.mirror(a)
    assert path("f") in result.changed and path("f") not in [entry.path for entry in result.applied]
    assert (b.root / "f").read_text() == "mine"


def test_a_file_system_without_exchange_serves_too(synced: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = synced

    real = placing.rename_beneath

    def refuse(old: bytes, old_directory: int, new: bytes, new_directory: int, flags: int) -> None:
        if flags == placing.RENAME_EXCHANGE:
            raise OSError(22, "Invalid argument")
        real(old, old_directory, new, new_directory, flags)

    monkeypatch.setattr(placing, "rename_beneath", refuse)
    (a.root / "f").write_text("theirs")
    os.unlink(a.root / "g")
    (a.root / "g").mkdir()
    os.rmdir(a.root / "d")
    (a.root / "d").write_text("a file now")
    (a.root / "n").write_text("new")
    result = b.mirror(a)
    assert not result.changed and not result.failed
    os.unlink(a.root / "n")
    assert not b.mirror(a).changed
    assert differences(a, b) == []


def test_a_rename_whose_file_the_user_changed_fails_softly(synced: Pair) -> None:
    a, b = synced
    os.rename(a.root / "f", a.root / "n")
    (a.root / "f").mkdir()
    key, entries = b.stage(a, a.scan())
    (b.root / "f").write_text("mine")
    result = b.commit(key, entries)
    assert {path("f"), path("n")} <= {*result.changed}, "what has no content any more is looked at, and comes again"
    assert (b.root / "f").read_text() == "mine"
    assert not (b.root / "n").exists()


def test_a_file_that_stays_after_all_shares_no_inode_with_its_new_name(
    synced: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = synced
    os.rename(a.root / "f", a.root / "n")
    key, entries = b.stage(a, a.scan())
    real = content_sources.ContentSources.link_leaving

    def linked(self: content_sources.ContentSources, job: content_sources.Job) -> bool:
        done = real(self, job)
        with open(b.root / "f", "a") as file:
            file.write(", and mine")
        return done

    monkeypatch.setattr(content_sources.ContentSources, "link_leaving", linked)
    assert path("f") in b.commit(key, entries).changed
    assert (b.root / "f").read_text() == "old f, and mine"
    assert os.stat(b.root / "f").st_nlink == 1
    assert {path("f"), path("n")} <= {entry.path for entry in b.scan()}


def test_a_stale_target_replaces_no_version_that_it_does_not_know(synced: Pair) -> None:
    a, b = synced
    (a.root / "f").write_text("theirs")
    key, entries = b.stage(a, a.scan())
    (b.root / "f").write_text("mine")
    b.scan()
    known = b.entries[path("f")]
    result = b.store.commit(key, [Target(entry, known) for entry in entries if entry.path == b"f"])
    assert result.changed == [path("f")]
    assert (b.root / "f").read_text() == "mine"
    assert {e.path: e for e in b.store.load()}[path("f")] == known


def test_a_target_that_no_file_system_can_hold_fails_alone(synced: Pair) -> None:
    a, b = synced
    os.symlink("x", a.root / "l")
    (a.root / "f").write_text("theirs")
    entries = [
        msgspec.structs.replace(e, target=b"x\0y") if e.kind is Kind.LINK else e for e in a.scan() if e.path != b""
    ]
    result = b.receive(a, entries)
    assert list(result.failed) == [path("l")]
    assert (b.root / "f").read_text() == "theirs"


@pytest.mark.system
@pytest.mark.slow
def test_a_directory_swapped_for_a_link_again_and_again_leads_nowhere(synced: Pair, tmp_path: Path) -> None:
    a, b = synced
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "f").write_text("secret")
    (a.root / "d" / "f").write_text("0")
    b.mirror(a)
    os.symlink(outside, tmp_path / "link")
    stop = threading.Event()

    def swap() -> None:
        while not stop.is_set():
            placing.rename_beneath(os.fsencode(tmp_path / "link"), -100, os.fsencode(b.root / "d"), -100, 2)

    attacker = threading.Thread(target=swap)
    attacker.start()
    try:
        for number in range(40):
            (a.root / "d" / "f").write_text(f"evil {number}")
            (a.root / "d" / f"n{number}").write_text("evil")
            if number % 3 == 2:
                os.unlink(a.root / "d" / f"n{number - 1}")
            b.mirror(a)
            b.scan()
    finally:
        stop.set()
        attacker.join()
    assert [one.name for one in outside.iterdir()] == ["f"]
    assert (outside / "f").read_text() == "secret"
    status = os.stat(outside / "f")
    assert (status.st_nlink, status.st_mode & 0o777) == (1, 0o644)
