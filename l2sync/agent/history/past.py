"""What a path and all below it were at a time, by the rows of an undo log. It does no I/O.

Rows come newest first. All functions raise ValueError at a damaged one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

import msgspec

from l2sync.modtree import Entry, Kind, TreePath, ancestors, covers, expand, unpack_entry
from l2sync.modtree.codec import KIND_AT
from l2sync.modtree.ignore_rules import IgnoreRules
from l2sync.store.history.deletion_run import DeletionRun
from l2sync.store.index.undo_log import UNKNOWN, After, LogRow, RowKind, existed

STOPPED, ALONE, PRESENT = range(3)
"""How well a host followed the cluster's changes."""
_PRESENCE: dict[int, int] = {
    RowKind.STOPPED: STOPPED,
    RowKind.STARTED: ALONE,
    RowKind.ALONE: ALONE,
    RowKind.PRESENT: PRESENT,
}
_CLOSE_MS = 1000
_GONE = (After.DELETED, After.MOVED_AWAY)


class Past(msgspec.Struct):
    """The before-images of the paths that have changed since ``at_ms``: at, below and above one path.

    A plan needs those of all directories above them, too.
    ``remade``: the directories that were deleted since. ``presence``: that of ``host`` at the time.
    ``unshared``: the paths that it had changed while it was `ALONE`. ``is_close``: changes came just before the time.
    ``results``: only for a deployment, what it has left at each of its paths. ``images`` then has those paths as they
    were before it, and the directories above them.
    """

    at_ms: int
    images: dict[TreePath, bytes] = {}
    remade: set[TreePath] = set()
    presence: int = PRESENT
    unshared: set[TreePath] = set()
    is_close: bool = False
    host: str = ""
    results: dict[TreePath, bytes] = {}

    def drop_ignored(self, rules: IgnoreRules) -> None:
        """Leave out what is ignored by now, so that a restore doesn't touch it."""
        for path in rules.candidates(list(self.images)):
            image = self.images[path]
            if rules.covers(path, entry_of(image).kind if image != UNKNOWN and existed(image) else Kind.FILE):
                del self.images[path]


class OutOfReach(Exception):
    """The log begins after the time, at ``first_ms``."""

    def __init__(self, first_ms: int) -> None:
        self.first_ms = first_ms


def past_of(rows: Iterable[LogRow], top: TreePath, at_ms: int) -> Past:
    """The state just before a time. Raises OutOfReach."""
    past, prefix, above = Past(at_ms), top + b"/" if top else b"", {top, *ancestors(top)}
    later: LogRow | None = None
    for row in (rows := iter(rows)):
        if row.at_ms < at_ms:
            if later is not None and later.kind == RowKind.STARTED:
                past.presence = STOPPED
            elif later is None or later.at_ms > at_ms:  # else the time is taken from this log
                _look_back(past, chain([row], rows), top)
            return past
        later, record = row, row.record()
        for path, image, after in zip(record.paths, record.before, record.after, strict=True):
            if path.startswith(prefix) or path in above:
                past.images[path] = image
                if after in _GONE and len(image) > KIND_AT and image[KIND_AT] == Kind.DIR:
                    past.remade.add(path)
    raise OutOfReach(at_ms if later is None else later.at_ms)


def _look_back(past: Past, earlier: Iterable[LogRow], top: TreePath) -> None:
    since = list[LogRow]()
    for row in earlier:
        if row.kind in _PRESENCE:
            past.presence = _PRESENCE[row.kind]
            break
        since.append(row)
    for row in since:
        if not (is_close := past.at_ms - row.at_ms < _CLOSE_MS) and past.presence != ALONE:
            break
        record = row.record()
        changes = zip(record.paths, record.after, strict=True)
        paths = [path for path, after in changes if after != After.SAME_DIRECTORY and covers(top, path)]
        past.is_close |= is_close and bool(paths)
        past.unshared.update(paths if past.presence == ALONE else ())


def last_loss(rows: Iterable[LogRow], path: TreePath) -> int | None:
    """When a file was last changed or deleted, or the last deletion of a directory began (ms); None if never."""
    rows = iter(rows)
    for row in rows:
        if path not in (record := row.record()).paths:
            continue
        image, after = record.before[at := record.paths.index(path)], record.after[at]
        if image == UNKNOWN or (existed(image) and image[KIND_AT] != Kind.DIR):
            return row.at_ms
        if existed(image) and after in _GONE:
            return _start_of_deletion(DeletionRun(row.at_ms, _deleted_below(row, path)), rows, path)
    return None


def _start_of_deletion(run: DeletionRun, earlier: Iterator[LogRow], directory: TreePath) -> int:
    for row in earlier:
        if not run.reaches(row.at_ms):
            break
        if count := _deleted_below(row, directory):
            run.add(row.at_ms, count)
    return run.start_ms


def _deleted_below(row: LogRow, directory: TreePath) -> int:
    record = row.record()
    return sum(
        after in _GONE and covers(directory, path) for path, after in zip(record.paths, record.after, strict=True)
    )


def entry_of(image: bytes) -> Entry:
    """The entry of a before-image or a row of the index."""
    return unpack_entry(expand(image), sound=True)[0]
