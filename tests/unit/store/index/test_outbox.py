"""The outbox: every transaction of an index is told once, whatever was taken and lost in between."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.modtree import Entry, Kind, TreePath, VersionVector
from l2sync.store.index import outbox
from l2sync.store.index.index import Index


def entry(name: str, mode: int = 0o644, kind: Kind = Kind.FILE) -> tuple[Entry, bytes]:
    version = VersionVector().advance(5, 1)
    return Entry(path=TreePath(name.encode()), kind=kind, mode=mode, author="web1", dot=(5, 1), version=version), b""


def test_what_changes_is_in_the_outbox_and_given_to_the_listener(tmp_path: Path) -> None:
    index, heard = Index(tmp_path / "i.db"), list[outbox.Batch]()
    index.outbox.subscribe(heard.append)
    index.put([entry("a"), entry("b")])
    index.put([entry("a")])  # nothing that a user sees has changed
    index.put([entry("b", 0o600), entry("gone", kind=Kind.TOMBSTONE)])
    index.put([entry("found")], silent=True)
    index.put([entry("a", kind=Kind.TOMBSTONE)])
    index.forget([TreePath(b"a"), TreePath(b"b")])  # only b was there
    assert [(one.number, one.paths) for one in heard] == [(1, (b"a", b"b")), (2, (b"b",)), (3, (b"a",)), (4, (b"b",))]
    index.close()
    assert Index(tmp_path / "i.db").outbox.after(0) == heard


def test_a_failed_transaction_leaves_no_trace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    index, heard = Index(tmp_path / "i.db"), list[outbox.Batch]()
    index.outbox.subscribe(heard.append)
    with monkeypatch.context() as patch:
        patch.setattr(index.outbox, "write", lambda paths: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            index.put([entry("a")])
    assert (index.row(TreePath(b"a")), heard, index.outbox.after(0)) == (None, [], [])


@pytest.mark.system
@pytest.mark.slow
@given(st.lists(st.one_of(st.integers(0, 5), st.none()), max_size=20), st.integers(0, 25))
def test_what_was_not_taken_is_there_or_a_batch_says_that_anything_may_have_changed(
    tmp_path_factory: pytest.TempPathFactory, steps: list[int | None], asked: int
) -> None:
    # Given batches (a step is the distance at which the reader follows; None: the index is opened anew)
    place = tmp_path_factory.mktemp("index") / "i.db"
    index, made = Index(place), 0
    for step in steps:
        if step is None:
            taken = index.outbox.taken
            index.close()
            index = Index(place)
            index.outbox.taken = taken
            continue
        made += 1
        index.put([entry(str(made))])
        index.outbox.taken = max(index.outbox.taken, made - step)
    # When a reader asks for what follows some number
    found = index.outbox.after(asked)
    # Then it gets everything once, or one batch without paths; what was not taken is never missing
    whole = [(number, (b"%d" % number,)) for number in range(asked + 1, made + 1)]
    got = [(one.number, one.paths) for one in found]
    assert (got == whole and asked <= made) or got == [(made, None)]
    if index.outbox.taken <= asked <= made:
        assert got == whole
    index.close()


def test_it_stays_small_if_nobody_takes_anything(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "MOST_PATHS", 3)
    monkeypatch.setattr(outbox, "MOST_WAITING", 100)
    monkeypatch.setattr(outbox, "MOST_ROWS", 20)
    index = Index(tmp_path / "i.db")
    for number in range(50):
        index.put([entry(f"{number:010}")])
    index.put([entry(f"many{number}") for number in range(4)])
    rows = index.execute("SELECT number, length(paths) FROM outbox").fetchall()
    assert len(rows) <= 21 and rows[-1] == (51, None)
    assert sum(size or 0 for _, size in index.execute("SELECT number, length(paths) FROM outbox")) <= 100
    assert index.outbox.after(0)[0].paths is None


def test_a_large_transaction_names_all_its_paths(pair, monkeypatch):
    monkeypatch.setattr("l2sync.store.index.index._OUTBOX_PATHS", 3)
    monkeypatch.setattr("l2sync.store.index.outbox.MOST_PATHS", 3)
    a, b = pair
    for number in range(10):
        (a.root / f"f{number}").touch()
    taken = b.store.index.outbox.last
    b.mirror(a)
    named = [path for batch in b.store.index.outbox.after(taken) for path in batch.paths]
    assert {b"f%d" % number for number in range(10)} <= set(named)
