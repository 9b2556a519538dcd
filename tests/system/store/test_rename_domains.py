"""Trees in which a rename from `.l2sync` fails with EXDEV (Btrfs, XFS), or takes no flags (bindfs)."""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO

import msgspec
import pytest

from l2sync.modtree import TreePath, conflict_path
from l2sync.store import Paused, TreeOptions
from l2sync.store.commit import hidden_directories
from l2sync.store.fs import transit
from l2sync.store.fs.libc import libc
from l2sync.store.staging import swap
from tests.rig.file_systems import KINDS, mounted
from tests.rig.replica import Replica, differences
from tests.unit.store.commit.test_pointers import scan

from .injection import look, make_new, make_old

pytestmark = [pytest.mark.root, pytest.mark.slow]
DAY_NS = 86_400 * 10**9
DOMAINS = ("btrfs", "xfs")
_numbers = itertools.count(1)


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


class Site:
    """Two replicas. B's tree is on the file system under test, and its directory `d` is a rename domain."""

    def __init__(self, kind: str, disk: Path, base: Path, **options: object) -> None:
        self.kind, number = kind, next(_numbers)
        (base := base / str(number)).mkdir()
        (disk := disk / str(number)).mkdir()
        (base / "b").symlink_to(disk)
        settings = TreeOptions(privileged=True, **options)
        self.a, self.b = Replica(base, "a", settings), Replica(base, "b", settings)
        self.here, self.there = self.a.root / "d", self.b.root / "d"
        self.make_domain(self.there)
        self.a.scan()
        assert not self.a.mirror(self.b).failed

    def make_domain(self, path: Path) -> None:
        if self.kind == "btrfs":
            run("btrfs", "subvolume", "create", path)
            return
        path.mkdir()
        if self.kind == "xfs":
            run("xfs_io", "-c", f"chproj {next(_numbers)}", "-c", "chattr +P", path)

    def sync(self, *pointers: bytes) -> None:
        """Bring A's changes to B in one commit, which must leave nothing behind."""
        result = self.b.receive(self.a, scan(self.a, *pointers))
        assert (result.failed, result.changed) == ({}, [])
        assert differences(self.a, self.b) == []
        assert self.b.scan() == []
        assert not (self.b.root / ".l2sync/aside").exists()
        assert os.listdir(self.b.root / ".l2sync/staging") == []


@pytest.fixture(scope="module")
def disks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Path]]:
    place = tmp_path_factory.mktemp("domains")
    with contextlib.ExitStack() as stack:

        def disk(kind: str) -> Path:
            if not (place / kind).exists():
                stack.enter_context(mounted(kind, place / kind, place / f"{kind}.image", KINDS.get(kind, 0)))
            return place / kind

        yield disk


@pytest.fixture
def site(disks: Callable[[str], Path], tmp_path: Path) -> Iterator[Callable[..., Site]]:
    with contextlib.ExitStack() as stack:

        def make(kind: str, **options: object) -> Site:
            made = Site(kind, disks(kind), tmp_path, **options)
            stack.callback(lambda: (made.a.store.close(), made.b.store.close()))
            return made

        yield make


def kept(replica: Replica) -> dict[bytes, bytes]:
    files = (
        one for one in replica.store.history.versions() if not (replica.root / os.fsdecode(one.place)).is_symlink()
    )
    return {one.path: (replica.root / os.fsdecode(one.place)).read_bytes() for one in files}


@pytest.mark.parametrize("keep_ns", [0, DAY_NS])
@pytest.mark.parametrize("kind", [*DOMAINS, "bindfs"])
def test_every_kind_of_change_arrives(site: Callable[..., Site], kind: str, keep_ns: int) -> None:
    s = site(kind, keep_versions_ns=keep_ns, keep_deleted_ns=DAY_NS)
    make_old(s.here)
    os.setxattr(s.here / "replaced", "user.note", b"text")
    s.sync()
    old = look(s.here)
    make_new(s.here)
    s.sync()
    assert kept(s.b)[b"d/deleted"] == old["deleted"].content
    assert kept(s.b).get(b"d/replaced") == (old["replaced"].content if keep_ns else None)
    assert s.b.store.history.restore(TreePath(b"d/gone"), None)[1] == {}
    assert (s.there / "gone/file").read_bytes() == old["gone/file"].content


