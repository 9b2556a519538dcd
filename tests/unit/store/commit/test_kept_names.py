"""A moved file keeps its old name on a host that can't give it the new one."""

import errno
import os

import msgspec
import pytest

from l2sync.modtree import MOVED
from l2sync.store.commit.applier import Applier

pytestmark = pytest.mark.root


@pytest.fixture
def hosts(replica):
    """The second one refuses files of root."""
    a, b = replica("a", privileged=True), replica("b", privileged=False)
    b.scan()
    (a.root / "docs").mkdir()
    for path in ("docs/1", "docs/2", "other"):
        (a.root / path).write_text(path)
    for path in ("docs", "docs/1", "docs/2", "other"):
        os.chown(a.root / path, 1001, 1001)
    assert not b.receive(a, a.scan()[1:]).failed
    return a, b


def scan_moves(host):
    """Deletions are marked as moves, as the node marks those whose content it finds elsewhere."""
    seen = host.store.scan(None)
    return host.take(msgspec.structs.replace(one, size=MOVED) if one.deleted else one for one in seen if one.path)


def deliver(a, b, entries):
    key, entries = b.stage(a, entries)
    return b.commit(key, entries).failed


def files(host):
    return {path.relative_to(host.root).as_posix() for path in host.root.glob("[!.]*/[0-9]")}


def test_only_the_old_name_of_a_refused_file_stays(hosts):
    a, b = hosts
    (a.root / "docs").rename(a.root / "new")
    (a.root / "other").rename(a.root / "renamed")
    os.chown(a.root / "new/1", 0, 0)
    failed = deliver(a, b, scan_moves(a))
    assert files(b) == {"docs/1", "new/2"} and not (b.root / "other").exists()
    assert failed.keys() == {b"docs", b"docs/1", b"new/1"} and "waits for the new name new/1" in failed[b"docs/1"]

    os.chown(a.root / "new/1", 1001, 1001)
    assert not deliver(a, b, [*scan_moves(a), a.entries[b"docs"], a.entries[b"docs/1"]])
    assert files(b) == {"new/1", "new/2"} and not (b.root / "docs").exists()


def test_the_old_name_goes_if_the_new_one_is_deleted(hosts):
    a, b = hosts
    (a.root / "other").rename(a.root / "new")
    os.chown(a.root / "new", 0, 0)
    assert b"other" in deliver(a, b, scan_moves(a))
    (a.root / "new").unlink()
    assert not deliver(a, b, [*a.scan(b"new")[-1:], a.entries[b"other"]])
    assert not (b.root / "other").exists()


def test_the_old_name_stays_if_the_new_one_fails_in_the_commit(hosts, monkeypatch):
    a, b = hosts

    def supply(self, job):
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    monkeypatch.setattr(Applier, "supply", supply)
    (a.root / "other").rename(a.root / "docs/2")
    assert deliver(a, b, scan_moves(a)).keys() == {b"other", b"docs/2"}
    assert (b.root / "other").read_text() == "other"
