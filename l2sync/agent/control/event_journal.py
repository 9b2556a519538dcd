"""The journal of events: what has happened on this host, in a SQLite file that is bounded and durable (decision 103).

Batches of changes come from the outboxes of the trees' indexes. The journal notes with each batch how far it has read
that outbox, in one transaction. So every batch is told once, whenever the agent is killed.

It also has a position for each reader of this host: how far a feed has come, or where a hook begins.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import structlog

from l2sync.agent.host.state_file import warn_unreadable
from l2sync.base.display_path import display_path
from l2sync.schema.events import MOST_EVENTS, MOST_PATHS, Event, EventsTold
from l2sync.schema.wording import count
from l2sync.store import Batch, DatabaseFormat, Outbox, is_damage, put_aside

FILE_NAME = "events.db"
MOST_BYTES = 32 << 20
"""The most bytes of events that are kept. The file is little larger."""
MOST_TOLD_BYTES = 8 << 20
"""The most bytes of events in an answer, unless the first one is larger."""
MOST_NAMED = 10_000
"""The most paths of one batch. If more have changed, they are not named."""
MOST_NAMED_BYTES = 1 << 20
"""The same in bytes."""
_EVENT = 200
"""The bytes that an event takes beside its paths, roughly."""
_DROPPED_AT_ONCE = 100
_LATEST = 5
"""How many events are kept at hand for the status."""
_NOT_LATEST = "batch", "check"
"""The kinds that are left out there: they are too many, or repeat the status."""
_READER = "reader "
"""Begins the names of what is known of readers."""

_SCHEMA = """
CREATE TABLE IF NOT EXISTS event(number INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL, kind TEXT NOT NULL,
    tree TEXT NOT NULL, size INTEGER NOT NULL, packed BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS position(tree TEXT PRIMARY KEY, identity TEXT NOT NULL, number INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS known(name TEXT PRIMARY KEY, value BLOB NOT NULL);
"""
FORMAT = DatabaseFormat("the journal of events", (_SCHEMA,), ("event", "position", "known"))
_pack = msgspec.msgpack.Encoder().encode
_event = msgspec.msgpack.Decoder(Event).decode


class _Waiting:
    """The batches of one tree that wait to be written. They become one event."""

    def __init__(self, outbox: Outbox) -> None:
        self.outbox = outbox
        self.number = self.at_ms = self.turn = 0
        self.paths: dict[bytes, None] | None = {}
        self._bytes = 0

    def add(self, batch: Batch) -> None:
        self.number, self.at_ms = batch.number, batch.at_ms
        if self.paths is None or batch.paths is None:
            self.paths = None
            return
        self.paths.update(dict.fromkeys(batch.paths))
        self._bytes += sum(map(len, batch.paths))
        if len(self.paths) > MOST_NAMED or self._bytes > MOST_NAMED_BYTES:
            self.paths = None


class _Enrolment(NamedTuple):
    """All readers that there are from this turn on."""

    turn: int
    readers: frozenset[str]


class EventJournal:
    """The journal. `write`, `read` and `end` may wait for the disk; all else is quick, and may run in any thread."""

    def __init__(self, state_dir: Path, clock: Callable[[], float] = time.time) -> None:
        self._place = state_dir / FILE_NAME
        self._clock = clock
        self._db: sqlite3.Connection | None = None
        self._lock = threading.Lock()
        """Protects the file."""
        self._guard = threading.Lock()
        """Protects what waits to be written. It is never held for long."""
        self._waiting = dict[str, _Waiting]()
        self._reached = dict[str, int]()
        """The last batch of each tree that was taken over."""
        self._events = list[tuple[int, Event]]()
        self._turn = 0
        """Counts what happens, because the order of the events must not depend on the clock."""
        self._known: bytes | None = None
        self._enrolments = list[_Enrolment]()
        self.last = 0
        """The number of the last event that is durable."""
        self.latest: tuple[Event, ...] = ()
        """The last few events that are durable, but for batches and checks."""
        self.happened = Counter[str]()
        """How many events were written since the start, by kind."""
        self.failed: str | None = None
        """Why events can't be written now. They wait in the indexes."""
        self._bytes = 0
        self._begun = self._dropped = 0

    # --- what waits -------------------------------------------------------------------------------

    def follow(self, tree: str, outbox: Outbox) -> None:
        """Take over what the outbox of a tree has and will get. Call it in the thread of the tree's index.

        Raises OSError and sqlite3.Error.
        """
        with self._lock:
            found = self._opened().execute("SELECT identity, number FROM position WHERE tree=?", (tree,)).fetchone()
        # Whoever knows another index of this tree can't know what has changed since.
        taken = 0 if found is None else found[1] if found[0] == outbox.identity else -1
        self._reached.pop(tree, None)
        for batch in outbox.after(taken):
            self._note(tree, outbox, batch)
        outbox.subscribe(lambda batch: self._note(tree, outbox, batch))

    def _note(self, tree: str, outbox: Outbox, batch: Batch) -> None:
        with self._guard:
            if batch.number != self._reached.get(tree, batch.number - 1) + 1:
                batch = batch._replace(paths=None)  # one was not told: its write had failed, but is in the index
            self._reached[tree] = batch.number
            waiting = self._waiting.pop(tree, None) or _Waiting(outbox)
            waiting.add(batch)
            waiting.turn = self._turn = self._turn + 1
            self._waiting[tree] = waiting

    def note(self, events: Sequence[Event], known: bytes) -> None:
        """Add events that follow from the status. ``known``: what they tell, for `known` after a restart.

        Raises ValueError if an event can't be written, ever.
        """
        _pack(events)
        with self._guard:
            self._turn += 1
            self._events += [(self._turn, event) for event in events]
            self._known = known

    def enrol(self, readers: Collection[str]) -> None:
        """Name all readers of this host. A new one gets the `position` of this moment, and all others are forgotten.

        This is written with the next events, so no event after it is durable before it.
        """
        with self._guard:
            self._enrolments.append(_Enrolment(self._turn, frozenset(_READER + reader for reader in readers)))

    @property
    def enrolling(self) -> bool:
        """Whether an enrolment waits to be written."""
        return bool(self._enrolments)

    @property
    def due(self) -> bool:
        """Whether anything waits to be written."""
        return bool(self._waiting or self._enrolments or self._known is not None)

    # --- the file ---------------------------------------------------------------------------------

    def renumber(self) -> None:
        """Use no number that may have been used already: the file was restored from a backup.

        Raises OSError and sqlite3.Error.
        """
        with self._lock:
            db = self._opened()
            self._begun = self.last = max(round(self._clock() * 1000), self.last)
            db.execute("INSERT OR REPLACE INTO known VALUES('begun', ?)", (self._begun,))

    def known(self) -> bytes | None:
        """What `note` was given last. Raises OSError and sqlite3.Error."""
        with self._lock:
            found = self._opened().execute("SELECT value FROM known WHERE name='status'").fetchone()
        return None if found is None else bytes(found[0])

    def position(self, reader: str) -> int | None:
        """How far a reader of this host has come; None: it is unknown. Raises OSError and sqlite3.Error."""
        with self._lock:
            found = self._opened().execute("SELECT value FROM known WHERE name=?", (_READER + reader,)).fetchone()
        return None if found is None else int(found[0])

    def note_position(self, reader: str, number: int) -> None:
        """Note that a reader has dealt with all events up to this number. Raises OSError and sqlite3.Error."""
        with self._lock:
            self._opened().execute("INSERT OR REPLACE INTO known VALUES(?, ?)", (_READER + reader, number))

    def write(self) -> None:
        """Write what waits. If that fails, it waits on, and ``failed`` says why."""
        with self._lock:
            with self._guard:
                batches, self._waiting = self._waiting, {}
                events, self._events = self._events, []
                known, self._known = self._known, None
                enrolments = self._enrolments.copy()
            try:
                self._write(batches, events, known, enrolments)
            except Exception as error:  # no error of the journal may end the session
                self._put_back(batches, events, known)
                self.fail(error)
                if is_damage(error):
                    with contextlib.suppress(OSError):  # it is tried again
                        self._put_aside(error)
                return
            self.failed = None
            with self._guard:
                del self._enrolments[: len(enrolments)]
            for one in batches.values():
                one.outbox.taken = one.number

    def fail(self, error: Exception) -> None:
        """Note why the journal can't be used now."""
        if self.failed is None:
            structlog.get_logger().warning("events_not_written", reason=str(error))
        self.failed = str(error)

    def _put_back(self, batches: dict[str, _Waiting], events: list[tuple[int, Event]], known: bytes | None) -> None:
        with self._guard:
            for tree, later in self._waiting.items():
                before = batches.setdefault(tree, later)
                if before is not later:
                    before.turn = later.turn
                    before.add(Batch(later.number, later.at_ms, None if later.paths is None else tuple(later.paths)))
            self._waiting = batches
            self._events = events + self._events
            self._known = known if self._known is None else self._known

    def _write(
        self,
        batches: dict[str, _Waiting],
        events: list[tuple[int, Event]],
        known: bytes | None,
        enrolments: list[_Enrolment],
    ) -> None:
        db, number, size = self._opened(), self.last, 0
        told = [(one.turn, event) for tree, one in batches.items() for event in _events_of(tree, one)] + events
        rows = []
        for _, event in sorted(told, key=lambda one: one[0]):
            number += 1
            packed = _pack(msgspec.structs.replace(event, number=number))
            rows.append((number, event.at_ms, event.kind, event.tree, _EVENT + len(packed), packed))
            size += rows[-1][4]
        with db:  # commits, or rolls back after an error
            db.execute("BEGIN IMMEDIATE")
            db.executemany("INSERT INTO event VALUES(?, ?, ?, ?, ?, ?)", rows)
            positions = [(tree, one.outbox.identity, one.number) for tree, one in batches.items()]
            db.executemany("INSERT OR REPLACE INTO position VALUES(?, ?, ?)", positions)
            if known is not None:
                db.execute("INSERT OR REPLACE INTO known VALUES('status', ?)", (known,))
            for enrolment in enrolments:
                _enrol(db, enrolment.readers, self.last + sum(turn <= enrolment.turn for turn, _ in told))
            size, dropped = self._drop(db, self._bytes + size)
        self._bytes, self._dropped, self.last = size, dropped, number
        self.happened.update(row[2] for row in rows)
        self.latest = (*self.latest, *(_event(row[5]) for row in rows if row[2] not in _NOT_LATEST))[-_LATEST:]

    def _drop(self, db: sqlite3.Connection, size: int) -> tuple[int, int]:
        """Drop the oldest events beyond the bound. Returns the size of the others, and the last number dropped."""
        dropped = self._dropped
        while size > MOST_BYTES:
            oldest = db.execute("SELECT number, size FROM event ORDER BY number LIMIT ?", (_DROPPED_AT_ONCE,))
            for number, some in oldest.fetchall():
                if size > MOST_BYTES:
                    size, dropped = size - some, number
            db.execute("DELETE FROM event WHERE number<=?", (dropped,))
            db.execute("INSERT OR REPLACE INTO known VALUES('dropped', ?)", (dropped,))
        return size, dropped

    def read(
        self, after: int, since: float = 0, kinds: Sequence[str] = (), tree: str = "", most: int = MOST_EVENTS
    ) -> EventsTold:
        """The events after a number, as `SubscribeQuery` describes them. Raises OSError and sqlite3.Error."""
        where = "number>? AND at_ms>=?" + (" AND tree=?" if tree else "")
        where += f" AND kind IN ({', '.join('?' * len(kinds))})" if kinds else ""
        with self._lock:
            db = self._opened()
            # Numbers beyond the last one are those of an earlier journal, and so are those before the first.
            unknown = after > self.last or 0 < after < self._begun
            missed = unknown or after < self._dropped
            after, last = self._begun if unknown else after, self.last
            values = (after, since * 1000, *filter(None, [tree]), *kinds)
            told, size = list[Event](), 0
            for (packed,) in db.execute(f"SELECT packed FROM event WHERE {where} ORDER BY number", values):
                size += len(packed)
                if len(told) == most or (told and size > MOST_TOLD_BYTES):
                    last = told[-1].number
                    break
                told.append(_event(packed))
        return EventsTold(tuple(told), last, missed)

    def end(self) -> None:
        """Write what waits, and close the file."""
        self.write()
        with self._lock:
            self._close()

    def _close(self) -> None:
        if self._db is not None:
            self._db.close()
            self._db = None

    def _opened(self) -> sqlite3.Connection:
        """The open file. A damaged one is moved aside, and a new one is begun."""
        if self._db is None:
            try:
                self._db = self._open()
            except sqlite3.Error as error:
                if not is_damage(error):
                    raise
                self._put_aside(error)
                self._db = self._open()
        return self._db

    def _put_aside(self, error: Exception) -> None:
        self._close()
        aside = put_aside(self._place)
        structlog.get_logger().warning("events_damaged", reason=str(error), kept=str(aside))

    def _open(self) -> sqlite3.Connection:
        os.close(os.open(self._place, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600))
        db = FORMAT.connect(self._place)
        try:
            # A new journal begins with the time of day, so that its numbers are greater than those of a lost one.
            begun = max(round(self._clock() * 1000), self.last)
            db.execute("INSERT OR IGNORE INTO known VALUES('begun', ?)", (begun,))
            named = dict(db.execute("SELECT name, value FROM known WHERE name<>'status'"))
            self._begun, self._dropped = int(named["begun"]), int(named.get("dropped", 0))
            self._bytes, last = db.execute("SELECT coalesce(sum(size), 0), max(number) FROM event").fetchone()
            self.last = max(self._begun, last or 0)
            latest = db.execute(
                "SELECT packed FROM event WHERE kind NOT IN (?, ?) ORDER BY number DESC LIMIT ?",
                (*_NOT_LATEST, _LATEST),
            ).fetchall()
            self.latest = tuple(self._readable(packed for (packed,) in reversed(latest)))
        except BaseException:
            db.close()
            raise
        return db

    def _readable(self, rows: Iterable[bytes]) -> Iterator[Event]:
        """Decode events. A damaged one is logged and skipped: it must not keep others from being written."""
        for packed in rows:
            try:
                yield _event(packed)
            except (ValueError, TypeError) as error:
                warn_unreadable(self._place, str(error), "one event is skipped")


def _enrol(db: sqlite3.Connection, readers: frozenset[str], position: int) -> None:
    """Forget all readers but these, and give new ones this position."""
    known = {name for (name,) in db.execute("SELECT name FROM known") if name.startswith(_READER)}
    db.executemany("DELETE FROM known WHERE name=?", [(name,) for name in known - readers])
    db.executemany("INSERT INTO known VALUES(?, ?)", [(name, position) for name in readers - known])


def _events_of(tree: str, batch: _Waiting) -> list[Event]:
    """The events that tell a batch. Each names up to `MOST_PATHS` of its paths."""
    if batch.paths is None:
        text = f"{tree}: any path may have changed"
        return [Event(0, batch.at_ms, "batch", text, tree, all_paths=True)]
    paths, told = tuple(batch.paths), []
    first = display_path(paths[0]) or "/"
    text = f"{tree}: {first} has changed"
    if len(paths) > 1:
        text = f"{tree}: {count(len(paths), 'path')} have changed, {first} among them"
    for at in range(0, len(paths), MOST_PATHS):
        goes_on = at + MOST_PATHS < len(paths)
        told.append(Event(0, batch.at_ms, "batch", text, tree, paths=paths[at : at + MOST_PATHS], goes_on=goes_on))
    return told
