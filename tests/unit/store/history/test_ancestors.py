"""A restored file is never more open than it was, counting the directories above it."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from l2sync.base.time_units import DAY
from l2sync.modtree import Entry, TreePath
from l2sync.store import CannotResolve
from l2sync.store.fs.openat import RENAME_EXCHANGE, rename_beneath
from l2sync.store.fs.xattrs import Xattrs
from l2sync.store.history import versions
from tests.rig.access import is_readable
from tests.rig.path_restore import restore_path
from tests.rig.replica import Replica, differences

from .test_versions import crash_in_commit

pytestmark = pytest.mark.root
Pair = tuple[Replica, Replica]
Make = Callable[..., Replica]
USER, THIRD, STAFF = 12345, 23456, 500
KEY = TreePath(b"top/closed/sub/key")


def can_read(host: Replica, path: bytes = KEY, uid: int = USER) -> bool:
    """Whether the kernel lets a user read a path, starting at the tree's root."""
    return is_readable(host.root, path, uid)


def make_directory(path: Path, mode: int, uid: int = 0, gid: int = 0) -> None:
    path.mkdir(exist_ok=True)
    os.chown(path, uid, gid)
    path.chmod(mode)


def setfacl(path: Path, *words: str) -> None:
    subprocess.run(["setfacl", *words, path], check=True)


def hosts(replica: Make, **options: object) -> Pair:
    """A, and B, which keeps what A replaces. Only the mode of `closed` protects the key."""
    a = replica("a", privileged=True, **options)
    b = replica("b", privileged=True, keep_versions_ns=DAY, keep_versions_bytes=1 << 20, **options)
    b.scan()
    for path, mode in (("", 0o755), ("top", 0o755), ("top/closed", 0o700), ("top/closed/sub", 0o755)):
        make_directory(a.root / path, mode)
    (a.root / KEY.decode()).write_text("secret")
    (a.root / KEY.decode()).chmod(0o644)
    b.mirror(a)
    assert not can_read(b)
    return a, b


@pytest.fixture(params=["committed", "copied"])
def two(replica: Make, request: pytest.FixtureRequest) -> Pair:
    a, b = hosts(replica)
    b.is_held = request.param == "copied"
    return a, b


def delete(a: Replica, b: Replica, path: str = "top/closed", in_sync: bool = True) -> None:
    """Bring B up to date, then delete a path on A. ``in_sync``: whether B knows that it was up to date."""
    b.mirror(a)
    if in_sync:
        b.store.note_together(int(time.time()) + 1)
    shutil.rmtree(a.root / path) if (a.root / path).is_dir() else (a.root / path).unlink()
    assert not b.mirror(a).failed


def refusal(b: Replica, path: bytes = KEY) -> str:
    done = restore_path(b, path)
    changed, failed = done.changed, done.failed
    assert not changed and not os.path.lexists(b.root / KEY.decode())
    return failed[KEY]


def restore(b: Replica) -> None:
    assert restore_path(b, KEY).failed == {}
    assert (b.root / KEY.decode()).read_text() == "secret"


def attributes(path: Path) -> tuple[int, int, int]:
    status = os.lstat(path)
    return stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid


def records(b: Replica) -> list[Path]:
    return list(b.root.glob(".l2sync/ancestors/*"))


@pytest.mark.sampled
@pytest.mark.parametrize("indexed", [False, True])
@pytest.mark.parametrize(("mode", "uid"), [(0o755, 0), (0o711, 0), (0o755, USER), (0o700, USER), (0o000, USER)])
@pytest.mark.parametrize("asked", [KEY, b"top/closed", b""])
def test_a_directory_made_again_does_not_get_it(two: Pair, mode: int, uid: int, indexed: bool, asked: bytes) -> None:
    a, b = two
    delete(a, b)
    make_directory(b.root / "top/closed", mode, uid)
    if indexed:
        b.scan()
    why = refusal(b, asked)
    assert f"top/closed was 0700 0:0 and is {mode:04o} {uid}:0" in why and ".l2sync/versions/top/closed/sub/key/" in why
    assert os.listdir(b.root / "top/closed") == [], "a refusal leaves nothing behind"
    assert "move that directory away" in why
    (b.root / "top/closed").rename(b.root / "top/away")
    b.scan()
    restore(b)
    assert attributes(b.root / KEY.decode()) == (0o644, 0, 0) and not can_read(b)


