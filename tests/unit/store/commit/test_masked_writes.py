"""No step of a commit hides a user's change that keeps a file's size and mtime, although each sets the ctime."""

import errno
import os
import subprocess

import pytest

from l2sync.store.commit import applier, masked_writes
from l2sync.store.fs import copy, file_handle, write_watch
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY, RENAME_EXCHANGE, CrossDevice, Swapped
from l2sync.store.fs.stat import is_racy
from l2sync.store.fs.tree_root import System
from l2sync.store.staging import swap
from tests.rig.replica import differences
from tests.unit.store.commit.test_old_files import NAMES, VICTIM, append, around_the_move, texts
from tests.unit.store.staging.test_strays import aside, in_another_subvolume, kill, overwrite_unseen, until_killed

DAY = 86_400 * 10**9


def overwrite(file):
    with file.open("r+") as writer:
        overwrite_unseen(writer.fileno())


def label(file):
    os.setxattr(file, "user.label", b"mine")


ACTS = {"overwrite": overwrite, "setxattr": label}


def shows(act, file):
    return file.read_text().startswith("NEW") if act == "overwrite" else os.listxattr(file) == ["user.label"]


@pytest.fixture(params=["watched", "without inotify"])
def pair(request, replica, monkeypatch):
    if request.param != "watched":
        monkeypatch.setattr(write_watch.WatchGroup, "fileno", lambda _: -1)
    return synced(replica)


def synced(replica, **options):
    a, b = replica("a"), replica("b", **options)
    b.scan()
    (a.root / "d").mkdir()
    for name in NAMES:
        (a.root / "d" / name).write_text(f"old {name}")
    b.mirror(a)
    return a, b


def edit_all(a):
    for name in NAMES:
        (a.root / "d" / name).write_text("new content")


def delete_all(a):
    for name in NAMES:
        (a.root / "d" / name).unlink()


def once_after(monkeypatch, owner, function, act):
    real, left = getattr(owner, function), [act]

    def hooked(*arguments):
        found = real(*arguments)
        if left:
            left.pop()()
        return found

    monkeypatch.setattr(owner, function, hooked)


def before_the_sync(monkeypatch, act):
    once_after(monkeypatch, applier.TouchedDirectories, "restore", act)


def reported(b):
    return {seen.path for seen in b.scan()}


@pytest.mark.parametrize("act", ACTS)
@pytest.mark.parametrize("change", [edit_all, delete_all])
class TestJustBeforeAFileLosesItsName:
    @pytest.mark.parametrize("keep_versions_ns", [0, DAY])
    def test_by_the_loop(self, replica, monkeypatch, change, act, keep_versions_ns):
        a, b = synced(replica, keep_versions_ns=keep_versions_ns)
        change(a)
        around_the_move(monkeypatch, lambda: ACTS[act](b.root / "d/f3"))
        assert b.mirror(a).changed == [VICTIM]
        assert shows(act, b.root / "d/f3")
        assert VICTIM in reported(b)

    def test_by_a_job(self, pair, monkeypatch, change, act):
        a, b = pair
        change(a)
        around_the_move(monkeypatch, lambda: ACTS[act](b.root / "d/f3"), together=False)
        assert b.mirror(a).changed == [VICTIM]
        assert shows(act, b.root / "d/f3")

    def test_before_its_guard(self, pair, monkeypatch, change, act):
        (a, b), check = pair, swap.check_unused
        change(a)
        around_the_move(monkeypatch, together=False)
        monkeypatch.setattr(
            swap, "check_unused", lambda *at: (at[0] == b"f3" and ACTS[act](b.root / "d/f3"), check(*at))
        )
        assert b.mirror(a).changed == [VICTIM]
        assert shows(act, b.root / "d/f3")


def test_where_files_cannot_be_exchanged(pair, monkeypatch):
    (a, b), rename = pair, swap.rename_beneath
    edit_all(a)
    around_the_move(monkeypatch, together=False)

    def without_flags(*arguments):
        if arguments[4] != RENAME_EXCHANGE:
            return rename(*arguments)
        if arguments[2] == b"f3":
            overwrite(b.root / "d/f3")
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))

    monkeypatch.setattr(swap, "rename_beneath", without_flags)
    assert b.mirror(a).changed == [VICTIM]
    assert (b.root / "d/f3").read_text() == "NEW f3"


