"""The private directory: the agent's own, closed to others, and the same one whatever becomes of its name."""

from __future__ import annotations

import contextlib
import os
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import Paused, TreeOptions
from l2sync.store.commit import applier
from l2sync.store.fs.openat import RENAME_EXCHANGE, rename_beneath
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.root import marker, root_identity
from l2sync.store.root.root_identity import RootId
from l2sync.store.staging import staging
from tests.rig.replica import Replica

pytestmark = pytest.mark.root
USER = 12345
Make = Callable[..., Replica]
Pair = tuple[Replica, Replica]


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory that every user gets to, unlike pytest's own."""
    made = Path(tempfile.mkdtemp(prefix="l2s-", dir="/var/tmp"))
    made.chmod(0o711)
    yield made
    shutil.rmtree(made, ignore_errors=True)


@pytest.fixture
def make(place: Path) -> Iterator[Make]:
    made: list[Replica] = []

    def build(name: str, **options: object) -> Replica:
        made.append(Replica(place, name, TreeOptions(**options)))
        return made[-1]

    yield build
    for one in made:
        one.store.close()


@pytest.fixture
def users(make: Make) -> Pair:
    """A, and B whose root belongs to a user; both have f and root's d/secret, which the user cannot read.

    Told to take what belongs to root all the same.
    """
    a, b = make("a"), make("b", keep_versions_ns=10**18, keep_versions_bytes=10**6, privileged=True)
    os.chown(b.root, USER, USER)
    b.scan()
    (a.root / "d").mkdir(mode=0o700)
    (a.root / "d/secret").write_text("secret")
    (a.root / "f").write_text("f")
    b.receive(a, [entry for entry in a.scan() if entry.path])
    return a, b


def as_user(job: Callable[[], object]) -> bool:
    """Do it as the unprivileged user, in a process of its own; whether the system let it."""
    child = os.fork()
    if child == 0:
        code = 1
        try:
            os.setgroups([])
            os.setresgid(USER, USER, USER)
            os.setresuid(USER, USER, USER)
            job()
            code = 0
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def refused(one: Replica, match: str) -> None:
    """The tree is paused for its private directory alone, and approving does not change that."""
    assert match in (one.store.health() or ""), one.store.health()
    assert "move .l2sync out of the tree" in (one.store.health() or "") and not one.store.held
    for step in (lambda: one.store.scan(None), one.store.accept):
        with pytest.raises(Paused, match="out of the tree, and the agent makes a new one"):
            step()


def inode(path: Path) -> int:
    return path.lstat().st_ino


# --- somebody else's ------------------------------------------------------------------------------


def test_a_directory_that_a_user_has_made_is_not_adopted(make: Make) -> None:
    one = make("one")
    one.store.close()
    shutil.rmtree(one.root / ".l2sync")
    shutil.rmtree(one.state)
    os.chown(one.root, USER, USER)
    assert as_user(lambda: os.mkdir(one.root / ".l2sync", 0o777))
    one.open()
    refused(one, f"belongs to user {USER}")
    assert os.listdir(one.root / ".l2sync") == []
    os.rename(one.root / ".l2sync", one.root / "mine")
    assert one.store.health() is None
    assert (one.root / ".l2sync").stat().st_uid == os.geteuid()


def access_list(*entries: tuple[int, int, int]) -> bytes:
    """As system.posix_acl_access holds one: tag, permissions, id."""
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)


NOBODY = 0xFFFFFFFF
GRANTS_USER = access_list((1, 7, NOBODY), (2, 7, USER), (4, 0, NOBODY), (16, 7, NOBODY), (32, 0, NOBODY))
SPOILED: dict[str, Callable[[Path], object]] = {
    "owner": lambda it: os.chown(it, USER, -1),
    "group": lambda it: it.chmod(0o710),
    "others": lambda it: it.chmod(0o701),
    "list": lambda it: os.setxattr(it, "system.posix_acl_access", GRANTS_USER),
}


@pytest.mark.parametrize("how", SPOILED)
@pytest.mark.parametrize("what", ["", "staging", "versions", "aside", "id", "written"])
@pytest.mark.parametrize("restarted", [False, True])
def test_what_others_may_enter_or_own_is_reclaimed(users: Pair, how: str, what: str, restarted: bool) -> None:
    a, b = users
    (a.root / "d/secret").write_text("makes a version")
    b.receive(a, [entry for entry in a.scan() if entry.path])
    b.set_aside(b"f")
    it = b.root / ".l2sync" / what
    if restarted:
        b.store.close()
    SPOILED[how](it)
    if restarted:
        b.open()
    assert b.store.health() is None and f"{it} " in b.store.take_news()[0]
    assert (it.stat().st_uid, it.stat().st_mode & 0o077) == (os.geteuid(), 0)
    assert [one.read_text() for one in b.root.glob(".l2sync/versions/d/secret/*")] == ["secret"]


