"""A user's opening of a directory on another host confines what exists only here (decision 157)."""

import os
import stat
import struct
import subprocess

import pytest

from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.store.commit import unsynced_entries
from tests.rig.file_systems import mounted

pytestmark = pytest.mark.root
OLD, NEW, STRANGER = 33, 34, 35


def give(path, mode, uid=0, gid=None):
    if not path.exists():
        path.write_text("private")
    os.chown(path, uid, uid if gid is None else gid)
    path.chmod(mode)
    return path


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def reads(host, path, user):
    """Whether the kernel lets a user, who is in the group with his number, read a file."""
    host.root.chmod(0o755)
    options = {"cwd": host.root, "user": user, "group": user, "extra_groups": [], "capture_output": True}
    return not subprocess.run(["/bin/cat", path], check=False, **options).returncode


@pytest.fixture
def hosts(replica):
    def make(closed=0o700, owner=0, inner=0o755, exclude=(), **options):
        a, b = replica("a", privileged=True), replica("b", privileged=True, **options)
        a.marks_rights = True
        b.store.ignore_rules.exclude = ExcludeRules(exclude)
        b.scan()
        (a.root / "d/s").mkdir(parents=True)
        give(a.root / "d/s/synced", 0o644, owner)
        give(a.root / "d/s", inner, owner)
        give(a.root / "d", closed, owner)
        (a.root / ".l2syncignore").write_text("*.tmp\n")
        b.mirror(a)
        b.store.scan(None)
        return a, b

    return make


def send(a, b, changed=()):
    """Send a's changes as a user's, and its directory d in any case. Returns the failures."""
    for path in (b"d", b"d/s"):
        os.utime(b.root / path.decode(), ns=(0, b.entries[path].mtime_ns))
    paths = sorted({b"d", *(entry.path for entry in a.scan())})
    result = b.receive(a, [a.entries[path] for path in paths])
    assert result.changed == list(changed)
    return result.failed


@pytest.mark.parametrize("inner", [0o700, 0o755])
@pytest.mark.parametrize(
    ("name", "options"),
    [("x.tmp", {}), ("x.key", {"exclude": ("*.key",)}), ("own", {"receive": True}), ("synced", {"receive": True})],
)
def test_a_file_loses_the_rights_that_nobody_could_use(hosts, name, options, inner):
    a, b = hosts(inner=inner, **options)
    (file := give(b.root / "d/s" / name, 0o644)).write_text("only here")
    give(a.root / "d", 0o755)
    give(a.root / "d/s", 0o755)
    assert not send(a, b) and (mode(b.root / "d"), mode(file)) == (0o755, 0o600)
    assert f"d/s/{name} (was 0644)" in str(b.store.warnings)
    assert name == "synced" or mode(b.root / "d/s/synced") == 0o644


def test_a_group_that_could_read_it_still_can(hosts):
    a, b = hosts(0o750, OLD)
    file = give(b.root / "d/x.tmp", 0o644, OLD)
    give(a.root / "d", 0o755, OLD)
    assert not send(a, b) and mode(file) == 0o640


def test_an_acl_shows_nothing(hosts):
    a, b = hosts()
    file = give(b.root / "d/x.tmp", 0o644)
    entries = [(1, 7, -1), (2, 5, NEW), (4, 0, -1), (16, 5, -1), (32, 0, -1)]
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *one) for one in entries)
    os.setxattr(a.root / "d", "system.posix_acl_access", acl)
    os.setxattr(listed := give(b.root / "d/listed.tmp", 0o600), "system.posix_acl_access", acl)
    os.mknod(socket := b.root / "d/socket", stat.S_IFSOCK | 0o644)
    written_at = file.stat().st_mtime_ns
    assert not send(a, b) and (mode(file), mode(listed), mode(socket)) == (0o600, 0o700, 0o600)
    assert file.stat().st_mtime_ns == written_at


@pytest.mark.parametrize("owner", [0, OLD, NEW])
@pytest.mark.parametrize("closed", [0o700, 0o750, 0o755], ids=oct)
def test_a_recursive_chown_passes_a_cache_and_stops_no_file(hosts, closed, owner):
    a, b = hosts(closed, OLD)
    (cache := b.root / "d/s/cache.tmp").mkdir()
    page = give(give(cache, 0o755, owner) / "page", 0o644, owner)
    for path in (a.root / "d", *(a.root / "d").rglob("*")):
        os.chown(path, NEW, NEW)
    assert not send(a, b) and (b.root / "d").stat().st_uid == (b.root / "d/s").stat().st_uid == NEW
    assert (cache.stat().st_uid, mode(page)) == (owner, 0o644)
    assert reads(b, "d/s/cache.tmp/page", NEW) == (closed == 0o755 or owner == NEW)
    give(a.root / "d/new", 0o644, NEW)
    assert not send(a, b) and (b.root / "d/new").exists()


