"""The change log: who changed what, and when. It has a line of JSON for each change (decision 75).

It is in the state directory, and the oldest changes are dropped first. Syncing never waits for it: changes that can't
be logged are only counted.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from bisect import bisect_left
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import accumulate, islice
from pathlib import Path

import msgspec
import structlog

from l2sync.agent.host.state_file import warn_unreadable
from l2sync.base.formats import JsonFormat, LaterFormat
from l2sync.modtree import ROOT, TreePath, covers
from l2sync.node.tree.change_history import Pairs, changes
from l2sync.schema.requests import ChangeRecord, ChangesTold

FILE_NAME = "changes.jsonl"
MOST_BYTES = 8 << 20
"""The largest size of a file. There are two, so at least nearly this much is kept."""
MAX_BUFFERED = 24 << 20
"""The most bytes of changes that wait to be written. One commit may have as many as the files can keep."""
MOST_RECENT = 1 << 20
"""The most bytes of recent changes in memory, from which `l2sync log --follow` is answered."""
PIECE = 1 << 20
"""The bytes that are written at a time."""
MAX_IN_REPLY = 10_000
MOST_TOLD_BYTES = 8 << 20
_LARGE, _MAX_UNLISTED = 5000, 120_000
"""From so many entries on, a commit is listed later, by a reader or writer of the log; and the most that wait so."""
_RECORD = 300
"""The bytes that a change takes besides its paths, roughly."""

FORMAT = JsonFormat("the change log", ChangeRecord)
"""The format of a line. All lines of a file have the same version."""
_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(ChangeRecord)


class _Some:
    """A queue of changes, in the order of their numbers, and its size in bytes. One path may have 32 KiB."""

    def __init__(self) -> None:
        self.records: deque[ChangeRecord] = deque()
        self._sizes: deque[int] = deque()
        self.bytes = 0

    def add(self, record: ChangeRecord) -> None:
        self.extend([record], [_size(record)])

    def extend(self, records: list[ChangeRecord], sizes: list[int]) -> None:
        """Add changes that have these sizes."""
        self.records += records
        self._sizes += sizes
        self.bytes += sum(sizes)

    def take(self) -> ChangeRecord:
        """Remove the first change, and return it."""
        self.bytes -= self._sizes.popleft()
        return self.records.popleft()

    def shrink(self, limit: int) -> int | None:
        """Remove the first changes until so many bytes are left at most. Returns the number of the last one removed."""
        last = None
        while self.bytes > limit:
            self.bytes -= self._sizes.popleft()
            last = self.records.popleft().number
        return last


class _Folded:
    """The latest change of each path, oldest first, with the number of changes that it stands for.

    A move takes over the changes of its source, so a file that is replaced by renames leaves no temporary names.
    """

    def __init__(self) -> None:
        self._latest = OrderedDict[tuple[str, bytes], tuple[ChangeRecord, int]]()
        self.bytes = 0

    @property
    def records(self) -> Collection[tuple[ChangeRecord, int]]:
        return self._latest.values()

    def add(self, record: ChangeRecord) -> None:
        count = 1
        for path in (record.path, record.source):
            if path is not None and (earlier := self._latest.pop((record.tree, path), None)):
                self.bytes -= _size(earlier[0])
                count += earlier[1]
        self._latest[record.tree, record.path] = record, count
        self.bytes += _size(record)

    def take(self) -> ChangeRecord:
        """Remove the first change, and return it."""
        _, (record, _) = self._latest.popitem(last=False)
        self.bytes -= _size(record)
        return record


def _size(record: ChangeRecord) -> int:
    return _sizes([record])[0]


def _sizes(records: list[ChangeRecord]) -> list[int]:
    return [_RECORD + len(record.path) + len(record.source or b"") for record in records]


def _concerns(record: ChangeRecord, paths: Iterable[TreePath]) -> bool:
    changed = [TreePath(path) for path in (record.path, record.source) if path is not None]
    return any(covers(top, path) for top in paths for path in changed)


class ChangeLog:
    """The change log. `note` is called in the thread of trio's loop, `write` and `read` in any other thread."""

    def __init__(self, state_dir: Path, clock: Callable[[], float] = time.time, node: str | None = None) -> None:
        self._node = node
        self._former, self._place = files(state_dir)
        self._clock = clock
        self._lock = threading.Lock()
        """Protects the files."""
        self._guard = threading.Lock()
        """Protects the queues in memory. It is never held for long, because trio's loop waits for it."""
        self._listing = threading.Lock()
        self._unlisted = deque[tuple[str, Pairs, bool, int]]()
        """The arguments of `note` that have no records yet. The first stays here until it has."""
        self._unlisted_entries = 0
        self.waiting = _Some()
        self._missed = 0
        self.recent = _Some()
        self._number = self._floor = round(clock() * 1000) * 1000
        """``_number`` is the last number, ``_floor`` the last one that is no longer in ``recent``.

        Numbers begin with the time of day, so that they keep rising over a restart.
        """
        self._failed = False
        self._skipped = dict[Path, int]()
        """The damaged lines of each file that were logged."""

    def note(self, tree: str, pairs: Pairs, here: bool, at_ms: int | None = None) -> None:
        """Add changes that a tree got at one time (None: now). ``here``: whether a scan has found them."""
        with self._guard:
            self._unlisted.append((tree, pairs, here, at_ms or int(self._clock() * 1000)))
            self._unlisted_entries += len(pairs)
            is_small = len(self._unlisted) == 1 and len(pairs) < _LARGE
        if is_small or self._unlisted_entries > _MAX_UNLISTED:
            self._list_all()

    def _list_all(self) -> None:
        with self._listing:
            while self._unlisted:
                try:
                    self._list(*self._unlisted[0])
                finally:
                    with self._guard:
                        self._unlisted_entries -= len(self._unlisted.popleft()[1])

    def _list(self, tree: str, pairs: Pairs, here: bool, at: int) -> None:
        found = changes(pairs)
        with self._guard:
            numbered = enumerate(found, max(self._number + 1, at * 1000))
            records = [
                ChangeRecord(number, at, tree, path, what, author, here or author == self._node, source)
                for number, (path, what, author, source) in numbered
            ]
            sizes = _sizes(records)
            before = list(accumulate(sizes, initial=0))
            count = min(len(records), bisect_left(before, MAX_BUFFERED - self.waiting.bytes))
            self._missed += len(records) - count
            if count:
                self._number = records[count - 1].number
                self.waiting.extend(records[:count], sizes[:count])
                first = max(0, bisect_left(before, before[count] - MOST_RECENT) - 1)  # earlier ones would not stay
                self.recent.extend(records[first:count], sizes[first:count])
                self._floor = self.recent.shrink(MOST_RECENT) or self._floor

    @property
    def due(self) -> bool:
        """Whether changes wait to be written."""
        return bool(self.waiting.records or self._unlisted)

    def write(self) -> None:
        """Write all waiting changes. Never raises OSError: changes that can't be written are lost, and logged so."""
        self._list_all()
        with self._lock:
            with self._guard:
                waiting, self.waiting = self.waiting.records, _Some()
                missed, self._missed = self._missed, 0
            log, left = structlog.get_logger(), 0
            if missed:
                log.info("changes_not_noted", count=missed, reason="there were too many at once")
            try:
                while left := len(waiting):
                    self._append(_piece(waiting))
                self._failed = False
            except OSError as error:
                if not self._failed:
                    log.warning("changes_not_noted", count=left, reason=str(error))
                self._failed = True

    def _append(self, lines: bytes) -> None:
        """Append lines to the file. If it would become too large, a new file is begun."""
        with contextlib.suppress(FileNotFoundError):
            if self._place.stat().st_size + len(lines) > MOST_BYTES:
                self._place.replace(self._former)
        with open(self._place, "ab", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(lines)

    def read(
        self,
        tree: str | None,
        since: float,
        after: int | None,
        path: TreePath = ROOT,
        fold: bool = False,
        aliases: Collection[TreePath] = (),
    ) -> ChangesTold:
        """Return the changes since a time (s since 1970), at most the latest 10,000.

        ``tree``: only those of one tree. ``after``: only those with a higher number. ``path``: only those at or
        below it or its ``aliases``, and moves from there. ``fold``: only the latest one of each path, with counts.
        """
        selected: _Some | _Folded = _Folded() if fold else _Some()
        omitted = 0
        self._list_all()
        with self._guard:
            last = self._number
            recent = self.recent.records.copy() if after is not None and after >= self._floor else None

        def select(found: Iterable[ChangeRecord]) -> None:
            nonlocal omitted
            for one in found:
                if one.at_ms < since * 1000 or tree not in (None, one.tree) or not (after or 0) < one.number <= last:
                    continue
                if path and not _concerns(one, (path, *aliases)):
                    continue
                selected.add(one)
                while len(selected.records) > MAX_IN_REPLY or selected.bytes > MOST_TOLD_BYTES:
                    selected.take()
                    omitted += 1

        if recent is not None:
            select(recent)
        else:
            self.write()
            with self._lock:
                select(self._kept())
        if isinstance(selected, _Folded):
            counts = tuple(count for _, count in selected.records)
            return ChangesTold(tuple(record for record, _ in selected.records), last, omitted, counts)
        return ChangesTold(tuple(selected.records), last, omitted)

    def _kept(self) -> Iterator[ChangeRecord]:
        """Read the changes in both files, the oldest first."""
        for place in (self._former, self._place):
            skipped = 0
            with contextlib.suppress(FileNotFoundError), open(place, "rb") as lines:
                for line in lines:
                    try:
                        yield _decoder.decode(line)
                    except ValueError:  # a crash may leave half a line
                        skipped += 1
            if skipped > self._skipped.get(place, 0):
                warn_unreadable(place, f"{skipped:,} of its lines are damaged", "l2sync log lacks these changes")
            self._skipped[place] = skipped


def files(state_dir: Path) -> tuple[Path, Path]:
    """The two files of the change log, the older first."""
    place = state_dir / FILE_NAME
    return place.with_suffix(".old.jsonl"), place


def check_version(file: Path) -> None:
    """Raise LaterFormat if a later release wrote this file of the change log."""
    try:
        with open(file, "rb") as lines:
            FORMAT.decode(lines.readline(PIECE))
    except LaterFormat:
        raise
    except OSError, ValueError:
        return  # reported when the log is read


def _piece(waiting: deque[ChangeRecord]) -> bytes:
    """Take the next waiting changes, and encode them as about `PIECE` bytes of lines."""
    count = bisect_left(list(accumulate(_sizes(list(islice(waiting, PIECE // _RECORD))))), PIECE)
    return _encoder.encode_lines([waiting.popleft() for _ in range(max(count, 1))])