def test_a_new_index_reclaims_one_with_any_marker_and_uses_nothing_in_it(make: Make) -> None:
    b = make("b")
    b.store.close()
    private = b.root / ".l2sync"
    (private / "id").write_text("0" * 32)
    (private / "versions").mkdir(exist_ok=True)
    (private / "versions/forged").write_text("forged")
    subprocess.run(["chown", "-R", str(USER), private], check=True)
    b.open()
    assert b.store.health() is None and private.stat().st_uid == os.geteuid()
    assert list(private.rglob("forged")) == list(private.glob("untrusted-*/versions/forged")) != []


def test_one_without_the_marker_is_not_reclaimed(users: Pair) -> None:
    _, b = users
    os.chown(b.root / ".l2sync", USER, USER)
    (b.root / ".l2sync/id").write_text("0" * 32)
    refused(b, f"belongs to user {USER}")
    assert (b.root / ".l2sync").stat().st_uid == USER


@pytest.mark.parametrize("command", [f"chown -R {USER}", "chmod -R 777"])
def test_what_a_user_had_open_in_it_shows_him_nothing_later(make: Make, command: str) -> None:
    a, b = make("a"), make("b", keep_versions_ns=10**18, keep_versions_bytes=10**6, privileged=True)
    (a.root / "d").mkdir(mode=0o700)
    for text in ("first", "second"):
        (a.root / "d/secret").write_text(text)
        b.mirror(a)
    (a.root / "d/secret").write_text("third")
    key, entries = b.prepare(a.scan())
    subprocess.run([*command.split(), b.root / ".l2sync"], check=True)
    places = [b.root / ".l2sync", *(b.root / ".l2sync").rglob("*")]
    held = [(os.open(one, os.O_RDONLY if one.is_dir() else os.O_RDWR), one.is_dir()) for one in places]
    for step in lambda: b.deliver(a, key, entries), lambda: b.commit(key, entries):
        with pytest.raises(Paused, match="fetched again"):
            step()
    assert b.store.health() is None
    assert not b.commit(key, entries).applied, "what was staged is not used"
    for text in ("fourth", "fifth"):
        (a.root / "d/secret").write_text(text)
        b.mirror(a)
    assert (b.root / "d/secret").read_text() == "fifth"

    def pry() -> None:
        for fd, is_directory in held:
            with contextlib.suppress(OSError):
                files = [os.open(name, os.O_RDONLY, dir_fd=fd) for name in os.listdir(fd)] if is_directory else [fd]
                assert not {os.pread(one, 9, 0) for one in files} & {b"second", b"third", b"fourth", b"fifth"}
        for fd, is_directory in held:
            if not is_directory:
                os.pwrite(fd, b"forged", 0)

    assert as_user(pry)
    for fd, _ in held:
        os.close(fd)
    assert [one.read_bytes()[:1] for one in b.root.glob(".l2sync/ancestors/*")].count(b"f") == 1
    assert b.store.health() is None


@pytest.mark.parametrize("what", ["file", "link", "full"])
def test_what_is_no_directory_of_ours_pauses(make: Make, what: str) -> None:
    one = make("one")
    one.store.close()
    shutil.rmtree(one.root / ".l2sync")
    shutil.rmtree(one.state)
    if what == "file":
        (one.root / ".l2sync").touch(0o600)
    elif what == "link":
        (one.root / ".l2sync").symlink_to(one.state)
    else:
        (one.root / ".l2sync/staging/precious").mkdir(parents=True, mode=0o700)
        (one.root / ".l2sync").chmod(0o700)
        (one.root / ".l2sync/staging").chmod(0o700)
    one.open()
    refused(one, "is not empty" if what == "full" else "is not a directory")
    if what == "full":
        assert (one.root / ".l2sync/staging/precious").exists(), "root's own, which a user gave this name"


def test_a_file_system_mounted_over_it_pauses(users: Pair) -> None:
    _, b = users
    b.store.close()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=0700", "none", b.root / ".l2sync"], check=True)
    try:
        b.open()
        refused(b, "is on another file system")
    finally:
        b.store.close()
        subprocess.run(["umount", b.root / ".l2sync"], check=True)
        b.open()
    assert b.store.health() is None