@pytest.mark.parametrize("tombstone", ["replaced here", "replaced there", "expired"])
def test_directories_come_back_as_they_were_whatever_their_tombstones_say(two: Pair, tombstone: str) -> None:
    a, b = two
    delete(a, b)
    if tombstone == "expired":
        b.store.index.forget([TreePath(b"top/closed"), TreePath(b"top/closed/sub")])
    else:
        host, other = (b, a) if tombstone == "replaced here" else (a, b)
        make_directory(host.root / "top/closed", 0o755, USER)
        other.mirror(host)
        (host.root / "top/closed").rmdir()
        other.mirror(host)
    assert b.store.history.give_back([KEY, TreePath(b"top/closed"), TreePath(b"top/closed/sub")])[1] == []
    a.mirror(b)
    for host in two:
        assert attributes(host.root / "top/closed") == (0o700, 0, 0)
        assert attributes(host.root / "top/closed/sub") == (0o755, 0, 0)
        assert (host.root / KEY.decode()).exists() and not can_read(host)


def test_a_peer_cannot_have_it_restored_into_an_open_directory(two: Pair) -> None:
    a, b = two
    delete(a, b)
    make_directory(a.root / "top/closed", 0o755)
    b.mirror(a)
    assert b.store.history.give_back([KEY]) == ([], [KEY]) and not can_read(b)


def test_a_directory_that_is_opened_by_the_commit_that_deletes_it(two: Pair) -> None:
    a, b = two
    shutil.rmtree(a.root / "top/closed")
    make_directory(a.root / "top/closed", 0o755)
    b.mirror(a)
    assert "top/closed was 0700" in refusal(b)


def made_again(a: Replica, how: str) -> tuple[list[Entry], list[Entry]]:
    """A makes `closed` again for all users, without the key. Returns the other entries, and the key's."""
    shutil.rmtree(a.root / "top/closed")
    for path in ("top/closed", "top/closed/sub"):
        make_directory(a.root / path, 0o755)
    if how == "replaced":
        (a.root / KEY.decode()).write_text("public")
    entries = a.scan()
    return [one for one in entries if one.path != KEY], [one for one in entries if one.path == KEY]


@pytest.mark.parametrize("how", ["deleted", "replaced"])
def test_a_directory_that_is_opened_before_the_deletion_arrives(two: Pair, how: str) -> None:
    a, b = two
    directories, key = made_again(a, how)
    assert not b.receive(a, directories).failed and not b.receive(a, key).failed
    done = restore_path(b, KEY)
    changed, failed = done.changed, done.failed
    assert not changed and "top/closed was 0700" in failed[KEY]


@pytest.mark.parametrize("since", ["a later deletion", "in sync"])
def test_a_directory_that_was_opened_with_the_file_in_it_is_recorded_as_open(two: Pair, since: str) -> None:
    a, b = two
    (a.root / "top/closed").chmod(0o755)
    b.mirror(a)
    (a.root / KEY.decode()).unlink()
    entries, later = a.scan(), int(time.time()) + 60
    if since == "in sync":
        b.store.note_together(later)
    else:
        entries = [replace(one, size=later) if one.deleted else one for one in entries]
    b.receive(a, entries)
    restore(b)
    assert can_read(b)