@pytest.mark.parametrize("kind", DOMAINS)
def test_many_files_arrive_with_few_syncs(
    site: Callable[..., Site], kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    s, synced = site(kind), list[int]()
    (s.here / "sub").mkdir()
    monkeypatch.setattr(os, "fsync", synced.append)
    for text in ("new", "edited"):
        for number in range(60):
            (s.here / ("sub" if number % 2 else "") / f"f{number}").write_text(f"{text} {number}")
        s.sync()
    assert len(synced) < 30


def test_files_count_for_the_project_of_their_directory(site: Callable[..., Site]) -> None:
    s = site("xfs")
    for text in ("new", "edited"):
        (s.here / "f").write_text(text)
        s.sync()
        assert run("xfs_io", "-c", "lsproj", s.there / "f") == run("xfs_io", "-c", "lsproj", s.there)


def test_files_from_before_the_project_are_replaced_and_removed(site: Callable[..., Site]) -> None:
    s = site("xfs", keep_versions_ns=DAY_NS)
    for name in "fg":
        (s.here / name).write_text(name)
    s.sync()
    in_new_projects(s)
    (s.here / "f").write_text("edited")
    (s.here / "g").unlink()
    s.sync()
    assert kept(s.b) == {b"d/f": b"f", b"d/g": b"g"}


def in_new_projects(s: Site) -> None:
    """Give the directory and the staging area projects that their files don't have."""
    for path in (s.there, s.b.root / ".l2sync/staging"):
        run("xfs_io", "-c", f"chproj {next(_numbers)}", "-c", "chattr +P", path)


def write_before_call(number: int, file: Path, how: str, patch: pytest.MonkeyPatch) -> list[IO[str]]:
    """Let a user write just before the agent's n-th change of a name. The list then gets the user's file object."""
    calls, writers = itertools.count(), []

    def counted(real):
        def call(*arguments, **options):
            if next(calls) == number and not file.is_dir():
                writers.append(writer := (file.with_name("f~") if how == "rename" else file).open("a"))
                writer.write("the user's")  # buffered until it is closed
                if how != "keep open":
                    writer.close()
                if how == "rename":
                    os.rename(writer.name, file)
            return real(*arguments, **options)

        return call

    for module, name in ((libc, "renameat2"), (os, "link"), (os, "unlink")):
        patch.setattr(module, name, counted(getattr(module, name)))
    return writers


@pytest.mark.parametrize(("how", "keep_ns"), [("rename", DAY_NS), ("append", 0), ("keep open", 0)])
@pytest.mark.parametrize(
    ("case", "change"),
    [
        *(("no flags", change) for change in ("echo new >f", "rm f", "rm f; mkdir f", "rm f; ln -s g f", "mv f g")),
        ("no flags, no file", "echo new >f"),
        ("other project", "rm f"),
        ("other project", "echo new >f"),
        ("full project", "rm f"),
    ],
)
def test_a_write_before_any_step_of_a_commit_stays(
    site: Callable[..., Site], case: str, change: str, keep_ns: int, how: str
) -> None:
    def no_transit(name, *arguments, **options):
        if os.fsencode(name).startswith(transit.PREFIX):
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))
        mkdir(name, *arguments, **options)

    mkdir = os.mkdir
    for number in itertools.count():
        s = site("xfs" if "project" in case else "bindfs", keep_versions_ns=keep_ns)
        (s.here / ("other" if "no file" in case else "f")).write_text("old")
        s.sync()
        if "project" in case:
            in_new_projects(s)
        subprocess.run(change, shell=True, cwd=s.here, check=True)
        with pytest.MonkeyPatch.context() as patch:
            if case == "full project":
                patch.setattr(os, "mkdir", no_transit)
            writers = write_before_call(number, s.there / "f", how, patch)
            s.b.mirror(s.a)
        if not writers:
            assert number > 0 and look(s.there) == look(s.here)
            break
        writers[0].close()
        files = [*s.there.iterdir(), *(s.b.root.glob(".l2sync/aside/*/*") if how == "keep open" else ())]
        assert any("the user's" in file.read_text() for file in files if file.is_file()), number