def test_an_attempt_that_fails_with_exdev_is_not_taken_for_a_user(replica, monkeypatch):
    (a, b), rename = synced(replica, keep_versions_ns=DAY), swap.rename_beneath
    edit_one(a)

    in_project = (b.root / "d/f3").stat().st_ino

    def limited(source, area, target, directory, flags):
        if flags == RENAME_EXCHANGE:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        is_foreign = os.stat(source, dir_fd=area).st_ino != in_project
        if target == b"f3" and is_foreign and "/staging/" in os.readlink(f"/proc/self/fd/{area}"):
            raise CrossDevice("f3")
        rename(source, area, target, directory, flags)

    monkeypatch.setattr(swap, "rename_beneath", limited)
    assert (b.mirror(a).changed, differences(a, b)) == ([], [])


@pytest.mark.parametrize("together", [False, True])
def test_in_the_new_file_of_an_exchange_that_is_undone(replica, monkeypatch, together):
    a, b = synced(replica)
    edit_all(a)
    file = b.root / "d/f3"
    around_the_move(monkeypatch, lambda: append(file, "!"), lambda: overwrite(file), together)
    b.mirror(a)
    assert (file.read_text(), texts(file.parent, "f3.conflict-*")) == ("old f3!", ["NEW content"])


@pytest.mark.parametrize("transit", [False, True])
@pytest.mark.parametrize("keep_versions_ns", [0, DAY])
def test_before_a_move_after_which_the_agent_is_killed(replica, monkeypatch, transit, keep_versions_ns):
    a, b = synced(replica, keep_versions_ns=keep_versions_ns)
    edit_all(a)

    def work():
        around_the_move(monkeypatch, lambda: overwrite(b.root / "d/f3"), kill, False)
        if transit:
            in_another_subvolume(monkeypatch)
        b.mirror(a)

    until_killed(a, b, work)
    assert aside(b) == ["NEW f3"]


def create(a):
    (a.root / "d/new").write_text("new content")
    return "d/new"


def create_many(a):
    (a.root / "e").mkdir(exist_ok=True)
    for number in range(20):
        (a.root / f"e/{number}").write_text("new content")
    return "e/7"


def edit_one(a):
    (a.root / "d/f3").write_text("new content")
    return "d/f3"


def edit_many(a):
    edit_all(a)
    return "d/f3"


def chmod(a):
    (a.root / "d/f3").chmod(0o600)
    return "d/f3"


def rename(a):
    (a.root / "d/f3").rename(a.root / "moved")
    return "moved"


def link(a):
    os.link(a.root / "d/f3", a.root / "other")
    return "d/f3"


ARRIVALS = [create, create_many, edit_one, edit_many, chmod, rename, link]


@pytest.mark.parametrize("act", ACTS)
@pytest.mark.parametrize("change", ARRIVALS)
def test_before_the_signature_is_read(pair, monkeypatch, change, act):
    a, b = pair
    path = change(a)
    before_the_sync(monkeypatch, lambda: ACTS[act](b.root / path))
    b.mirror(a)
    assert path.encode() in reported(b)


def by_a_link(file, other, act):
    os.link(file, other)
    act(other)
    other.unlink()


def while_moved_away(file, other, act):
    file.rename(other)
    act(other)
    other.rename(file)


def create_linked(a):
    os.link(a.root / create(a), a.root / "other")
    return "other"


@pytest.mark.parametrize("act", ACTS)
@pytest.mark.parametrize("way", [by_a_link, while_moved_away])
@pytest.mark.parametrize("change", [*ARRIVALS, create_linked])
def test_by_another_name(replica, monkeypatch, change, way, act):
    a, b = synced(replica)
    path = change(a)
    before_the_sync(monkeypatch, lambda: way(b.root / path, b.root.parent / "elsewhere", ACTS[act]))
    b.mirror(a)
    assert path.encode() in reported(b)


@pytest.mark.parametrize("change", [edit_one, edit_many, rename, create_linked])
def test_by_another_name_in_a_copy_for_another_subvolume(replica, monkeypatch, change):
    a, b = synced(replica)
    path = change(a)
    around_the_move(monkeypatch, together=False)
    in_another_subvolume(monkeypatch)
    before_the_sync(monkeypatch, lambda: by_a_link(b.root / path, b.root.parent / "elsewhere", overwrite))
    b.mirror(a)
    assert path.encode() in reported(b)