def test_a_new_owners_file_is_not_recorded_as_the_former_owners(two: Pair) -> None:
    a, b = two
    shutil.rmtree(a.root / "top/closed")
    make_directory(a.root / "top/closed", 0o700, USER)
    b.mirror(a)
    make_directory(a.root / "top/closed", 0o700, THIRD)
    make_directory(a.root / "top/closed/sub", 0o755, THIRD)
    (a.root / KEY.decode()).write_text("secret")
    delete(a, b, in_sync=False)
    restore(b)
    assert not can_read(b)


@pytest.mark.parametrize("how", ["deleted", "replaced"])
@pytest.mark.system
def test_a_directory_stays_closed_while_the_file_cannot_go(two: Pair, how: str) -> None:
    a, b = two
    directories, key = made_again(a, how)
    with ExitStack() as stack:
        if subprocess.run(["chattr", "+i", b.root / KEY.decode()], check=False).returncode:
            pytest.skip("this file system has no immutable files")
        stack.callback(subprocess.run, ["chattr", "-i", b.root / KEY.decode()], check=True)
        b.scan()
        result = b.receive(a, directories + key)
        assert TreePath(b"top/closed") in result.failed and not can_read(b)
    b.scan()
    assert not b.receive(a, key).failed and not b.receive(a, directories).failed
    assert attributes(b.root / "top/closed") == (0o755, 0, 0)
    assert "top/closed was 0700" in restore_path(b, KEY).failed[KEY]


@pytest.mark.parametrize("how", ["deleted", "replaced"])
def test_a_directory_waits_for_no_file_that_is_being_written(two: Pair, how: str) -> None:
    a, b = two
    directories, key = made_again(a, how)
    with (b.root / KEY.decode()).open("a"):
        assert b.receive(a, directories + key).failed.keys() == {KEY}
    assert attributes(b.root / "top/closed") == (0o755, 0, 0)


def test_a_directory_stays_closed_while_one_below_it_cannot_be_closed(two: Pair) -> None:
    a, b = two
    (a.root / "top/closed/sub").chmod(0o700)
    (a.root / "top/closed").chmod(0o755)
    (b.root / "top/closed/sub").chmod(0o775)  # not scanned yet
    result = b.receive(a, a.scan())
    assert not can_read(b)
    assert TreePath(b"top/closed") in result.changed and not result.failed, "it comes again after the scan"


def test_the_root_counts(two: Pair) -> None:
    a, b = two
    a.root.chmod(0o700)
    (a.root / "top/closed").chmod(0o755)
    delete(a, b)
    a.root.chmod(0o755)
    b.mirror(a)
    assert "the tree's root was 0700 0:0 and is 0755 0:0; give that directory its former" in refusal(b)
    b.root.chmod(0o700)
    b.scan()
    restore(b)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("then", "now", "refused"),
    [
        ("g::rx", f"u:{USER}:rx,g::rx", True),
        (f"u:{THIRD}:rx", f"u:{USER}:rx", True),
        (f"u:{USER}:-,g::rx,o::rx", "g::rx,o::rx", True),
        (f"g:{STAFF}:-,g::rx,o::rx", "g::rx,o::rx", True),
        (f"u:{USER}:rx,m::r", f"u:{USER}:rx", True),
        ("g::x,o::x", "g::rx,o::rx", True),  # its name was the secret
        (f"u:{USER}:rx,u:{THIRD}:rx", f"u:{USER}:rx", False),
        ("g::rx,o::rx", f"u:{USER}:rwx", False),
    ],
)
def test_access_control_lists_count(two: Pair, then: str, now: str, refused: bool) -> None:
    a, b = two
    setfacl(a.root / "top/closed", "-m", then)
    delete(a, b, KEY.decode())
    setfacl(a.root / "top/closed", "--set", "u::rwx,g::-,o::-")
    setfacl(a.root / "top/closed", "-m", now)
    b.mirror(a)
    assert bool(restore_path(b, KEY).failed) == refused