@pytest.mark.parametrize("free", range(5))
def test_a_full_disk_without_exchange_makes_no_deletion_and_no_conflict(tmp_path: Path, free: int) -> None:
    with (
        mounted("tmpfs", tmp_path / "lower", tmp_path / "none", 800) as lower,
        mounted("bindfs", tmp_path / "upper", lower / "image", 0) as upper,
    ):
        s = Site("bindfs", upper, tmp_path, keep_versions_ns=DAY_NS)
        with contextlib.closing(s.a.store), contextlib.closing(s.b.store):
            (s.here / "f").write_text("old")
            s.sync()
            (s.here / "f").write_text("theirs")
            key, entries = s.b.stage(s.a, s.a.scan())
            room = os.statvfs(lower)  # on tmpfs, a hard link takes an inode
            run("mount", "-o", f"remount,nr_inodes={room.f_files - room.f_ffree + free}", lower)
            with contextlib.suppress(Paused):
                s.b.commit(key, entries)
            assert os.listdir(s.there) == ["f"]
            assert b"old" in [file.read_bytes() for file in s.b.root.rglob("*") if file.is_file()]


@pytest.mark.parametrize("command", ["resolve", "restore"])
def test_a_kill_in_a_command_without_exchange_makes_no_deletion_and_no_conflict(
    site: Callable[..., Site], command: str
) -> None:
    for step in itertools.count(1):
        s = site("bindfs", keep_versions_ns=DAY_NS)
        for text in ("first", "standing"):
            (s.here / "f").write_text(text)
            s.sync()
        standing = s.b.entries[TreePath(b"d/f")]
        copy = conflict_path(msgspec.structs.replace(standing, dot=(1, 1)))
        (s.b.root / os.fsdecode(copy)).write_text("winner")
        s.b.scan()
        names, winner = set(os.listdir(s.there)), s.b.entries[copy]
        s.b.store.close()
        if (child := os.fork()) == 0:
            try:
                s.b.open()
                die_after(step)
                if command == "resolve":
                    s.b.store.history.keep_one(standing.path, winner, standing, [winner])
                else:
                    s.b.store.history.restore(standing.path, None)
            finally:
                os._exit(0)
        is_killed = os.waitpid(child, 0)[1] != 0
        s.b.open()
        assert {"f"} <= set(os.listdir(s.there)) <= names, step
        assert b"standing" in [(s.there / "f").read_bytes(), *kept(s.b).values()], step
        if not is_killed:
            assert (s.there / "f").read_text() == ("winner" if command == "resolve" else "first")
            break


def test_what_has_another_project_is_set_aside(site: Callable[..., Site]) -> None:
    s = site("xfs")
    make_old(s.here / "sub")
    (s.here / "f").write_text("text")
    s.sync()
    for path in (s.there, s.b.root / ".l2sync"):
        run("xfs_io", "-c", f"chproj {next(_numbers)}", "-c", "chattr +P", path)
    places, left = s.b.set_aside(b"d/sub", b"d/f")
    assert left == {} and os.listdir(s.there) == []
    assert look(places[0] / "d") == look(s.here)


