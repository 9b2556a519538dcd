"""A change of rights that kept its inode on the origin keeps it on the receiver, and refuses no reader meanwhile."""

import os
import stat
import subprocess

import pytest

from l2sync.modtree.rights_version import ChangedInPlace
from l2sync.store.commit.directories import CommitDirectories
from tests.rig.replica import differences

pytestmark = pytest.mark.root
WEB, DEPLOY, GUEST = 33, 1001, 1600


def give(path, mode, uid, gid):
    os.chown(path, uid, gid)
    path.chmod(mode)


def rights(path):
    status = path.stat()
    return stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid


@pytest.fixture
def hosts(replica):
    a, b = replica("a", privileged=True), replica("b", privileged=True)
    a.marks_rights = True
    b.scan()
    (a.root / "site/logs/old").mkdir(parents=True)
    (a.root / "site/logs/log").write_text("one\n")
    (a.root / "site/page").write_text("page")
    a.root.chmod(0o755)
    give(a.root / "site", 0o750, 0, WEB)
    give(a.root / "site/page", 0o640, 0, WEB)
    for path, mode in ("logs", 0o770), ("logs/old", 0o750), ("logs/log", 0o640):
        give(a.root / "site" / path, mode, WEB, WEB)
    b.mirror(a)
    b.scan()
    return a, b


@pytest.mark.parametrize("is_written", [False, True])
def test_an_open_log_gets_its_new_owner_and_keeps_its_lines(hosts, is_written):
    a, b = hosts
    give(a.root / "site/logs/log", 0o644, DEPLOY, WEB)
    with (log := b.root / "site/logs/log").open("a", buffering=1) as writer:
        writer.write("two\n" * is_written)
        written_at = log.stat().st_mtime_ns
        result = b.mirror(a)
        assert not result.failed and not result.changed
        assert (rights(log), log.stat().st_mtime_ns) == ((0o644, DEPLOY, WEB), written_at)
        assert [seen.size for seen in b.store.scan(None)] == [8] * is_written
        writer.write("three\n")
    assert log.read_text() == "one\n" + "two\n" * is_written + "three\n"


def test_a_file_whose_rights_were_changed_here_too_is_scanned_first(hosts):
    a, b = hosts
    os.chown(a.root / "site/logs/log", DEPLOY, -1)
    (b.root / "site/logs/log").chmod(0o600)
    assert b.mirror(a).changed == [b"site/logs/log"]
    assert rights(b.root / "site/logs/log") == (0o600, WEB, WEB)


def test_another_file_at_the_name_gets_no_new_owner(hosts):
    a, b = hosts
    os.chown(a.root / "site/logs/log", DEPLOY, -1)
    (log := b.root / "site/logs/log").unlink()  # the next file is likely to get its inode number
    log.write_text("another\n")
    give(log, 0o640, WEB, WEB)
    assert b.mirror(a).changed == [b"site/logs/log"] and rights(log) == (0o640, WEB, WEB)


@pytest.mark.parametrize("path", ["site/logs/log", "site/logs/old"])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_scan_tells_a_chown_from_another_users_replacement(hosts, path, is_replaced):
    a, _ = hosts
    target, before = a.root / path, (a.root / path).stat()
    if is_replaced and target.is_dir():
        target.rmdir()
        target.mkdir()
    elif is_replaced:
        target.unlink()
        target.write_text("one\n")
    give(target, stat.S_IMODE(before.st_mode), DEPLOY, WEB)
    os.utime(target, ns=(before.st_atime_ns, before.st_mtime_ns))
    (seen,) = (seen for seen in a.store.scan(None) if seen.path == path.encode())
    assert isinstance(seen, ChangedInPlace) != is_replaced


def test_a_set_id_bit_goes_to_a_copy(hosts):
    a, b = hosts
    inode = (b.root / "site/page").stat().st_ino
    (a.root / "site/page").chmod(0o4750)
    assert not b.mirror(a).failed and not differences(a, b)
    assert (b.root / "site/page").stat().st_ino != inode


def test_a_busy_directory_gets_its_new_owner_whatever_is_in_it(hosts):
    a, b = hosts
    os.chown(a.root / "site/logs/old", DEPLOY, -1)
    (b.root / "site/logs/old/upload").write_text("not scanned yet")
    result = b.mirror(a)
    assert not result.failed and not result.changed and rights(b.root / "site/logs/old") == (0o750, DEPLOY, WEB)


def test_a_directory_that_was_exchanged_here_gets_no_new_owner(hosts, tmp_path):
    a, b = hosts
    os.chown(a.root / "site/logs/old", DEPLOY, -1)
    mtime = (old := b.root / "site/logs/old").stat().st_mtime_ns
    old.rename(tmp_path / "away")
    old.mkdir()
    (old / "secret").write_text("secret")
    give(old, 0o750, WEB, WEB)
    os.utime(old, ns=(mtime, mtime))
    assert b"site/logs/old" in b.mirror(a).failed and rights(old) == (0o750, WEB, WEB)


@pytest.mark.parametrize(
    "commands",
    [
        [f"setfacl -R -m u:{GUEST}:rX site", f"setfacl -R -m u:{DEPLOY}:rX site", f"setfacl -R -x u:{GUEST} site"],
        [f"chown -R {WEB}:0 site", "chmod -R go= site", f"chown -R 0:{WEB} site; chmod -R g+rX site"],
        [f"chgrp -R {DEPLOY} site", f"chown -R {DEPLOY}:{WEB} site", f"chown -R {GUEST} site"],
    ],
    ids=["ACL", "owner", "group"],
)
def test_a_reader_whom_both_states_admit_is_never_refused(hosts, monkeypatch, commands):
    a, b = hosts
    finish, statuses = CommitDirectories.finish, []
    reader = {"user": WEB, "group": WEB, "extra_groups": [DEPLOY], "capture_output": True}

    def watched(self, job, check):
        read = subprocess.run(["/bin/cat", "site/page", "site/logs/log"], cwd=b.root, check=False, **reader)
        statuses.append(read.returncode)
        return finish(self, job, check)

    monkeypatch.setattr(CommitDirectories, "finish", watched)
    for command in commands:
        subprocess.run(command, shell=True, cwd=a.root, check=True)
        assert not b.mirror(a).failed and not differences(a, b)
    assert statuses and not any(statuses)


def test_a_directory_whose_content_has_changed_keeps_no_interim_mode(hosts):
    a, b = hosts
    a.marks_rights = False
    (a.root / "site/logs/old/file").write_text("file")
    b.mirror(a)
    (a.root / "site/logs/old").chmod(0o711)
    (b.root / "site/logs/old/file").write_text("not scanned yet")
    assert b.mirror(a).changed == [b"site/logs/old"] and rights(b.root / "site/logs/old") == (0o750, WEB, WEB)


@pytest.mark.parametrize("path", ["site/logs/log", "site/logs"])
def test_a_write_that_a_scan_has_just_reported_does_not_stop_it(hosts, path):
    a, b = hosts
    os.chown(a.root / path, DEPLOY, -1)
    with (b.root / "site/logs/log").open("a", buffering=1) as writer:
        writer.write("two\n")
        (b.root / "site/logs/upload").touch()
        assert path.encode() in {seen.path for seen in b.store.scan(None)}
        result = b.mirror(a)
    assert not result.failed and not result.changed and rights(b.root / path)[1] == DEPLOY