def test_another_group_counts(two: Pair) -> None:
    a, b = two
    make_directory(a.root / "top/closed", 0o750, 0, STAFF)
    delete(a, b)
    make_directory(b.root / "top/closed", 0o750, 0, USER)
    b.scan()
    assert f"was 0750 0:{STAFF} and is 0750 0:{USER}" in refusal(b)


def test_default_acls_come_back_and_are_not_inherited(two: Pair) -> None:
    a, b = two
    setfacl(a.root / "top/closed", "-d", "-m", f"u:{THIRD}:r")
    before = os.getxattr(a.root / "top/closed", "system.posix_acl_default")
    delete(a, b)
    b.store.index.forget([TreePath(b"top/closed")])
    setfacl(b.root / "top", "-d", "-m", f"u:{USER}:rwx")
    b.scan()
    restore(b)
    assert os.listxattr(b.root / "top/closed") == ["system.posix_acl_default"]
    assert os.getxattr(b.root / "top/closed", "system.posix_acl_default") == before
    assert os.listxattr(b.root / "top/closed/sub") == os.listxattr(b.root / KEY.decode()) == []


@pytest.mark.parametrize("instead", ["top", KEY.decode()])
def test_it_is_restored_if_something_else_protects_it_as_well(two: Pair, instead: str) -> None:
    a, b = two
    if instead != "top":
        (a.root / instead).chmod(0o600)
    delete(a, b)
    make_directory(a.root / "top/closed", 0o755)
    (a.root / "top").chmod(0o700 if instead == "top" else 0o755)
    b.mirror(a)
    restore(b)
    assert not can_read(b)


def test_the_owner_of_a_file_is_kept_out_too(two: Pair) -> None:
    a, b = two
    os.chown(a.root / KEY.decode(), USER, USER)
    (a.root / KEY.decode()).chmod(0o000)
    delete(a, b)
    make_directory(b.root / "top/closed", 0o755)
    b.scan()
    assert "top/closed was 0700" in refusal(b)


def test_a_directory_that_is_closed_here_alone_does_not_count(two: Pair) -> None:
    a, b = two
    delete(a, b)
    make_directory(a.root / "top/closed", 0o755)
    b.mirror(a)
    (b.root / "top/closed").chmod(0o700)
    assert "top/closed has just changed" in refusal(b)
    a.mirror(b)
    restore(b)
    a.mirror(b)
    assert not can_read(a) and differences(a, b) == []


def test_a_directory_that_was_closed_later_comes_back_closed(two: Pair) -> None:
    a, b = two
    (a.root / "top/closed").chmod(0o755)
    (a.root / "top/closed/early").write_text("public")
    delete(a, b, "top/closed/early")
    make_directory(a.root / "top/closed", 0o700, THIRD)
    delete(a, b)
    assert restore_path(b, b"top").failed == {}
    assert attributes(b.root / "top/closed") == (0o700, THIRD, 0) and (b.root / "top/closed/early").exists()


def test_a_link_counts_as_readable(two: Pair) -> None:
    a, b = two
    (a.root / KEY.decode()).unlink()
    (a.root / KEY.decode()).symlink_to("secret")
    delete(a, b)
    make_directory(b.root / "top/closed", 0o755)
    assert "top/closed was 0700" in refusal(b)


def test_owners_by_name(replica: Make) -> None:
    a, b = hosts(replica, owners_by_name=True)
    make_directory(a.root / "top/closed", 0o700, 1, 1)
    setfacl(a.root / "top/closed", "-m", "u:2:rx")
    before = os.getxattr(a.root / "top/closed", "system.posix_acl_access")
    delete(a, b)
    make_directory(b.root / "top/closed", 0o700, 3, 1)
    b.scan()
    assert "was 0750 1:1 with an ACL and is 0700 3:1" in refusal(b)
    (b.root / "top/closed").rmdir()
    b.scan()
    restore(b)
    a.mirror(b)
    assert attributes(a.root / "top/closed") == (0o750, 1, 1)
    assert os.getxattr(a.root / "top/closed", "system.posix_acl_access") == before


