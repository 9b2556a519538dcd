"""A scan of what a commit has put in place finds what a user has done there, and nothing else."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from l2sync.modtree import Kind, TreePath
from l2sync.store.index.index import Index
from tests.rig.replica import Replica

Pair = tuple[Replica, Replica]
PLACED = [b"", b"new", b"new/deep", b"new/deep/f", b"new/e", b"new/g", b"new/link", b"old", b"old/h"]


@pytest.fixture
def placed(pair: Pair) -> Pair:
    """A pair, and at the second one a commit of new directories, and of a file in one that stood there."""
    a, b = pair
    (a.root / "old").mkdir()
    b.mirror(a)
    (a.root / "new" / "deep").mkdir(parents=True)
    for name in ("new/deep/f", "new/e", "new/g", "old/h"):
        (a.root / name).write_text(name)
    os.symlink("e", a.root / "new" / "link")
    b.mirror(a)
    return a, b


def seen(b: Replica, *more: bytes) -> list[tuple[bytes, Kind]]:
    """What a look at all that the commit has touched comes to."""
    found, left = b.store.look_at([TreePath(path) for path in (*PLACED, *more)])
    assert not left
    b.take(found)
    return [(bytes(one.path), one.kind) for one in found]


def test_what_a_commit_has_made_is_no_change(placed: Pair) -> None:
    assert seen(placed[1]) == []


def rewritten_with_its_time(root: Path) -> None:
    before = os.stat(root / "new" / "e")
    (root / "new" / "e").write_text("e/new")
    os.utime(root / "new" / "e", ns=(before.st_atime_ns, before.st_mtime_ns))


def replaced_by_its_like(root: Path) -> None:
    shutil.copy2(root / "new" / "e", root / "new" / "x")
    (root / "new" / "x").write_text("e/new")
    os.replace(root / "new" / "x", root / "new" / "e")


DOINGS: list[tuple[Callable[[Path], object], list[bytes]]] = [
    (rewritten_with_its_time, [b"new/e"]),
    (replaced_by_its_like, [b"new", b"new/e"]),
    (lambda root: (root / "new" / "deep" / "f").unlink(), [b"new/deep", b"new/deep/f"]),
    (lambda root: (root / "new" / "mine").touch(), [b"new", b"new/mine"]),
    (lambda root: (root / "new" / "deep").chmod(0o700), [b"new/deep"]),
    (lambda root: (root / "old" / "h").write_text("mine"), [b"old/h"]),
    (lambda root: shutil.rmtree(root / "new" / "deep"), [b"new", b"new/deep", b"new/deep/f"]),
    (lambda root: (root / "new" / "g").rename(root / "old" / "g"), [b"new", b"new/g", b"old", b"old/g"]),
]


@pytest.mark.sampled
@pytest.mark.parametrize(("do", "paths"), DOINGS)
def test_whatever_a_user_does_to_it_is_found(placed: Pair, do: Callable[[Path], object], paths: list[bytes]) -> None:
    _, b = placed
    do(b.root)
    assert [path for path, _ in seen(b)] == paths
    assert b.scan() == [] == seen(b), "and nothing else was left to be found"


def test_a_file_that_has_vanished_from_a_directory_is_missed_by_whoever_looks_at_the_directory(placed: Pair) -> None:
    _, b = placed
    (b.root / "new" / "mine").touch()
    assert (b"new/mine", Kind.FILE) in seen(b)
    times = os.stat(b.root / "new").st_mtime_ns
    (b.root / "new" / "mine").unlink()
    os.utime(b.root / "new", ns=(times, times))
    assert (b"new/mine", Kind.TOMBSTONE) in seen(b), "though all that stands there was placed"


def test_a_later_commit_in_a_directory_counts_as_well(placed: Pair) -> None:
    a, b = placed
    (a.root / "new" / "late").write_text("late")
    (a.root / "new" / "g").unlink()
    b.mirror(a)
    assert seen(b, b"new/late") == []
    (b.root / "new" / "late").unlink()
    assert (b"new/late", Kind.TOMBSTONE) in seen(b, b"new/late")


def test_a_later_commit_in_a_subdirectory_has_no_directory_listed(
    placed: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = placed
    times = os.stat(a.root / "new/deep").st_mtime_ns
    (a.root / "new/deep/late").write_text("late")
    os.utime(a.root / "new/deep", ns=(times, times))
    b.mirror(a)
    monkeypatch.setattr(Index, "children", None)
    assert b.store.look_at([b"new", b"new/deep/late"], attributes_only={b"new"}) == ([], False)


def replaced_by_a_file(deep: Path) -> None:
    shutil.rmtree(deep)
    deep.touch()


@pytest.mark.parametrize(
    ("do", "paths"),
    [(lambda deep: deep.chmod(0o700), [b"new/deep"]), (replaced_by_a_file, [b"new", b"new/deep", b"new/deep/f"])],
)
def test_with_a_directory_its_subdirectories_are_compared(
    placed: Pair, do: Callable[[Path], object], paths: list[bytes]
) -> None:
    _, b = placed
    do(b.root / "new/deep")
    found, _ = b.store.look_at([TreePath(b"new")])
    assert [bytes(one.path) for one in found] == paths


@pytest.mark.parametrize("touched", [[b"new"], [b"new", b"new/e"]])
def test_a_directory_that_is_heard_of_lacks_what_is_gone(placed: Pair, touched: list[bytes]) -> None:
    _, b = placed
    (b.root / "new" / "g").unlink()
    found, _ = b.store.look_at([TreePath(path) for path in touched])
    assert [bytes(one.path) for one in found] == [b"new", b"new/g"]


@pytest.mark.parametrize("above", ["old", "new"])
def test_with_a_file_its_directory_is_looked_at(placed: Pair, above: str) -> None:
    _, b = placed
    (b.root / above).chmod(0o711)
    name = {"old": b"old/h", "new": b"new/e"}[above]
    found, _ = b.store.look_at([TreePath(name)])
    assert [bytes(one.path) for one in found] == [above.encode()]


@pytest.mark.parametrize("changed", ["new", "new/deep"])
def test_a_scan_of_attributes_covers_the_directory_above(placed: Pair, changed: str) -> None:
    _, b = placed
    (b.root / changed).chmod(0o711)
    found, _ = b.store.look_at([b"new/deep"], attributes_only={b"new/deep"})
    assert [one.path for one in found] == [changed.encode()]


def test_a_committed_file_is_scanned_again_if_the_index_gets_another_entry_for_it(placed: Pair) -> None:
    _, b = placed
    other = replace(b.entries[TreePath(b"old/h")], mode=0o600)
    b.store.persist([other], b.counter)
    assert other.path in [one.path for one in b.store.look_at([other.path])[0]]


def test_a_committed_file_is_scanned_again_if_the_index_forgets_it(placed: Pair) -> None:
    (_, b), path = placed, TreePath(b"old/h")
    b.store.forget({path: b.store.index.row(path).digest})
    assert path in [one.path for one in b.store.look_at([path])[0]]


def test_a_commit_leaves_out_a_path_that_was_reported_and_removed_since(pair: Pair) -> None:
    a, b = pair
    for one in pair:
        (one.root / "f").write_text(one.name)
    reported = b.store.scan([TreePath(b"f")])
    (b.root / "f").unlink()
    assert b"f" in b.mirror(a).changed and not (b.root / "f").exists()
    b.take(reported)
    assert [entry.deleted for entry in b.scan(b"f") if entry.path == b"f"] == [True]


def test_a_commit_leaves_out_a_path_that_was_reported_and_changed_back_since(pair):
    a, b = pair
    (a.root / "f").write_text("old")
    (a.root / "f").chmod(0o644)
    b.mirror(a)
    (b.root / "f").chmod(0o600)
    reported = b.store.scan([TreePath(b"f")])
    (b.root / "f").chmod(0o644)
    (a.root / "f").write_text("new")
    assert b"f" in b.mirror(a).changed and (b.root / "f").read_text() == "old"
    b.take(reported)
    b.scan(b"f")
    assert not b.receive(a, [a.entries[b"f"]]).changed and (b.root / "f").read_text() == "new"


def reported_while_away(a, b, tmp_path):
    """Sync `d/f`, and move `d` away and back at ``b``. Returns the unrecorded report of a scan in between."""
    (a.root / "d").mkdir()
    (a.root / "d/f").write_text("old")
    b.mirror(a)
    (b.root / "d").rename(tmp_path / "away")
    reported, _ = b.store.look_at([TreePath(b"d")], at_once=True)
    (tmp_path / "away").rename(b.root / "d")
    return reported


@pytest.mark.parametrize("is_recorded", [True, False])
def test_a_commit_leaves_out_a_file_whose_directory_was_reported_as_gone_and_is_back(pair, tmp_path, is_recorded):
    """The file keeps the signature that its commit gave it. The next scan must replace the report all the same."""
    a, b = pair
    reported = reported_while_away(a, b, tmp_path)
    (a.root / "d/f").write_text("new")
    assert b"d/f" in b.mirror(a).changed and (b.root / "d/f").read_text() == "old"
    if is_recorded:
        b.take(reported)
    b.take(b.store.look_at([TreePath(b"d/f")], at_once=True)[0])
    assert not b.receive(a, [a.entries[b"d/f"]]).changed and (b.root / "d/f").read_text() == "new"


def test_a_pending_report_is_corrected_after_a_commit_that_changed_nothing(pair, tmp_path):
    a, b = pair
    reported = reported_while_away(a, b, tmp_path)
    assert b.receive(a, [a.entries[b"d"], a.entries[b"d/f"]]).applied
    corrected, _ = b.store.look_at([TreePath(b"d")], at_once=True)
    b.take(reported)
    b.take(corrected)
    assert not b.entries[b"d"].deleted and not b.entries[b"d/f"].deleted
