"""A private directory gets a new owner or group, and a directory in it is opened: nobody gets into that in passing."""

import errno
import os
import stat
import subprocess
from itertools import count
from unittest.mock import Mock

import pytest

from l2sync.store.commit import applier
from l2sync.store.commit.directories import CommitDirectories
from tests.rig.replica import differences
from tests.unit.store.exchanges import Crash, looks

pytestmark = pytest.mark.root
FORMER, NEW, THIRD = 1001, 1002, 1003


def lets_in(directory, user):
    status = directory.stat()
    return status.st_uid == user or bool(status.st_mode & (stat.S_IXGRP if status.st_gid == user else stat.S_IXOTH))


@pytest.fixture(params=[(NEW, NEW, 0o755), (NEW, FORMER, 0o750), (FORMER, FORMER, 0o700), (0, 0, 0o755)], ids=str)
def handed(pair, request):
    """B has yet to get the hand-over. Neither before nor after it does FORMER get into D/S."""
    a, b = pair
    (a.root / "D/S").mkdir(parents=True)
    (a.root / "D/S/f").write_text("secret")
    for path, owner in (("D", FORMER), ("D/S", THIRD)):
        os.chown(a.root / path, owner, owner)
        os.chmod(a.root / path, 0o700)
    b.mirror(a)
    uid, gid, mode = request.param
    os.chown(a.root / "D", NEW, NEW)
    os.chown(a.root / "D/S", uid, gid)
    os.lchown(a.root / "D/S/f", uid, gid)
    os.chmod(a.root / "D/S", mode)
    return a, b


def watch(monkeypatch, root):
    """Returns a list of the calls after which FORMER gets into D/S."""
    exposed = []

    def watched(call):
        def run(*arguments, **options):
            call(*arguments, **options)
            if lets_in(root / "D", FORMER) and lets_in(root / "D/S", FORMER):
                exposed.append((call.__name__, *arguments))

        return run

    monkeypatch.setattr(os, "chmod", watched(os.chmod))
    monkeypatch.setattr(os, "chown", watched(os.chown))
    return exposed


def test_the_subdirectory_opens_after_the_hand_over(handed, monkeypatch):
    a, b = handed
    exposed = watch(monkeypatch, b.root)
    result = b.mirror(a)
    assert not exposed and not result.failed and not result.changed
    assert [looks(b.root / one)[1:] for one in ("D", "D/S")] == [looks(a.root / one)[1:] for one in ("D", "D/S")]


def refuse_hand_over(monkeypatch, directory):
    inode, chown = directory.stat().st_ino, os.chown

    def over_quota(file, uid, gid, **options):
        if isinstance(file, int) and os.fstat(file).st_ino == inode and uid == NEW:
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))
        chown(file, uid, gid, **options)

    monkeypatch.setattr(os, "chown", over_quota)


def test_it_stays_as_it_was_until_the_hand_over_succeeds(handed, monkeypatch):
    a, b = handed
    before, entries = looks(b.root / "D/S")[:4], a.scan()

    with monkeypatch.context() as patch:
        refuse_hand_over(patch, b.root / "D")
        exposed = watch(patch, b.root)
        assert b.receive(a, entries).failed.keys() == {b"D", b"D/S"}
    assert not exposed and looks(b.root / "D/S")[:4] == before
    assert not b.receive(a, entries).failed
    assert looks(b.root / "D/S")[1:4] == looks(a.root / "D/S")[1:4]


def give(directory, uid, gid, mode, acl=None):
    os.chown(directory, uid, gid)
    os.chmod(directory, mode)
    if acl:
        subprocess.run(["setfacl", "-m", acl, directory], check=True)


def reads(root, user, groups=(), path="D/S/f"):
    """Whether the kernel lets a user read a file."""
    command = ["/bin/cat", path]
    return not subprocess.run(
        command, cwd=root, user=user, group=user, extra_groups=groups, capture_output=True, check=False
    ).returncode


@pytest.fixture(params=[0, 1005])
def owner(request):
    return request.param


def with_groups(pair, owner, group_of_subdirectory):
    a, b = pair
    (a.root / "D/S").mkdir(parents=True)
    (a.root / "D/S/f").write_text("secret")
    (a.root / "D/S/f").chmod(0o644)
    a.root.chmod(0o755)
    give(a.root / "D", owner, FORMER, 0o750)
    give(a.root / "D/S", owner, group_of_subdirectory, 0o750)
    b.mirror(a)
    b.root.chmod(0o755)
    assert reads(b.root, FORMER, [group_of_subdirectory])
    give(a.root / "D", owner, NEW, 0o750)
    return a, b


