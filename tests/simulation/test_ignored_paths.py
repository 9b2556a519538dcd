"""An ignored path counts for nothing on its host, whatever its history, and however the hosts' rules differ."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from l2sync.modtree import ROOT, TreePath
from l2sync.node.api import Committed, Prepare, WhyRequest
from l2sync.store import TreeOptions
from l2sync.store.ignore import removal_delay
from tests.rig.world import SECOND, Host

from .mass_deletions import flushed
from .real_world import RealDiskWorld

pytestmark = pytest.mark.slow

SITE = {".env": "shared", "index": "index", "app/code": "code", "app/cache/page": "page"}


class Site(RealDiskWorld):
    """Hosts that begin with `SITE`."""

    def put(self, number: int, path: str, text: str) -> None:
        file = self.disks[number].root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        self.touch(self.hosts[number], ROOT)

    def remove(self, number: int, path: str) -> None:
        place = self.disks[number].root / path
        shutil.rmtree(place) if place.is_dir() else place.unlink()
        self.touch(self.hosts[number], ROOT)

    def ignore(self, number: int, *patterns: str) -> None:
        self.disks[number].store.reconfigure(TreeOptions(ignore=patterns))
        self.touch(self.hosts[number], ROOT)

    def texts(self, path: str) -> list[str | None]:
        files = (disk.root / path for disk in self.disks)
        return [file.read_text() if file.is_file() else None for file in files]

    def copies(self) -> list[Path]:
        return [copy for disk in self.disks for copy in disk.root.rglob("*.conflict-*") if ".l2sync" not in copy.parts]

    def scan_all(self) -> None:
        for host in self.running():
            self.touch(host, ROOT)
        self.run(SECOND)

    def rest(self) -> None:
        """Run until all say that they are in sync. They must then do nothing more, and each flush must succeed."""
        for _ in range(2):  # the second time for what commits have changed
            self.scan_all()
            reasons = lambda: [host.node.status(self.now).reasons for host in self.running()]  # noqa: E731
            assert any(self.run(SECOND) or self.in_sync() for _ in range(20)), reasons()
        before = self._comparisons()
        self.run(3 * SECOND)
        assert self._comparisons() == before
        assert all(flushed(self, host, 1).ok for host in self.running())

    def _comparisons(self) -> list[int]:
        return [host.node.ctx.counters["comparisons"] for host in self.running()]

    def placeholders(self) -> list[int]:
        return [len(host.node.trees["www"].ignored.placeholders) for host in self.running()]

    def why(self, host: Host, path: str) -> list[str]:
        self.submit(host, WhyRequest(number := 1000 + len(host.answers), "www", TreePath(path.encode()), SECOND))
        assert self.run(2 * SECOND, lambda: number in host.answers)
        return [node.state for node in sorted(host.answers[number].data.nodes, key=lambda node: node.name)]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    world = Site(tmp_path, 3)
    for path, text in SITE.items():
        world.put(0, path, text)
    world.start()
    world.converge()
    yield world
    world.close()


@pytest.mark.parametrize("has_the_rule", [True, False])
def test_a_host_joins_after_a_synced_file_was_ignored_and_edited(site: Site, has_the_rule: bool) -> None:
    for number in range(3):
        site.ignore(number, "/.env", "cache/")
    site.rest()
    for number in range(3):
        site.put(number, ".env", f"of {number}")
    new = site.add()
    site.ignore(new.number, *("/.env", "cache/") * has_the_rule)
    site.start(new)
    site.rest()
    assert site.texts(".env") == ["of 0", "of 1", "of 2", None] and site.texts("app/code") == ["code"] * 4
    assert not (site.disks[3].root / "app/cache").exists() and site.placeholders() == [0] * 4
    assert site.why(new, ".env") == ["ignored"] * 3 + ["ignored" if has_the_rule else "none"]


@pytest.mark.parametrize("is_edited", [True, False])
@pytest.mark.parametrize("pattern", ["/.env", "*"])
def test_a_deletion_leaves_an_ignored_file_alone(site: Site, pattern: str, is_edited: bool) -> None:
    site.ignore(0, pattern)
    if is_edited:
        site.put(0, ".env", "own")
    site.remove(1, ".env")
    site.rest()
    assert site.texts(".env") == ["own" if is_edited else "shared", None, None]
    assert site.why(site.hosts[1], ".env") == ["ignored", "same", "same"]


def test_a_commit_that_was_planned_before_the_rule_leaves_the_file_alone(site: Site) -> None:
    site.disks[0].store.reconfigure(TreeOptions(ignore=("/.env", "/index")))
    site.remove(1, ".env")
    site.put(1, "index", "new")
    site.run(SECOND // 10)
    assert (site.texts(".env")[0], site.texts("index")[0]) == ("shared", "index")
    site.rest()
    assert (site.texts(".env"), site.texts("index")) == (["shared", None, None], ["index", "new", "new"])


def test_what_one_host_ignores_neither_arrives_there_nor_leaves_it(site: Site) -> None:
    site.ignore(0, "*.iso", "cache/")
    site.rest()
    own, staged = site.hosts[0], []
    site.observer = lambda host, what: staged.extend(what.entries if isinstance(what, Prepare) and host is own else ())
    site.put(1, "theirs.iso", "theirs")
    site.put(1, "app/cache/page", "newer")
    site.put(0, "own.iso", "own")
    site.rest()
    assert (site.texts("theirs.iso"), site.texts("own.iso")) == ([None, "theirs", "theirs"], ["own", None, None])
    assert site.texts("app/cache/page") == ["page", "newer", "newer"]
    assert not [entry for entry in staged if entry.chunks]


def test_a_host_that_ignores_a_file_is_no_source_of_it(site: Site) -> None:
    ignoring, writer, late = site.hosts
    site.ignore(0, "*.iso")
    site.kill(late)
    site.put(1, "a.iso", "a")
    site.rest()
    site.kill(writer)
    site.start(late)
    site.run(20 * SECOND)
    site.rest()
    assert site.texts("a.iso") == [None, "a", None]
    site.kill(ignoring)
    site.start(ignoring, writer)
    site.rest()
    assert site.texts("a.iso") == [None, "a", "a"]


def test_a_patch_of_an_ignored_file_holds_up_no_other(site: Site) -> None:
    site.ignore(0, "*.iso")
    (large := site.disks[1].root / "a.iso").write_bytes(Random(0).randbytes(6 << 20))
    site.rest()
    with large.open("ab") as file:
        file.write(b"more")
    site.put(1, "index", "new")
    site.rest()
    assert site.texts("index") == ["new"] * 3 and not site.hosts[0].node.ctx.counters["batches_without_base"]


def test_files_count_as_new_when_their_rule_is_removed(site: Site) -> None:
    site.ignore(0, "/.env", "/index", "/app/")
    site.rest()
    site.put(0, ".env", "own")
    site.put(1, ".env", "theirs")
    site.remove(0, "app/code")
    site.remove(1, "index")
    site.rest()
    site.ignore(0)
    site.converge()
    assert {*site.texts(".env"), *(copy.read_text() for copy in site.copies())} == {"own", "theirs"}
    assert len(site.copies()) == 3 and (site.texts("app/code"), site.texts("index")) == (["code"] * 3, ["index"] * 3)


def test_a_flush_waits_for_a_host_whose_setting_has_lost_a_rule(site: Site) -> None:
    site.ignore(0, "*.iso")
    site.put(1, "a.iso", "a")
    site.rest()
    site.ignore(0)
    site.run(SECOND // 10)
    assert flushed(site, site.hosts[1]).ok and site.texts("a.iso") == ["a"] * 3


def test_a_flush_waits_for_the_files_that_an_ignore_file_no_longer_names(site: Site) -> None:
    site.put(0, ".l2syncignore", "*.iso\n")
    site.rest()
    site.put(0, "a.iso", "a")
    site.put(0, ".l2syncignore", "")
    site.run(SECOND // 150)
    assert flushed(site, site.hosts[0]).ok and site.texts("a.iso") == ["a"] * 3


@pytest.mark.parametrize("top", ["app", "deep"])
def test_a_deleted_directory_stays_for_its_ignored_files_and_counts_as_deleted(site: Site, top: str) -> None:
    site.put(0, "deep/er/still/cache/page", "page")
    site.rest()
    site.ignore(0, "cache/")
    site.rest()
    site.remove(1, top)
    for _ in range(2):
        site.rest()
        assert [(disk.root / top).exists() for disk in site.disks] == [True, False, False]
        assert [file.name for file in (site.disks[0].root / top).rglob("*") if file.is_file()] == ["page"]
        (warning,) = site.hosts[0].node.status(site.now).trees[0].warnings
        assert warning.startswith(top) and "kept here for its ignored files" in warning
        site.kill(site.hosts[0])
        site.start(site.hosts[0])
    site.remove(0, top)
    site.rest()
    assert site.same() and not site.hosts[0].node.status(site.now).trees[0].warnings


@pytest.mark.parametrize("at_once", [True, False])
def test_ignored_files_in_the_way_of_a_file_are_named(site: Site, at_once: bool) -> None:
    site.ignore(0, "page")
    site.rest()
    site.remove(1, "app")
    if not at_once:
        site.rest()
    site.put(1, "app", "a file")
    site.run(10 * SECOND)
    assert [failure.path for failure in site.hosts[0].node.status(site.now).trees[0].failing] == ["app/cache"]
    assert site.texts("app/cache/page")[0] == "page"
    site.remove(0, "app/cache")
    site.rest()
    assert {*site.texts("app"), *(copy.read_text() for copy in site.copies())} - {None} == {"a file"} and site.same()


def test_a_deleted_directory_with_a_file_that_is_not_ignored_fails(site: Site) -> None:
    site.ignore(0, "cache/")
    os.mkfifo(site.disks[0].root / "app/pipe")
    site.rest()
    site.remove(1, "app")
    site.run(3 * SECOND)
    (failure,) = site.hosts[0].node.status(site.now).trees[0].failing
    assert failure.path == "app" and "special files" in failure.reason


@pytest.mark.parametrize("by_all", [True, False])
def test_the_deletion_of_a_directory_spares_what_its_host_ignores(site: Site, by_all: bool) -> None:
    for number in range(3 if by_all else 1):
        site.ignore(number, "cache/")
    site.rest()
    site.remove(0, "app")
    site.rest()
    assert site.texts("app/code") == [None] * 3 and site.texts("app/cache/page") == [None, "page", "page"]
    assert not (site.disks[0].root / "app").exists()


def test_a_file_gives_way_to_a_directory_whose_content_its_host_ignores(site: Site) -> None:
    site.ignore(0, "cache/")
    site.rest()
    site.remove(0, "app")
    site.put(0, "app", "a file")
    site.rest()
    assert site.texts("app/cache/page") == [None, "page", "page"]
    assert [copy.read_text() for copy in site.copies()] == ["a file"] * 3


def test_an_ignored_directory_that_replaces_a_file_deletes_it(site: Site) -> None:
    site.put(0, ".l2syncignore", "index/\n")
    site.rest()
    site.remove(0, "index")
    site.put(0, "index/own", "own")
    site.rest()
    assert site.texts("index") == [None] * 3 and site.texts("index/own") == ["own", None, None]


def test_a_directory_replaces_the_file_of_a_host_that_ignores_only_the_directory(site: Site) -> None:
    site.ignore(0, "index/")
    site.remove(1, "index")
    site.put(1, "index/new", "new")
    site.rest()
    assert site.texts("index") == [None] * 3 and site.texts("index/new") == [None, "new", "new"]


def test_the_rules_of_a_renamed_directory_leave_its_old_path(site: Site) -> None:
    site.put(0, "old/.l2syncignore", "*.log\n")
    site.rest()
    (site.disks[0].root / "old").rename(site.disks[0].root / "new")
    site.disks[0].store.scan([TreePath(b"old")])
    assert not site.disks[0].store.ignore_rules.in_force()


def test_a_new_rule_keeps_the_history_and_causes_no_event(site: Site) -> None:
    index = site.disks[0].store.index
    before = index.execute("SELECT * FROM undo_log").fetchall(), index.outbox.last
    site.ignore(0, "/.env", "cache/")
    site.rest()
    assert index.row(TreePath(b".env")) is None and index.row(TreePath(b"app/cache/page")) is None
    assert (index.execute("SELECT * FROM undo_log").fetchall(), index.outbox.last) == before


@pytest.mark.parametrize("by_approval", [True, False])
def test_a_deleted_directory_that_stays_keeps_the_patterns_of_its_ignore_file(site: Site, by_approval: bool) -> None:
    site.put(0, "app/.l2syncignore", "own\n")
    site.rest()
    for number in range(3):
        site.put(number, "app/cache/own", f"of {number}")
    site.rest()
    site.remove(0, "app")
    for _ in range(2):
        site.rest()
        assert site.texts("app/cache/own") == [None, "of 1", "of 2"] and not (site.disks[0].root / "app").exists()
        site.kill(site.hosts[1])
        site.start(site.hosts[1])
    site.remove(2, "app")
    site.put(0, "app/code", "new")
    site.rest()
    assert site.texts("app/cache/own") == [None, "of 1", None]
    (warning,) = (store := site.disks[1].store).warnings
    assert "deleted with its directory" in warning
    if by_approval:
        assert store.ignore_rules.approve_deletion(TreePath(b"app/.l2syncignore"))
    else:
        site.put(0, "app/.l2syncignore", "other\n")
    site.rest()
    assert not store.warnings
    assert site.texts("app/cache/own") == ["of 1"] * 3


@pytest.mark.parametrize("obstacle", ["link", "fifo"])
def test_a_directory_that_cannot_be_removed_keeps_the_patterns_of_its_ignore_file(site, monkeypatch, obstacle):
    site.put(0, "app/.l2syncignore", "own\n")
    site.rest()
    site.put(1, "app/cache/own", "secret")
    site.rest()
    monkeypatch.setattr(removal_delay, "time", SimpleNamespace(monotonic_ns=lambda: site.now))
    first, second = (disk.root for disk in site.disks[:2])
    site.disks[1].store.ignore_rules.removals.delay_ns = 3 * SECOND
    if obstacle == "link":
        (first / "app").rename(first / "app-v1")
        (first / "app").symlink_to("app-v1")
    else:
        os.mkfifo(second / "app/cache/fifo")
        site.rest()
        site.remove(0, "app")
    for _ in range(12):
        site.scan_all()
    assert site.texts("app/cache/own") == [None, "secret", None] and not site.copies()
    assert site.hosts[1].node.status(site.now).reasons

    site.remove(1, "app")
    site.rest()
    assert [(disk.root / "app").is_symlink() for disk in site.disks] == [obstacle == "link"] * 3
    assert not (store := site.disks[1].store).warnings and not store.ignore_rules(TreePath(b"app/own"), False)


@pytest.mark.parametrize(
    ("obstacle", "removed"),
    [("app/own", "app/own"), ("app/cache/own", "app/cache/own"), ("app/cache/own", "app/cache"), ("app/fifo",) * 2],
)
def test_removing_an_obstacle_lets_the_removal_of_its_directory_succeed(site, obstacle, removed):
    site.ignore(1, "own")
    first, second = (disk.root for disk in site.disks[:2])
    is_replaced = obstacle.endswith("own")
    os.mkfifo(second / obstacle) if not is_replaced else site.put(1, obstacle, "secret")
    site.rest()
    (first / "app").rename(first / "app-v1")
    if is_replaced:
        (first / "app").symlink_to("app-v1")
    for _ in range(3):
        site.scan_all()
    assert site.hosts[1].node.status(site.now).reasons

    site.remove(1, removed)
    site.rest()
    assert [os.path.lexists(disk.root / "app") for disk in site.disks] == [is_replaced] * 3
    assert [(disk.root / "app").is_symlink() for disk in site.disks] == [is_replaced] * 3 and not site.copies()


@pytest.mark.parametrize("is_running", [True, False])
def test_a_change_of_an_ignored_file_does_not_revive_its_deleted_directory(site: Site, is_running: bool) -> None:
    site.ignore(0, "*.log")
    site.put(0, "app/cache/a.log", "a")
    site.rest()
    site.remove(1, "app")
    site.rest()
    if not is_running:
        site.kill(site.hosts[0])
    for path in ("app/b.log", "app/cache/b.log"):
        (site.disks[0].root / path).write_text("b")
    if not is_running:
        site.start(site.hosts[0])
    site.rest()
    assert [(disk.root / "app").exists() for disk in site.disks] == [True, False, False]
    site.put(0, "app/cache/new", "new")
    site.rest()
    assert site.texts("app/cache/new") == ["new"] * 3


def test_an_open_expendable_file_lets_its_deleted_directory_linger(site: Site) -> None:
    site.ignore(0, "# l2sync: expendable", "*.swp")
    with (site.disks[0].root / "app/code.swp").open("w"):
        site.rest()
        site.remove(1, "app")
        site.rest()
        assert site.texts("app/code.swp") == ["", None, None] and site.texts("app/code") == [None] * 3
    site.remove(0, "app/code.swp")
    site.rest()
    assert not any((disk.root / "app").exists() for disk in site.disks)


def test_a_new_file_whose_rule_arrives_before_its_commit_is_no_failure(site: Site) -> None:
    site.disks[0].store.reconfigure(TreeOptions(ignore=("/new",)))
    (site.disks[0].root / "new").write_text("own")
    failed: list[TreePath] = []
    site.observer = lambda host, what: failed.extend(what.failed if isinstance(what, Committed) else ())
    site.put(1, "new", "theirs")
    site.run(SECOND // 10)
    site.rest()
    assert site.texts("new") == ["own", "theirs", "theirs"] and not failed


def test_a_deleted_directory_that_a_user_makes_anew_is_synced(site: Site) -> None:
    site.ignore(0, "code")
    site.rest()
    site.remove(1, "app")
    site.rest()
    site.remove(0, "app")
    (site.disks[0].root / "app").mkdir()
    site.rest()
    assert all((disk.root / "app").is_dir() for disk in site.disks)
