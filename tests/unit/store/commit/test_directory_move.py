"""A moved directory is repeated by one rename, if the receiver has just what the origin had."""

import os

import pytest

from l2sync.modtree import ModTree, TreePath
from l2sync.modtree.entry import POINTER_STRIDE
from l2sync.modtree.moves import MoveTargets, Subtree, derive_move
from l2sync.store.commit import directory_move
from l2sync.store.scan.scan_request import ScanRequest
from l2sync.store.tree_store import run_commit, run_scan
from tests.call_count import count_calls
from tests.rig.replica import chunk_table, differences
from tests.unit.store.commit.test_masked_writes import ACTS, once_after
from tests.unit.store.staging.test_strays import aside, kill, until_killed

OLD, NEW = TreePath(b"from/d"), TreePath(b"to/e")


def fill(a, b, count=3):
    for directory in ("from/d/deep", "to"):
        (a.root / directory).mkdir(parents=True)
    for number in range(count):
        (a.root / f"from/d/f{number}").write_text(f"old {number}")
    (a.root / "from/d/deep/large").write_bytes(os.urandom(600_000))
    (a.root / "from/d/deep/empty").touch()
    (a.root / "from/d/link").symlink_to("f0")
    b.mirror(a)
    return a, b


@pytest.fixture
def trees(pair):
    return fill(*pair)


def move_of(a):
    return Subtree(ModTree(a.entries.values()), OLD, NEW).move(a.store.replica, 1000 * POINTER_STRIDE, "a", 1)


def derived(b, move):
    return derive_move(ModTree(b.entries.values()), move.entries[0], move.entries[-1], move.digest)


def commit(b, move):
    key, _ = b.prepare([move.entries[0], move.entries[-1]])
    result, _ = run_commit(b.store, key, MoveTargets(move), True)
    b.entries.update((entry.path, entry) for entry in result.applied)
    return result


def test_a_receiver_derives_all_entries_and_renames_once(trees):
    a, b = trees
    move, inode = move_of(a), (b.root / "from/d").stat().st_ino
    assert list(derived(b, move).entries) == list(move.entries)
    assert len(commit(b, move).applied) == 16
    assert (b.root / "to/e").stat().st_ino == inode and not (b.root / "from/d").exists()
    assert b.scan() == [] and dict(b.store.take_scan_result().refreshed).keys() <= {b"from", b"to"}
    (a.root / "from/d").rename(a.root / "to/e")
    assert all(line.startswith(".d..t") for line in differences(a, b))  # the parents' times come as ordinary entries


def test_the_index_finds_chunks_and_inodes_at_the_moved_paths_only(trees):
    a, b = trees
    commit(b, move_of(a))
    b.reopen()
    for name in (b"f0", b"f2", b"deep/large"):
        path = NEW + b"/" + name
        chunk = chunk_table([b.entries[path]])[0][0].hash
        assert b.store.index.find_chunks([chunk]) == {chunk: [(path, 0)]}
        assert b.store.index.sharing((b.root / path.decode()).stat().st_ino).keys() == {path}
        assert b.entries[OLD + b"/" + name].deleted and not b.store.index.row(OLD + b"/" + name).signature


def test_each_entry_supersedes_the_one_before_and_is_a_pointer(trees):
    a, _ = trees
    for entry in move_of(a).entries:
        old = a.entries[TreePath(entry.path.replace(NEW, OLD))]
        assert entry.is_pointer
        if entry.path.startswith(OLD):
            assert entry.moved and entry.version.covers(old.version)
        else:
            assert (entry.kind, entry.mode, entry.mtime_ns, entry.chunks) == (
                old.kind,
                old.mode,
                old.mtime_ns,
                old.chunks,
            )


@pytest.mark.parametrize("path", ["from/d/f0", "from/d/deep/own"])
def test_nothing_is_derived_from_another_subtree(trees, path):
    a, b = trees
    (b.root / path).write_text("only here")
    b.scan()
    assert derived(b, move_of(a)) is None


@pytest.mark.parametrize("path", ["from/d/f0", "from/d/deep/own", "to/e"])
def test_an_unscanned_change_refuses_it(trees, path):
    a, b = trees
    (b.root / path).write_text("only here")
    assert not commit(b, move_of(a)).applied
    assert (b.root / path).read_text() == "only here" and (b.root / "from/d/f1").exists()


def test_it_leaves_no_closed_directory(pair):
    a, b = fill(*pair)
    (a.root / "from").chmod(0o700)
    b.mirror(a)
    assert not commit(b, move_of(a)).applied


@pytest.mark.parametrize("act", ACTS)
def test_a_change_between_check_and_rename_is_found(trees, monkeypatch, act):
    a, b = trees
    once_after(monkeypatch, directory_move.DirectoryMove, "is_possible", lambda: ACTS[act](b.root / "from/d/f0"))
    assert commit(b, move_of(a)).applied
    assert b"to/e/f0" in [entry.path for entry in b.scan()]


@pytest.mark.parametrize(
    ("owner", "step"), [(directory_move.TouchedDirectories, "enter"), (directory_move, "rename_beneath")]
)
def test_after_a_kill_nothing_counts_as_a_users_change(trees, monkeypatch, owner, step):
    a, b = trees
    move = move_of(a)

    def killed():
        once_after(monkeypatch, owner, step, kill)
        commit(b, move)

    until_killed(a, b, killed)
    assert {entry.path for entry in b.scan()} <= {b"from", b"to"} and not aside(b)
    is_moved = step == "rename_beneath"
    assert all((b.entries.get(entry.path) == entry) == is_moved for entry in move.entries)


def test_ten_times_the_files_cost_at_most_ten_times_as_much(replica):
    def calls(count):
        a, b = replica(f"a{count}", privileged=True), replica(f"b{count}", privileged=True)
        b.scan()
        move = move_of(fill(a, b, count)[0])
        return count_calls(lambda: commit(b, derived(b, move)))

    assert calls(500) <= 10 * calls(50)


def test_new_ignore_rules_beside_a_move_still_cause_a_scan_of_the_whole_tree(trees):
    a, _ = trees
    for directory in ("rules", "elsewhere"):
        (a.root / directory).mkdir()
    a.scan()
    (a.root / "from/d").rename(a.root / "to/e")
    (a.root / "rules/.l2syncignore").write_text("*.tmp\n")
    (a.root / "elsewhere/unreported").touch()
    report = run_scan(a.store, ScanRequest({OLD, NEW, TreePath(b"rules")}, renamed={NEW}))
    assert b"elsewhere/unreported" in [seen.path for seen in report.observations]