def test_a_new_group_gets_no_subdirectory_that_fails_to_keep_it_out(pair, owner, monkeypatch):
    a, b = with_groups(pair, owner, NEW)
    give(a.root / "D/S", owner, THIRD, 0o750, "u:1004:rx")
    entries, setxattr = a.scan(), os.setxattr

    def full(file, key, *arguments):
        if isinstance(file, int) and os.path.samestat(os.fstat(file), (b.root / "D/S").stat()):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        setxattr(file, key, *arguments)

    monkeypatch.setattr(os, "setxattr", full)
    assert b"D/S" in b.receive(a, entries).failed
    assert not reads(b.root, NEW)


def test_a_denial_is_in_force_before_the_parent_opens(pair, owner, monkeypatch):
    a, b = with_groups(pair, owner, THIRD)
    give(a.root / "D/S", owner, THIRD, 0o750, f"u:1004:rx,u:{NEW}:-")
    entries, chown, exposed = a.scan(), os.chown, []

    def watched(*arguments, **options):
        chown(*arguments, **options)
        exposed.append(reads(b.root, NEW, [THIRD]))

    monkeypatch.setattr(os, "chown", watched)
    assert not b.receive(a, entries).failed
    assert exposed and not any(exposed) and not differences(a, b)


@pytest.mark.parametrize("is_handed_over", [False, True])
def test_recovery_leaves_a_suspended_subdirectory_closed(pair, owner, monkeypatch, is_handed_over):
    a, b = with_groups(pair, owner, THIRD)
    give(a.root / "D/S", owner, NEW, 0o755)
    entries, finish, calls = a.scan(), CommitDirectories.finish, count(1)

    def crashing(self, job, check):
        if job.path and next(calls) == 2 + is_handed_over:
            raise Crash
        return finish(self, job, check)

    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(CommitDirectories, "finish", crashing)
        b.receive(a, entries)
    b.reopen()
    b.scan()
    assert not reads(b.root, FORMER)


def test_recovery_closes_the_subdirectory_before_its_parent_opens(pair, owner, monkeypatch):
    a, b = with_groups(pair, owner, NEW)
    give(a.root / "D/S", owner, THIRD, 0o750)
    for path in ("D/new", "D/S/new"):
        (a.root / path).touch()
    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(CommitDirectories, "finish", Mock(side_effect=Crash))
        b.mirror(a)
    chown, exposed = os.chown, []

    def watched(*arguments, **options):
        chown(*arguments, **options)
        exposed.append(reads(b.root, NEW))

    monkeypatch.setattr(os, "chown", watched)
    b.reopen()
    b.scan()
    assert not any(exposed) and not reads(b.root, NEW)


def test_recovery_keeps_a_chmod_that_follows_the_crash(pair, monkeypatch):
    a, b = pair
    (a.root / "D").mkdir()
    b.mirror(a)
    (a.root / "D/f").touch()
    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(CommitDirectories, "finish", Mock(side_effect=Crash))
        b.mirror(a)
    (b.root / "D").chmod(0o700)
    b.reopen()
    b.scan()
    assert stat.S_IMODE((b.root / "D").stat().st_mode) == 0o700


def test_a_suspended_directory_is_put_back_if_that_admits_nobody(pair, monkeypatch):
    a, b = pair
    (a.root / "D/M/S").mkdir(parents=True)
    for user, mode in ((FORMER, 0o750), (NEW, 0o755)):
        b.mirror(a)
        give(a.root / "D", user, user, 0o700)
        give(a.root / "D/M", user, user, 0o700)
        give(a.root / "D/M/S", user, user, mode)
    before = looks(b.root / "D/M/S")
    refuse_hand_over(monkeypatch, b.root / "D")
    assert b.mirror(a).failed.keys() == {b"D", b"D/M/S"}
    assert looks(b.root / "D/M/S") == before


@pytest.mark.parametrize("change", ["delete", "narrow"])
def test_recovery_opens_no_directory_whose_files_are_outdated(pair, monkeypatch, change):
    a, b = with_groups(pair, 0, NEW)
    (a.root / "D/S/f").unlink() if change == "delete" else (a.root / "D/S/f").chmod(0o600)
    (a.root / "D/new").touch()
    entries = a.scan()
    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(applier.Swapper, "take", Mock(side_effect=Crash))
        patch.setattr(applier.Applier, "place", Mock(side_effect=Crash))
        b.receive(a, entries)
    b.reopen()
    assert not b.scan() and (b.root / "D/new").exists() and not reads(b.root, NEW)
    assert not b.receive(a, entries).failed and not differences(a, b)


def crash(monkeypatch, a, b, entries, owner=CommitDirectories, step="finish"):
    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(owner, step, Mock(side_effect=Crash))
        b.receive(a, entries)


