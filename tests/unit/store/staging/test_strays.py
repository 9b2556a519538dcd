"""A user's write to the agent's file survives an undone exchange, whatever else fails then."""

import errno
import os
import shutil
import stat

import pytest

from l2sync.store.commit import forwarding
from l2sync.store.fs.openat import CrossDevice
from l2sync.store.staging import swap
from tests.unit.store.commit.test_old_files import NAMES, VICTIM, append, around_the_move, texts

WRITTEN = "new content?"


def full(*_):
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.fixture
def edited(replica):
    def make(**options):
        a, b = replica("a"), replica("b", **options)
        b.scan()
        (a.root / "d").mkdir()
        for name in NAMES:
            (a.root / "d" / name).write_text("old")
        b.mirror(a)
        for name in NAMES:
            (a.root / "d" / name).write_text("new content")
        return a, b

    return make


def undo_on_a_full_disk(monkeypatch, b, transit, after=None, unplaced=()):
    """The victim's exchange is undone, and then no new name can be made. ``transit``: `d` is another subvolume."""
    file = b.root / "d/f3"
    around_the_move(monkeypatch, lambda: append(file, "!"), after or (lambda: append(file, "?")), False)
    rename = swap.rename_beneath

    def failing(source, area, target, *rest):
        if transit and target.startswith(b"f") and "/staging/" in os.readlink(f"/proc/self/fd/{area}"):
            raise CrossDevice(os.fsdecode(target))
        (full if target.startswith(swap.STRAY) or target in unplaced else rename)(source, area, target, *rest)

    monkeypatch.setattr(swap, "rescue_as_copy", full)
    monkeypatch.setattr(swap, "rename_beneath", failing)


def aside(b):
    return texts(b.root, ".l2sync/aside/*/*")


@pytest.mark.parametrize("transit", [False, True])
@pytest.mark.parametrize("chmod_fails", [False, True])
def test_it_is_set_aside(edited, monkeypatch, transit, chmod_fails):
    (a, b), fchmod = edited(), os.fchmod
    undo_on_a_full_disk(monkeypatch, b, transit)
    if chmod_fails:
        monkeypatch.setattr(os, "fchmod", lambda fd, mode: (full if mode & stat.S_ISUID else fchmod)(fd, mode))
    assert ".l2sync/aside" in b.mirror(a).failed[VICTIM]
    b.scan()
    assert WRITTEN in aside(b)


def test_the_unplaced_files_of_a_transit_directory_are_not_set_aside(edited, monkeypatch):
    a, b = edited()
    undo_on_a_full_disk(monkeypatch, b, True, unplaced=(b"f4", b"f5"))
    monkeypatch.setattr(forwarding, "is_other_domain", lambda *_: True)
    assert len(b.mirror(a).failed) == 3
    b.scan()
    assert aside(b) == [WRITTEN]


def test_a_file_in_a_transit_directory_waits_for_its_writer(edited, monkeypatch):
    (a, b), writers = edited(), []
    undo_on_a_full_disk(monkeypatch, b, True, lambda: writers.append((b.root / "d/f3").open("a")))
    b.mirror(a)
    b.scan()
    with writers[0] as writer:
        writer.write("?")
    b.scan()
    assert aside(b) == [WRITTEN]


def mirror_until_killed(a, b, arrange):
    """``arrange`` is given the function that kills the agent. Both are started again."""
    a.store.close()
    b.store.close()
    if (child := os.fork()) == 0:
        try:
            a.open()
            b.open()
            arrange(lambda *_: os._exit(0))
            b.mirror(a)
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    a.open()
    b.open()


@pytest.mark.parametrize("transit", [False, True])
def test_it_survives_a_kill(edited, monkeypatch, transit):
    a, b = edited()

    def arrange(kill):
        undo_on_a_full_disk(monkeypatch, b, transit)
        monkeypatch.setattr(swap, "rescue_as_copy", kill)

    mirror_until_killed(a, b, arrange)
    assert aside(b) == [WRITTEN]


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize("by_rename", [False, True])
@pytest.mark.parametrize("mode", [0o644, 0o600])
def test_a_save_of_the_received_size_survives_a_kill_after_the_exchange(edited, monkeypatch, together, by_rename, mode):
    a, b = edited()

    def save():
        file = b.root / ("d/new" if by_rename else "d/f3")
        file.write_text("same length")
        file.chmod(mode)
        file.rename(b.root / "d/f3")

    mirror_until_killed(a, b, lambda kill: around_the_move(monkeypatch, save, kill, together))
    assert aside(b) == ["same length"]


@pytest.mark.parametrize("named", [False, True])
def test_no_ignore_pattern_hides_a_transit_directory(edited, monkeypatch, named):
    a, b = edited(ignore=(".*",))
    undo_on_a_full_disk(monkeypatch, b, True)
    b.mirror(a)
    (transit,) = (b.root / "d").glob(".l2sync-transit.*")
    b.scan(*[b"d/" + os.fsencode(transit.name)] if named else [])
    assert (aside(b), transit.exists()) == ([WRITTEN], False)


def test_a_transit_directory_is_never_expendable(edited, monkeypatch):
    a, b = edited(ignore=("# l2sync: expendable", ".*"))
    with monkeypatch.context() as patch:
        undo_on_a_full_disk(patch, b, True)
        b.mirror(a)
    shutil.rmtree(a.root / "d")
    b.scan(b"d/f3")
    b.receive(a, a.scan())
    b.scan()
    assert aside(b) == [WRITTEN]
