"""On tmpfs, a write to a mapped page that was read before leaves the file's times as they are."""

import mmap
import os
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from l2sync.store import TreeOptions, open_watcher
from l2sync.store.tree_store import own_arrivals
from tests.rig.replica import Replica
from tests.unit.agent.watched_tree import WAYS


@pytest.fixture(params=WAYS)
def trees(request):
    with TemporaryDirectory(dir="/dev/shm") as place:
        a, b = (Replica(Path(place), name, TreeOptions()) for name in "ab")
        (a.root / "f").write_text("old")
        b.scan()
        b.mirror(a)
        with closing(a.store), closing(b.store):
            own_arrivals(b.store).watcher = watcher = open_watcher(b.root, b.store.ignored, request.param, pytest.skip)
            with closing(watcher):
                yield a, b


def write_mapped(one, change=bytes.upper):
    with (one.root / "f").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = change(mapped[:])
    return own_arrivals(one.store).watcher.read().paths


def test_it_is_found_when_the_file_is_closed(trees):
    _, b = trees
    assert b.scan(*write_mapped(b, bytes)) == []
    assert [entry.path for entry in b.scan(*write_mapped(b))] == [b"f"]


def test_it_is_found_before_the_index_has_the_last_report(trees):
    _, b = trees
    (b.root / "f").write_text("mine")
    [first] = b.store.scan([b"f"])
    [second] = b.store.scan(write_mapped(b))
    assert first.chunks != second.chunks


def test_a_commit_does_not_replace_it(trees):
    a, b = trees
    (a.root / "f").write_text("new")
    write_mapped(b)
    assert b.mirror(a).changed == [b"f"] and (b.root / "f").read_text() == "OLD"


@pytest.fixture(params=[(1, 3), (5, 3), (2, 3 << 20)], ids=["one", "packed", "large"])
def unwatched(request):
    count, size = request.param
    with TemporaryDirectory(dir="/dev/shm") as place:
        a, b = (Replica(Path(place), name, TreeOptions()) for name in "ab")
        with closing(a.store), closing(b.store):
            for name in "fedcb"[:count]:
                (a.root / name).write_bytes(b"old" + name.encode() * size)
            b.scan()
            b.mirror(a)
            assert b.scan() == []
            with (b.root / "f").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
                mapped[:3] = mapped[:3].upper()
            yield a, b


def test_a_full_scan_finds_it_without_an_event(unwatched):
    _, b = unwatched
    assert [entry.path for entry in b.scan()] == [b"f"]
    assert b.scan() == []


@pytest.mark.parametrize("change", [Path.unlink, lambda file: file.write_text("new" + file.name)])
def test_a_commit_finds_it_without_an_event(unwatched, change):
    a, b = unwatched
    for file in a.root.glob("?"):
        change(file)
    assert b.mirror(a).changed == [b"f"]
    assert (b.root / "f").read_bytes().startswith(b"OLD")
    assert b"f" in [entry.path for entry in b.scan(b"f")]


def test_a_new_owner_is_not_refused_for_ever(unwatched):
    a, b = unwatched
    if os.geteuid():
        pytest.skip("chown needs root")
    os.chown(a.root / "f", 5, 5)
    assert b.mirror(a).changed == [b"f"]
    assert [entry.path for entry in b.scan(b"f")] == [b"f"]


def test_another_name_does_not_vouch_for_it(trees):
    a, b = trees
    os.link(a.root / "f", a.root / "h")
    b.mirror(a)
    assert b"f" in [entry.path for entry in b.scan(*write_mapped(b))]


def test_a_name_outside_the_tree_does_not_count_as_a_copy(trees):
    a, b = trees
    os.link(b.root / "f", outside := b.root.parent / "outside")
    b.scan()
    with outside.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = mapped[:].upper()
    (a.root / "f").write_text("new")
    assert b.mirror(a).changed == [b"f"] and (b.root / "f").read_text() == "OLD"