def test_a_batchs_directory_is_new_and_has_a_name_that_nobody_knows(
    users: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = users
    (a.root / "f").write_text("one")
    (a.root / "g").write_text("two")
    made = {entry.path: entry for entry in a.scan()}
    areas = list[str]()
    for path in (b"f", b"g"):
        key, entries = b.prepare([made[TreePath(path)]])
        areas += sorted(set(os.listdir(b.root / ".l2sync/staging")) - set(areas))
        b.deliver(a, key, entries)
    (one, random), (other, another) = (area.split(".") for area in areas)
    assert random != another and len(bytes.fromhex(random)) == 8 and one != other
    monkeypatch.setattr(staging.secrets, "token_hex", lambda _: random)
    with pytest.raises(FileExistsError):
        staging.StagedBatch(b.store.guard.check(), one)


def test_nothing_that_is_staged_can_be_had_or_changed_by_the_roots_owner(users: Pair) -> None:
    """He puts a directory of his own in the place of `.l2sync`, before and during a batch, with all names there are."""
    a, b = users
    private, mine = b.root / ".l2sync", b.root / "mine"

    def exchange() -> None:
        mine.mkdir(mode=0o777)
        for name in ("staging", "versions", "aside"):
            (mine / name).mkdir(mode=0o777)
            (mine / name).chmod(0o777)
        os.rename(private, b.root / "theirs")
        os.rename(mine, private)

    (a.root / "d/secret").write_text("another secret")
    made = a.scan()
    assert as_user(exchange)
    key, entries = b.prepare(made)
    assert inode(private) != inode(b.root / "theirs") and private.stat().st_uid == os.geteuid()
    assert as_user(lambda: (os.rename(private, b.root / "x"), os.rename(b.root / "theirs", private)))
    b.deliver(a, key, entries)
    assert not b.commit(key, entries).failed
    assert (b.root / "d/secret").read_text() == "another secret" and (b.root / "d/secret").stat().st_uid == 0
    found = [path for top in ("x", "theirs") for path in (b.root / top).rglob("*") if path.is_file()]
    assert found == [] and not as_user(lambda: (b.root / "d/secret").read_text())


# --- moved, removed -------------------------------------------------------------------------------


@pytest.mark.parametrize("instead", [False, True])
@pytest.mark.parametrize("restarted", [False, True])
def test_a_user_who_renames_it_stops_nothing(users: Pair, restarted: bool, instead: bool) -> None:
    a, b = users
    number = inode(b.root / ".l2sync")
    (a.root / "f").write_text("makes a version")
    b.mirror(a)
    if restarted:
        b.store.close()
    assert as_user(lambda: os.rename(b.root / ".l2sync", b.root / "x"))
    if instead:
        assert as_user(lambda: os.mkdir(b.root / ".l2sync"))
    if restarted:
        b.open()
    assert b.store.health() is None and not b.store.held
    assert inode(b.root / ".l2sync") == number
    assert [told for told in b.store.take_news() if "renamed to x," in told] and b.store.take_news() == []
    (a.root / "f").write_text("goes on")
    assert not b.mirror(a).failed and (b.root / "f").read_text() == "goes on"
    assert {entry.path for entry in b.scan()} <= ({b"", b"x"} if instead else {b""})
    assert len(b.store.history.versions(TreePath(b"f"))) == 2


def test_renaming_it_within_a_batch_takes_nothing_away(users: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = users
    (a.root / "f").write_text("new")
    (a.root / "g").write_text("new")
    made = a.scan()
    key, entries = b.prepare(made)
    as_user(lambda: os.rename(b.root / ".l2sync", b.root / "x"))
    b.deliver(a, key, entries)
    real = applier.Applier.run

    def renaming(*args: object) -> object:
        assert as_user(lambda: (os.rename(b.root / ".l2sync", b.root / "y"), os.mkdir(b.root / ".l2sync", 0o777)))
        return real(*args)

    monkeypatch.setattr(applier.Applier, "run", renaming)
    assert not b.commit(key, entries).failed
    assert (b.root / "f").read_text() == "new" == (b.root / "g").read_text()
    assert os.listdir(b.root / ".l2sync") == []
    assert b.store.health() is None and os.listdir(b.root / "y") == []


def test_where_it_cannot_be_put_back_work_goes_on_and_it_is_not_told_as_content(
    users: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = users
    monkeypatch.setattr(marker, "rename_beneath", lambda *_: (_ for _ in ()).throw(OSError(22, "not here")))
    assert as_user(lambda: os.rename(b.root / ".l2sync", b.root / "x"))
    (a.root / "f").write_text("goes on")
    assert not b.mirror(a).failed and (b.root / "f").read_text() == "goes on"
    assert {entry.path for entry in b.scan(b"x", b"x/staging", b"x/id", b"")} <= {b""}
    assert {entry.path for entry in b.scan()} <= {b""}
    assert not b.store.unsettled and (b.root / "x/id").exists()


@pytest.mark.parametrize("whole", [False, True])
def test_a_directory_put_in_the_place_of_one_that_was_seen_is_not_looked_into(
    users: Pair, monkeypatch: pytest.MonkeyPatch, whole: bool
) -> None:
    """Else what is in root's own directory would be told, to all hosts, as lying in the user's."""
    _, b = users
    (b.root / "mine").mkdir()
    (b.root / "roots").mkdir(mode=0o700)
    (b.root / "roots/open").write_text("to nobody but root, by the directory's mode")
    real, exchanged = Beneath.open, list[int]()

    def exchanging(self: Beneath, path: bytes, *how: int) -> int:
        if path == b"mine" and not exchanged:
            exchanged.append(1)
            rename_beneath(b"mine", self.fd, b"roots", self.fd, RENAME_EXCHANGE)
        return real(self, path, *how)

    monkeypatch.setattr(Beneath, "open", exchanging)
    told = {entry.path: entry for entry in (b.scan() if whole else b.scan(b"mine"))}
    assert exchanged and TreePath(b"mine/open") not in told and TreePath(b"mine") in b.store.unsettled
    b.scan()
    assert b.entries[TreePath(b"mine")].mode == 0o700 and TreePath(b"mine/open") in b.entries


@pytest.mark.parametrize("moved", [False, True])
@pytest.mark.parametrize("restarted", [False, True])
def test_one_that_the_administrator_has_removed_is_made_again(users: Pair, restarted: bool, moved: bool) -> None:
    a, b = users
    if restarted:
        b.store.close()
    if moved:
        os.rename(b.root / ".l2sync", b.root.with_name("elsewhere"))
    else:
        shutil.rmtree(b.root / ".l2sync")
    if restarted:
        b.open()
    assert b.store.health() is None
    assert any("made again" in told for told in b.store.take_news())
    assert (b.root / ".l2sync").stat().st_mode & 0o7777 == 0o700
    (a.root / "f").write_text("goes on")
    assert not b.mirror(a).failed and not any(seen.deleted for seen in b.store.scan(None))
    b.reopen()
    assert b.store.health() is None and not b.store.outdated


def test_an_emptied_mount_point_or_an_earlier_state_is_not_taken_for_the_root(users: Pair) -> None:
    _, b = users
    away = b.root.with_name("away")
    os.rename(b.root, away)
    b.root.mkdir()
    assert "no marker" in (b.store.health() or "") and b.store.held and os.listdir(b.root) == []
    b.root.rmdir()
    os.rename(away, b.root)
    assert b.store.health() is None
    known = RootId.parse(b.store.index.meta("home") or "")
    assert known is not None and known.birth and known.inode == inode(b.root)
    later = RootId(known.inode, known.birth, known.private, (b.root.stat().st_ctime_ns) + 10**12)
    b.store.index.set_meta("home", str(later))
    b.store.close()
    shutil.rmtree(b.root / ".l2sync")
    b.open()
    assert "no marker" in (b.store.health() or "") and b.store.held, "as the root was before it had one"


@pytest.mark.parametrize("change", [{"inode": 1}, {"birth": 1}, {"birth": 0}])
def test_another_root_is_not_known(users: Pair, change: dict[str, int]) -> None:
    _, b = users
    known = RootId.parse(b.store.index.meta("home") or "")
    assert known is not None
    fields = {"inode": known.inode, "birth": known.birth, "private": known.private, "since": 0} | change
    b.store.index.set_meta("home", str(RootId(**fields)))
    b.store.close()
    shutil.rmtree(b.root / ".l2sync")
    b.open()
    assert "no marker" in (b.store.health() or "") and b.store.held


@pytest.mark.parametrize("restarted", [False, True])
def test_where_no_time_of_birth_is_told_a_root_is_known_while_it_is_held_open(
    users: Pair, monkeypatch: pytest.MonkeyPatch, restarted: bool
) -> None:
    _, b = users
    monkeypatch.setattr(root_identity, "birth_time", lambda fd: 0)
    b.reopen()
    b.store.index.set_meta("home", str(RootId.of(b.store.guard.check().fd, inode(b.root / ".l2sync"))))
    assert b.store.health() is None
    if restarted:
        b.store.close()
    shutil.rmtree(b.root / ".l2sync")
    if restarted:
        b.open()
    assert bool(b.store.health()) == b.store.held == restarted


# --- on mounted file systems ----------------------------------------------------------------------


@pytest.fixture
def nested(users: Pair) -> Iterator[Pair]:
    """B has a file system of the user's at m, which belongs to the tree."""
    a, b = users
    (b.root / "m").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size=8m,uid={USER},mode=0755", "none", b.root / "m"], check=True)
    b.store.close()
    b.options = TreeOptions(cross_mounts=True, privileged=True)
    yield a, b
    b.store.close()
    subprocess.run(["umount", "-l", b.root / "m"], check=True)
    b.open()


def test_on_a_mounted_file_system_it_is_put_back_too(nested: Pair) -> None:
    a, b = nested
    b.open()
    b.scan()
    assert as_user(lambda: os.rename(b.root / "m/.l2sync", b.root / "m/x"))
    (a.root / "m").mkdir()
    (a.root / "m/f").write_text("in m")
    assert not b.mirror(a).failed and (b.root / "m/f").read_text() == "in m"
    assert not b.store.unreadable and os.listdir(b.root / "m/.l2sync/staging") == []
    assert [told for told in b.store.take_news() if "/m: .l2sync had been renamed to x," in told]


def test_on_a_mounted_file_system_one_that_a_user_has_made_shuts_that_alone(nested: Pair) -> None:
    a, b = nested
    assert as_user(lambda: os.mkdir(b.root / "m/.l2sync", 0o777))
    b.open()
    b.scan()
    assert f"belongs to user {USER}" in b.store.unreadable[TreePath(b"m")]
    (a.root / "f").write_text("goes on")
    b.mirror(a)
    assert (b.root / "f").read_text() == "goes on" and os.listdir(b.root / "m/.l2sync") == []
    os.rename(b.root / "m/.l2sync", b.root / "m/mine")
    b.scan()
    assert not b.store.unreadable and (b.root / "m/.l2sync").stat().st_uid == os.geteuid()


# --- in another spelling --------------------------------------------------------------------------


@pytest.mark.parametrize("spelled", [".L2SYNC", ".l2\u200bsync", "l2sync~1"])
def test_another_spelling_of_its_name_is_named_and_not_kept_in_sync(users: Pair, spelled: str) -> None:
    _, b = users
    (b.root / spelled).mkdir()
    (b.root / spelled / "id").write_text("a user's")
    path = TreePath(os.fsencode(spelled))
    assert {entry.path for entry in b.scan()} <= {b""}
    assert "file systems that ignore case" in b.store.unreadable[path]
    assert {entry.path for entry in b.scan(path, path + b"/id")} <= {b""}
    os.rename(b.root / spelled, b.root / "other")
    assert {entry.path for entry in b.scan()} >= {b"other", b"other/id"} and not b.store.unreadable


def test_on_a_mounted_file_system_another_spelling_is_refused_too(nested: Pair) -> None:
    a, b = nested
    b.open()
    b.scan()
    (a.root / "m/.L2SYNC").mkdir(parents=True)
    (a.root / "m/.L2SYNC/id").write_text("forged")
    made = a.scan()
    key, entries = b.prepare(made)
    b.deliver(a, key, [entry for entry in entries if entry.path not in b.unstaged])
    assert {b"m/.L2SYNC", b"m/.L2SYNC/id"} <= b.commit(key, entries).failed.keys()
    assert (b.root / "m/.l2sync/id").read_text().startswith("within ")


def test_where_directories_fold_case_nothing_leads_there(place: Path, make: Make) -> None:
    """On ext4, where the kernel can."""
    image, where = place / "image", place / "folded"
    with image.open("wb") as file:
        file.truncate(64 << 20)
    where.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-O", "casefold", image], check=True)
    if subprocess.run(["mount", "-o", "loop", image, where], check=False, capture_output=True).returncode:
        pytest.skip("this kernel does not mount ext4 with case folding")
    try:
        (where / "folded").mkdir()
        subprocess.run(["chattr", "+F", where / "folded"], check=True)
        (where / "folded/b").mkdir()
        one = make("folded/folded/b")
        one.scan()
        assert inode(one.root / ".L2SYNC") == inode(one.root / ".l2\u200bsync") == inode(one.root / ".l2sync")
        os.rename(one.root / ".l2sync", one.root / ".L2SYNC")
        (one.root / "f").write_text("goes on")
        assert {entry.path for entry in one.scan()} <= {b"", b"f"} and one.store.health() is None
        one.store.close()
    finally:
        subprocess.run(["umount", "-l", where], check=True)
