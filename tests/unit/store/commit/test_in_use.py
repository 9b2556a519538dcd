"""A file that a local process has open for writing is neither removed nor replaced."""

from __future__ import annotations

import mmap
import os
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import TextIO

import pytest

from l2sync.base.in_use import IN_USE
from l2sync.modtree import TreePath
from l2sync.store import CannotResolve
from l2sync.store.commit.directories import ONLY_IGNORED
from l2sync.store.fs import in_use
from l2sync.store.staging import swap
from tests.rig.replica import Replica, differences
from tests.unit.store.exchanges import Pair

FILE = TreePath(b"d/file")


@pytest.fixture
def synced(pair: Pair) -> Pair:
    a, b = pair
    (a.root / "d").mkdir()
    (a.root / "d/file").write_text("old")
    (a.root / "other").write_text("something else")
    b.mirror(a)
    return a, b


def link_to_other(root: Path) -> None:
    (root / "d/file").unlink()
    os.link(root / "other", root / "d/file")


def directory_instead(root: Path) -> None:
    (root / "d/file").unlink()
    (root / "d/file").mkdir()


def file_instead_of_directory(root: Path) -> None:
    shutil.rmtree(root / "d")
    (root / "d").write_text("a file now")


CHANGES: dict[str, Callable[[Path], object]] = {
    "edit": lambda root: (root / "d/file").write_text("new content"),
    "deletion": lambda root: (root / "d/file").unlink(),
    "rename": lambda root: (root / "d/file").rename(root / "renamed"),
    "rename over it": lambda root: (root / "other").rename(root / "d/file"),
    "hard link": link_to_other,
    "directory instead": directory_instead,
    "directory removed": lambda root: shutil.rmtree(root / "d"),
    "directory renamed": lambda root: (root / "d").rename(root / "e"),
    "directory replaced": file_instead_of_directory,
}


@pytest.mark.sampled
@pytest.mark.parametrize("change", CHANGES)
def test_an_open_file_stays_and_is_updated_after_it_is_closed(synced: Pair, change: str) -> None:
    a, b = synced
    CHANGES[change](a.root)
    (a.root / "unrelated").write_text("goes on")
    made = a.scan()
    with (b.root / "d/file").open("a") as writer:
        result = b.receive(a, made)
        assert result.failed == {FILE: IN_USE}
        assert os.path.samestat(os.fstat(writer.fileno()), (b.root / "d/file").stat())
        assert os.fstat(writer.fileno()).st_nlink == 1
        assert (b.root / "unrelated").exists()
        assert b.store.closed([FILE]) == []
    assert b.store.closed([FILE]) == [FILE]
    assert b.receive(a, [entry for entry in made if entry not in result.applied]).failed == {}
    assert differences(a, b) == []


def test_attributes_of_an_open_file_change_in_place_and_a_reader_delays_nothing(synced: Pair) -> None:
    a, b = synced
    (a.root / "d/file").chmod(0o600)
    (a.root / "other").unlink()
    with (b.root / "d/file").open("a"), (b.root / "other").open():
        assert b.mirror(a).failed == {}
    assert differences(a, b) == []


