"""A user's opening of a directory on another host shows nothing that exists only here (decision 157)."""

import os
import stat
import struct

import pytest

from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.modtree.generations import with_generation
from l2sync.store.commit import unsynced_entries
from tests.rig.file_systems import mounted

pytestmark = pytest.mark.root
OLD, NEW = 33, 34


def give(path, mode, uid=0, gid=None):
    if not path.exists():
        path.write_text("private")
    os.chown(path, uid, uid if gid is None else gid)
    path.chmod(mode)
    return path


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture
def hosts(replica):
    def make(closed=0o700, owner=0, inner=0o755, exclude=(), **options):
        a, b = replica("a", privileged=True), replica("b", privileged=True, **options)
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
    result = b.receive(a, [with_generation(a.entries[path], b.entries.get(path)) for path in paths])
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


@pytest.mark.parametrize("owner", [0, OLD])
@pytest.mark.parametrize(("closed", "left"), [(0o700, 0o700), (0o750, 0o700), (0o755, 0o755)])
def test_a_recursive_chown_passes_a_cache_and_stops_no_file(hosts, closed, left, owner):
    a, b = hosts(closed, OLD)
    (cache := b.root / "d/cache.tmp").mkdir()
    give(give(cache, 0o755, owner) / "page", 0o644, owner)
    for path in (a.root / "d", *(a.root / "d").rglob("*")):
        os.chown(path, NEW, NEW)
    assert not send(a, b) and (b.root / "d").stat().st_uid == NEW
    assert (mode(cache), mode(cache / "page")) == (0o750 if (closed, owner) == (0o750, OLD) else left, 0o644)
    give(a.root / "d/new", 0o644, NEW)
    assert not send(a, b) and (b.root / "d/new").exists()


@pytest.mark.parametrize("remedy", ["move", "by hand"])
@pytest.mark.parametrize("why", ["a reader would lose it", "its owner was kept out", "it has another name"])
def test_otherwise_the_directory_stays_closed_and_takes_files(hosts, tmp_path, why, remedy):
    a, b = hosts(owner=OLD)
    file = give(b.root / "d/s/x.tmp", 0o644, 0 if "reader" in why else NEW if "owner" in why else OLD)
    other = give(b.root / "d/other.tmp", 0o644, OLD)
    if "name" in why:
        os.link(file, tmp_path / "outside")
    give(a.root / "d", 0o755, OLD)
    assert "d/s/x.tmp" in send(a, b)[b"d"]
    assert (mode(b.root / "d"), mode(file), mode(other)) == (0o700, 0o644, 0o644)
    give(a.root / "d/s/new", 0o644)
    assert not b.mirror(a).failed and (b.root / "d/s/new").exists()
    if remedy == "move":
        file.rename(tmp_path / "moved")
    else:
        (b.root / "d").chmod(0o755)
        b.scan()
    assert not send(a, b) and mode(b.root / "d") == 0o755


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
def test_a_skipped_mount_keeps_it_closed(hosts, tmp_path):
    a, b = hosts()
    (b.root / "d/mount").mkdir()
    give(a.root / "d", 0o755)
    with mounted("tmpfs", b.root / "d/mount", tmp_path / "image", 1):
        assert "d/mount" in send(a, b)[b"d"] and mode(b.root / "d") == 0o700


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