def test_a_file_that_no_rename_can_move_stays_with_a_remedy(site: Callable[..., Site]) -> None:
    s = site("xfs")
    (s.here / "f").write_text("old")
    os.link(s.here / "f", s.here / "g")
    s.sync()
    in_new_projects(s)
    (s.here / "f").unlink()
    assert "chattr -p" in s.b.mirror(s.a).failed[b"d/f"]
    assert sorted(os.listdir(s.there)) == ["f", "g"]


def test_an_open_file_that_only_a_copy_can_bring_back_is_set_aside(
    site: Callable[..., Site], monkeypatch: pytest.MonkeyPatch
) -> None:
    s = site("xfs")
    (s.here / "f").write_text("old")
    s.sync()
    run("xfs_io", "-c", f"chproj {next(_numbers)}", "-c", "chattr +P", s.there)
    (s.here / "f").unlink()
    rename, writers = swap.rename_beneath, []

    def opened_first(*arguments):
        if arguments[0] == b"f" and not writers:
            writers.append((s.there / "f").open("a"))
        rename(*arguments)

    monkeypatch.setattr(swap, "rename_beneath", opened_first)
    assert ".l2sync/aside" in s.b.mirror(s.a).failed[b"d/f"]
    with writers[0] as writer:
        writer.write(" and more")
    assert [file.read_text() for file in s.b.root.glob(".l2sync/aside/*/*f")] == ["old and more"]


