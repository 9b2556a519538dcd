"""``conflicts = "aside"``: conflict copies are entries as ever, but lie in `.l2sync/conflicts`."""

from __future__ import annotations

import dataclasses
import os
import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest

import l2sync.store
from l2sync.agent.control.conflicts import copies_of, copy_named
from l2sync.gate.api.operations.places import Place
from l2sync.modtree import Entry, TreePath, copy_of, has_copy_name, settled_path
from l2sync.node.tree.conflict_copies import conflicts_in
from l2sync.schema.named import Named
from l2sync.store.fs.descriptor import opened
from l2sync.store.staging.swap import Swapper
from tests.rig.replica import Replica, differences

Make = Callable[..., Replica]
SITE = TreePath(b"sites/site")
LOOKALIKE = "site.conflict-web9-20260101-000000-0123abcd"


def visible(host: Replica) -> list[str]:
    return [one.name for one in host.root.rglob("*.conflict-*") if ".l2sync" not in one.parts]


def stored(host: Replica, area: str = "conflicts") -> list[str]:
    return sorted(one.read_text() for one in (host.root / ".l2sync" / area).rglob("*") if one.is_file())


def in_conflict(replica: Make, aside: bool = True) -> tuple[Replica, Entry]:
    """A host whose version of a file has lost to another's, and the conflict copy."""
    host = replica("a", privileged=True, copies_aside=aside)
    (host.root / "sites").mkdir()
    (host.root / "sites/site").write_text("lost")
    host.scan()
    copy = copy_of(host.entries[SITE])
    assert host.receive(host, [copy]).applied == [copy]
    (host.root / "sites/site").write_text("has won")
    assert [entry.path for entry in host.scan()] == [SITE]
    return host, copy


def change_setting(host: Replica, aside: bool) -> list[Entry]:
    host.options = dataclasses.replace(host.options, copies_aside=aside)
    host.reopen()
    return host.scan()


def test_a_copy_is_stored_aside_where_only_the_agent_can_enter(replica: Make) -> None:
    host, copy = in_conflict(replica)
    assert visible(host) == [] and stored(host) == ["lost"]
    assert (host.root / ".l2sync/conflicts").stat().st_mode & 0o777 == 0o700
    assert host.scan(copy.path, b"sites") == []
    host.reopen()
    assert host.scan() == [] and host.store.known().conflicts == {copy.path}


@pytest.mark.parametrize("more_files", [0, 30])
def test_a_host_that_comes_later_gets_the_copy_aside_at_once(replica: Make, more_files: int) -> None:
    host, _ = in_conflict(replica)
    for number in range(more_files):
        (host.root / f"sites/{number}").write_text(str(number))
    host.scan()
    later = replica("b", privileged=True, copies_aside=True)
    later.scan()
    assert not later.receive(host, sorted(host.entries.values(), key=lambda one: one.path)).failed
    assert visible(later) == [] and stored(later) == ["lost"] and differences(host, later) == []
    assert later.scan() == []


def two_hosts(replica: Make) -> tuple[Replica, Replica, Entry]:
    host, copy = in_conflict(replica)
    other = replica("b", privileged=True, copies_aside=True)
    other.scan()
    other.receive(host, sorted(host.entries.values(), key=lambda one: one.path))
    return host, other, copy


@pytest.mark.parametrize("keep", ["copy", "current", "both"])
def test_resolving_empties_the_area_on_all_hosts(replica: Make, keep: str) -> None:
    host, other, copy = two_hosts(replica)
    current = host.entries[SITE]
    if keep == "both":
        done = host.store.history.keep_all([copy])
        assert (host.root / os.fsdecode(settled_path(copy.path))).read_text() == "lost"
    else:
        done = host.store.history.keep_one(SITE, copy if keep == "copy" else current, current, [copy])
    assert not other.receive(host, host.scan(*done.changed)).failed
    assert (other.root / "sites/site").read_text() == ("lost" if keep == "copy" else "has won")
    assert stored(host) == stored(other) == [] and differences(host, other) == []


def test_copies_move_when_the_setting_is_changed_and_stay_the_same_versions(replica: Make) -> None:
    host, copy = in_conflict(replica, aside=False)
    assert len(visible(host)) == 1 and not (host.root / ".l2sync/conflicts").exists()
    assert change_setting(host, aside=True) == host.scan() == []
    assert visible(host) == [] and stored(host) == ["lost"]
    assert change_setting(host, aside=False) == host.scan() == []
    assert (host.root / os.fsdecode(copy.path)).read_text() == "lost"
    assert not (host.root / ".l2sync/conflicts").exists() and host.entries[copy.path] == copy


def test_copies_follow_a_renamed_directory_and_are_still_listed(replica: Make) -> None:
    host, other, copy = two_hosts(replica)
    (host.root / "sites").rename(host.root / "old")
    assert not other.receive(host, host.scan(b"sites", b"old")).failed
    for one in (host, other):
        assert one.scan() == [] and visible(one) == [] and stored(one) == ["lost"]
        assert one.store.known().conflicts == {copy.path.replace(b"sites/", b"old/")}


def test_copies_follow_a_rename_that_a_peers_commit_has_adopted_before_the_scan(replica: Make) -> None:
    host, copy = in_conflict(replica)
    other = replica("b", privileged=True, copies_aside=True)
    shutil.copytree(host.root / "sites", other.root / "old")
    (host.root / "sites").rename(host.root / "old")
    assert len(host.receive(other, [entry for entry in other.scan() if entry.path]).applied) == 2
    host.take(host.store.look_at([TreePath(b"sites"), TreePath(b"old")])[0])
    assert host.store.known().conflicts == {copy.path.replace(b"sites/", b"old/")}


