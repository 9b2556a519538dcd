"""A tree that is not privileged, on disk: what others send gives nobody root's power."""

from __future__ import annotations

import os
import struct
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import CannotRestore, CommitResult
from tests.rig.replica import Replica

pytestmark = pytest.mark.root
Pair = tuple[Replica, Replica]
USER = 12345
_CAPABILITY = struct.pack("<I4I", 0x02000001, 1 << 10, 0, 0, 0)


@pytest.fixture
def pair(replica: Callable[..., Replica]) -> Pair:
    a, b = replica("a", privileged=True), replica("b", privileged=False, keep_versions_ns=10**15)
    for one in (a, b):
        os.chown(one.root, USER, USER)
    b.scan()
    return a, b


def send(a: Replica, b: Replica) -> CommitResult:
    """What is new at ``a`` to ``b``, all of it as far as the commit, whatever the staging refused."""
    key, entries = b.stage(a, a.scan())
    return b.commit(key, entries)


def theirs(root: Path, name: str, mode: int = 0o755, owner: int = USER, text: str = "x") -> Path:
    path = root / name
    path.write_text(text)
    os.chown(path, owner, owner)
    path.chmod(mode)
    return path


def test_what_gives_power_is_refused_and_everything_else_arrives(pair: Pair) -> None:
    a, b = pair
    theirs(a.root, "suid", 0o4755)
    theirs(a.root, "sgid", 0o2755)
    theirs(a.root, "roots", 0o644, 0)
    os.setxattr(theirs(a.root, "capable"), "security.capability", _CAPABILITY)
    os.setxattr(theirs(a.root, "trusted"), "trusted.x", b"y")
    theirs(a.root, "plain")
    (a.root / "shared").mkdir()
    os.chown(a.root / "shared", USER, 5)
    (a.root / "shared").chmod(0o2775)
    made = a.scan()
    key, entries = b.prepare(made)
    refused = {b"suid", b"sgid", b"roots", b"capable", b"trusted"}
    assert set(b.unstaged) == refused, "their content is not even fetched"
    b.deliver(a, key, entries)
    result = b.commit(key, entries)
    assert set(result.failed) == refused
    assert all("privileged = true" in reason for reason in result.failed.values())
    assert sorted(os.listdir(b.root)) == [".l2sync", "plain", "shared"]
    assert (b.root / "shared").stat().st_mode & 0o7777 == 0o2775
    assert b.scan() == [], "what is refused is no change of this host"


def test_a_device_node_is_refused_though_devices_are_kept(replica: Callable[..., Replica]) -> None:
    a, b = replica("a", devices=True), replica("b", devices=True, privileged=False)
    b.scan()
    os.mknod(a.root / "disk", 0o60660, os.makedev(8, 0))
    os.mkfifo(a.root / "pipe")
    for name in ("disk", "pipe"):
        os.chown(a.root / name, USER, USER)
    result = send(a, b)
    assert list(result.failed) == [b"disk"] and (b.root / "pipe").is_fifo()


@pytest.mark.parametrize("content", ["x", "y"])
def test_the_version_before_stays_and_a_later_harmless_one_is_taken(pair: Pair, content: str) -> None:
    a, b = pair
    path = theirs(a.root, "f")
    send(a, b)
    path.write_text(content)
    os.chown(path, 0, 0)
    path.chmod(0o4755)
    assert b"f" in send(a, b).failed
    status = (b.root / "f").stat()
    assert (status.st_uid, status.st_mode & 0o7777, (b.root / "f").read_text()) == (USER, 0o755, "x")
    path.chmod(0o700)
    os.chown(path, USER, USER)
    assert not send(a, b).failed
    assert (b.root / "f").stat().st_mode & 0o7777 == 0o700 and (b.root / "f").read_text() == content


def test_a_set_id_bit_of_ones_own_is_told_and_taking_it_away_is_obeyed(pair: Pair) -> None:
    a, b = pair
    mine = theirs(b.root, "own", 0o6755, 0)
    made = b.scan()
    assert next(e for e in made if e.path == b"own").mode == 0o6755
    a.receive(b, made)
    assert (a.root / "own").stat().st_mode & 0o7777 == 0o6755
    (a.root / "own").chmod(0o755)
    assert not send(a, b).failed
    assert mine.stat().st_mode & 0o7777 == 0o755


def test_all_names_of_one_file_are_judged(pair: Pair) -> None:
    a, b = pair
    path = theirs(a.root, "one")
    os.link(path, a.root / "two")
    send(a, b)
    path.chmod(0o4755)
    os.link(path, a.root / "three")
    result = send(a, b)
    assert set(result.failed) == {b"one", b"two", b"three"}
    assert not (b.root / "three").exists()
    assert all((b.root / name).stat().st_mode & 0o7777 == 0o755 for name in ("one", "two"))


