"""After a failure, a planned commit skips the links and deletions that may depend on it."""

import errno
import os

import msgspec
import pytest

from l2sync.base.commit_outcome import Outcome
from l2sync.modtree import MOVED
from l2sync.modtree.entry import POINTER_STRIDE
from l2sync.store.commit.applier import Applier
from l2sync.store.commit.hidden_directories import HiddenDirectories
from l2sync.store.commit.outcomes import outcomes_of
from l2sync.store.tree_store import run_commit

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
    changes = (seen for seen in host.store.scan(None) if seen.path)
    return host.take(msgspec.structs.replace(seen, size=MOVED) if seen.deleted else seen for seen in changes)


def outcomes(a, b, entries, is_planned=True):
    key, entries = b.stage(a, entries)
    return outcomes_of(run_commit(b.store, key, [b.target(entry) for entry in entries], True, is_planned)[0])


def out_of_quota(*_):
    raise OSError(errno.EDQUOT, "Disk quota exceeded")


def test_the_old_name_of_a_refused_file_stays(hosts):
    a, b = hosts
    (a.root / "other").rename(a.root / "new")
    os.chown(a.root / "new", 0, 0)
    assert outcomes(a, b, scan_moves(a)) == {b"new": Outcome.FAILED, b"other": Outcome.SKIPPED}
    assert (b.root / "other").exists()


def test_the_old_name_stays_if_the_new_one_fails_in_the_commit(hosts, monkeypatch):
    a, b = hosts
    monkeypatch.setattr(Applier, "supply", out_of_quota)
    (a.root / "other").rename(a.root / "docs/2")
    assert outcomes(a, b, scan_moves(a)) == {b"docs/2": Outcome.FAILED, b"other": Outcome.SKIPPED}
    assert (b.root / "other").read_text() == "other"


def test_the_old_names_stay_if_a_renamed_directory_cannot_get_its_name(hosts, monkeypatch):
    a, b = hosts
    monkeypatch.setattr(HiddenDirectories, "reveal", out_of_quota)
    (a.root / "docs").rename(a.root / "new")
    entries = scan_moves(a)
    renamed = [msgspec.structs.replace(entry, dot=(entry.dot[0], POINTER_STRIDE)) for entry in entries]
    skipped = dict.fromkeys([b"new/1", b"new/2", b"docs", b"docs/1", b"docs/2"], Outcome.SKIPPED)
    assert outcomes(a, b, renamed) == skipped | {b"new": Outcome.FAILED}
    assert sorted(os.listdir(b.root / "docs")) == ["1", "2"]


@pytest.mark.parametrize("is_planned", [True, False], ids=["planned", "a restore"])
def test_a_link_is_skipped_only_if_the_planner_takes_it_up(hosts, is_planned):
    a, b = hosts
    (a.root / "of root").write_text("refused")
    (a.root / "link").symlink_to("of root")
    os.lchown(a.root / "link", 1001, 1001)
    assert (outcomes(a, b, scan_moves(a), is_planned).get(b"link") is Outcome.SKIPPED) == is_planned
    assert (b.root / "link").is_symlink() != is_planned
