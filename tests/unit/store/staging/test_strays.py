"""A user's write survives an exchange that is undone or killed, and the agent's own files are not taken for one."""

import contextlib
import errno
import os
import shutil
import stat

import msgspec
import pytest

from l2sync.store.commit import new_files
from l2sync.store.fs.openat import CrossDevice
from l2sync.store.staging import swap
from tests.rig.replica import chunk_table
from tests.unit.store.commit.test_old_files import NAMES, VICTIM, append, around_the_move, texts

WRITTEN = "new content?"
DAY = 86_400 * 10**9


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


def in_another_subvolume(monkeypatch):
    """No rename from the staging area reaches `d`."""
    rename = swap.rename_beneath

    def failing(source, area, target, *rest):
        if target.startswith(b"f") and "/staging/" in os.readlink(f"/proc/self/fd/{area}"):
            raise CrossDevice(os.fsdecode(target))
        rename(source, area, target, *rest)

    monkeypatch.setattr(swap, "rename_beneath", failing)


def undo_on_a_full_disk(monkeypatch, b, transit, after=None):
    """The victim's exchange is undone, and then no new name can be made. ``transit``: `d` is another subvolume."""
    file = b.root / "d/f3"
    around_the_move(monkeypatch, lambda: append(file, "!"), after or (lambda: append(file, "?")), False)
    if transit:
        in_another_subvolume(monkeypatch)
    rename = swap.rename_beneath

    def failing(source, area, target, *rest):
        (full if target.startswith(swap.STRAY) else rename)(source, area, target, *rest)

    monkeypatch.setattr(swap, "rescue_as_copy", full)
    monkeypatch.setattr(swap, "rename_beneath", failing)


def overwrite_unseen(fd):
    """A write that keeps the file's size and mtime."""
    before = os.fstat(fd)
    os.write(fd, b"NEW")
    os.utime(fd, ns=(before.st_atime_ns, before.st_mtime_ns))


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


def test_a_file_in_a_transit_directory_waits_for_its_writer(edited, monkeypatch):
    (a, b), writers = edited(), []
    undo_on_a_full_disk(monkeypatch, b, True, lambda: writers.append((b.root / "d/f3").open("r+")))
    b.mirror(a)
    b.scan()
    with writers[0] as writer:
        overwrite_unseen(writer.fileno())
    b.scan()
    assert aside(b) == ["NEW content"]


def kill(*_):
    os._exit(0)


def until_killed(a, b, work, before_restart=None):
    """Do the work in a child, which has to end by `kill`. Then both stores are opened again."""
    a.store.close()
    b.store.close()
    if (child := os.fork()) == 0:
        try:
            a.open()
            b.open()
            work()
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    if before_restart:
        before_restart()
    a.open()
    b.open()


@pytest.mark.parametrize("transit", [False, True])
def test_it_survives_a_kill(edited, monkeypatch, transit):
    a, b = edited()

    def work():
        undo_on_a_full_disk(monkeypatch, b, transit)
        monkeypatch.setattr(swap, "rescue_as_copy", kill)
        b.mirror(a)

    until_killed(a, b, work)
    assert [text for text in aside(b) if text != "new content"] == [WRITTEN]  # the other staged files go with it


@pytest.mark.parametrize("transit", [False, True])
def test_a_write_that_keeps_size_and_time_survives_a_kill_during_the_undo(edited, monkeypatch, transit):
    a, b = edited()

    def work():
        writers = []
        undo_on_a_full_disk(monkeypatch, b, transit, lambda: writers.append((b.root / "d/f3").open("r+")))

        def write_and_kill(*_):
            overwrite_unseen(writers[0].fileno())
            kill()

        monkeypatch.setattr(swap, "rescue_as_copy", write_and_kill)
        b.mirror(a)

    until_killed(a, b, work)
    assert "NEW content" in aside(b)


@pytest.mark.parametrize("transit", [False, True])
def test_a_replaced_file_with_a_writer_survives_a_kill_after_the_exchange(edited, monkeypatch, transit):
    a, b = edited()
    held = os.open(b.root / "d/f3", os.O_PATH)

    def work():
        around_the_move(monkeypatch, None, kill, False)
        if transit:
            in_another_subvolume(monkeypatch)
        b.mirror(a)

    with contextlib.ExitStack() as stack:
        stack.callback(os.close, held)
        writers = []
        until_killed(a, b, work, lambda: writers.append(stack.enter_context(open(f"/proc/self/fd/{held}", "ab", 0))))
        writers[0].write(b"!")
    b.scan()
    assert aside(b) == ["old!"]


