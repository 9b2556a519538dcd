"""Marks: what a host knows of the bounds of its deployments, and their changes don't show (decision 148).

They are a table beside the undo log, which earlier releases leave alone. It also has the marks of peers.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated, Literal

import msgspec

from l2sync.modtree import TreePath

from .database import Database

MAX_MARKS = 20_000
MAX_MARK_SIZE = 8192
"""The most bytes in a peer's mark."""
MARK_TABLE = """CREATE TABLE IF NOT EXISTS deployment_mark(number INTEGER PRIMARY KEY, host TEXT NOT NULL,
    id TEXT NOT NULL, record BLOB NOT NULL, UNIQUE(host, id))"""


class Mark(msgspec.Struct, frozen=True, omit_defaults=True):
    """A span of a host's writes: those of a lineage with counters above ``first``, up to ``last``.

    Counters mean the same on all hosts, as times don't. ``last`` is None until the span has ended. That of a flush is
    empty. ``at_ms``: its start, by its host's clock.

    A lock has its ``paths`` and their ``owners``. A restore has the ``replicas`` of its writes, and the ``command``
    that repeats it; ``is_partial``: it has left some of its paths.
    """

    id: str
    host: str
    kind: Literal["flush", "lock", "undo", "restore"]
    at_ms: Annotated[int, msgspec.Meta(ge=0, le=9 * 10**12)]
    lineage: int
    first: int
    last: int | None = None
    label: str = ""
    paths: tuple[TreePath, ...] = ()
    owners: tuple[int, ...] = ()
    replicas: tuple[int, ...] = ()
    command: str = ""
    undoes: str = ""
    is_partial: bool = False


_decode = msgspec.msgpack.Decoder(Mark).decode


def write_mark(database: Database, mark: Mark) -> None:
    """Store a mark, and drop the oldest. A lock under which nothing was written has none. Raises sqlite3.Error."""
    if mark.kind == "lock" and mark.last == mark.first:
        database.lazily("DELETE FROM deployment_mark WHERE host=? AND id=?", [(mark.host, mark.id)])
        return
    row = mark.host, mark.id, msgspec.msgpack.encode(mark)
    database.lazily("INSERT OR REPLACE INTO deployment_mark VALUES(NULL, ?, ?, ?)", [row])
    database.lazily("DELETE FROM deployment_mark WHERE number<=last_insert_rowid()-?", [(MAX_MARKS,)])


def read_marks(execute: Callable[[str], sqlite3.Cursor]) -> list[Mark]:
    """All marks that can be read, oldest first. Raises sqlite3.Error."""
    marks = list[Mark]()
    for (record,) in execute("SELECT record FROM deployment_mark ORDER BY number"):
        with suppress(msgspec.DecodeError, TypeError):
            marks.append(_decode(record))
    return marks
