"""Files that a commit replaces or deletes together end as they would one by one."""

import errno
import os

import pytest

from l2sync.base.in_use import IN_USE
from l2sync.modtree import TreePath
from l2sync.native import take_twin
from l2sync.store.commit import old_files
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.history import versions
from l2sync.store.history.ancestor_records import read_record
from l2sync.store.staging import staging, swap
from tests.rig.replica import differences

NAMES = [f"f{number}" for number in range(6)]
VICTIM = TreePath(b"d/f3")
CHANGES = {"edit": lambda file: file.write_text("new content"), "deletion": lambda file: file.unlink()}


@pytest.fixture(params=CHANGES)
def changed(replica, request):
    a, b = replica("a"), replica("b", keep_versions_ns=10**15)
    b.scan()
    (a.root / "d").mkdir(0o750)
    for name in NAMES:
        (a.root / "d" / name).write_text(f"old {name}")
    b.mirror(a)
    for name in NAMES:
        CHANGES[request.param](a.root / "d" / name)
    return a, b


def kept(replica):
    return sorted(file.read_text() for file in (replica.root / ".l2sync/versions").rglob("*") if file.is_file())


def around_the_move(monkeypatch, before=None, after=None, together=True):
    """Let a user act just before and after the first rename of the victim, by the loop or by its job."""
    module, function = (take_twin, "rename") if together else (swap, "rename_beneath")
    real, left = getattr(module, function), [True]

    def rename(*arguments):
        acts = b"f3" in arguments and left and left.pop()
        if acts and before:
            before()
        done = real(*arguments)
        if acts and after:
            after()
        return done

    monkeypatch.setattr(old_files, "take_files", take_twin.take_files)
    monkeypatch.setattr(module, function, rename)
    if not together:
        monkeypatch.setattr(old_files.OldFiles, "select", lambda _, compared, *__: compared.entries)


def test_each_is_kept_with_the_record_and_the_cost_of_a_single_one(changed, monkeypatch):
    a, b = changed
    noted, note, taken, take = [], versions.Versions.note, [], old_files.take_files
    monkeypatch.setattr(versions.Versions, "note", lambda self, one: (noted.append(one), note(self, one)))
    monkeypatch.setattr(old_files, "take_files", lambda *given: (taken.extend(found := take(*given)), found)[1])
    result = b.mirror(a)
    assert (result.failed, result.changed, differences(a, b), b.scan()) == ({}, [], [], [])
    assert [one[0] for one in taken] == [take_twin.TAKEN] * (len(NAMES) - 1)
    assert kept(b) == [f"old {name}" for name in NAMES]
    beneath = Beneath(b.root)
    (record,) = {tuple(read_record(beneath, one.place)) for one in noted}
    assert [level.mode for level in record[1:]] == [
        0o750,
        (b.root / os.fsdecode(noted[0].place)).stat().st_mode & 0o777,
    ]
    on_disk = {(one.place, one.size, one.mtime_ns, one.kept_ns) for one in versions.kept_versions(beneath)}
    assert on_disk == {(one.place, one.size, one.mtime_ns, one.kept_ns) for one in noted}
    assert len({one.cost for one in noted}) == 1
    beneath.close()


def test_a_file_that_is_open_or_edited_stays_alone(changed):
    a, b = changed
    (b.root / "d/f2").write_text("a user's")
    with (b.root / "d/f3").open("a"):
        result = b.mirror(a)
    assert (result.failed, result.changed) == ({VICTIM: IN_USE}, [b"d/f2"])
    assert kept(b) == ["old f0", "old f1", "old f4", "old f5"]


def test_a_file_that_is_opened_just_before_its_move_gets_its_name_back(changed, monkeypatch):
    (a, b), writers = changed, []
    around_the_move(monkeypatch, lambda: writers.append((b.root / "d/f3").open("a")))
    assert b.mirror(a).failed == {VICTIM: IN_USE}
    with writers[0] as writer:
        assert os.path.samestat(os.fstat(writer.fileno()), (b.root / "d/f3").stat())
    assert len(kept(b)) == len(NAMES) - 1