@pytest.mark.parametrize("file", [(0o644, 0, 0), (0o644, OLD, OLD), (0o664, NEW, NEW), (0o640, 0, OLD)], ids=str)
@pytest.mark.parametrize("directory", [(0o700, OLD, OLD), (0o750, 0, OLD), (0o750, NEW, OLD), (0o750, OLD, 0)], ids=str)
def test_a_file_keeps_its_readers_and_gains_none(hosts, directory, file):
    a, b = hosts()
    give(a.root / "d", *directory)
    assert not send(a, b)
    give(b.root / "d/s/x.tmp", *file)
    before = {user: reads(b, "d/s/x.tmp", user) for user in (OLD, NEW, STRANGER) if user != file[1]}
    (a.root / "d").chmod(0o755)
    assert not send(a, b) and mode(b.root / "d") == 0o755
    after = {user: reads(b, "d/s/x.tmp", user) for user in before}
    # Only the name service could tell that the directory's owner is in the file's group.
    assert after == before or (directory, file) == ((0o750, OLD, 0), (0o640, 0, OLD))
    assert after[OLD] if before.get(OLD) else not after[STRANGER]


def test_a_file_with_another_name_keeps_its_mode_and_is_named(hosts, tmp_path):
    a, b = hosts()
    os.link(file := give(b.root / "d/s/x.tmp", 0o644), tmp_path / "outside")
    give(a.root / "d", 0o755)
    assert not send(a, b) and (mode(b.root / "d"), mode(file)) == (0o755, 0o644)
    assert "d/s/x.tmp: more users can now reach" in str(b.store.warnings)


@pytest.mark.parametrize(("first", "second"), [("d", "d/s"), ("d/s", "d")])
def test_nothing_changes_until_somebody_would_gain(hosts, first, second):
    a, b = hosts(inner=0o700)
    file = give(b.root / "d/s/x.tmp", 0o644)
    unscanned = give(b.root / "d/new", 0o644)
    (b.root / "d/link.tmp").symlink_to("new")
    give(a.root / first, 0o755)
    assert not send(a, b) and mode(file) == 0o644 and "(was" not in str(b.store.warnings)
    give(a.root / second, 0o755)
    assert not send(a, b) and (mode(file), mode(unscanned)) == (0o600, 0o644)


def test_other_commits_list_no_directory(hosts, monkeypatch):
    a, b = hosts(0o750)
    monkeypatch.delattr(unsynced_entries.UnsyncedEntries, "protect")
    give(give(a.root / "d", 0o700) / "new", 0o644)
    assert not send(a, b)


@pytest.mark.system
def test_a_skipped_mount_is_named(hosts, tmp_path):
    a, b = hosts()
    (b.root / "d/mount").mkdir()
    give(a.root / "d", 0o755)
    with mounted("tmpfs", b.root / "d/mount", tmp_path / "image", 1):
        assert not send(a, b) and mode(b.root / "d") == 0o755 and "d/mount" in str(b.store.warnings)


@pytest.mark.parametrize("nth", range(2))
def test_a_file_never_gets_the_mode_of_one_that_had_its_name_for_a_moment(hosts, monkeypatch, nth):
    a, b = hosts(0o750, OLD)
    roots, users = give(b.root / "d/x.tmp", 0o604), give(b.root / "other.tmp", 0o4777, OLD)
    real, opened = unsynced_entries.FileHandle, []

    def swapped(child, directory):
        opened.append(child)
        if child != b"x.tmp" or opened.count(child) != nth + 1:
            return real(child, directory)
        hidden = roots.rename(b.root / "hidden.tmp")
        users.rename(roots)
        held = real(child, directory)
        roots.rename(users)
        hidden.rename(roots)
        return held

    monkeypatch.setattr(unsynced_entries, "FileHandle", swapped)
    give(a.root / "d", 0o750, NEW)
    send(a, b, changed=[b"d"])
    assert opened.count(b"x.tmp") > nth
    assert (mode(roots), mode(users)) == (0o604, 0o4777)