# --- other hosts ---


def test_it_reaches_no_host_that_could_not_close_the_directory_in_the_same_commit(two: Pair) -> None:
    a, b = two
    delete(a, b)
    make_directory(a.root / "top/closed", 0o755, USER)
    b.mirror(a)
    make_directory(b.root / "top/closed", 0o700)
    closing = b.scan()
    os.utime(a.root / "top/closed", ns=(5, 5))  # as its owner may
    restore(b)
    entries = closing + [entry for entry in b.scan() if entry.path != b"top/closed"]
    assert {b"top/closed", KEY} <= set(a.receive(b, entries).changed) and not can_read(a)
    a.scan()
    assert not a.receive(b, entries).failed
    assert (a.root / KEY.decode()).exists() and not can_read(a)


def test_it_is_private_while_an_absent_host_may_have_made_the_directory_again(two: Pair) -> None:
    a, b = two
    delete(a, b)
    make_directory(a.root / "top/closed", 0o755)
    concurrent = a.scan()
    for _ in range(2):  # the second time, the directory stands
        done = restore_path(b, KEY, None, {"a": time.time()})
        assert not done.failed and "a is away" in done.narrowed[KEY] and "chmod 644" in done.narrowed[KEY]
        b.scan()
    b.receive(a, concurrent)
    assert attributes(b.root / "top/closed")[0] == 0o755 and not can_read(b)


def test_a_host_that_left_long_before_the_deletion_changes_nothing(two: Pair) -> None:
    a, b = two
    delete(a, b)
    done = restore_path(b, KEY, None, {"c": time.time() - 3600})
    assert not done.failed and not done.narrowed and attributes(b.root / KEY.decode())[0] == 0o644


@pytest.mark.parametrize("closed", [True, False])
def test_an_absent_host_changes_nothing_if_no_closed_directory_was_deleted(two: Pair, closed: bool) -> None:
    a, b = two
    (a.root / "top/closed").chmod(0o700 if closed else 0o755)
    delete(a, b, "top/closed/sub" if closed else "top")
    done = restore_path(b, KEY, None, {"a": time.time()})
    assert not done.failed and not done.narrowed and attributes(b.root / KEY.decode())[0] == 0o644


