"""Many new files take a shorter way through staging and commit. It leaves what the general way leaves."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.modtree import TreePath, packed_entries
from l2sync.store.commit import applier, new_files
from l2sync.store.fs.stat import signature
from l2sync.store.staging import pending_io, staging
from tests.rig.replica import Replica, chunk_table, differences, packed_targets
from tests.unit.store.exchanges import amid_the_commit, exchange

Pair = tuple[Replica, Replica]
USER = 12345
MANY = 20


def fill(directory: Path) -> None:
    directory.mkdir(exist_ok=True)
    for number in range(MANY):
        (directory / f"f{number}").write_text(f"{directory.name} {number}")


def stage(target: Replica, source: Replica, entries: list) -> tuple:
    """Stage a batch whose chunks arrive all at once."""
    key, entries = target.prepare(entries)
    table, places = chunk_table(entries)
    wanted = [(n, *places[n], table[n].length, table[n].hash) for n in target.missing]
    target.store.store(key, source.store.read_chunks(wanted))
    return key, entries


def state(replica: Replica) -> dict:
    """Each path's index entry and attributes, and whether the index has its signature."""
    found = {}
    for path in filter(None, replica.entries):
        place, row = replica.root / os.fsdecode(path), replica.store.index.row(path)
        status = place.lstat()
        attributes = (status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, status.st_nlink)
        blocks = status.st_blocks if place.is_file() else 0
        found[path] = (row.packed, row.signature == signature(status), attributes, blocks)
    return found


@pytest.mark.root
@pytest.mark.parametrize("inherited_list", [False, True])
def test_both_ways_leave_the_same(
    replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch, inherited_list: bool
) -> None:
    a, short, general = replica("a"), replica("short"), replica("general")
    fill(d := a.root / "d")
    for number, mode in enumerate([0o600, 0o666, 0o444, 0o000, 0o755, 0o4755, 0o1644]):
        os.chown(d / f"f{number}", USER * (number % 2), USER * (number % 3))
        (d / f"f{number}").chmod(mode)
    os.setxattr(d / "f7", b"user.x", b"y")
    os.link(d / "f8", d / "link")
    os.utime(d / "f9", ns=(0, -5))
    (d / "f10").write_bytes(bytes(8192) + b"x" + bytes(8192))
    (d / "f11").write_bytes(os.urandom(300_000))
    (d / "f12").write_bytes((d / "f13").read_bytes())
    (d / "empty").touch()
    entries = a.scan()
    for one in (short, general):
        one.scan()
        if inherited_list:
            (area := one.root / ".l2sync/staging").mkdir(0o700, exist_ok=True)
            subprocess.run(["setfacl", "-d", "-m", f"u:{USER}:rwx", area], check=True)
        result = one.commit(*stage(one, a, entries))
        assert not result.failed and not result.changed and len(result.applied) == len(entries)
        assert differences(a, one) == []
        monkeypatch.setattr(new_files.NewFiles, "take", lambda self, entries, known: list(entries))
        monkeypatch.setattr(pending_io, "write_files", lambda _, files: [None] * len(files))
    assert state(short) == state(general)


def test_new_files_cost_no_calls_from_python_each(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = pair
    fill(a.root / "d")
    entries = a.scan()
    monkeypatch.setattr(staging.StagedBatch, "write", None)
    monkeypatch.setattr(applier.Applier, "supply", None)
    assert not b.commit(*stage(b, a, entries)).failed
    assert differences(a, b) == []


def test_a_user_s_file_at_one_name_stays_and_the_others_are_placed(pair: Pair) -> None:
    a, b = pair
    (a.root / "d").mkdir()
    b.mirror(a)
    fill(a.root / "d")
    key, entries = stage(b, a, [entry for entry in a.scan() if entry.path.startswith(b"d/")])
    (b.root / "d/f3").write_text("mine")
    result = b.commit(key, entries)
    assert result.changed == [b"d/f3"] and len(result.applied) == MANY - 1
    assert (b.root / "d/f3").read_text() == "mine" and len(os.listdir(b.root / "d")) == MANY


@pytest.mark.root
def test_nothing_is_put_into_a_directory_that_was_exchanged(pair: Pair) -> None:
    a, b = pair
    (a.root / "closed").mkdir(0o700)
    (a.root / "open").mkdir()
    os.chown(a.root / "open", USER, USER)
    b.mirror(a)
    fill(a.root / "closed")
    key, entries = stage(b, a, [entry for entry in a.scan() if entry.path.startswith(b"closed/")])
    exchange(b.root / "closed", b.root / "open")
    assert len(b.commit(key, entries).changed) == MANY
    assert os.listdir(b.root / "closed") == os.listdir(b.root / "open") == []


def test_a_file_that_is_replaced_before_it_is_recorded_gets_no_signature(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = pair
    (a.root / "d").mkdir()
    b.mirror(a)
    fill(a.root / "d")

    def user() -> None:
        """The new file has the attributes and the size of ours."""
        (b.root / "like").write_text("x y")
        os.utime(b.root / "like", ns=(0, (b.root / "d/f3").stat().st_mtime_ns))
        os.rename(b.root / "like", b.root / "d/f3")

    amid_the_commit(monkeypatch, user)
    b.commit(*stage(b, a, a.scan()))
    assert b.store.index.row(TreePath(b"d/f3")).signature == b""
    assert TreePath(b"d/f3") in [seen.path for seen in b.store.look_at([TreePath(b"d")])[0]]


@pytest.mark.parametrize("deleted_before", [False, True])
def test_packed_files_are_never_unpacked(pair: Pair, monkeypatch: pytest.MonkeyPatch, deleted_before: bool) -> None:
    a, b = pair
    for step in (fill, shutil.rmtree) * deleted_before:
        step(a.root / "d")
        b.mirror(a)
    fill(a.root / "d")
    entries = a.scan()
    key, _ = stage(b, a, entries)
    targets = packed_targets(list(map(b.target, entries)))
    monkeypatch.setattr(packed_entries, "unpack_entry", None)
    result = b.store.commit(key, targets)
    assert len(result.applied) == len(entries) and len(targets.files) == MANY
    assert differences(a, b) == []