def test_a_write_during_the_move_is_not_lost(changed, monkeypatch):
    (a, b), writers = changed, []

    def write():
        with writers[0] as writer:
            writer.write(" and more")

    around_the_move(monkeypatch, lambda: writers.append((b.root / "d/f3").open("a")), write)
    assert b.mirror(a).changed == [VICTIM]
    assert (b.root / "d/f3").read_text() == "old f3 and more"


@pytest.mark.parametrize("again", [False, True])
def test_the_last_file_that_a_user_saves_during_the_move_stands(changed, monkeypatch, again):
    a, b = changed
    file = b.root / "d/f3"
    around_the_move(monkeypatch, lambda: save(file, "first"), (lambda: save(file, "second")) if again else None)
    assert b.mirror(a).changed == [VICTIM]
    assert (b.root / "d/f3").read_text() == ("second" if again else "first")


@pytest.mark.parametrize("changed", ["edit"], indirect=True)
@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize("closes", [False, True])
def test_a_write_to_the_new_file_survives_the_undoing_of_its_exchange(changed, monkeypatch, together, closes):
    (a, b), writers = changed, []
    file = b.root / "d/f3"

    def open_and_write():
        writers.append(file.open("a"))
        if closes:
            writers[-1].write("a user's line")
            writers[-1].close()

    around_the_move(monkeypatch, lambda: writers.append(file.open("a")), open_and_write, together)
    assert b.mirror(a).failed == {VICTIM: IN_USE}
    if not closes:
        writers[-1].write("a user's line")
    for writer in writers:
        writer.close()
    assert file.read_text() == "old f3"
    (copy,) = (b.root / "d").glob("f3.conflict-*")
    assert copy.read_text().endswith("a user's line")


def save(file, text):
    (saved := file.with_name("saved")).write_text(text)
    saved.rename(file)


def append(file, text):
    with file.open("a") as writer:
        writer.write(text)


def after_the_second_exchange(monkeypatch, act, together):
    """The second one is the first that undoes the commit's."""
    real, left = swap.rename_beneath, [act, *[None] * (not together)]

    def rename(*arguments):
        real(*arguments)
        if b"f3" in arguments and left and (due := left.pop()):
            due()

    monkeypatch.setattr(swap, "rename_beneath", rename)


def texts(directory, pattern):
    return sorted(file.read_text() for file in directory.glob(pattern))


