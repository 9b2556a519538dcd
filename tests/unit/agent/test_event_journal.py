"""The journal of events: every batch once, over kills, full disks and lost files, and within its bounds."""

from __future__ import annotations

import contextlib
import random
import resource
import sqlite3
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.agent.control import event_journal
from l2sync.agent.control.event_journal import EventJournal
from l2sync.modtree import Entry, Kind, TreePath, VersionVector
from l2sync.schema.events import MOST_PATHS, Event
from l2sync.store.index.database import Database
from l2sync.store.index.index import Index
from l2sync.store.index.outbox import Outbox


class Clock:
    now = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now


def change(index: Index, *names: str) -> None:
    """Commit new files."""
    version = VersionVector().advance(5, 1)
    index.put(
        [
            (Entry(path=TreePath(name.encode()), kind=Kind.FILE, author="web1", dot=(5, 1), version=version), b"")
            for name in names
        ]
    )


def begun(place: Path, index: Index, clock: Clock | None = None) -> EventJournal:
    journal = EventJournal(place, clock or Clock())
    journal.follow("www", index.outbox)
    return journal


def told(journal: EventJournal, after: int = 0) -> list[str]:
    """The paths of the batches, or * for a batch that names none."""
    events = journal.read(after).events
    assert [one.number for one in events] == sorted({one.number for one in events})
    return [path for one in events for path in (["*"] if one.all_paths else [path.decode() for path in one.paths])]


def test_no_batch_is_lost_or_doubled_however_often_the_agent_is_killed(tmp_path: Path) -> None:
    # Given an agent that is killed at any moment between its steps
    rng = random.Random(1)
    index, made, last = Index(tmp_path / "i.db"), 0, 0
    journal = begun(tmp_path, index)
    for _ in range(100):
        match rng.randrange(4):
            case 0 | 1:
                made += 1
                change(index, str(made))
            case 2:
                journal.write()
            case 3:
                index = Index(tmp_path / "i.db")  # nothing is closed: what was only in memory is lost
                journal = begun(tmp_path, index)
                assert journal.last >= last
        last = journal.last
    journal.write()
    # Then the journal has each change once, in their order
    assert told(journal) == [str(number) for number in range(1, made + 1)]


def test_after_a_lost_journal_all_paths_may_have_changed(tmp_path: Path) -> None:
    clock, index = Clock(), Index(tmp_path / "i.db")
    journal = begun(tmp_path, index, clock)
    for name in "ab":
        change(index, name)
        journal.write()
    known = journal.last
    journal.end()
    for file in tmp_path.glob("events.db*"):
        file.unlink()
    clock.now += 60
    journal = begun(tmp_path, index, clock)
    journal.write()
    # Then who has read all of the old one is told so
    answer = journal.read(known)
    assert (answer.missed, [one.all_paths for one in answer.events]) == (True, [True])
    assert answer.last > known and not journal.read(answer.last).events
    # even if the clock was set back in between
    assert journal.read(answer.last + 10).missed


def test_a_lost_or_older_index_is_noticed(tmp_path: Path) -> None:
    old, index = tmp_path / "old.db", Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    change(index, "a")
    index.close()
    old.write_bytes((tmp_path / "i.db").read_bytes())
    index = Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    change(index, "b")
    change(index, "c")
    journal.write()
    last = journal.last
    for place, expected in ((old, ["*", "d"]), (tmp_path / "new.db", ["*", "d"])):
        index = Index(place)
        journal = begun(tmp_path, index)
        journal.write()
        change(index, "d")
        journal.write()
        assert told(journal, last) == expected
        last = journal.last


