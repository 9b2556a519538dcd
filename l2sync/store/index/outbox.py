"""The outbox: which paths each transaction of the index has changed, until the journal of events has that, too.

It is written in the same transaction. So a change that the index has is told once, whenever the agent is killed
(decision 103).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from .database import Database

MOST_PATHS = 10_000
"""The most paths that are named for one transaction."""
MOST_BYTES = 1 << 20
"""The same in bytes."""
MOST_WAITING = 8 << 20
"""The most bytes of paths that wait to be told. Beyond that, only the fact of a change is written."""
MOST_ROWS = 10_000
"""The most transactions that wait to be told."""


class Batch(NamedTuple):
    """The paths that changed together. ``paths`` is None if they are not known: any may have changed.

    ``number`` grows by one with each batch of an index. ``at_ms``: in ms since 1970.
    """

    number: int
    at_ms: int
    paths: tuple[bytes, ...] | None


class Outbox:
    """The outbox of one index. The thread that uses the index calls all methods."""

    def __init__(self, database: Database, identity: str) -> None:
        """``identity`` tells this index from others that the same tree has had."""
        self._database = database
        self.identity = identity
        self.taken = 0
        """The last batch that is durable elsewhere. Any thread may set it. The next transaction deletes it."""
        self.listener: Callable[[Batch], None] | None = None
        """What `subscribe` was given. Batches from before that are read with `after`."""
        self._last: int | None = None
        self._waiting = 0
        self._waiting_since = 0

    @property
    def last(self) -> int:
        """The number of the last batch; 0 if there was none. It is never deleted."""
        if self._last is None:
            # What an earlier agent has left counts, too. Else each restart would allow as much again.
            query = "SELECT coalesce(max(number), 0), coalesce(sum(length(paths)), 0) FROM outbox"
            self._last, self._waiting = map(int, self._database.execute(query).fetchone())
            self._waiting_since = self._last
        return self._last

    def subscribe(self, listener: Callable[[Batch], None]) -> None:
        """Have ``listener`` called with each batch after its transaction. It replaces an earlier subscriber.

        It must not wait or raise.
        """
        self.listener = listener

    def read_again(self) -> None:
        """Forget what was read: the file was opened anew."""
        self._last = None

    def write(self, paths: Sequence[bytes]) -> Batch:
        """Add a batch within the open transaction. Call `committed` after its end."""
        number, at_ms = self.last + 1, round(time.time() * 1000)
        self._last = None  # until `committed` is called, only the file knows
        if self._waiting_since <= self.taken:
            self._waiting, self._waiting_since = 0, number
        named = b"\0".join(paths) if len(paths) <= MOST_PATHS else None
        if named is not None and (len(named) > MOST_BYTES or self._waiting + len(named) > MOST_WAITING):
            named = None
        self._waiting += len(named or b"")
        self._database.execute("DELETE FROM outbox WHERE number<=?", (max(self.taken, number - MOST_ROWS),))
        self._database.execute("INSERT INTO outbox VALUES(?, ?, ?)", (number, at_ms, named))
        return Batch(number, at_ms, None if named is None else tuple(paths))

    def committed(self, batch: Batch) -> None:
        """The transaction of a batch has ended well."""
        self._last = batch.number
        if self.listener is not None:
            self.listener(batch)

    def after(self, taken: int) -> list[Batch]:
        """The batches after the number ``taken``, oldest first.

        If one of them is not there any more, or the index is older than that, one batch without paths stands for all.
        """
        query = "SELECT number, at_ms, paths FROM outbox WHERE number>? ORDER BY number"
        rows = self._database.execute(query, (taken,)).fetchall()
        if [number for number, _, _ in rows] != [*range(taken + 1, self.last + 1)] or taken > self.last:
            return [Batch(self.last, round(time.time() * 1000), None)]
        return [Batch(number, at, None if paths is None else tuple(paths.split(b"\0"))) for number, at, paths in rows]