def test_another_directory_at_the_path_does_not_get_the_copy(replica: Make) -> None:
    """Given a closed directory, which a user replaces by one that he can read."""
    host, copy = in_conflict(replica)
    shutil.rmtree(host.root / "sites")
    (host.root / "sites").mkdir(0o777)
    host.scan(b"sites", SITE)
    assert host.entries[copy.path].deleted
    change_setting(host, aside=False)
    assert os.listdir(host.root / "sites") == []
    assert stored(host, "aside") == ["lost"], "nobody has seen the copy, so it isn't deleted"


def test_a_copy_that_root_removes_is_deleted_everywhere(replica: Make) -> None:
    host, other, _ = two_hosts(replica)
    tree = host.store.known()
    (listed,) = copies_of("tree", host.root, tree.conflicts, conflicts_in(tree))
    place = host.root / os.fsdecode(listed.path)
    assert listed.of == SITE and copy_named(Named(bytes(place)), [listed]) == ("tree", *tree.conflicts)
    from_web_ui = Place(tree="tree", path_base64=listed.path).named()
    assert copy_named(from_web_ui, [listed]) == ("tree", *tree.conflicts)
    place.unlink()
    other.mirror(host)
    assert stored(other) == []


def test_a_file_that_is_named_like_a_copy_is_moved_aside_and_listed(replica: Make) -> None:
    host, _ = in_conflict(replica)
    (host.root / LOOKALIKE).write_text("from a backup")
    (host.root / "notes.conflict-of-interest").write_text("ordinary")
    host.scan(LOOKALIKE.encode(), b"notes.conflict-of-interest")
    assert visible(host) == ["notes.conflict-of-interest"] and stored(host) == ["from a backup", "lost"]
    assert LOOKALIKE.encode() in host.store.known().conflicts and host.scan() == []


def test_a_user_cannot_replace_a_copy_by_writing_to_its_name(replica: Make) -> None:
    host, copy = in_conflict(replica)
    (host.root / os.fsdecode(copy.path)).write_text("forged")
    host.scan(copy.path)
    assert "rename or remove" in host.store.unreadable[copy.path]
    host.scan()
    assert host.entries[copy.path] == copy and stored(host) == ["lost"]


def test_a_directory_with_the_name_of_a_copy_stays_in_the_tree(replica: Make) -> None:
    host, other, copy = two_hosts(replica)
    next((host.root / ".l2sync/conflicts").glob("*/*")).unlink()
    (host.root / os.fsdecode(copy.path)).mkdir()
    (host.root / os.fsdecode(copy.path) / "inside").write_text("here")
    result = other.mirror(host)
    assert not result.failed and not result.changed
    assert differences(host, other) == [] and stored(other) == []


def test_a_file_that_loses_its_name_in_a_race_is_never_visible(replica: Make, tmp_path: Path) -> None:
    host, _ = in_conflict(replica)
    (tmp_path / "saved").write_text("saved during a commit")
    with (
        host.store.checked_once(),
        opened(os.open(tmp_path, os.O_RDONLY)) as area,
        opened(os.open(host.root / "sites", os.O_RDONLY)) as directory,
    ):
        Swapper(host.store.guard.check(), None).put_back(b"saved", area, b"site", directory)
    assert visible(host) == []
    assert [has_copy_name(entry.path) for entry in host.scan(SITE)] == [True]


def test_a_lost_index_and_a_quarantine_find_the_copy(replica: Make) -> None:
    host, copy = in_conflict(replica)
    host.store.forget({copy.path: host.store.known().entry_digest(copy.path)})
    assert [entry.path for entry in host.scan()] == [copy.path]
    host.set_aside(copy.path)
    assert stored(host) == [] and stored(host, "aside") == ["lost"]


def test_the_store_finds_no_file_by_its_parent_directory_alone() -> None:
    """That would miss a copy in the copy area: `Directories.holder` is the way."""
    by_parent = re.compile(r"name\(([\w.]+)\), (?:dir_fd=)?[\w.]+\.get\(parent\(\1\)\)")
    modules = Path(l2sync.store.__file__).parent.rglob("*.py")
    assert [one.name for one in modules if by_parent.search(one.read_text())] == ["versions.py"], "only in .l2sync"


@pytest.mark.parametrize("history", ["none", "wipe", "switch", "directory"])
@pytest.mark.parametrize("replaced", [False, True])
def test_only_a_wiped_copy_outlasts_the_removal_of_its_directory(replica: Make, history: str, replaced: bool) -> None:
    host, copy = in_conflict(replica, aside=history != "switch")
    time.sleep(0.05)  # time stamps are coarse
    host.scan()
    if history == "wipe":
        shutil.rmtree(host.root / ".l2sync")
    elif history == "switch":
        host.options = dataclasses.replace(host.options, copies_aside=True)
        host.reopen()
        host.scan()
    elif history == "directory":
        (host.root / "sites" / LOOKALIKE).mkdir()
        host.scan()
        shutil.rmtree(host.root / ".l2sync")
    shutil.rmtree(host.root / "sites")
    if replaced:
        (host.root / "sites").symlink_to(".")
    host.store.scan([TreePath(b"sites")])
    assert set(host.store.unwitnessed) == ({copy.path} if history in ("wipe", "directory") else set())