@contextlib.contextmanager
def full_disk() -> Iterator[None]:
    """No file of this process can grow, but for the test's own output."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (16384, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


def test_a_full_disk_delays_events_and_loses_none(tmp_path: Path) -> None:
    index = Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    for name in "abc":
        change(index, name)
        journal.note([Event(0, 1, "peer", name)], name.encode())
        with full_disk():
            journal.write()
        assert journal.failed and journal.due
    journal.write()
    assert (told(journal), journal.failed, journal.due) == (["a", "b", "c"], None, False)
    assert [one.text for one in journal.read(0, kinds=["peer"]).events] == ["a", "b", "c"]
    assert journal.known() == b"c"


def test_a_damaged_journal_is_replaced(tmp_path: Path) -> None:
    index = Index(tmp_path / "i.db")
    (tmp_path / "events.db").write_bytes(b"no database" * 1000)
    journal = begun(tmp_path, index)
    change(index, "a")
    journal.write()
    assert told(journal) == ["a"]
    assert stat.S_IMODE((tmp_path / "events.db").stat().st_mode) == 0o600


def test_a_journal_that_is_damaged_later_is_replaced_as_well(tmp_path: Path) -> None:
    index = Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    change(index, "a")
    journal.write()
    last = journal.last
    with contextlib.closing(sqlite3.connect(tmp_path / "events.db")) as other:
        other.execute("DROP TABLE event")
    change(index, "b")
    journal.write()
    assert journal.failed
    journal.write()
    assert (told(journal), journal.failed) == (["b"], None) and journal.last > last


def test_after_a_restore_from_a_backup_no_number_is_used_again(tmp_path: Path) -> None:
    clock, index = Clock(), Index(tmp_path / "i.db")
    journal = begun(tmp_path, index, clock)
    change(index, "a")
    journal.write()
    # Given a reader that knows more events than the restored journal
    known = journal.last + 100
    clock.now += 60
    journal.renumber()
    change(index, "b")
    journal.write()
    answer = journal.read(known)
    assert (answer.missed, [one.paths for one in answer.events]) == (True, [(b"b",)])
    assert told(journal) == ["a", "b"]


def test_a_batch_that_was_not_announced_is_noticed(tmp_path: Path) -> None:
    """Given a write that had failed, as the system said, and is in the index all the same."""
    index = Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    for name in "abcd":
        with contextlib.ExitStack() as stack:
            if name == "b":
                listener, index.outbox.listener = index.outbox.listener, lambda batch: None
                stack.callback(setattr, index.outbox, "listener", listener)
            change(index, name)
        journal.write()
    assert told(journal) == ["a", "*", "d"]


def test_the_order_is_that_of_the_commits_whatever_the_clock_says(tmp_path: Path) -> None:
    one, other = Index(tmp_path / "one.db"), Index(tmp_path / "other.db")
    journal = begun(tmp_path, one)
    journal.follow("etc", other.outbox)
    change(other, "a")
    journal.note([Event(0, 1, "peer", "web2 is online")], b"")  # at that moment, the clock was wrong
    change(one, "b")
    change(other, "c")
    journal.write()
    assert [event.kind for event in journal.read(0).events] == ["peer", "batch", "batch"]
    assert told(journal) == ["b", "a", "c"]


@pytest.mark.system
def test_a_large_batch_is_told_in_parts(tmp_path: Path) -> None:
    index = Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    change(index, *(f"{number:05}" for number in range(2 * MOST_PATHS + 1)))
    journal.write()
    events = journal.read(0).events
    assert [(len(one.paths), one.goes_on) for one in events] == [(1000, True), (1000, True), (1, False)]
    for at in range(0, event_journal.MOST_NAMED + 1, 5000):
        change(index, *(f"more{number:05}" for number in range(at, at + 5000)))
    journal.write()
    assert [one.all_paths for one in journal.read(events[-1].number).events] == [True]


def test_it_is_bounded_and_says_what_it_has_dropped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_journal, "MOST_BYTES", 30_000)
    index = Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    for number in range(100):
        change(index, *(f"{number}/{'d' * 100}{one}" for one in range(5)))
        journal.write()
    for one in (journal, begun(tmp_path, index)):
        kept = one.read(0)
        assert kept.missed and 20 < len(kept.events) < 60
        assert not one.read(kept.events[0].number).missed
        assert not one.read(kept.events[0].number - 1).missed and one.read(kept.events[0].number - 2).missed
    journal.end()
    assert (tmp_path / "events.db").stat().st_size < 200_000


@pytest.mark.system
@pytest.mark.slow
def test_a_busy_day_stays_within_the_bound(tmp_path: Path) -> None:
    """Given 1,000 changed paths in each minute, and a host that comes and goes."""
    clock, database = Clock(), Database(tmp_path / "i.db")
    outbox, journal = Outbox(database, "index"), EventJournal(tmp_path, clock)
    journal.follow("www", outbox)
    for minute in range(24 * 60):
        clock.now += 60 if minute % 100 else -3600  # the clock is set back now and then
        paths = [b"var/cache/%d/%d.html" % (minute, one) for one in range(1000)]
        with database.transaction():
            batch = outbox.write(paths)
        outbox.committed(batch)
        journal.note([Event(0, round(clock.now * 1000), "peer", "web2 is online")], b"")
        journal.write()
        size = sum(file.stat().st_size for file in tmp_path.glob("events.db*"))
        assert size < 1.3 * event_journal.MOST_BYTES
    kept = journal.read(0)
    first, numbers = kept.events[0].number, [one.number for one in kept.events]
    assert kept.missed and numbers == sorted(numbers) and journal.last - first > 24 * 60
    assert sum(file.stat().st_size for file in tmp_path.glob("i.db*")) < 10 << 20
    latest = journal.read(journal.last - 2).events
    assert {len(one.paths) for one in latest} == {0, 1000}


def test_it_answers_what_is_asked(tmp_path: Path) -> None:
    index = Index(tmp_path / "i.db")
    journal = begun(tmp_path, index)
    journal.note([Event(0, at, kind, tree=tree) for at, kind, tree in ((1000, "held", "www"), (2000, "peer", ""))], b"")
    journal.write()
    assert [one.kind for one in journal.read(0).events] == ["held", "peer"]
    assert [one.kind for one in journal.read(0, since=1.5).events] == ["peer"]
    assert [one.kind for one in journal.read(0, tree="www").events] == ["held"]
    assert [one.kind for one in journal.read(0, kinds=["peer", "batch"]).events] == ["peer"]
    first = journal.read(0, most=1)
    assert [one.kind for one in (*first.events, *journal.read(first.last).events)] == ["held", "peer"]


def test_the_latest_events_are_at_hand_also_after_a_restart(tmp_path: Path) -> None:
    journal = EventJournal(tmp_path)
    for number in range(8):
        journal.note([Event(0, number, "peer", f"web{number} is online"), Event(0, number, "batch", "www", "www")], b"")
        journal.write()
    told = [one.text for one in journal.latest]
    assert told == [f"web{number} is online" for number in range(3, 8)]
    assert journal.happened == {"peer": 8, "batch": 8}
    journal.end()
    again = EventJournal(tmp_path)
    again.known()
    assert [one.text for one in again.latest] == told
