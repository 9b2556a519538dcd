"""The stat sweep of a flush: it names all that a scan of the whole tree would find, at a fraction of the cost."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import TreeOptions
from l2sync.store.tree_store import unreported_paths
from tests.call_count import count_calls
from tests.rig.replica import Replica


@pytest.fixture
def one(tmp_path: Path) -> Iterator[Replica]:
    replica = Replica(tmp_path, "one", TreeOptions())
    (replica.root / "dir/empty").mkdir(parents=True)
    (replica.root / "dir/file").write_text("before")
    (replica.root / "link").symlink_to("dir")
    replica.scan()
    yield replica
    replica.store.close()


def add_unnoticed(directory: Path) -> None:
    before = directory.stat()
    (directory / "new").write_text("new")
    os.utime(directory, ns=(before.st_atime_ns, before.st_mtime_ns))


def test_an_unchanged_tree_needs_no_scan(one: Replica):
    assert unreported_paths(one.store) == set()


@pytest.mark.parametrize(
    "change",
    [
        lambda root: (root / "dir/file").write_text("afterwards"),
        lambda root: (root / "dir/file").chmod(0o600),
        lambda root: (root / "dir/file").unlink(),
        lambda root: (root / "new/below").mkdir(parents=True),
        lambda root: add_unnoticed(root / "dir/empty"),
        lambda root: root.chmod(0o711),
    ],
)
def test_a_scan_of_its_paths_leaves_nothing_to_find(one: Replica, change: Callable[[Path], object]):
    change(one.root)
    paths = unreported_paths(one.store)
    assert paths and one.scan(*paths)
    assert one.scan() == []


def test_an_unknown_name_is_found_though_its_directory_has_the_known_signature(one: Replica):
    add_unnoticed(one.root / "dir")
    one.take(one.store.look_at([TreePath(b"dir")], attributes_only={TreePath(b"dir")})[0])
    assert unreported_paths(one.store) == {b"dir"}


@pytest.mark.parametrize("mode", [0o755, 0o700])
def test_a_directory_in_a_file_s_place_is_always_listed(one: Replica, mode):
    path = TreePath(b"dir/file")
    (one.root / "dir/file").unlink()
    (one.root / "dir/file").mkdir(mode)
    (one.root / "dir/file/inside").write_text("new")
    found = one.take(one.store.look_at([path], attributes_only={path})[0])
    assert b"dir/file/inside" in [entry.path for entry in found]


def test_a_file_without_a_signature_is_always_scanned(one: Replica):
    one.store.index.set_signatures([(TreePath(b"dir/file"), b"")])
    assert unreported_paths(one.store) == {b"dir/file"}


def test_what_is_reported_and_not_yet_in_the_index_is_scanned_only_if_it_has_changed(one: Replica):
    (one.root / "dir/new").write_text("new")
    one.store.scan(None)
    assert unreported_paths(one.store) == set()
    (one.root / "dir/new").write_text("longer")
    assert unreported_paths(one.store) == {b"dir/new"}


def test_a_directory_that_cannot_be_opened_is_left_to_a_scan_of_the_whole_tree(one: Replica):
    shutil.rmtree(one.root / "dir")
    assert unreported_paths(one.store) is None


@pytest.mark.slow
def test_it_takes_fewer_calls_than_a_scan(one: Replica):
    for number in range(500):
        (one.root / f"dir/{number}").write_text("x")
    one.scan()
    assert count_calls(lambda: unreported_paths(one.store)) < count_calls(lambda: one.store.scan(None))
