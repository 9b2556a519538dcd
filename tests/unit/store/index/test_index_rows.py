"""What the index is given can be read again; and one row that cannot costs nothing but itself."""

from __future__ import annotations

import os
import sqlite3
import struct

import pytest
from msgspec.structs import replace

from l2sync.agent.config.file import TreeSection
from l2sync.agent.node_runtime import open_tree
from l2sync.modtree import MAX_DEPTH, Entry, Kind, TreePath, VersionVector, fault, pack_entry
from l2sync.store import Paused
from tests.rig.replica import Replica

Pair = tuple[Replica, Replica]
TOO_DEEP = TreePath(b"/".join([b"d"] * (MAX_DEPTH + 1)))


def spoil(replica: Replica, statement: str, *values: object) -> None:
    """Change the index as no agent does."""
    with sqlite3.connect(next(replica.state.rglob("tree.db"))) as database:
        database.execute(statement, values)
    database.close()


def take_up(replica: Replica) -> None:
    """Open its index as the agent does."""
    try:
        replica.open()
    except ValueError:
        assert replica.store.mend()
        replica.entries = {entry.path: entry for entry in replica.store.load()}


@pytest.fixture
def known(pair: Pair) -> Replica:
    a, _ = pair
    for name in ("alice", "bob"):
        (a.root / name).write_text(name)
    a.scan()
    return a


def unreadable(entry: Entry) -> Entry:
    return replace(entry, path=TOO_DEEP)


def test_what_could_not_be_read_again_is_not_written(known: Replica) -> None:
    bob = known.entries[TreePath(b"bob")]
    assert fault(unreadable(bob)) is not None

    known.store.persist([unreadable(bob), replace(bob, version=bob.version.advance(5, 1), dot=(5, 1))], 99)
    known.reopen()

    assert known.entries.keys() == {b"", b"alice", b"bob"}
    assert known.entries[TreePath(b"bob")].dot == (5, 1)


ROWS = {
    "no entry at all": b"nonsense",
    "cut off": None,
    "a path that is none": pack_entry(
        Entry(path=TOO_DEEP, kind=Kind.DIR, version=VersionVector(((1, 1),)), dot=(1, 1), author="x")
    ),
}


@pytest.mark.parametrize("row", ROWS)
def test_a_row_that_cannot_be_read_is_forgotten_and_looked_at_anew(known: Replica, row: str) -> None:
    packed = ROWS[row] or pack_entry(known.entries[TreePath(b"alice")])[:-9]
    known.store.close()
    spoil(known, "UPDATE entry SET packed=? WHERE path=?", packed, b"alice")
    take_up(known)

    assert known.entries.keys() == {b"", b"bob"}
    assert [entry.path for entry in known.scan()] == [b"alice"]
    assert any("could not be read" in note for note in known.store.warnings)


def test_a_journal_that_cannot_be_read_is_forgotten(known: Replica) -> None:
    known.store.close()
    spoil(known, "INSERT INTO journal VALUES('x', ?)", b"nonsense")
    known.open()
    assert known.entries.keys() == {b"", b"alice", b"bob"}
    assert not known.scan()


def test_a_row_that_goes_bad_meanwhile_pauses_once(known: Replica) -> None:
    spoil(known, "UPDATE entry SET packed=x'00' WHERE path=?", b"alice")
    (known.root / "alice").write_text("newer")
    with pytest.raises(Paused, match="forgotten"):
        known.store.scan(None)
    assert known.store.health() is None
    assert [seen.path for seen in known.store.scan(None)] == [b"alice"]


def test_a_link_that_leads_nowhere_at_all_is_named(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given a damaged file system that shows an empty target, then all else is told and kept."""
    a, _ = pair
    os.symlink("x", a.root / "link")
    (a.root / "bob").write_text("bob")
    monkeypatch.setattr(os, "readlink", lambda *_, **__: b"")
    assert {entry.path for entry in a.scan()} == {b"", b"bob"}
    assert a.store.unreadable == {b"link": "a link without a target, or a target without a link"}


def test_the_agent_takes_up_a_tree_with_a_bad_row(known: Replica) -> None:
    known.store.close()
    spoil(known, "UPDATE entry SET packed=?, path=? WHERE path=?", ROWS["a path that is none"], TOO_DEEP, b"alice")
    tree = TreeSection(name="tree", path=str(known.root))
    store, setup = open_tree(tree, known.state, "a")
    try:
        assert setup.known.paths() == [b"", b"bob"]
        assert [seen.path for seen in store.scan(None)] == [b"alice"]
        assert not setup.lost
    finally:
        store.close()
        known.open()


def test_an_index_of_which_much_cannot_be_read_is_damaged_as_a_whole(known: Replica) -> None:
    """What was deleted elsewhere meanwhile would come back, were it all looked at anew."""
    spoil(known, "UPDATE entry SET packed=x'00' WHERE path<>x''")
    assert known.store.mend() == 0
    with pytest.raises((ValueError, struct.error)):
        known.store.known()