@pytest.mark.parametrize("mode", [0o750, 0o770], ids=oct)
def test_recovery_opens_no_directory_after_a_deletion_has_failed(pair, monkeypatch, mode):
    a, b = with_groups(pair, 0, NEW)
    give(a.root / "D", 0, FORMER, mode)
    b.mirror(a)
    give(a.root / "D", 0, NEW, 0o750)
    (a.root / "D/S/f").unlink()
    (a.root / "D/new").touch()
    entries = a.scan()
    with open(b.root / "D/S/f", "a"):
        assert not b.receive(a, [one for one in entries if one.deleted]).applied
        crash(monkeypatch, a, b, [one for one in entries if not one.deleted])
        b.reopen()
        b.scan()
        assert not reads(b.root, NEW)


def test_recovery_opens_no_directory_before_a_denial(pair, monkeypatch):
    a, b = with_groups(pair, 0, NEW)
    subprocess.run(["setfacl", "-m", f"u:{NEW}:-", a.root / "D/S/f"], check=True)
    (a.root / "D/new").touch()
    crash(monkeypatch, a, b, a.scan(), applier.Applier, "place")
    (b.root / "D/S/f").chmod(0o644)
    b.reopen()
    b.scan()
    assert not reads(b.root, NEW)


@pytest.mark.parametrize("deletes", [False, True])
@pytest.mark.parametrize("below", [(NEW, 0o710), (FORMER, 0o711), (FORMER, 0o750)], ids=str)
def test_a_crash_before_an_opening_spreads_no_permissions_that_nobody_set(pair, monkeypatch, below, deletes):
    a, b = with_groups(pair, 0, FORMER)
    give(a.root / "D", 0, NEW, 0o710)
    give(a.root / "D/S", 0, *below)
    if deletes:
        (a.root / "D/S/f").unlink()
    crash(monkeypatch, a, b, entries := a.scan(), *((applier.Swapper, "take") if deletes else ()))
    b.reopen()
    assert not b.scan()
    assert not b.receive(a, entries).failed and not differences(a, b)


def crash_before_the_parent(monkeypatch, a, b):
    """Crash a commit when all below D has its attributes, and restart."""
    finish = CommitDirectories.finish

    def crashing(self, job, check):
        if job.path == b"D":
            raise Crash
        return finish(self, job, check)

    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(CommitDirectories, "finish", crashing)
        b.mirror(a)
    b.reopen()


def writes(directory, user):
    return lets_in(directory.parent, user) and bool(directory.stat().st_mode & stat.S_IWOTH)


def with_permissions(pair, parent, child):
    a, b = with_groups(pair, 0, FORMER)
    give(a.root / "D", *parent)
    give(a.root / "D/S", *child)
    assert not b.mirror(a).failed
    return a, b


@pytest.mark.parametrize("crashes", [False, True])
def test_a_narrowing_that_is_undone_shows_no_opened_subdirectory(pair, monkeypatch, crashes):
    a, b = with_groups(pair, 0, THIRD)
    give(a.root / "D", NEW, NEW, 0o700)
    give(a.root / "D/S", 0, THIRD, 0o755)
    if crashes:
        crash_before_the_parent(monkeypatch, a, b)
    else:
        refuse_hand_over(monkeypatch, b.root / "D")
        assert b"D" in b.mirror(a).failed
    b.scan()
    assert not reads(b.root, FORMER)


@pytest.mark.parametrize("parent", [(FORMER, FORMER, 0o700), (0, FORMER, 0o750)], ids=str)
def test_a_narrowing_that_is_undone_lets_nobody_write_below(pair, monkeypatch, parent):
    a, b = with_permissions(pair, parent, (0, 0, 0o755))
    give(a.root / "D", 0 if parent[0] else NEW, NEW, 0o750 if parent[0] else 0o700)
    give(a.root / "D/S", 0, NEW, 0o777)
    crash_before_the_parent(monkeypatch, a, b)
    assert not writes(b.root / "D/S", FORMER)


def test_recovery_lets_nobody_write_below_a_directory_that_is_not_closed_yet(pair, monkeypatch):
    a, b = with_permissions(pair, (0, FORMER, 0o750), (0, 0, 0o755))
    give(a.root / "D", 0, NEW, 0o750)
    give(a.root / "D/S", 0, 0, 0o777)
    crash(monkeypatch, a, b, a.scan(), applier.Applier, "run")
    os.utime(b.root / "D/S")
    b.reopen()
    assert not writes(b.root / "D/S", FORMER)


