"""Trees that were moved, whose state was lost, and what is set aside."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable

import pytest

from l2sync.modtree import ModTree, TreePath
from l2sync.store import Paused
from l2sync.store.root import root_guard
from tests.rig.replica import Replica

Make = Callable[..., Replica]


def filled(replica: Make) -> Replica:
    made = replica("a")
    (made.root / "d/e").mkdir(parents=True)
    for name in ("f", "d/g", "d/e/h"):
        (made.root / name).write_text(f"content of {name}")
    os.chmod(made.root / "d", 0o711)
    made.scan()
    return made


def test_a_tree_that_is_moved_is_still_itself(replica: Make) -> None:
    made = filled(replica)
    made.store.close()
    elsewhere = made.root.with_name("elsewhere")
    os.rename(made.root, elsewhere)
    made.root = elsewhere
    made.open()
    assert made.store.health() is None and made.store.scan(None) == [] and not made.store.lost


def test_a_tree_that_is_copied_to_another_place_is_still_itself(replica: Make) -> None:
    made = filled(replica)
    made.store.close()
    elsewhere = made.root.with_name("elsewhere")
    shutil.copytree(made.root, elsewhere)
    shutil.rmtree(made.root)
    made.root = elsewhere
    made.open()
    assert made.store.health() is None
    assert all(not seen.deleted for seen in made.store.scan(None))


def test_a_lost_state_is_noticed_until_the_tree_is_found_to_hold_nothing_more_than_others(replica: Make) -> None:
    made = filled(replica)
    assert not made.store.lost
    made.store.close()
    shutil.rmtree(made.state)
    made.open()
    assert made.store.lost
    made.scan()
    made.reopen()
    assert made.store.lost and made.store.together is None
    made.store.note_together(1_800_000_000)
    assert not made.store.lost
    made.reopen()
    assert not made.store.lost and made.store.together == 1_800_000_000


def test_a_new_tree_has_lost_nothing(replica: Make) -> None:
    made = replica("new")
    (made.root / "f").write_text("there before")
    made.scan()
    made.reopen()
    assert not made.store.lost


def test_what_is_set_aside_is_out_of_the_tree_and_kept_whole(replica: Make) -> None:
    made = filled(replica)
    (made.root / "d/untold").write_text("not scanned yet")
    (place,), _ = made.set_aside(b"d", b"d/g", b"d/e", b"d/e/h", b"f")
    assert sorted(os.listdir(made.root)) == [".l2sync"]
    assert (place / "d/e/h").read_text() == "content of d/e/h" and (place / "d/untold").exists()
    assert (place / "d").stat().st_mode & 0o7777 == 0o711
    made.reopen()
    assert [bytes(path) for path in made.entries] == [b""]
    assert not made.store.scan(None), "the root keeps its time, so that no change of it is sent"


def test_of_a_directory_that_stays_only_what_is_named_is_set_aside(replica: Make) -> None:
    made = filled(replica)
    (first,), _ = made.set_aside(b"d/e/h", b"gone already")
    (second,), _ = made.set_aside(b"d/g")
    assert (first / "d/e/h").exists() and (second / "d/g").exists() and first != second
    assert os.listdir(made.root / "d") == ["e"]
    assert all(not seen.deleted for seen in made.store.scan(None))


def test_a_path_that_got_another_entry_meanwhile_is_not_set_aside(replica: Make) -> None:
    """Else the node, which hears of that entry later, would believe in a file that stands nowhere."""
    made, other = filled(replica), replica("b")
    known = ModTree(made.entries.values())
    other.receive(made, made.entries.values())
    (other.root / "d/g").write_text("changed elsewhere")
    made.receive(other, [entry for entry in other.scan() if entry.path == b"d/g"])
    paths = [TreePath(path) for path in (b"d", b"d/g", b"d/e", b"d/e/h", b"f")]
    made.store.set_aside({path: known.entry_digest(path) for path in paths})
    assert (made.root / "d/g").read_text() == "changed elsewhere"
    assert sorted(os.listdir(made.root)) == [".l2sync", "d"] and os.listdir(made.root / "d") == ["g"]
    made.reopen()
    assert b"d/g" in made.entries and all(not seen.deleted for seen in made.store.scan(None))


def test_forgotten_paths_are_unknown(replica: Make) -> None:
    made = filled(replica)
    os.unlink(made.root / "f")
    (gone,) = (entry for entry in made.scan() if entry.deleted)
    made.store.forget({gone.path: ModTree([gone]).entry_digest(gone.path)})
    made.reopen()
    assert TreePath(b"f") not in made.entries and made.store.scan(None) == []


def test_a_path_that_got_another_entry_meanwhile_is_not_forgotten(replica: Make) -> None:
    made = filled(replica)
    os.unlink(made.root / "f")
    (gone,) = (entry for entry in made.scan() if entry.deleted)
    (made.root / "f").write_text("again")
    made.scan()
    made.store.forget({gone.path: ModTree([gone]).entry_digest(gone.path)})
    made.reopen()
    assert not made.entries[gone.path].deleted


def in_two_revisions(made: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    """Something is learned again and again, with minutes in between."""
    monkeypatch.setattr(root_guard, "REVISION_S", 0.0)
    for number in range(2):
        (made.root / f"later{number}").write_text("later")
        made.scan()


def test_a_tree_that_returns_from_a_snapshot_is_held(replica: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    made = filled(replica)
    snapshot = made.root.with_name("snapshot")
    shutil.copytree(made.root, snapshot)
    in_two_revisions(made, monkeypatch)
    shutil.rmtree(made.root)
    os.rename(snapshot, made.root)
    assert "older state" in (made.store.health() or "") and made.store.held
    with pytest.raises(Paused):
        made.store.scan(None)
    made.reopen()
    assert "older state" in (made.store.health() or "")
    made.store.accept()
    assert made.store.health() is None
    assert {bytes(seen.path) for seen in made.store.scan(None) if seen.deleted} == {b"later0", b"later1"}


def back_from_a_backup(made: Replica, meanwhile: Callable[[], object]) -> int:
    """The state directory is saved, something happens, and it is put back; the replica of before."""
    before = made.store.replica
    made.store.close()
    backup = made.state.with_name("backup")
    shutil.copytree(made.state, backup)
    made.open()
    meanwhile()
    made.store.close()
    shutil.rmtree(made.state)
    os.rename(backup, made.state)
    made.open()
    return before


def test_a_state_that_returns_from_a_backup_writes_under_another_number(
    replica: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = filled(replica)
    before = back_from_a_backup(made, lambda: in_two_revisions(made, monkeypatch))
    assert made.store.outdated and made.store.replica != before and made.store.counter == 0
    made.scan()
    made.reopen()
    assert not made.store.outdated and made.store.health() is None and made.store.scan(None) == []


def test_a_state_that_returns_from_a_backup_of_a_moment_ago_is_known_too(replica: Make) -> None:
    made = filled(replica)

    def write_in_the_same_revision() -> None:
        (made.root / "later").write_text("later")
        made.scan()

    before = back_from_a_backup(made, write_in_the_same_revision)
    assert made.store.outdated and made.store.replica != before
    made.scan()
    made.reopen()
    assert not made.store.outdated


@pytest.mark.parametrize("noise", [b"", b"nonsense", b"0 x\n"])
def test_a_note_of_the_counter_that_says_nothing_is_passed_over(replica: Make, noise: bytes) -> None:
    made = filled(replica)
    (made.root / ".l2sync/written").write_bytes(noise)
    made.reopen()
    assert not made.store.outdated and made.store.health() is None


def test_a_crash_while_a_revision_begins_is_no_return_from_the_past(
    replica: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = filled(replica)
    in_two_revisions(made, monkeypatch)
    mark = (made.root / ".l2sync/id").read_bytes()
    (made.root / "last").write_text("last")

    def crash(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(root_guard, "write_mark", crash)
    with pytest.raises(KeyboardInterrupt):
        made.scan()
    monkeypatch.undo()
    assert (made.root / ".l2sync/id").read_bytes() == mark
    made.reopen()
    assert made.store.health() is None and not made.store.outdated
    made.reopen()
    assert made.store.health() is None


def test_revisions_do_not_come_faster_than_they_should(replica: Make) -> None:
    made = filled(replica)
    mark = (made.root / ".l2sync/id").read_bytes()
    (made.root / "f").write_text("changed")
    made.scan()
    assert made.store.health() is None and (made.root / ".l2sync/id").read_bytes() == mark