def test_nothing_of_a_refused_one_is_finished_after_a_crash(pair: Pair) -> None:
    a, b = pair
    path = theirs(a.root, "f")
    send(a, b)
    path.chmod(0o4755)
    made = a.scan()
    key, entries = b.stage(a, made)
    os.utime(b.root / "f", (5, 5))
    b.commit(key, entries)
    b.store.index.journal.write("left behind", [])
    b.reopen()
    assert (b.root / "f").stat().st_mode & 0o7777 == 0o755
    assert not [e for e in b.store.index.journal.entries() if e.path == b"f"]


def test_a_kept_version_with_a_set_id_bit_is_not_brought_back(pair: Pair) -> None:
    a, b = pair
    theirs(b.root, "own", 0o4755)
    a.receive(b, b.scan())
    (a.root / "own").write_text("plain now")
    (a.root / "own").chmod(0o755)
    send(a, b)
    restored, failed = b.store.history.restore(TreePath(b"own"), None)
    assert not restored and "set-user-id" in failed[TreePath(b"own")] and ".l2sync/versions" in failed[TreePath(b"own")]
    assert (b.root / "own").read_text() == "plain now"
    with pytest.raises(CannotRestore):
        b.store.history.restore(TreePath(b"never"), None)


@pytest.mark.parametrize(
    ("owner", "mode", "acl", "privileged"),
    [
        (0, 0o755, "", True),
        (0, 0o1777, "", False),
        (0, 0o775, "", False),
        (USER, 0o700, "", False),
        (0, 0o750, f"u:{USER}:rwx", False),
        (0, 0o750, f"u:{USER}:rx", True),
    ],
)
def test_by_default_a_tree_is_privileged_where_only_root_writes(
    replica: Callable[..., Replica], tmp_path: Path, owner: int, mode: int, acl: str, privileged: bool
) -> None:
    root = tmp_path / "a"
    root.mkdir()
    os.chown(root, owner, owner)
    root.chmod(mode)
    if acl:
        subprocess.run(["setfacl", "-m", acl, str(root)], check=True)
    assert replica("a").store.trust.privileged is privileged


def test_what_becomes_of_the_root_later_gives_no_trust(replica: Callable[..., Replica]) -> None:
    a = replica("a")
    assert a.store.trust.privileged
    a.root.chmod(0o777)
    a.reopen()
    assert not a.store.trust.privileged
    a.root.chmod(0o755)
    a.reopen()
    assert not a.store.trust.privileged, "another host may have sent that mode"
    a.options = type(a.options)(privileged=True)
    a.reopen()
    assert a.store.trust.privileged


def test_the_times_of_roots_own_directory_follow(pair: Pair) -> None:
    a, b = pair
    (b.root / "d").mkdir()
    a.receive(b, b.scan())
    theirs(a.root, "d/f")
    assert not send(a, b).failed
    assert (b.root / "d/f").exists()
    assert (a.root / "d").stat().st_mtime_ns == (b.root / "d").stat().st_mtime_ns


def test_a_users_set_group_id_program_is_taken_where_all_are_trusted_only(replica: Callable[..., Replica]) -> None:
    a, b, c = replica("a"), replica("b"), replica("c", privileged=True)
    theirs(a.root, "sgid", 0o2755)
    theirs(a.root, "suid", 0o4755)
    theirs(a.root, "roots", 0o2755, 0)
    made = a.scan()
    for one, refused in ((b, {b"sgid"}), (c, set())):
        one.scan()
        key, entries = one.stage(a, made)
        assert set(one.commit(key, entries).failed) == refused


@pytest.mark.parametrize("privileged", [None, False, True])
def test_the_root_is_given_to_nobody_by_another_host(replica: Callable[..., Replica], privileged: bool | None) -> None:
    a, b = replica("a", privileged=True), replica("b", privileged=privileged)
    (b.root / "start.sh").write_text("root's")
    b.scan()
    theirs(a.root, "f")
    os.chown(a.root, USER, USER)
    result = send(a, b)
    assert (b.root / "f").exists(), "what is in it is taken all the same"
    if privileged:
        assert not result.failed and b.root.stat().st_uid == USER
        return
    assert set(result.failed) == {b""} and "by hand" in result.failed[TreePath(b"")]
    assert b.root.stat().st_uid == 0
    os.chown(b.root, USER, USER)
    b.scan()
    assert not b.store.trust.privileged, "from now on others than root write there"