@pytest.mark.parametrize("known", [True, False], ids=["known domain", "any other cause"])
@pytest.mark.parametrize("kind", DOMAINS)
def test_a_renamed_directory_appears_whole(
    site: Callable[..., Site], kind: str, known: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    s = site(kind)
    make_old(s.here / "old")
    if known:
        os.link(s.here / "old/mode", s.here / "outside")
    else:
        monkeypatch.setattr(hidden_directories, "is_other_domain", lambda *_: False)
    s.sync()
    (s.here / "old").rename(s.here / "new")
    s.sync(b"d/new", b"d/old")


@pytest.mark.parametrize("kind", DOMAINS)
def test_a_hard_link_into_another_domain_becomes_a_copy(site: Callable[..., Site], kind: str) -> None:
    s = site(kind)
    (s.a.root / "a").write_text("text")
    os.link(s.a.root / "a", s.here / "f")
    os.link(s.a.root / "a", s.a.root / "z")
    result = s.b.mirror(s.a)
    assert (result.failed, result.changed) == ({}, [])
    assert (s.there / "f").read_text() == "text" and (s.b.root / "a").samefile(s.b.root / "z")
    assert s.b.scan() == []


@pytest.mark.parametrize("kind", [*DOMAINS, "bindfs"])
def test_a_directory_is_set_aside(site: Callable[..., Site], kind: str) -> None:
    s = site(kind)
    make_old(s.here / "sub")
    s.sync()
    places, left = s.b.set_aside(b"d/sub")
    assert left == {} and os.listdir(s.there) == []
    assert look(places[0] / "d/sub") == look(s.here / "sub")
    assert (places[0] / "d/sub/pair1").samefile(places[0] / "d/sub/pair2")


@pytest.mark.parametrize("aside", [False, True])
@pytest.mark.parametrize("kind", [*DOMAINS, "bindfs"])
def test_a_conflict_is_resolved(site: Callable[..., Site], kind: str, aside: bool) -> None:
    s = site(kind, copies_aside=aside, keep_versions_ns=DAY_NS)
    (s.here / "f").write_text("standing")
    s.sync()
    standing = s.b.entries[TreePath(b"d/f")]
    paths = [conflict_path(msgspec.structs.replace(standing, dot=(number, 1))) for number in (1, 2)]
    for path, text in zip(paths, ("winner", "loser"), strict=True):
        (s.b.root / os.fsdecode(path)).write_text(text)
    s.b.scan()
    s.b.scan()
    assert len(os.listdir(s.there)) == (1 if aside else 3)
    copies = [s.b.entries[path] for path in paths]
    assert s.b.store.history.keep_one(standing.path, copies[0], standing, copies).kept == 2
    assert os.listdir(s.there) == ["f"] and (s.there / "f").read_text() == "winner"
    assert {entry.path for entry in s.b.scan() if entry.deleted} == set(paths)


@pytest.mark.parametrize("kind", DOMAINS)
def test_a_save_at_the_moment_of_the_exchange_stays(
    site: Callable[..., Site], kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    s = site(kind)
    (s.here / "f").write_text("old")
    s.sync()
    (s.here / "f").write_text("theirs")
    real = transit.Transit.expose

    def expose(self: transit.Transit, hidden: bytes, exchange: bool) -> object:
        (s.there / "f").write_text("the user's")
        return real(self, hidden, exchange)

    monkeypatch.setattr(transit.Transit, "expose", expose)
    assert b"d/f" in s.b.mirror(s.a).changed
    assert os.listdir(s.there) == ["f"] and (s.there / "f").read_text() == "the user's"


def test_a_directory_that_a_user_puts_at_the_transit_name_is_not_used(
    site: Callable[..., Site], monkeypatch: pytest.MonkeyPatch
) -> None:
    s = site("btrfs")
    (s.here / "secret").write_text("text")
    real = os.mkdir

    def mkdir(name: bytes, mode: int = 0o777, *, dir_fd: int | None = None) -> None:
        real(name, mode, dir_fd=dir_fd)
        if os.fsencode(name).startswith(transit.PREFIX):
            os.chown(name, 1000, 1000, dir_fd=dir_fd)

    monkeypatch.setattr(os, "mkdir", mkdir)
    assert b"d/secret" in s.b.mirror(s.a).changed
    assert os.listdir(s.there) == []


def die_after(step: int) -> None:
    """Have this process killed after so many changes of names."""
    steps = itertools.count(1)

    def counted(real: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object, **options: object) -> object:
            result = real(*arguments, **options)
            if next(steps) == step:
                os.kill(os.getpid(), signal.SIGKILL)
            return result

        return call

    for module, name in ((swap, "rename_beneath"), (os, "mkdir"), (os, "link"), (os, "fsync")):
        setattr(module, name, counted(getattr(module, name)))


def killed_at(step: int, s: Site) -> bool:
    """Commit A's changes in a child process that is killed after so many changes of names. Returns whether it was."""
    entries = s.a.scan()
    key, _ = s.b.stage(s.a, entries)
    s.b.store.discard(key)
    s.b.store.close()
    s.a.store.close()
    if (child := os.fork()) == 0:
        try:
            s.a.open()
            s.b.open()
            key, _ = s.b.stage(s.a, entries)
            die_after(step)
            s.b.commit(key, entries)
        finally:
            os._exit(0)
    return os.waitpid(child, 0)[1] != 0


@pytest.mark.parametrize("kind", [*DOMAINS, "bindfs"])
def test_a_kill_at_any_step_leaves_old_or_new_and_no_stray(site: Callable[..., Site], kind: str) -> None:
    s = site(kind, keep_versions_ns=DAY_NS)
    (s.here / "edited").write_text("0")
    for step in itertools.count(1):
        (s.here / "deleted").write_text(f"deleted {step}")
        s.sync()
        old = look(s.here)
        (s.here / "edited").write_text(f"edited {step}")
        (s.here / "deleted").unlink()
        new = look(s.here)
        killed = killed_at(step, s)
        after_kill = look(s.there)
        s.a.open()
        s.b.open()
        for name in old:
            assert look(s.there).get(name) in (old[name], new.get(name)), step
            is_between_renames = kind == "bindfs" and name not in after_kill
            assert is_between_renames or after_kill.get(name) in (old[name], new.get(name)), step
        assert set(os.listdir(s.there)) <= old.keys(), step
        assert s.b.scan() == [], step
        result = s.b.receive(s.a, [s.a.entries[TreePath(path)] for path in (b"d", b"d/deleted", b"d/edited")])
        assert look(s.there) == new, (step, result.failed, result.changed)
        versions = {path.read_bytes() for path in (s.b.root / ".l2sync/versions/d").glob("*/*")}
        assert {thing.content for thing in old.values()} <= versions, step
        if not killed:
            assert step > 4
            break


@pytest.mark.parametrize("named", [False, True], ids=["whole scan", "reported path"])
def test_a_scan_clears_a_transit_directory_that_no_journal_names(site: Callable[..., Site], named: bool) -> None:
    s = site("btrfs")
    left = s.there / ".l2sync-transit.0123"
    left.mkdir(0o1700)
    (left / "hidden-copy1").write_text("half")
    (left / "taken").write_text("a user's")
    found = s.b.scan(b"d/.l2sync-transit.0123/taken") if named else s.b.scan()
    assert {entry.path for entry in found} <= {b"d"} and not left.exists()
    assert [path.read_text() for path in (s.b.root / ".l2sync/aside").glob("*/*")] == ["a user's"]


def test_a_directory_that_only_has_the_name_of_a_transit_directory_stays(site: Callable[..., Site]) -> None:
    s = site("btrfs")
    (s.there / ".l2sync-transit.0123").mkdir(0o700)
    (s.there / ".l2sync-transit.0123/hidden-file").write_text("root's")
    assert not s.a.mirror(s.b).failed and differences(s.b, s.a) == []
    assert (s.here / ".l2sync-transit.0123/hidden-file").exists()


def snapshot_of_a_pair(s: Site) -> None:
    (s.there / "f").write_text("text")
    os.link(s.there / "f", s.there / "g")
    run("btrfs", "subvolume", "snapshot", s.there, s.b.root / "snapshot")


def test_links_in_a_snapshot_are_other_files(site: Callable[..., Site]) -> None:
    s = site("btrfs")
    snapshot_of_a_pair(s)
    assert not s.a.mirror(s.b).failed and differences(s.b, s.a) == []
    assert (s.here / "f").stat().st_nlink == 2
    with open(s.here / "f", "a") as file:
        file.write(" and more")
    s.sync()
    assert [(s.b.root / path).read_text() for path in ("d/g", "snapshot/f")] == ["text and more", "text"]


def test_links_that_an_earlier_release_joined_are_separated_without_content(site: Callable[..., Site]) -> None:
    s = site("btrfs")
    snapshot_of_a_pair(s)
    entries = s.b.scan()
    signatures = {path: row.signature for path, row in s.b.store.index.rows(s.b.entries.keys()).items()}
    joined = [msgspec.structs.replace(one, link_group=b"x" * 16) if one.link_group else one for one in entries]
    s.b.store.index.put([(entry, signatures[entry.path]) for entry in joined])
    s.b.store.index.set_meta("links_by_subvolume", "")
    s.b.reopen()
    s.a.receive(s.b, joined)
    assert (s.here / "f").stat().st_nlink == 4
    key, entries = s.a.prepare(s.b.scan())
    assert len(entries) == 2 and s.a.missing == []
    assert not s.a.commit(key, entries).failed
    assert (s.here / "f").stat().st_nlink == 2 and differences(s.b, s.a) == []


def test_a_snapshot_has_not_the_conflict_copies_of_its_subvolume(site: Callable[..., Site]) -> None:
    s = site("btrfs", copies_aside=True)
    (s.here / "sub").mkdir()
    (s.here / "sub/f").write_text("text")
    s.sync()
    copy = conflict_path(s.b.entries[TreePath(b"d/sub/f")])
    shutil.copy(s.there / "sub/f", s.b.root / os.fsdecode(copy))
    s.b.scan()
    run("btrfs", "subvolume", "snapshot", s.there, s.b.root / "snapshot")
    assert {entry.path for entry in s.b.scan()} - {b""} == {b"snapshot", b"snapshot/sub", b"snapshot/sub/f"}
