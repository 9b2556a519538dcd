"""A directory that lets in others than before is told of together with all that is in it, or not yet.

Else other hosts hold what lay in it until then, and let everybody read it.
"""

from __future__ import annotations

import os
import shutil
import struct
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.modtree import Entry, TreePath
from l2sync.store.fs.chunker import Unsettled
from l2sync.store.scan import changed_paths, file_hasher, rewrite_limit, scanner
from l2sync.store.scan.background_reads import BackgroundReads
from tests.rig.readers import patch_reader
from tests.rig.replica import Replica, differences

USER = 12345
SECRETS = ("d/secret", "d/sub/secret", "d/sub/deep/secret")


def fill(top: Path, text: str, *names: str) -> None:
    for name in names:
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(f"{text} {name}")


@pytest.fixture
def a(replica: Callable[..., Replica]) -> Replica:
    """A private directory that anybody could read from if he got into it, and others beside it."""
    made = replica("a", privileged=True)
    fill(made.root, "secret", *SECRETS, "d/sub/same", "d/both")
    fill(made.root / "other", "open", "both", "sub/same", "sub/deep/fresh", "new/file")
    (made.root / "d").chmod(0o700)
    made.scan()
    return made


@pytest.fixture
def b(replica: Callable[..., Replica], a: Replica) -> Replica:
    made = replica("b", privileged=True)
    made.scan()
    made.receive(a, a.entries.values())
    return made


def exchanged(a: Replica) -> None:
    (a.root / "d").rename(a.root / "away")
    (a.root / "other").rename(a.root / "d")


def emptied(a: Replica) -> None:
    for name in SECRETS:
        (a.root / name).unlink()
    (a.root / "d").chmod(0o755)


def given_away(a: Replica) -> None:
    for name in SECRETS:
        (a.root / name).unlink()
    os.chown(a.root / "d", USER, USER)


def listed(a: Replica) -> None:
    """Another user is let in by an access list, where the mode alone tells nothing of it."""
    for name in SECRETS:
        (a.root / name).unlink()
    nobody = 0xFFFFFFFF
    entries = [(1, 7, nobody), (2, 5, USER), (4, 0, nobody), (0x10, 5, nobody), (0x20, 0, nobody)]
    packed = b"".join(struct.pack("<HHI", *entry) for entry in entries)
    os.setxattr(a.root / "d", "system.posix_acl_access", struct.pack("<I", 2) + packed)


def looked_at(a: Replica, path: bytes) -> list[Entry]:
    """What the look after an event of this path tells."""
    found, more = a.store.look_at([TreePath(path)])
    assert not more
    return a.take(found)


@pytest.mark.sampled
@pytest.mark.root
@pytest.mark.parametrize(
    ("look", "path"),
    [(Replica.scan, b"d/both"), (looked_at, b"d/sub/same"), (looked_at, b"d/not there"), (looked_at, b"d")],
)
@pytest.mark.parametrize("change", [exchanged, emptied, given_away, listed])
def test_what_lay_in_a_directory_is_gone_when_others_are_let_in(
    a: Replica,
    b: Replica,
    change: Callable[[Replica], None],
    look: Callable[[Replica, bytes], list[Entry]],
    path: bytes,
) -> None:
    """Given a private directory that is emptied, or exchanged for another, when one path in it is looked at."""
    change(a)
    assert not b.receive(a, look(a, path)).failed
    assert [name for name in SECRETS if (b.root / name).exists()] == []
    assert (b.root / "d").stat().st_mode == (a.root / "d").stat().st_mode
    b.mirror(a)
    assert differences(a, b) == []


@pytest.mark.root
@pytest.mark.parametrize("path", [b"d/both", b"d"])
def test_where_much_lies_in_it_all_of_the_tree_is_looked_at(
    a: Replica, b: Replica, path: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scanner, "MOST_SEARCHED", 3)
    emptied(a)
    b.receive(a, looked_at(a, path))
    assert [name for name in SECRETS if (b.root / name).exists()] == [] and differences(a, b) == []