@pytest.mark.parametrize("change", ["edit", "deletion"])
def test_a_file_that_is_opened_after_the_test_gets_its_name_back(
    synced: Pair, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = synced
    CHANGES[change](a.root)
    real, writers = swap.rename_beneath, list[int]()

    def opened_first(*arguments: object) -> None:
        if not writers:
            writers.append(os.open(b.root / "d/file", os.O_WRONLY))
        real(*arguments)

    monkeypatch.setattr(swap, "rename_beneath", opened_first)
    assert b.mirror(a).failed == {FILE: IN_USE}
    assert os.path.samestat(os.fstat(writers[0]), (b.root / "d/file").stat())
    os.close(writers[0])


@pytest.mark.parametrize("change", ["edit", "deletion"])
def test_a_writer_that_ends_just_before_the_second_test_loses_nothing(
    synced: Pair, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = synced
    CHANGES[change](a.root)
    rename, is_open, opened = swap.rename_beneath, in_use.is_open_for_writing, list[TextIO]()

    def opened_first(*arguments: object) -> None:
        if not opened:
            opened.append((b.root / "d/file").open("a"))
        rename(*arguments)

    def closed_first(fd: int) -> bool:
        if opened and not opened[0].closed:
            with opened[0] as writer:
                writer.write(" and a user's line")
        return is_open(fd)

    monkeypatch.setattr(swap, "rename_beneath", opened_first)
    monkeypatch.setattr(in_use, "is_open_for_writing", closed_first)
    assert b.mirror(a).changed == [FILE]
    assert (b.root / "d/file").read_text() == "old and a user's line"


def test_the_content_of_a_waiting_file_is_received_once(synced: Pair) -> None:
    a, b = synced
    (a.root / "d/file").write_bytes(os.urandom(300_000))
    made = a.scan()
    with (b.root / "d/file").open("a"):
        b.receive(a, made)
        assert b.missing
        assert b.receive(a, made).failed == {FILE: IN_USE}
        assert not b.missing
    b.receive(a, made)
    assert not b.missing
    assert differences(a, b) == []
    assert list((b.root / ".l2sync/staging").iterdir()) == []


def test_a_write_through_a_mapping_that_no_signature_shows_is_not_lost(synced: Pair) -> None:
    a, b = synced
    with (b.root / "d/file").open("r+b") as file:
        mapping = mmap.mmap(file.fileno(), 0)
    mapping[:1] = b"o"
    status = (b.root / "d/file").stat()
    b.scan()
    (a.root / "d/file").unlink()
    made = a.scan()
    assert b.receive(a, made).failed == {FILE: IN_USE}
    mapping[:] = b"new"
    mapping.close()
    os.utime(b.root / "d/file", ns=(status.st_atime_ns, status.st_mtime_ns))
    b.store.index.set_signatures([(FILE, swap.signature((b.root / "d/file").stat()))])
    assert FILE in b.receive(a, made).changed
    assert [entry.path for entry in b.scan(FILE)] == [FILE]
    assert (b.root / "d/file").read_text() == "new"


def test_an_open_expendable_file_keeps_its_directory(replica: Callable[..., Replica]) -> None:
    a, b = replica("a", privileged=True), replica("b", privileged=True, ignore=("# l2sync: expendable", "cache"))
    b.scan()
    (a.root / "d").mkdir()
    b.mirror(a)
    (b.root / "d/cache").mkdir()
    b.scan()
    (a.root / "d").rmdir()
    made = a.scan()
    with (b.root / "d/cache/open").open("w"):
        assert b.receive(a, made).failed == {b"d": ONLY_IGNORED}
    b.receive(a, made)
    assert not (b.root / "d").exists()


@pytest.mark.parametrize("path", [b"d", FILE])
def test_an_open_file_is_not_set_aside(synced: Pair, path: bytes) -> None:
    _, b = synced
    with (b.root / "d/file").open("a"):
        _, left = b.set_aside(path, b"other")
    assert list(left) == [path]
    assert "open for writing" in left[TreePath(path)]
    assert (b.root / "d/file").exists()
    assert not (b.root / "other").exists()


def test_neither_restore_nor_resolve_replaces_an_open_file(replica: Callable[..., Replica]) -> None:
    a, b = replica("a", privileged=True), replica("b", privileged=True, keep_versions_ns=10**15)
    b.scan()
    for content in ("first", "the second"):
        (a.root / "file").write_text(content)
        (a.root / "copy").write_text("a copy")
        b.mirror(a)
    file, copy = b.entries[TreePath(b"file")], b.entries[TreePath(b"copy")]
    with (b.root / "file").open("a"):
        assert "open for writing" in b.store.history.restore(file.path, None)[1][file.path]
        with pytest.raises(CannotResolve, match="file is open for writing"):
            b.store.history.keep_one(file.path, copy, file, [copy])
    assert (b.root / "file").read_text() == "the second"


def database(path: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(path, isolation_level=None)
    connection.executescript("PRAGMA synchronous=OFF; PRAGMA journal_mode=WAL; CREATE TABLE t(n)")
    return connection


def test_a_database_that_was_checkpointed_before_it_was_closed_still_beats_the_waiting_version(pair: Pair) -> None:
    a, b = pair
    a.scan()
    with closing(database(b.root / "db")) as connection:
        connection.execute("PRAGMA wal_checkpoint")
        a.mirror(b)
        (a.root / "db").write_text("made from an outdated log")
        made = a.scan(b"db")
        assert b.receive(a, made).failed == {b"db": IN_USE}
    assert b.receive(a, made).changed == [b"db"]
    assert b.scan(b"db")[0].mtime_ns > made[0].mtime_ns


def test_live_databases_are_named_while_they_run_also_after_a_restart(pair: Pair) -> None:
    _, b = pair
    (b.root / "pg").mkdir()
    for name in ("pg/postmaster.pid", "copy-wal", "ibdata1", "UNLOCK"):
        (b.root / name).touch()
    with closing(database(b.root / "shop.db")), (b.root / "UNLOCK").open("a"):
        b.store.note_databases(entry.path for entry in b.scan())
        assert b.store.warnings[0].startswith("live database: pg (PostgreSQL), shop.db (SQLite): ")
        b.reopen()
        with (b.root / "ibdata1").open("a"):
            b.store.health()
        assert b.store.warnings[0].startswith("live database: . (InnoDB), pg (PostgreSQL), shop.db (SQLite): ")
    (b.root / "pg/postmaster.pid").unlink()
    b.store.health()
    assert b.store.warnings == ()
