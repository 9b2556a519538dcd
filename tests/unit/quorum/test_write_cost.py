"""The cost of a write to the quorum's log does not depend on the size of the state."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path

import pytest

from l2sync.consensus import Ballot, Member, Persist, QuorumSettings, Snapshot
from l2sync.consensus.log import Log
from l2sync.consensus.messages import Changes, Staged
from l2sync.quorum.log_store import NAME, LogStore
from l2sync.replicated import ReplicatedState, SetSetting, pack
from l2sync.replicated.commands import Upgrade
from l2sync.replicated.queue_commands import SendMessage

ME = Member("web1", 5)
BALLOT = Ballot(ME, 7, "web", 1, ME)
SETTINGS = QuorumSettings()


def bytes_moved() -> int:
    """The bytes that this thread has read and written by system calls."""
    counts = dict(line.split(": ") for line in Path("/proc/thread-self/io").read_text().splitlines())
    return int(counts["rchar"]) + int(counts["wchar"])


def filled(store: LogStore, size: int) -> Log:
    """A log whose stored snapshot has about this many bytes of messages."""
    state = ReplicatedState()
    state.apply(pack(Upgrade(1)))
    for _ in range(size // 2048):
        state.apply(pack(SendMessage(1, bytes(2048))))
    log = Log(ReplicatedState(), Snapshot(0, (ME,), state=state.snapshot()), (), SETTINGS)
    store.write(Persist(BALLOT, snapshot=log.snapshot(), replaces_log=True))
    store.write(Persist(BALLOT))  # it may checkpoint the snapshot
    return log


def write_until_snapshot(store: LogStore, log: Log) -> int:
    """Store small changes, one in each write, up to and including the next snapshot. Returns their number."""
    began = log.decided
    while True:
        log.decide(Changes((pack(SetSetting("a", b"abc")),)))
        snapshot, first = log.new_snapshot, log.entries[0].sequence
        ballot = Ballot(ME, 7, "web", 1, ME, Staged(1, log.decided + 1, log.entries[-1].value))
        store.write(Persist(ballot, tuple(log.unsaved_entries), snapshot, first if snapshot else 0, durable=False))
        log.unsaved_entries, log.new_snapshot = [], None
        if snapshot:
            return log.decided - began


@pytest.mark.system
@pytest.mark.slow
def test_a_write_costs_the_same_at_ten_times_the_state(tmp_path: Path) -> None:
    costs = []
    for size in (300_000, 3_000_000):
        (tmp_path / str(size)).mkdir()
        with contextlib.closing(LogStore(tmp_path / str(size))) as store:
            log = filled(store, size)
            before = bytes_moved()
            writes = write_until_snapshot(store, log)
            costs.append((bytes_moved() - before) / writes)
    assert 0 < costs[1] <= 1.5 * costs[0]


@pytest.mark.system
def test_a_log_of_an_earlier_release_is_read_whole_and_gets_cheap_writes(tmp_path: Path) -> None:
    with contextlib.closing(LogStore(tmp_path)) as store:
        log = filled(store, 4_000_000)
        expected = store.load()
    with contextlib.closing(sqlite3.connect(tmp_path / NAME)) as db:
        db.executescript("""
            ALTER TABLE state RENAME TO new;
            CREATE TABLE state (name TEXT PRIMARY KEY, body BLOB NOT NULL, checksum BLOB NOT NULL) WITHOUT ROWID;
            INSERT INTO state SELECT * FROM new; DROP TABLE new; PRAGMA user_version=0;
        """)
    with contextlib.closing(LogStore(tmp_path)) as store:
        assert store.load() == expected
        store.write(Persist(BALLOT))  # it may checkpoint the migration
        before = bytes_moved()
        store.write(Persist(BALLOT))
        assert bytes_moved() - before < len(log.snapshot().state) / 50