@pytest.mark.root
@pytest.mark.parametrize("whole", [False, True])
def test_while_something_in_it_cannot_be_read_nobody_else_is_let_in(
    a: Replica, b: Replica, whole: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Given another file in the place of a secret, that changes while it is read."""
    exchanged(a)
    fill(a.root, "open", "d/sub/secret")
    (a.root / "elsewhere").touch()
    real = file_hasher.hash_file

    def changing(child: bytes, *words: object, **more: object) -> object:
        if child == b"secret":
            raise Unsettled
        return real(child, *words, **more)

    with monkeypatch.context() as patch:
        patch_reader(patch, file_hasher, "hash_file", changing)
        b.receive(a, a.scan() if whole else a.scan(b"d/both", b"elsewhere"))
    assert (b.root / "d").stat().st_mode & 0o777 == 0o700 and (b.root / "elsewhere").exists()
    assert (b.root / "d/both").read_text() == "secret d/both", "what is new might be as private as the directory"
    assert TreePath(b"d") in a.store.unsettled
    b.receive(a, a.scan(*a.store.unsettled))
    assert (b.root / "d/sub/secret").read_text() == "open d/sub/secret"
    assert (b.root / "d").stat().st_mode & 0o777 == 0o755
    b.mirror(a)
    assert differences(a, b) == []


@pytest.mark.root
@pytest.mark.parametrize("whole", [False, True])
def test_who_exchanges_a_file_without_a_pause_does_not_hold_up_a_tree_for_long(
    a: Replica, b: Replica, whole: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Given an administrator who lets others into the root, and a user in whose directory nothing ever settles."""
    a.root.chmod(0o700)
    b.mirror(a)
    a.root.chmod(0o755)
    fill(a.root, "new", "elsewhere")
    real, now = file_hasher.hash_file, time.monotonic_ns()

    def changing(child: bytes, *words: object, **more: object) -> object:
        if child == b"both":
            raise Unsettled
        return real(child, *words, **more)

    patch_reader(monkeypatch, file_hasher, "hash_file", changing)
    told = []
    with open(a.root / "other/both"):  # so that no other file gets its inode number
        for seconds in (0, 5, 9, 11):
            monkeypatch.setattr(time, "monotonic_ns", lambda late=seconds: now + late * 1_000_000_000)
            (a.root / "other/both").unlink()
            fill(a.root, f"at {seconds}", f"other/{seconds}", "other/both")
            found = a.scan() if whole else a.scan(b"elsewhere", b"other/both", *a.store.unsettled)
            told.append({bytes(entry.path) for entry in found} & {b"", b"elsewhere", b"other/both"})
    assert told == [set(), set(), set(), {b"", b"elsewhere"}]
    assert TreePath(b"other/both") in a.store.unsettled


def test_a_file_that_changes_in_place_holds_up_its_directory_until_it_is_read(a, monkeypatch):
    """Other hosts still have its old content and mode."""

    def changing(*_, **__):
        raise Unsettled

    (a.root / "d/both").write_text("public")
    (a.root / "d").chmod(0o755)
    with monkeypatch.context() as patch:
        patch_reader(patch, file_hasher, "hash_file", changing)
        assert not a.scan(b"d/both")
    assert [entry.path for entry in a.scan(*a.store.unsettled)] == [b"d", b"d/both"]


@pytest.mark.parametrize("delay", ["background", "rate limit", "chunk lists"])
def test_a_large_file_is_reported_with_its_directory(a, monkeypatch, delay):
    (a.root / "d/both").write_bytes(b"secret" * 200_000)
    a.scan()
    if delay == "background":
        monkeypatch.setattr(file_hasher, "BACKGROUND", 1)
        monkeypatch.setattr(BackgroundReads, "full", True)
        a.store.hashing.background.subscribe(lambda path: None)
    elif delay == "rate limit":
        monkeypatch.setattr(rewrite_limit, "LARGE", 1)
        monkeypatch.setattr(rewrite_limit, "too_soon", lambda *_: True)
    else:
        monkeypatch.setattr(changed_paths, "MOST_LISTS", -1)
        os.truncate(a.root / "d/both", 17 << 20)
    (a.root / "d/both").chmod(0o600)
    (a.root / "d").chmod(0o755)
    expected = [] if delay == "chunk lists" else [b"d", b"d/both"]
    assert [entry.path for entry in looked_at(a, b"d")] == expected


def test_a_replacement_that_stays_open_is_reported_with_its_overdue_directory(a, monkeypatch):
    now, reported = time.monotonic_ns(), []
    a.store.open_files.limit_ns = 60_000_000_000
    with (a.root / "d/both").open("w") as file:
        file.write("half")
        file.flush()
        (a.root / "d").chmod(0o755)
        for seconds in (0, 9, 11):
            monkeypatch.setattr(time, "monotonic_ns", lambda late=seconds: now + late * 1_000_000_000)
            reported.append([entry.path for entry in looked_at(a, b"d")])
    assert reported == [[], [], [b"d", b"d/both"]]


def test_a_directory_that_nobody_is_let_into_is_not_looked_through(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given a directory that is written to or closed, when a path in it is looked at, then that one alone is."""
    (a.root / "other/both").write_text("changed")
    (a.root / "other/sub").chmod(0o700)
    shutil.rmtree(a.root / "other/new")
    listings = []
    real = os.scandir
    monkeypatch.setattr(os, "scandir", lambda fd: listings.append(fd) or real(fd))
    a.scan(b"other/both", b"other/sub/same")
    assert listings == []
