"""A user between any two system calls of the agent: a share of the schedules, and what they have found, told plainly.

``python -m tests.system.store.usercalls`` runs as many as one likes.
"""

from __future__ import annotations

import os
import stat
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from l2sync.modtree import TreePath
from l2sync.store.commit import content_sources, touched_directories
from l2sync.store.fs import file_handle
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import RENAME_EXCHANGE, rename_beneath
from l2sync.store.scan import file_reader, listing
from tests.rig.replica import Replica

from .usercalls.plants import PLANTS, SEEDS

Pair = tuple[Replica, Replica]
USER, OTHER = 12345, 23456
pytestmark = pytest.mark.root


def schedules(*words: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tests.system.store.usercalls", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.seeds(quick=1, deep=40, step=50)
def test_nothing_that_a_user_does_between_two_calls_gains_him_anything(seed: int) -> None:
    found = schedules("--from", str(seed), "--seeds", "50")
    assert found.returncode == 0, found.stdout + found.stderr


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize(
    "plant", [pytest.param(one, marks=[pytest.mark.quick] if one == "links-not-counted" else []) for one in PLANTS]
)
def test_the_schedules_find_what_is_broken_on_purpose(plant: str) -> None:
    found = schedules("--from", str(SEEDS[plant]), "--seeds", "3000", "--most", "1", "--plant", plant)
    assert found.returncode == 1 and "WRONG" in found.stdout, found.stdout + found.stderr
    assert "it ended with" not in found.stdout and not found.stderr, "a judge has to find it"


def test_no_restore_opens_a_file_in_the_schedule_that_first_showed_it() -> None:
    found = schedules("--replay", "857483347")
    assert found.returncode == 0 and "restore" in found.stdout, found.stdout + found.stderr


def test_the_plants_find_what_they_break() -> None:
    """What a plant replaces is still there, though no schedule is run."""
    code = "from tests.system.store.usercalls.plants import PLANTS\nfor plant in PLANTS.values(): plant()"
    subprocess.run([sys.executable, "-c", code], check=True)


# --- found by them ----------------------------------------------------------------------------------------------------


def test_nothing_is_put_into_a_directory_that_could_not_be_closed(pair: Pair) -> None:
    """A user touches his directory just as root closes it on another host, and puts something into it."""
    a, b = pair
    d = a.root / "d"
    d.mkdir()
    os.chown(d, USER, USER)
    b.mirror(a)
    os.chown(d, 0, 0)
    d.chmod(0o700)
    (d / "key").write_text("root's")
    os.utime(b.root / "d", ns=(5, 5))
    result = b.mirror(a)
    assert set(result.changed) == {TreePath(b"d"), TreePath(b"d/key")}
    assert os.listdir(b.root / "d") == []


def test_a_user_who_only_adds_a_file_gets_the_others_files(pair: Pair) -> None:
    """His directory looks changed as well, and gives the rights that it shall give."""
    a, b = pair
    (a.root / "d").mkdir()
    b.mirror(a)
    (a.root / "d" / "theirs").write_text("theirs")
    (b.root / "d" / "mine").write_text("mine")
    b.mirror(a)
    assert sorted(os.listdir(b.root / "d")) == ["mine", "theirs"]


def test_a_file_put_in_the_place_of_a_new_link_is_noticed(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """It has owner, mode, size and time of the linked one, and other content."""
    a, b = pair
    for name in ("one", "like"):
        (a.root / name).write_text(f"{name:4}")
        os.utime(a.root / name, ns=(5, 5))
    b.mirror(a)
    os.link(a.root / "one", a.root / "two")
    real, paths = (
        touched_directories.TouchedDirectories.sync_each,
        [os.fsencode(b.root / one) for one in ("two", "like")],
    )

    def sync(self: touched_directories.TouchedDirectories) -> bool:
        is_synced = real(self)
        rename_beneath(paths[0], -100, paths[1], -100, RENAME_EXCHANGE)
        return is_synced

    monkeypatch.setattr(touched_directories.TouchedDirectories, "sync_each", sync)
    b.mirror(a)
    monkeypatch.undo()
    assert TreePath(b"two") in {entry.path for entry in b.scan()}


def test_a_file_that_moves_keeps_its_content_though_one_like_it_stood_at_its_name(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever may write to its directory exchanges it right after the first look at it, and exchanges it back."""
    a, b = pair
    for name in ("file", "like"):
        (a.root / name).write_text(f"{name} on a")
        os.utime(a.root / name, ns=(5, 5))
    b.mirror(a)
    (a.root / "file").rename(a.root / "moved")
    paths = [os.fsencode(b.root / name) for name in ("file", "like")]
    real, looks = content_sources.ContentSources.link_leaving, list[TreePath]()

    def look(self: Directories, path: TreePath) -> os.stat_result | None:
        found = real_look(self, path)
        if path == b"file" and not looks:
            looks.append(path)
            rename_beneath(paths[0], -100, paths[1], -100, RENAME_EXCHANGE)
        return found

    def link(self: content_sources.ContentSources, job: Any) -> bool:
        with monkeypatch.context() as within:
            within.setattr(Directories, "stat", look)
            done = real(self, job)
        rename_beneath(paths[0], -100, paths[1], -100, RENAME_EXCHANGE)
        return done

    real_look = Directories.stat
    monkeypatch.setattr(content_sources.ContentSources, "link_leaving", link)
    b.mirror(a)
    monkeypatch.undo()
    assert looks
    b.scan()
    b.receive(a, a.entries.values())
    assert {name: (b.root / name).read_text() for name in ("moved", "like")} == {
        "moved": "file on a",
        "like": "like on a",
    }


def test_a_directory_given_away_has_not_the_mode_that_its_old_owner_gave_it_last(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = pair
    d = a.root / "d"
    d.mkdir()
    os.chown(d, USER, USER)
    b.mirror(a)
    os.chown(d, OTHER, OTHER)
    mine, real = b.root / "d", os.chown

    def chown(file: int | bytes, uid: int, gid: int) -> None:
        if Path(os.readlink(f"/proc/self/fd/{file}") if isinstance(file, int) else os.fsdecode(file)) == mine:
            mine.chmod(0o1777)
            subprocess.run(["setfacl", "-m", f"u:{USER}:rwx", mine], check=True)
        real(file, uid, gid)

    monkeypatch.setattr(file_handle.os, "chown", chown)
    b.mirror(a)
    found = os.stat(mine)
    assert (found.st_uid, stat.S_IMODE(found.st_mode), os.listxattr(mine)) == (OTHER, 0o755, [])


def test_a_directory_is_not_told_of_without_what_is_in_it(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else the other hosts would open the private one: what is in it is still there for them."""
    a, _ = pair
    (a.root / "private").mkdir(0o700)
    (a.root / "private" / "key").write_text("root's")
    (a.root / "open").mkdir(0o755)
    a.scan()
    names = [os.fsencode(a.root / name) for name in ("private", "open")]
    rename_beneath(names[0], -100, names[1], -100, RENAME_EXCHANGE)
    real, left = listing.Listing.open, [True]

    def opened(self: listing.Listing, path: TreePath, seen: listing.Owned) -> int:
        if path == b"private" and left:
            left.pop()
            rename_beneath(names[0], -100, names[1], -100, RENAME_EXCHANGE)
        return real(self, path, seen)

    monkeypatch.setattr(listing.Listing, "open", opened)
    assert TreePath(b"private") not in {entry.path for entry in a.scan(b"private")}
    assert a.store.unsettled == {TreePath(b"private")}


def test_what_is_in_a_directory_is_not_told_without_it(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else the other hosts would put what was private into the one that they know, which is open."""
    a, _ = pair
    (a.root / "g" / "private").mkdir(0o700, parents=True)
    (a.root / "g" / "private" / "key").write_text("root's")
    (a.root / "g" / "open").mkdir(0o755)
    a.scan()
    names = [os.fsencode(a.root / "g" / name) for name in ("private", "open")]
    rename_beneath(names[0], -100, names[1], -100, RENAME_EXCHANGE)
    real, left = file_reader.FileReader.read_child, [TreePath(b"g/open"), TreePath(b"g/private")]

    def exchanged(self: file_reader.FileReader, path: TreePath, *words: Any) -> Any:
        """Each is another one for as long as its attributes are read."""
        if path not in left:
            return real(self, path, *words)
        left.remove(path)
        rename_beneath(names[0], -100, names[1], -100, RENAME_EXCHANGE)
        try:
            return real(self, path, *words)
        finally:
            rename_beneath(names[0], -100, names[1], -100, RENAME_EXCHANGE)

    monkeypatch.setattr(file_reader.FileReader, "read_child", exchanged)
    assert {entry.path for entry in a.scan(b"g", b"g/open", b"g/private")} <= {b"g"}
    assert left == [] and a.store.unsettled == {TreePath(b"g/open"), TreePath(b"g/private")}
    a.scan()
    assert a.entries[TreePath(b"g/open")].mode == 0o700 and not a.entries[TreePath(b"g/open/key")].deleted


@pytest.mark.parametrize("inner", ["", "inner/"])
def test_a_directory_that_looks_like_another_is_not_opened_in_its_place(pair: Pair, inner: str) -> None:
    """Both are root's and closed, with a file of the same name; the user may exchange them, and cannot enter them."""
    a, b = pair
    d = a.root / "d"
    for name in ("shown", "private"):
        (d / name / inner).mkdir(parents=True)
        (d / name / inner / "key").write_text(name)
        (d / name).chmod(0o700)
        os.utime(d / name, ns=(5, 5))
    os.chown(d, USER, USER)
    b.mirror(a)
    (d / "shown").chmod(0o755)
    rename_beneath(os.fsencode(b.root / "d/shown"), -100, os.fsencode(b.root / "d/private"), -100, RENAME_EXCHANGE)
    result = b.mirror(a)
    assert {*result.changed, *result.failed} == {b"d/shown"}
    assert {stat.S_IMODE((b.root / "d" / name).stat().st_mode) for name in ("shown", "private")} == {0o700}
    assert b.store.health() is None


@pytest.mark.parametrize("then", ["another", "nothing"])
def test_a_directory_is_withdrawn_that_cannot_be_looked_into(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, then: str
) -> None:
    a, _ = pair
    (a.root / "private").mkdir(0o700)
    (a.root / "private" / "key").write_text("root's")
    a.scan()
    (a.root / "private").rename(a.root.parent / "aside")
    (a.root / "private").mkdir(0o755)
    real, left = listing.Listing.open, [True]

    def opened(self: listing.Listing, path: TreePath, seen: listing.Owned) -> int:
        if path == b"private" and left:
            left.pop()
            (a.root / "private").rmdir()
            if then == "another":
                (a.root.parent / "aside").rename(a.root / "private")
        return real(self, path, seen)

    monkeypatch.setattr(listing.Listing, "open", opened)
    assert TreePath(b"private") not in {entry.path for entry in a.scan(b"private")}
    assert not left and a.store.unsettled == {TreePath(b"private")}
