"""The undo log of a real index, and the states that are read from it."""

import itertools
import time

import pytest

from l2sync.agent.history.deployments import DeploymentLog
from l2sync.agent.history.past import ALONE, PRESENT, STOPPED, OutOfReach, entry_of, last_loss, past_of
from l2sync.modtree import Kind, Observation, to_entry
from l2sync.store.index.index import Index
from l2sync.store.index.undo_log import ABSENT, MIN_AGE_MS, UNKNOWN, RowKind


class History:
    def __init__(self, path, monkeypatch):
        self.now, self.path, self.counters = 1_000_000, path, itertools.count(1)
        monkeypatch.setattr(time, "time_ns", lambda: self.now * 1_000_000)
        self.index = Index(path)
        self.index.set_meta("together", "1")
        self.index.execute("PRAGMA synchronous=OFF")

    def put(self, *paths, kind=Kind.FILE, pause=10_000, host="web1"):
        """Commit changes after a pause. Returns their time, which is also their mtime."""
        self.now += pause
        seen = [Observation(path=path, kind=kind, mode=0o755, mtime_ns=self.now) for path in paths]
        self.index.put([(to_entry(one, self.index.entry(one.path), 7, next(self.counters), host), b"") for one in seen])
        return self.now

    def rows(self):
        self.index.undo_log.prepare_reading()
        with self.index.undo_log.snapshot() as snapshot:
            return list(snapshot.rows())

    def at(self, at_ms, top=b""):
        images = past_of(self.rows(), top, at_ms).images
        return {path: one if one in (ABSENT, UNKNOWN) else entry_of(one).mtime_ns for path, one in images.items()}

    def reopen(self):
        self.index.close()
        self.now += 60_000
        self.index = Index(self.path)


@pytest.fixture
def history(tmp_path, monkeypatch):
    made = History(tmp_path / "index.db", monkeypatch)
    yield made
    made.index.close()


def test_the_state_before_a_time_survives_a_restart(history):
    first, second = history.put(b"d/f", b"dd"), history.put(b"d/f", b"d/new", b"dd")
    history.reopen()
    history.put(b"d/f")
    assert history.at(second, b"d") == {b"d/f": first, b"d/new": ABSENT}
    assert history.at(second + 1) == {b"d/f": second}
    assert [past_of(history.rows(), b"", at).presence for at in (second, second + 1)] == [PRESENT, STOPPED]


def test_a_host_that_is_cut_off_is_so_between_its_own_changes(history):
    history.index.undo_log.set_presence(RowKind.PRESENT)
    shared = history.put(b"f")
    history.now += 5000
    history.index.undo_log.set_presence(RowKind.ALONE)
    alone, _ = history.put(b"g"), history.put(b"h")
    found = [past_of(history.rows(), b"", at) for at in (shared + 10, alone + 5000)]
    expected = [(PRESENT, set(), True), (ALONE, {b"g"}, False)]
    assert [(one.presence, one.unshared, one.is_close) for one in found] == expected


def written_by_an_earlier_release(history):
    history.index.outbox.write([b"f"])
    history.reopen()


def expired(history):
    history.now += MIN_AGE_MS + 1
    history.index.undo_log.trim(0)


@pytest.mark.parametrize(
    "event",
    [
        written_by_an_earlier_release,
        expired,
        lambda history: history.index.forget([b"f"]),
        lambda history: history.index.undo_log.set_part("media/"),
        lambda history: history.index.undo_log.trim(0, 1),
    ],
)
def test_a_log_with_a_hole_does_not_answer(history, event):
    history.put(b"f")
    changed = history.put(b"f")
    event(history)
    with pytest.raises(OutOfReach):
        history.at(changed)


def test_the_first_copy_of_a_tree_is_no_deployment(history):
    history.index.set_meta("together", "")
    copied = history.put(b"f")
    with history.index.undo_log.snapshot() as snapshot:
        assert DeploymentLog(snapshot, "www", str).latest(None, b"", 0, 10, 10) == []
    with pytest.raises(OutOfReach):
        history.at(copied)


def test_a_busy_file_does_not_push_out_other_history(history):
    first, second = history.put(b"page"), history.put(b"page")
    times = [history.put(b"log") for _ in range(200)]
    history.index.undo_log.trim(0, 10_000)
    assert history.at(second) == {b"page": first, b"log": ABSENT}
    assert history.at(times[100]) == {b"log": UNKNOWN} and history.at(times[-1] + 1) == {}


def test_a_damaged_row_is_named_and_stops_no_write(history):
    first = history.put(b"f")
    history.index.execute("UPDATE undo_log SET record=x'00' WHERE kind=0")
    assert history.at(history.put(b"f")) == {b"f": first}
    with pytest.raises(ValueError, match="damaged"):
        history.at(first)


def test_a_deletion_in_several_scans_is_one(history):
    history.put(b"d", kind=Kind.DIR)
    history.put(b"d/a", b"d/b", b"d/old")
    history.put(b"d/old", kind=Kind.TOMBSTONE)
    began = history.put(b"d/a", kind=Kind.TOMBSTONE, pause=1000)
    history.put(b"d/b", b"d", kind=Kind.TOMBSTONE, pause=100)
    assert last_loss(history.rows(), b"d") == began