@pytest.mark.parametrize("change", [*ARRIVALS, create_linked])
def test_an_undisturbed_commit_leaves_nothing_to_be_read_and_no_watch(replica, change):
    a, b = synced(replica)
    change(a)
    b.mirror(a)
    assert [path for path, sig in b.store.index.seen() if is_racy(sig)] == []
    for group in write_watch.FILES, write_watch.ONE_SHOTS:
        assert "inotify" not in subprocess.getoutput(f"cat /proc/{os.getpid()}/fdinfo/{group.fileno()}")


@pytest.mark.parametrize("change", ARRIVALS)
def test_nor_does_it_report_anything(pair, change):
    a, b = pair
    change(a)
    result = b.mirror(a)
    assert (result.changed, result.failed, differences(a, b), b.scan()) == ([], {}, [], [])


def test_in_a_file_that_had_the_content_already(pair, monkeypatch):
    a, b = pair
    subprocess.run(["cp", "-p", a.root / create(a), b.root / "d"], check=True)
    before_the_sync(monkeypatch, lambda: overwrite(b.root / "d/new"))
    b.receive(a, [entry for entry in a.scan() if entry.path == b"d/new"])
    assert b"d/new" in reported(b)


def test_an_attribute_of_a_new_directory(pair, monkeypatch):
    a, b = pair
    create_many(a)
    before_the_sync(monkeypatch, lambda: label(b.root / "e"))
    b.mirror(a)
    assert reported(b) == {b"e"}


def chmod_directory(a):
    (a.root / "d").chmod(0o770)  # it is narrowed to 0o750 first
    return "d"


@pytest.mark.parametrize("change", [create, delete_all, chmod_directory])
def test_an_attribute_of_a_directory_that_the_commit_changes(replica, monkeypatch, change):
    a, b = synced(replica)
    change(a)
    once_after(monkeypatch, applier.CommitDirectories, "narrow", lambda: label(b.root / "d"))
    b.mirror(a)
    assert shows("setxattr", b.root / "d")
    assert (b.root / "d").stat().st_mode == (a.root / "d").stat().st_mode
    assert reported(b) == {b"d"}


@pytest.mark.parametrize("killed", [False, True])
def test_it_does_not_stop_a_revocation_half_way(replica, monkeypatch, killed):
    a, b = synced(replica)
    subprocess.run(["setfacl", "-m", "u:1001:rwx,u:1002:rwx,d:u:1002:rwx", a.root / "d"], check=True)
    b.mirror(a)
    subprocess.run(["setfacl", "-x", "u:1002,d:u:1002", "-m", "o::-", a.root / "d"], check=True)

    def work():
        once_after(monkeypatch, applier.CommitDirectories, "narrow", lambda: (label(b.root / "d"), killed and kill()))
        b.mirror(a)

    until_killed(a, b, work) if killed else work()
    here, there = ({key: os.getxattr(one.root / "d", key) for key in os.listxattr(one.root / "d")} for one in (b, a))
    assert here == there | {"user.label": b"mine"}


@pytest.mark.parametrize("act", ACTS)
@pytest.mark.parametrize("change", [create, edit_many, chmod, rename, link, chmod_directory])
def test_before_a_kill(replica, monkeypatch, change, act):
    a, b = synced(replica)
    path = change(a)
    path += "/f3" * (path == "d" and act == "overwrite")

    def work():
        before_the_sync(monkeypatch, lambda: (ACTS[act](b.root / path), kill()))
        b.mirror(a)

    until_killed(a, b, work)
    assert shows(act, b.root / path)
    assert path.encode() in reported(b)


def test_an_ordinary_write_just_before_the_mtime_is_set(pair, monkeypatch):
    (a, b), utime = pair, os.utime
    file = b.root / chmod(a)

    def write_first(target, **times):
        if os.path.samestat(os.stat(target), file.stat()):
            file.write_text("NEW f3")
        utime(target, **times)

    monkeypatch.setattr(os, "utime", write_first)
    b.mirror(a)
    assert reported(b) == {VICTIM}


def test_an_attribute_that_is_set_just_before_a_change_in_place(pair, monkeypatch):
    a, b = pair
    file = b.root / chmod(a)
    once_after(monkeypatch, masked_writes.MaskedWrites, "watch_file", lambda: label(file))
    assert b.mirror(a).changed == [VICTIM]
    assert shows("setxattr", file)


def test_in_a_file_that_is_being_renamed(pair, monkeypatch):
    a, b = pair
    rename(a)
    once_after(monkeypatch, file_handle.FileHandle, "link", lambda: overwrite(b.root / "d/f3"))
    assert VICTIM in b.mirror(a).changed
    assert (b.root / "d/f3").read_text() == "NEW f3"