@pytest.mark.parametrize("changed", ["edit"], indirect=True)
@pytest.mark.parametrize("together", [False, True])
class TestAnUndoneExchange:
    def test_keeps_a_write_that_the_next_save_has_not_seen(self, changed, monkeypatch, together):
        a, b = changed
        file = b.root / "d/f3"
        around_the_move(monkeypatch, lambda: append(file, "!"), lambda: save(file, "edited"), together)
        assert b.mirror(a).changed == [VICTIM]
        assert (file.read_text(), texts(file.parent, "f3.conflict-*")) == ("edited", ["old f3!"])

    def test_keeps_a_write_between_its_renames(self, changed, monkeypatch, together):
        a, b = changed
        file = b.root / "d/f3"
        around_the_move(monkeypatch, lambda: append(file, "!"), lambda: save(file, "edited"), together)
        after_the_second_exchange(monkeypatch, lambda: append(file, "?"), together)
        b.mirror(a)
        assert (file.read_text(), texts(file.parent, "f3.conflict-*")) == ("edited", ["old f3!?"])

    def test_takes_no_new_file_for_an_old_one(self, changed, monkeypatch, together):
        a, b = changed
        file = b.root / "d/f3"
        around_the_move(monkeypatch, lambda: save(file, "0"), lambda: save(file, "1"), together)
        # On ext4, the last file would get the inode number that the one before has freed.
        after_the_second_exchange(monkeypatch, lambda: (save(file, "2"), save(file, "3")), together)
        b.mirror(a)
        assert file.read_text() == "3"

    def test_needs_no_descriptor(self, changed, monkeypatch, together):
        a, b = changed
        file = b.root / "d/f3"

        def exhausted(*_):
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

        def use_up():
            monkeypatch.setattr(swap, "FileHandle", exhausted)
            monkeypatch.setattr(swap, "has_child", exhausted)

        around_the_move(monkeypatch, lambda: append(file, "!"), use_up, together)
        assert VICTIM in b.mirror(a).changed
        assert file.read_text() == "old f3!"

    def test_sets_aside_what_cannot_even_be_renamed(self, changed, monkeypatch, together):
        a, b = changed
        file = b.root / "d/f3"

        def full(*_):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        around_the_move(monkeypatch, lambda: append(file, "!"), lambda: append(file, "?"), together)
        rename = swap.rename_beneath
        monkeypatch.setattr(swap, "rescue_as_copy", full)
        monkeypatch.setattr(swap, "rename_beneath", lambda *to: (full if b"stray-" in to[2] else rename)(*to))
        assert ".l2sync/aside" in b.mirror(a).failed[VICTIM]
        assert "new content?" in texts(b.root, ".l2sync/aside/*/*")

    @pytest.mark.parametrize("until_the_restart", [False, True])
    def test_sets_aside_what_cannot_become_a_copy(self, changed, replica, monkeypatch, together, until_the_restart):
        a, b = changed
        file = b.root / "d/f3"

        def over_quota(*_):
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))

        around_the_move(monkeypatch, lambda: append(file, "!"), lambda: append(file, "?"), together)
        monkeypatch.setattr(swap, "rescue_as_copy", over_quota)
        if until_the_restart:
            monkeypatch.setattr(staging, "bring_aside", over_quota)
        assert ".l2sync/aside" in b.mirror(a).failed[VICTIM]
        if until_the_restart:
            b.store.close()
            replica("b")
        assert (file.read_text(), texts(b.root, ".l2sync/aside/*/*f3")) == ("old f3!", ["new content?"])


@pytest.mark.parametrize("changed", ["deletion"], indirect=True)
def test_what_a_user_puts_into_a_directory_whose_exchange_is_undone_is_set_aside(changed, monkeypatch):
    a, b = changed
    (a.root / "d/f3").mkdir()
    file = b.root / "d/f3"
    around_the_move(monkeypatch, lambda: append(file, "!"), lambda: (file / "new").write_text("a user's"), False)
    b.mirror(a)
    assert (file.read_text(), texts(b.root, ".l2sync/aside/*/*/new")) == ("old f3!", ["a user's"])


def test_no_empty_directory_is_left_among_the_versions(changed):
    a, b = changed
    (a.root / "a").mkdir(0o750)
    (a.root / "a/first").write_text("its record is the same")
    b.receive(a, a.scan(b"a"))
    (a.root / "a/first").unlink()
    b.receive(a, a.scan(b"a"))
    for name in NAMES:
        (b.root / "d" / name).write_text("a user's")
    assert len(b.mirror(a).changed) == len(NAMES)
    assert os.listdir(b.root / ".l2sync/versions") == ["a"]


def test_a_file_that_cannot_be_kept_stays(changed, monkeypatch):
    (a, b), mkdir = changed, os.mkdir

    def failing(path, *more, **keywords):
        if path == b"f3":
            raise OSError(errno.EMLINK, os.strerror(errno.EMLINK))
        mkdir(path, *more, **keywords)

    monkeypatch.setattr(old_files, "take_files", take_twin.take_files)
    monkeypatch.setattr(os, "mkdir", failing)
    assert list(b.mirror(a).failed) == [VICTIM]
    assert (b.root / "d/f3").read_text() == "old f3"
    assert len(kept(b)) == len(NAMES) - 1
