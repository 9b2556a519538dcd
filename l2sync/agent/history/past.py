"""What a path and all below it were at a time, by the rows of an undo log. It does no I/O.

Rows come newest first. All functions raise ValueError at a damaged one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from l2sync.modtree import Entry, Kind, TreePath, ancestors, covers, expand, unpack_entry
from l2sync.modtree.codec import KIND_AT
from l2sync.store.history.deletion_run import DeletionRun
from l2sync.store.index.undo_log import UNKNOWN, After, LogRow, RowKind, existed

_FROM_LOG_MS = 2000
"""A time so shortly before a change means that change, since `l2sync log` prints whole seconds."""
_GONE = (After.DELETED, After.MOVED_AWAY)


class Past(msgspec.Struct):
    """The before-images of the paths that have changed since ``at_ms``: at, below and above one path.

    ``remade``: the directories that were deleted since. ``was_away``: the host didn't follow the cluster then.
    """

    at_ms: int
    images: dict[TreePath, bytes] = {}
    remade: set[TreePath] = set()
    was_away: bool = False


class OutOfReach(Exception):
    """The log begins after the time, at ``first_ms``."""

    def __init__(self, first_ms: int) -> None:
        self.first_ms = first_ms


def past_of(rows: Iterable[LogRow], top: TreePath, at_ms: int) -> Past:
    """The state just before a time. Raises OutOfReach."""
    past, prefix, above = Past(at_ms), top + b"/" if top else b"", {top, *ancestors(top)}
    later: LogRow | None = None
    for row in rows:
        if row.at_ms < at_ms:
            is_near = later is not None and later.kind == RowKind.CHANGES and later.at_ms - at_ms < _FROM_LOG_MS
            is_gap = row.kind == RowKind.AWAY or (later is not None and later.kind == RowKind.BACK)
            past.was_away = is_gap and not is_near
            return past
        later, record = row, row.record()
        for path, image, after in zip(record.paths, record.before, record.after, strict=True):
            if path.startswith(prefix) or path in above:
                past.images[path] = image
                if after in _GONE and len(image) > KIND_AT and image[KIND_AT] == Kind.DIR:
                    past.remade.add(path)
    raise OutOfReach(at_ms if later is None else later.at_ms)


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