def test_so_does_one_that_a_restore_replaced(edited, monkeypatch):
    (a, b), writers = edited(keep_versions_ns=DAY), []
    b.mirror(a)
    held = os.open(b.root / "d/f3", os.O_PATH)

    def work():
        (a.root / "d/f3").write_text("third")
        b.stage(a, a.scan())
        around_the_move(monkeypatch, None, kill, False)
        b.store.history.restore(VICTIM, None)

    until_killed(a, b, work, lambda: writers.append(os.open(f"/proc/self/fd/{held}", os.O_WRONLY | os.O_APPEND)))
    os.write(writers[0], b"?")
    os.close(writers[0])
    os.close(held)
    assert aside(b) == [WRITTEN]


@pytest.mark.parametrize("transit", [False, True])
@pytest.mark.parametrize("keep_versions_ns", [0, DAY])
def test_a_write_to_the_old_file_survives_a_kill_before_the_undo(edited, monkeypatch, transit, keep_versions_ns):
    a, b = edited(keep_versions_ns=keep_versions_ns)

    def work():
        writers = []
        around_the_move(monkeypatch, lambda: writers.append(os.open(b.root / "d/f3", os.O_RDWR)), None, False)
        if transit:
            in_another_subvolume(monkeypatch)
        rename = swap.rename_beneath

        def write_and_kill(*arguments):
            if writers:
                overwrite_unseen(writers[0])
                kill()
            rename(*arguments)

        monkeypatch.setattr(swap, "rename_beneath", write_and_kill)
        b.mirror(a)

    until_killed(a, b, work)
    assert "NEW" in aside(b)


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

    until_killed(a, b, lambda: (around_the_move(monkeypatch, save, kill, together), b.mirror(a)))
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


def test_nor_is_one_below_an_expendable_directory(edited, monkeypatch):
    a, b = edited(ignore=("# l2sync: expendable", ".*"))
    (a.root / "p").mkdir()
    b.receive(a, a.scan(b"p"))
    with monkeypatch.context() as patch:
        undo_on_a_full_disk(patch, b, True)
        b.mirror(a)
    (b.root / "d").rename(b.root / "p/.old")
    b.scan()
    (a.root / "p").rmdir()
    assert ".l2sync-transit." in b.mirror(a).failed[b"p"]
    assert texts(b.root, "p/.old/.l2sync-transit.*/*") == [WRITTEN]


class TestTheAgentsOwnFilesStayStaged:
    BIG = 3 << 20

    @pytest.fixture
    def pair(self, replica):
        a, b = replica("a"), replica("b")
        b.scan()
        (a.root / "big").write_bytes(os.urandom(self.BIG))
        (a.root / "small").write_text("small")
        return a, b

    @pytest.mark.parametrize("killed", [False, True])
    def test_if_one_was_withdrawn_before_it_was_complete(self, pair, monkeypatch, killed):
        a, b = pair

        def work():
            key, entries = b.prepare(a.scan())
            places = chunk_table(entries)[1]
            b.missing.remove([number for number in b.missing if places[number][0] == b"big"][-1])
            b.deliver(a, key, entries)
            if killed:
                monkeypatch.setattr(new_files.NewFiles, "place", kill)
            b.commit(key, [entry for entry in entries if entry.path != b"big"])
            kill()

        until_killed(a, b, work)
        assert self.BIG in [file.stat().st_size for file in b.root.glob(".l2sync/staging/*/*")]

    def test_after_a_kill_during_a_local_copy(self, pair, monkeypatch):
        a, b = pair
        b.mirror(a)
        shutil.copyfile(a.root / "big", a.root / "copy")
        (a.root / "big").unlink()

        def work():
            key, entries = b.stage(a, a.scan())
            monkeypatch.setattr(os, "copy_file_range", kill, raising=False)
            b.commit(key, entries)

        until_killed(a, b, work)
        assert not list(b.root.glob(".l2sync/aside/*/*"))

    def test_if_the_file_system_changes_their_times(self, pair, monkeypatch):
        a, b = pair

        def work():
            monkeypatch.setattr(new_files.NewFiles, "place", kill)
            b.receive(a, [msgspec.structs.replace(one, mtime_ns=-3 * 10**18) if one.size else one for one in a.scan()])

        until_killed(a, b, work)
        assert not list(b.root.glob(".l2sync/aside/*/*"))