def test_a_list_that_this_host_cannot_store_is_not_dropped(replica: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    a = replica("a", privileged=True)
    a.root.chmod(0o755)
    (a.root / "f").write_text("secret")
    setfacl(a.root / "f", "-m", f"u:{USER}:-,o::r")
    entries = a.scan()
    monkeypatch.setattr(Xattrs, "probe", lambda *_: Xattrs(frozenset({b"user."}), frozenset()))
    b = replica("b", privileged=True, keep_versions_ns=DAY, keep_versions_bytes=1 << 20)
    b.scan()
    b.receive(a, entries)
    delete(a, b, "f")
    assert "access control list" in restore_path(b, b"f").narrowed[TreePath(b"f")]
    a.mirror(b)
    assert (a.root / "f").exists() and not can_read(a, b"f")


# --- versions without a record ---


def lose_records(b: Replica, damage: bytes | None = None) -> None:
    for record in records(b):
        record.unlink() if damage is None else record.write_bytes(damage)


@pytest.mark.sampled
@pytest.mark.parametrize("damage", [None, b"", bytes(200), b"\x01", b"\x01" + b"\xff" * 100])
def test_without_a_record_it_comes_back_for_its_owner_only(two: Pair, damage: bytes | None) -> None:
    a, b = two
    setfacl(a.root / KEY.decode(), "-m", f"u:{USER}:r")
    delete(a, b)
    lose_records(b, damage)
    make_directory(b.root / "top/closed", 0o755, USER)
    a.mirror(b)
    done = restore_path(b, KEY)
    assert not done.failed and "chmod 644" in done.narrowed[KEY]
    a.mirror(b)
    for host in two:
        assert attributes(host.root / KEY.decode()) == (0o600, 0, 0) and not can_read(host)
    (b.root / KEY.decode()).chmod(0o644)
    assert f"user:{USER}:r--\n" in subprocess.check_output(["getfacl", "-np", b.root / KEY.decode()], text=True)


@pytest.mark.parametrize("tombstone", ["first", "replaced here", "replaced there", "expired"])
def test_without_a_record_only_the_first_tombstone_is_believed(two: Pair, tombstone: str) -> None:
    a, b = two
    make_directory(a.root / "top/closed", 0o700, THIRD)
    os.chown(a.root / KEY.decode(), THIRD, THIRD)
    delete(a, b)
    if tombstone == "expired":
        b.store.index.forget([TreePath(b"top/closed")])
    elif tombstone != "first":
        host, other = (b, a) if tombstone == "replaced here" else (a, b)
        make_directory(host.root / "top/closed", 0o755, USER)
        other.mirror(host)
        (host.root / "top/closed").rmdir()
        other.mirror(host)
    lose_records(b)
    restore(b)
    assert attributes(b.root / "top/closed") == (0o700, THIRD if tombstone == "first" else 0, 0)
    assert attributes(b.root / KEY.decode()) == (0o644, THIRD, THIRD)


def test_without_a_record_its_owner_does_not_get_it_by_making_the_directory(two: Pair) -> None:
    a, b = two
    os.chown(a.root / KEY.decode(), USER, USER)
    delete(a, b)
    lose_records(b)
    make_directory(b.root / "top/closed", 0o700, USER)
    b.scan()
    assert "top/closed was made again" in refusal(b)


# --- the records ---


def test_records_go_with_their_versions(two: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = two
    for number in range(20):
        (a.root / f"top/closed/{number}").write_text("x")
    delete(a, b)
    assert len(records(b)) == 23 and len({one.stat().st_ino for one in records(b)}) == 4
    shutil.rmtree(b.root / ".l2sync/versions/top/closed/sub")  # as an administrator may
    b.scan()
    assert len(records(b)) == 21
    later = time.time_ns() + 2 * DAY
    monkeypatch.setattr(time, "time_ns", lambda: later)
    assert b.store.health() is None and records(b) == []


def test_records_outlive_the_index(two: Pair) -> None:
    a, b = two
    delete(a, b)
    b.store.close()
    shutil.rmtree(b.state)
    b.open()
    b.store.accept()
    make_directory(b.root / "top/closed", 0o755)
    b.scan()
    assert "top/closed was 0700" in refusal(b)


def test_a_file_system_without_hard_links_has_records_too(two: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = two

    def refuse(*_: object, **__: object) -> None:
        raise PermissionError

    monkeypatch.setattr(os, "link", refuse)
    delete(a, b)
    assert len(records(b)) == 3
    make_directory(b.root / "top/closed", 0o755)
    assert "top/closed was 0700" in refusal(b)


def test_a_version_that_is_salvaged_after_a_crash_has_its_record(two: Pair) -> None:
    a, b = two
    (a.root / KEY.decode()).unlink()
    (a.root / "top/closed").chmod(0o755)
    key, entries = b.stage(a, a.scan())
    crash_in_commit(b, key, entries, versions, "rename_beneath")
    b.receive(a, entries)
    b.scan()
    assert len(records(b)) == 1 and "top/closed was 0700" in refusal(b)


# --- the other ways into a tree ---


def exchange(one: Path, other: Path) -> None:
    rename_beneath(os.fsencode(one), -100, os.fsencode(other), -100, RENAME_EXCHANGE)


def test_a_commit_tells_directories_apart_by_their_acls(two: Pair) -> None:
    a, b = two
    for name, uid in (("closed", THIRD), ("his", USER)):
        make_directory(a.root / "top" / name, 0o700)
        setfacl(a.root / "top" / name, "-m", f"u:{uid}:rx")
    b.mirror(a)
    (a.root / "top/closed/fresh").write_text("secret")
    exchange(b.root / "top/closed", b.root / "top/his")
    result = b.receive(a, [entry for entry in a.scan() if entry.path == b"top/closed/fresh"])
    assert result.changed == [b"top/closed/fresh"] and not can_read(b, b"top/closed/fresh")


@pytest.mark.parametrize("aside", [False, True])
@pytest.mark.parametrize("keep", ["one", "all"])
def test_resolve_writes_into_no_directory_that_has_changed(replica: Make, aside: bool, keep: str) -> None:
    a, b = hosts(replica, copies_aside=aside)
    copy = TreePath(KEY + b".conflict-web2-20260101-000000-0123abcd")
    (a.root / copy.decode()).write_text("other")
    b.mirror(a)
    (b.root / "top/closed").chmod(0o755)
    with pytest.raises(CannotResolve, match="top/closed has just changed"):
        if keep == "one":
            b.store.history.keep_one(KEY, b.entries[copy], b.entries[KEY], [b.entries[copy]])
        else:
            b.store.history.keep_all([b.entries[copy]])
    assert (b.root / KEY.decode()).read_text() == "secret"


@pytest.mark.parametrize("aside", [False, True])
def test_the_version_that_resolve_keeps_has_its_record(replica: Make, aside: bool) -> None:
    a, b = hosts(replica, copies_aside=aside)
    copy = TreePath(KEY + b".conflict-web2-20260101-000000-0123abcd")
    (a.root / copy.decode()).write_text("other")
    b.mirror(a)
    assert b.store.history.keep_one(KEY, b.entries[KEY], b.entries[KEY], [b.entries[copy]]).kept == 1
    (b.root / KEY.decode()).unlink()
    (b.root / "top/closed").chmod(0o755)
    b.scan()
    assert "top/closed was 0700" in refusal(b)


def test_what_is_set_aside_stays_closed_wherever_it_is_copied(two: Pair) -> None:
    _, b = two
    (place,), _ = b.set_aside(KEY)
    assert (place / KEY.decode()).read_text() == "secret"
    assert {attributes(one) for one in (place, place / "top", place / "top/closed")} == {(0o700, 0, 0)}


@pytest.mark.parametrize(
    ("mode", "command", "restored"),
    [
        (0o600, "chmod a+rw", (0o600, 0)),
        (0o640, f"setfacl -m u:{USER}:r", (0o640, 0)),
        (0o4755, f"chown {USER} $0 && chmod 4755", (0o755, USER)),
        (0o600, f"chown {USER}", None),
    ],
)
def test_a_command_over_the_root_adds_no_right_to_a_restored_file(replica, mode, command, restored):
    a, b = hosts(replica)
    (a.root / "file").write_text("content")
    (a.root / "file").chmod(mode)
    b.mirror(a)
    (a.root / "file").unlink()
    b.mirror(a)
    (kept,) = (b.root / ".l2sync/versions/file").iterdir()
    subprocess.run(["sh", "-c", f"{command} $0", kept], check=True)
    failed = restore_path(b, b"file").failed
    if restored is None:
        assert "as by chown -R" in failed[b"file"] and not (b.root / "file").exists()
    else:
        status = (b.root / "file").stat()
        assert (stat.S_IMODE(status.st_mode), status.st_uid) == restored and can_read(b, b"file") is bool(mode & 4)


def test_a_kept_version_has_its_acl_back_after_a_chmod(replica):
    a, b = hosts(replica)
    (a.root / "file").touch(0o600)
    setfacl(a.root / "file", "-m", f"u:{USER}:r")
    b.mirror(a)
    (a.root / "file").unlink()
    b.mirror(a)
    next((b.root / ".l2sync/versions/file").iterdir()).chmod(0o664)
    restore_path(b, b"file")
    assert can_read(b, b"file") and not can_read(b, b"file", THIRD)