def test_between_the_removals_of_two_hard_links(pair, monkeypatch):
    a, b = pair
    link(a)
    b.mirror(a)
    for path in "other", "d/f3":
        (a.root / path).unlink()
    once_after(monkeypatch, swap.Swapper, "take", lambda: overwrite(b.root / "d/f3"))
    assert VICTIM in b.mirror(a).changed
    assert (b.root / "d/f3").read_text() == "NEW f3"


def test_in_a_hard_link_that_stays(pair, monkeypatch):
    a, b = pair
    link(a)
    os.link(a.root / "other", a.root / "third")
    b.mirror(a)
    (a.root / "third").unlink()
    before_the_sync(monkeypatch, lambda: overwrite(b.root / "other"))
    b.mirror(a)
    assert reported(b) == {b"other", VICTIM}


def test_lost_events_count_as_a_write(replica, monkeypatch):
    a, b = synced(replica)
    edit_all(a)
    around_the_move(monkeypatch, together=False)

    def flood():
        with open("/proc/sys/fs/inotify/max_queued_events") as limit:
            for number in range(int(limit.read()) + 1):
                os.close(os.open(b.root / "d" / NAMES[number % 2], os.O_WRONLY))
        overwrite(b.root / "d/f3")

    before_the_sync(monkeypatch, flood)
    b.mirror(a)
    assert VICTIM in reported(b)


@pytest.mark.parametrize("renamed", [False, True])
def test_only_files_beyond_the_budget_of_watches_count_as_written(replica, monkeypatch, renamed):
    a, b = synced(replica)
    (a.root / "e").mkdir()
    b.mirror(a)
    create_many(a)
    if renamed:
        b.mirror(a)
        (a.root / "e").rename(a.root / "moved")
    budget, excess = write_watch.WatchGroup.budget.fget, write_watch.FILES.budget - 5
    monkeypatch.setattr(write_watch.WatchGroup, "budget", property(lambda group: max(budget(group) - excess, 0)))
    b.mirror(a)
    assert sum(is_racy(sig) for _, sig in b.store.index.seen()) == 20 - 5
    assert (write_watch.FILES.budget, write_watch.ONE_SHOTS.budget, b.scan()) == (5, 5, [])


def test_with_a_coarse_clock_the_watch_outlasts_the_tick(replica, monkeypatch):
    a, b = synced(replica)
    path = create(a)
    monkeypatch.setattr(System, "fine_times", property(lambda _: False))
    once_after(monkeypatch, masked_writes, "wait_for_next_tick", lambda: overwrite(b.root / path))
    b.mirror(a)
    assert path.encode() in reported(b)


def test_the_last_hard_link_is_compared_after_that_tick(replica, monkeypatch):
    a, b = synced(replica)
    link(a)
    b.mirror(a)
    for path in "other", "d/f3":
        (a.root / path).unlink()
    monkeypatch.setattr(System, "fine_times", property(lambda _: False))
    monkeypatch.setattr(swap, "same_thing", os.path.samestat)  # as within one tick
    once_after(monkeypatch, masked_writes, "wait_for_next_tick", lambda: label(b.root / "d/f3"))
    assert VICTIM in b.mirror(a).changed
    assert shows("setxattr", b.root / "d/f3")


def test_an_original_that_is_written_after_its_copy_stays(tmp_path):
    (tmp_path / "d").mkdir()
    (tmp_path / "d/f").write_text("old")
    with opened(os.open(tmp_path, DIRECTORY)) as fd:
        (made := copy.Copy(b"copy", fd)).make(b"d", fd)
        overwrite(tmp_path / "d/f")
        with pytest.raises(Swapped):
            made.remove_original(b"d", fd)
    assert (tmp_path / "d/f").read_text() == "NEW"


def test_a_failed_read_of_the_events_makes_no_conflict_copy(replica, monkeypatch):
    a, b = synced(replica)
    (a.root / "d" / NAMES[0]).write_text("new content")
    real, errors, events = os.read, [OSError(errno.EIO, "")], write_watch.FILES.fileno()

    def read(fd, size):
        if fd == events and errors:
            raise errors.pop()
        return real(fd, size)

    monkeypatch.setattr(os, "read", read)
    b.mirror(a)
    assert not errors
    assert not differences(a, b)
