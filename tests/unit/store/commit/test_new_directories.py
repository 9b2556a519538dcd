"""A commit fills its new directories in the staging area. Whatever stops one there, no file is lost or left."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from l2sync.store.commit import new_directories
from l2sync.store.commit.new_files import MIN_ENTRIES
from l2sync.store.fs.timestamp_granularity import current_tick
from l2sync.store.fs.tree_root import System
from l2sync.store.tree_store import merge_staged, stage_with
from tests.rig.replica import differences
from tests.unit.store.commit.test_masked_writes import ACTS, once_after, shows
from tests.unit.store.staging.test_strays import aside, kill, until_killed

NAMES = {f"f{number}" for number in range(MIN_ENTRIES)}


@pytest.fixture
def trees(pair):
    a, b = pair
    (a.root / "above").mkdir(0o700)
    b.mirror(a)
    (a.root / "above/d/deep").mkdir(parents=True)
    for name in (*NAMES, "deep/f"):
        (a.root / "above/d" / name).write_text(f"old {name}")
    return a, b


def is_tidy(one):
    return not aside(one) and not list(one.root.glob(".l2sync/staging/*/hidden*"))


def test_a_directory_appears_with_its_files(trees, monkeypatch):
    (a, b), listed = trees, set()
    once_after(monkeypatch, new_directories, "rename_beneath", lambda: listed.update(os.listdir(b.root / "above/d")))
    b.mirror(a)
    assert listed == {*NAMES, "deep"} and not differences(a, b) and is_tidy(b)
    assert b.scan() == [] and not b.store.take_scan_result().refreshed


@pytest.mark.parametrize("act", ACTS)
def test_a_change_right_after_that_is_found(trees, monkeypatch, act):
    a, b = trees
    once_after(monkeypatch, new_directories, "rename_beneath", lambda: ACTS[act](b.root / "above/d/f0"))
    b.mirror(a)
    assert [one.path for one in b.scan()] == [b"above/d/f0"] and shows(act, b.root / "above/d/f0")


def test_with_a_coarse_clock_it_appears_in_a_later_tick(trees, monkeypatch):
    (a, b), ticks = trees, []
    monkeypatch.setattr(System, "fine_times", property(lambda _: False))
    once_after(monkeypatch, new_directories.NewFiles, "move_in", lambda: ticks.append(current_tick()))
    once_after(monkeypatch, new_directories, "rename_beneath", lambda: ticks.append(current_tick()))
    b.mirror(a)
    assert ticks[0] < ticks[1]


@pytest.mark.parametrize("step", ["give_open", "rename_beneath"])
def test_after_an_error_its_job_makes_it(trees, monkeypatch, step):
    def fail(*_):
        raise OSError(errno.EXDEV, "")

    a, b = trees
    monkeypatch.setattr(new_directories, step, fail)
    assert not b.mirror(a).failed
    assert not differences(a, b) and is_tidy(b) and b.scan() == []


def test_a_users_directory_at_its_name_gets_no_file(trees, monkeypatch):
    a, b = trees
    once_after(monkeypatch, new_directories.NewFiles, "move_in", (b.root / "above/d").mkdir)
    assert {b"above/d", b"above/d/f0", b"above/d/deep/f"} <= set(b.mirror(a).changed)
    assert not os.listdir(b.root / "above/d") and is_tidy(b)


def test_it_is_not_put_into_a_directory_that_a_user_has_opened(trees):
    a, b = trees
    (b.root / "above").chmod(0o755)
    assert b"above/d" in b.mirror(a).changed
    assert not os.listdir(b.root / "above") and is_tidy(b)


def test_a_kill_leaves_nothing_that_counts_as_a_users(trees, monkeypatch):
    a, b = trees
    entries = a.scan()

    def commit():
        once_after(monkeypatch, new_directories, "rename_beneath", kill)
        b.receive(a, entries)

    until_killed(a, b, commit)
    assert b.scan() == [] and is_tidy(b)
    b.receive(a, entries)
    assert not differences(a, b)


@pytest.mark.parametrize("paths", [[b"above/d"], [b"above", b"above/d"]])
@pytest.mark.parametrize("successor", [Path.mkdir, Path.touch])
@pytest.mark.parametrize("in_parts", [True, False])
def test_its_files_are_missed_if_a_user_replaces_it_before_it_has_a_row(trees, monkeypatch, successor, paths, in_parts):
    def replace():
        shutil.rmtree(b.root / "above/d")
        successor(b.root / "above/d")

    a, b = trees
    once_after(monkeypatch, new_directories.NewFiles, "place", replace)
    assert b"above/d" in b.mirror(a).changed
    b.take(b.store.look_at(paths)[0] if in_parts else b.store.scan(paths))
    assert b.scan() == []


@pytest.fixture
def parts(trees):
    """Two staged batches of one unit. The second has more files for the first one's directories, and a newer one."""
    a, b = trees
    first, entries = b.stage(a, a.scan())
    for name in NAMES:
        (a.root / "above/d/deep" / name).write_text(f"deep {name}")
    (a.root / "above/d/f0").write_text("newer")
    (a.root / "above/d/empty").touch()
    (a.root / "above/d/deep/link").symlink_to("f")
    stage_with(b.store, (first[0], first[1] + 1), first)
    second, more = b.stage(a, a.scan())
    assert len(list(b.root.glob(".l2sync/staging/*/hidden*/deep/f*"))) == len(NAMES) + 1
    return (first, entries), (second, more)


def test_merged_parts_appear_together(trees, parts, monkeypatch):
    (a, b), ((first, entries), (second, more)), listed = trees, parts, []
    merge_staged(b.store, first, [second])
    once_after(monkeypatch, new_directories, "rename_beneath", lambda: listed.extend((b.root / "above").rglob("*")))
    assert not b.commit(first, {entry.path: entry for entry in entries + more}.values()).failed
    assert len(listed) == len(list((a.root / "above").rglob("*")))
    assert not differences(a, b) and is_tidy(b) and b.scan() == []


def test_a_part_that_is_committed_alone_shows_nothing_of_the_next(trees, parts):
    (a, b), (first, second) = trees, parts
    assert not b.commit(*first).failed
    assert os.listdir(b.root / "above/d/deep") == ["f"] and b.scan() == []
    assert not b.commit(*second).failed
    assert not differences(a, b) and is_tidy(b) and b.scan() == []


@pytest.mark.parametrize("dropped", [0, 1])
def test_the_content_of_dropped_parts_is_not_fetched_again(trees, parts, dropped):
    _, b = trees
    b.store.discard(parts[dropped][0])
    b.store.discard(parts[1 - dropped][0])
    b.prepare(parts[0][1] + [entry for entry in parts[1][1] if entry.path.startswith(b"above/d/deep/")])
    assert not b.missing


def test_a_staged_file_that_is_no_target_does_not_appear(trees):
    a, b = trees
    key, entries = b.stage(a, a.scan())
    b.commit(key, [entry for entry in entries if entry.path != b"above/d/f3"])
    assert set(os.listdir(b.root / "above/d")) == {*NAMES, "deep"} - {"f3"} and b.scan() == []


def test_a_link_waits_for_a_file_that_lacks_its_content(trees):
    a, b = trees
    (a.root / "above/d/link").symlink_to("f0")
    key, entries = b.prepare(a.scan())
    assert b"above/d/f0" in b.commit(key, entries).changed
    assert os.listdir(b.root / "above/d") == ["deep"]
