"""Within a commit, links and renames become visible last and in order, and a renamed directory in one step."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from itertools import count, pairwise
from pathlib import Path

import msgspec
import pytest

from l2sync.base.in_use import IN_USE
from l2sync.modtree import MOVED, Entry, TreePath, covers
from l2sync.modtree.entry import POINTER_STRIDE
from l2sync.store.commit import hidden_directories, new_files
from l2sync.store.staging import swap
from tests.rig.replica import Replica, differences
from tests.unit.store.exchanges import Crash, Pair, exchange

FILES = 20


def fill(directory: Path, content: str, files: int = FILES) -> None:
    (directory / "sub").mkdir(parents=True)
    for number in range(files):
        (directory / ("sub" if number % 4 == 0 else "") / f"f{number}").write_text(f"{content} {number % 7}")
    (directory / "empty").touch()
    (directory / "link").symlink_to("f1")
    os.link(directory / "f1", directory / "sub/same")


def listing(directory: Path) -> set[str]:
    return {str(path.relative_to(directory)) for path in directory.rglob("*")}


def scan(origin: Replica, *pointers: bytes) -> list[Entry]:
    """What has changed. The entries at and below ``pointers`` were renamed or linked, in this order."""
    made = origin.scan()
    numbers = count((origin.counter // POINTER_STRIDE + 1) * POINTER_STRIDE, POINTER_STRIDE)
    for top in pointers:
        for at, entry in enumerate(made):
            if covers(TreePath(top), entry.path):
                size = entry.size | MOVED if entry.deleted else entry.size
                dot = entry.dot[0], next(numbers)
                made[at] = msgspec.structs.replace(entry, dot=dot, version=entry.version.advance(*dot), size=size)
    return made


def after_each_rename(monkeypatch: pytest.MonkeyPatch, look: Callable[[], object]) -> None:
    def watched(real: Callable[..., object]) -> Callable[..., object]:
        def renaming(*arguments: object) -> object:
            result = real(*arguments)
            look()
            return result

        return renaming

    monkeypatch.setattr(swap, "rename_beneath", watched(swap.rename_beneath))
    monkeypatch.setattr(new_files, "rename_files", watched(new_files.rename_files))


def point(root: Path, target: str) -> None:
    (root / "new link").symlink_to(target)
    (root / "new link").rename(root / "current")


@pytest.fixture
def released(pair: Pair) -> Pair:
    a, b = pair
    fill(a.root / "releases/1", "one")
    point(a.root, "releases/1")
    b.mirror(a)
    return a, b


@pytest.mark.parametrize("how", ["written in place", "renamed unseen", "renamed after it was synced"])
def test_a_link_always_leads_to_a_complete_release(released: Pair, monkeypatch: pytest.MonkeyPatch, how: str) -> None:
    a, b = released
    fill(a.root / "releases/.tmp", "two")
    if how == "renamed after it was synced":
        b.mirror(a)
    (a.root / "releases/.tmp").rename(a.root / "releases/2")
    point(a.root, "releases/2")
    shutil.rmtree(a.root / "releases/1")
    renamed = () if how == "written in place" else (b"releases/.tmp", b"releases/2")
    whole = listing(a.root / "releases/2")

    def look() -> None:
        seen.append(listing((b.root / "current").resolve()))
        if renamed and (b.root / "releases/2").exists():
            seen.append(listing(b.root / "releases/2"))

    seen = list[set[str]]()
    after_each_rename(monkeypatch, look)
    result = b.receive(a, scan(a, *renamed, b"current"))
    assert (result.failed, result.changed) == ({}, [])
    assert seen and all(one == whole for one in seen)
    assert differences(a, b) == [] and b.scan() == []


def test_pointers_appear_after_all_else_and_in_their_order(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = pair
    for name in ("gone", "old"):
        (a.root / name).write_text(name)
    b.mirror(a)
    (a.root / "gone").unlink()
    (a.root / "old").rename(a.root / "b")
    (a.root / "a").symlink_to("b")
    (a.root / "c").symlink_to("z")
    (a.root / "z").write_text("plain")
    states = [set(os.listdir(b.root))]
    after_each_rename(monkeypatch, lambda: states.append(set(os.listdir(b.root))))
    b.receive(a, scan(a, b"c", b"old", b"b", b"a"))
    assert [(one ^ other).pop() for one, other in pairwise(states)] == ["z", "gone", "c", "b", "old", "a"]


@pytest.mark.parametrize("how", ["two renames", "exchange"])
def test_no_file_of_a_swapped_directory_is_ever_missing(pair: Pair, monkeypatch: pytest.MonkeyPatch, how: str) -> None:
    a, b = pair
    for name in ("site", "site.new"):
        fill(a.root / name, name)
        (a.root / name / f"only in {name}").write_text(name)
    b.mirror(a)
    old, new = listing(a.root / "site"), listing(a.root / "site.new")
    if how == "exchange":
        exchange(a.root / "site", a.root / "site.new")
    else:
        (a.root / "site").rename(a.root / "site.old")
        (a.root / "site.new").rename(a.root / "site")
    seen = list[tuple[set[str], str]]()
    after_each_rename(monkeypatch, lambda: seen.append((listing(b.root / "site"), (b.root / "site/f2").read_text())))
    result = b.receive(a, scan(a, b"site.old", b"site.new", b"site"))
    assert (result.failed, result.changed) == ({}, [])
    assert all(names >= (new if "new" in content else old) for names, content in seen)
    assert differences(a, b) == [] and b.scan() == []


def test_a_directory_and_a_link_change_places(released: Pair) -> None:
    a, b = released
    exchange(a.root / "current", a.root / "releases/1")
    result = b.receive(a, scan(a, b"releases/1", b"current"))
    assert (result.failed, result.changed) == ({}, [])
    assert differences(a, b) == [] and b.scan() == []


def test_hard_links_between_a_renamed_directory_and_a_later_pointer(pair: Pair) -> None:
    a, b = pair
    fill(a.root / "d", "x")
    os.link(a.root / "d/f2", a.root / "a")
    os.link(a.root / "d/f2", a.root / "plain")
    os.link(a.root / "d/f3", a.root / "z")
    result = b.receive(a, scan(a, b"z", b"d", b"a"))
    assert (result.failed, result.changed) == ({}, [])
    assert differences(a, b) == []


def test_a_directory_that_a_user_makes_meanwhile_is_left_alone(released: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = released
    fill(a.root / "d", "x")
    made = scan(a, b"d")
    after_each_rename(monkeypatch, lambda: (b.root / "d/mine").mkdir(parents=True, exist_ok=True))
    result = b.receive(a, made)
    assert set(result.changed) == {entry.path for entry in made if entry.path}
    assert listing(b.root / "d") == {"mine"}
    assert listing(b.root / ".l2sync/staging") == set()


@pytest.mark.parametrize("renamed", [(), (b"d",)])
def test_a_link_does_not_overtake_a_new_file_whose_directory_a_user_has_made_too(released, renamed):
    a, b = released
    (a.root / "d").mkdir(0o755)
    (a.root / "d/new").write_text("text")
    point(a.root, "d")
    made = scan(a, *renamed, b"current")
    (b.root / "d").mkdir(0o700)
    result = b.receive(a, made)
    assert {b"d/new", b"current"} <= set(result.changed) and os.readlink(b.root / "current") == "releases/1"


@pytest.mark.parametrize("is_held", [False, True])
def test_a_link_waits_for_a_file_below_a_changed_directory_unless_that_change_is_held(released, is_held):
    a, b = released
    (a.root / "releases/1/sub/f4").write_text("other")
    point(a.root, "releases")
    (b.root / "releases").chmod(0o700)
    if is_held:
        b.store.scan([TreePath(b"releases")])
    result = b.receive(a, scan(a, b"current"))
    assert {b"releases", b"releases/1/sub/f4"} <= set(result.changed)
    assert os.readlink(b.root / "current") == ("releases" if is_held else "releases/1")


def test_an_open_file_in_a_renamed_directory_is_copied_and_keeps_its_old_name(released: Pair) -> None:
    a, b = released
    (a.root / "releases/1").rename(a.root / "releases/2")
    with (b.root / "releases/1/f2").open("a"):
        assert b.receive(a, scan(a, b"releases/1", b"releases/2")).failed == {b"releases/1/f2": IN_USE}
    assert listing(b.root / "releases/1") == {"f2"}
    assert listing(b.root / "releases/2") == listing(a.root / "releases/2")


@pytest.mark.parametrize("renamed", [(), (b"d",)])
def test_a_directory_waits_as_a_whole_for_the_open_file_at_its_path(pair: Pair, renamed: tuple[bytes, ...]) -> None:
    a, b = pair
    (a.root / "d").write_text("a file")
    b.mirror(a)
    (a.root / "d").unlink()
    fill(a.root / "d", "x")
    made = scan(a, *renamed)
    with (b.root / "d").open("a"):
        assert b.receive(a, made).failed == {entry.path: IN_USE for entry in made if entry.path}
    b.receive(a, made)
    assert not b.missing and differences(a, b) == []


@pytest.mark.sampled
@pytest.mark.parametrize("renames", [1, 10, FILES + 4, FILES + 5, FILES + 15])
def test_a_crash_leaves_a_renamed_directory_whole_or_absent(released: Pair, renames: int) -> None:
    a, b = released
    (a.root / "releases/1").rename(a.root / "releases/2")
    made, done = scan(a, b"releases/1", b"releases/2"), count(1)

    def crash() -> None:
        if next(done) == renames:
            raise Crash

    with pytest.MonkeyPatch.context() as monkeypatch, pytest.raises(Crash):
        monkeypatch.setattr(hidden_directories.HiddenDirectories, "close", lambda _: None)
        monkeypatch.setattr("l2sync.store.staging.staging.StagedBatch.close", lambda *_, **__: None)
        after_each_rename(monkeypatch, crash)
        try:
            b.receive(a, made)
        finally:
            b.store.close()
    b.open()
    revealed = (b.root / "releases/2").exists()
    assert revealed == (renames > FILES + 4)
    assert listing(b.root / "releases" / ("2" if revealed else "1")) == listing(a.root / "releases/2")
    assert not (b.root / ".l2sync/aside").exists()
    assert [entry.path for entry in b.scan() if entry.kind.name != "DIR"] == []
    b.receive(a, made)
    assert differences(a, b) == []