@pytest.mark.parametrize(("owner", "before", "after"), [(0, 0o770, 0o755), (0, 0o2770, 0o775), (FORMER, 0o700, 0o755)])
def test_a_new_file_prevents_no_undo_that_shows_it_to_nobody_else(pair, monkeypatch, owner, before, after):
    a, b = with_permissions(pair, (owner, FORMER, before), (0, 0, 0o755))
    (a.root / "D/new").touch()
    give(a.root / "D", 0, FORMER, after)
    crash_before_the_parent(monkeypatch, a, b)
    assert not b.scan()


def test_a_file_that_was_only_staged_prevents_no_undo(pair, monkeypatch):
    a, b = with_groups(pair, 0, FORMER)
    (a.root / "D/new").touch()
    give(a.root / "D", 0, NEW, 0o710)
    key, entries = b.prepare(a.scan())
    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(CommitDirectories, "finish", Mock(side_effect=Crash))
        b.commit(key, [one for one in entries if one.path == b"D"])
    b.reopen()
    assert not b.scan()


def race_with_chown(monkeypatch, b, change, user):
    """Change D just before its chown. Returns a list of whether the user reads D/new before each directory's end."""
    directory, chown, finish, exposed = b.root / "D", os.chown, CommitDirectories.finish, []

    def changed_first(file, *owner, **options):
        if isinstance(file, int) and os.path.samestat(os.fstat(file), directory.stat()):
            change(directory)
        chown(file, *owner, **options)

    def watched(self, job, check):
        exposed.append(reads(b.root, user, path="D/new"))
        return finish(self, job, check)

    monkeypatch.setattr(os, "chown", changed_first)
    monkeypatch.setattr(CommitDirectories, "finish", watched)
    return exposed


@pytest.mark.parametrize(("mode", "acl"), [(0o777, None), (0o750, f"u:{FORMER}:rx")])
def test_the_former_owner_cannot_reopen_a_directory_that_becomes_roots(pair, monkeypatch, mode, acl):
    a, b = with_permissions(pair, (FORMER, 0, 0o755), (0, 0, 0o755))
    give(a.root / "D", 0, 0, 0o750)
    (a.root / "D/new").write_text("secret")
    exposed = race_with_chown(monkeypatch, b, lambda directory: give(directory, FORMER, 0, mode, acl), FORMER)
    result = b.mirror(a)
    assert exposed and not any(exposed)
    assert not result.failed and not result.changed and not differences(a, b)


@pytest.mark.parametrize("denial", [f"u:{THIRD}:-", f"g:{THIRD}:-"])
@pytest.mark.parametrize("crashes", [False, True])
def test_a_denial_holds_while_its_list_is_replaced(pair, monkeypatch, owner, denial, crashes):
    """Linux ignores a list whose mask is empty, so a denied user would get the rights of others."""
    a, b = with_permissions(pair, (owner, 0, 0o755, denial), (0, 0, 0o755))
    give(a.root / "D", owner, 0, 0o755, "u:1004:rx")
    (a.root / "D/new").touch()
    entries, chmod, exposed = a.scan(), os.chmod, []

    def watched(*arguments, **options):
        chmod(*arguments, **options)
        exposed.append(reads(b.root, THIRD))

    monkeypatch.setattr(os, "chmod", watched)
    if crashes:
        crash(monkeypatch, a, b, entries)
        b.reopen()
        assert not b.scan()
    assert not b.receive(a, entries).failed
    assert exposed and not any(exposed) and not differences(a, b)


def test_a_denial_holds_if_the_former_owner_edits_the_list(pair, monkeypatch):
    a, b = with_permissions(pair, (FORMER, 0, 0o755, f"u:{THIRD}:-"), (0, 0, 0o755))
    os.chown(a.root / "D", 0, 0)
    (a.root / "D/new").write_text("secret")
    edit = ["setfacl", "-m", f"u:{THIRD}:rx"]
    exposed = race_with_chown(monkeypatch, b, lambda directory: subprocess.run([*edit, directory], check=True), THIRD)
    b.mirror(a)
    assert exposed and not any(exposed)


def test_a_denial_holds_between_two_masks_without_a_common_right(pair, monkeypatch):
    a, b = with_permissions(pair, (0, 0, 0o755), (0, 0, 0o755))
    give(a.root / "D/S/f", 0, 0, 0o644, f"u:{THIRD}:-")
    b.mirror(a)
    (a.root / "D/S/f").chmod(0o624)
    entries, chmod, exposed = a.scan(), os.chmod, []

    def watched(*arguments, **options):
        chmod(*arguments, **options)
        exposed.append(reads(b.root, THIRD))

    monkeypatch.setattr(os, "chmod", watched)
    assert not b.receive(a, entries).failed
    assert exposed and not any(exposed) and not differences(a, b)
