"""Groups the changes in an undo log into deployments (decision 148). It does no I/O.

It reads forwards, so later changes don't alter what a deployment is. What it decides at a time depends on no more than
`LOOKBACK_MS` of earlier rows, and on the marks.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from l2sync.modtree import Kind, TreePath, covers, original_path, parent
from l2sync.modtree.codec import KIND_AT
from l2sync.modtree.replicas import lineage
from l2sync.store.index.deployment_marks import Mark
from l2sync.store.index.undo_log import HEAD_SIZE, After, LogRow, Record

from .attribution import (
    claim_all_but_uploads,
    claim_subtrees,
    claim_under_lock,
    is_copy,
    is_log_line,
    needs_root,
    works_as,
)
from .work import HEAD, Change, Head, Work

SHORT_PAUSE_MS = 2000
"""After a longer pause, a writer who overwrites or deletes what he has just written begins another deployment."""
LONG_PAUSE_MS = 60_000
"""A longer pause ends a deployment. To both pauses, the time is added that the next changes may have taken."""
_BYTES_PER_MS = 10_000
_MAX_DELAY_MS = 60_000
_HOUR_MS = 3_600_000
"""A writer who has not paused for so long begins another deployment at the full hour."""
LOOKBACK_MS = 3 * _HOUR_MS
_DIR, _SAME_DIRECTORY = int(Kind.DIR), int(After.SAME_DIRECTORY)
_HEADS_OF_0_3_0 = Head(Kind.FILE, 0, 0, 0, 0, 0, 0, 0), Head(Kind.TOMBSTONE, 0, 0, 0, 0, 0, 0, 0)
"""They stand in for those of a living and of a deleted entry, which it hasn't logged."""
_Writer = tuple[int, bool, int]
"""A user, whether these are his log files, and the number of marks before his changes."""


@dataclass(slots=True)
class _Stream:
    """One writer's open deployment: the ``burst`` of changes since the last short pause, and those ``before`` it."""

    before: Work
    burst: Work
    first_ms: int
    burst_ms: int
    last_ms: int
    stands_for: set[int] = field(default_factory=set)
    """For root: the users in whose names he has worked."""
    is_of_0_3_0: bool = False
    """Whether its last change has no owner. Then a short pause ends it, or it would take in the uploads."""


@dataclass(slots=True)
class _Span:
    """The changes within a mark. ``others``: those of other users than root, under a lock."""

    work: Work
    last_ms: int
    others: dict[int, Work] = field(default_factory=dict)


class _Host:
    """The open deployments of one host. Those that have ended are added to ``ended``."""

    def __init__(self, name: str, marks: Sequence[Mark], ended: list[Work]) -> None:
        self._name, self._ended = name, ended
        self._marks = [mark for mark in marks if mark.host == name]
        self._restores = {replica: mark for mark in self._marks for replica in mark.replicas}
        self._lineage, self._counter = -1, 0
        self._bounds = list[int]()
        self._covering: dict[int, list[Mark]] = {}
        self._streams: dict[_Writer, _Stream] = {}
        self._spans: dict[str, _Span] = {}

    def add(self, path: TreePath, change: Change, directory: Head | None) -> None:
        """Add a change to the deployment of its writer."""
        head, at_ms = change.head, change.last_ms
        if (writer := lineage(head.replica)) != self._lineage and (writer or self._lineage < 0):  # a repeat has none
            self._set_lineage(writer)
        self._counter, epoch = head.counter, bisect_left(self._bounds, head.counter)
        uid = 0 if not head.uid or needs_root(change, directory) else head.uid
        mark, is_log = self._restores.get(head.replica), is_log_line(path, change)
        if mark is not None or (not is_log and (mark := self._mark_of(path, change, epoch)) is not None):
            if (span := self._spans.get(mark.id)) is None:
                span = self._spans[mark.id] = _Span(Work(self._name, 0, mark), at_ms)
            span.last_ms, is_other = at_ms, uid and mark.kind == "lock"
            (span.others.setdefault(uid, Work(self._name, uid)) if is_other else span.work).add(path, change)
            return
        if (stream := self._streams.get(key := (uid, is_log, 0 if is_log else epoch))) is None:
            before, burst = Work(self._name, uid, is_log=is_log), Work(self._name, uid, is_log=is_log)
            stream = self._streams[key] = _Stream(before, burst, at_ms, at_ms, at_ms)
        if not stream.burst.changes:
            stream.burst_ms = at_ms
        stream.last_ms, stream.is_of_0_3_0 = at_ms, head in _HEADS_OF_0_3_0
        stream.burst.add(path, change)

    def _set_lineage(self, writer: int) -> None:
        marks = [mark for mark in self._marks if mark.lineage == writer]
        self._lineage, self._covering = writer, {}
        self._bounds = sorted({bound for mark in marks for bound in (mark.first, mark.last) if bound is not None})
        for mark in (mark for mark in marks if mark.kind == "lock" or mark.last is not None):
            end = len(self._bounds) if mark.last is None else bisect_left(self._bounds, mark.last)
            for epoch in range(bisect_left(self._bounds, mark.first) + 1, end + 1):
                self._covering.setdefault(epoch, []).append(mark)

    def _mark_of(self, path: TreePath, change: Change, epoch: int) -> Mark | None:
        """The first lock of the path that was held, or else of any. A restore may write directories once more."""
        if not (marks := self._covering.get(epoch)):
            return None
        if len(change.before) > KIND_AT and change.before[KIND_AT] == Kind.DIR:
            for mark in (mark for mark in marks if mark.kind != "lock"):
                return mark
        locks = sorted((mark for mark in marks if mark.kind == "lock"), key=lambda mark: mark.at_ms)
        own = (mark for mark in locks if len(locks) > 1 and any(covers(top, path) for top in mark.paths))
        return next(own, locks[0] if locks else None)

    def advance(self, at_ms: int, delay_ms: int) -> None:
        """End what a pause up to this time ends. ``delay_ms``: how long the next changes may have taken to arrive."""
        paused_ms, ended_ms = at_ms - delay_ms - SHORT_PAUSE_MS, at_ms - delay_ms - LONG_PAUSE_MS
        if any(stream.last_ms < (paused_ms if stream.burst.changes else ended_ms) for stream in self._streams.values()):
            self._claim()
        for key, stream in list(self._streams.items()):
            is_endless = at_ms - stream.first_ms > _HOUR_MS and at_ms // _HOUR_MS > stream.last_ms // _HOUR_MS
            if is_endless or stream.last_ms < paused_ms:
                self._end_burst(stream)
            if is_endless or stream.last_ms < (paused_ms if stream.is_of_0_3_0 else ended_ms):
                self._ended.append(self._streams.pop(key).before)
        for name, span in list(self._spans.items()):
            last = None if span.work.mark is None else span.work.mark.last
            if last is not None and self._counter > last and span.last_ms < ended_ms:
                self._end_span(name)

    def finish(self) -> None:
        """End all deployments, as the log ends."""
        self._claim()
        for stream in self._streams.values():
            self._end_burst(stream)
            self._ended.append(stream.before)
        for name in list(self._spans):
            self._end_span(name)

    def _end_burst(self, stream: _Stream) -> None:
        before, burst = stream.before, stream.burst
        stream.stands_for |= works_as(burst)
        if not before.changes or (not burst.is_log and burst.discards_part_of(before)):
            if burst.changes:
                claim_subtrees(burst, before)  # a release is often copied a while before its link is switched
                self._ended.append(before)
                stream.before, stream.burst, stream.first_ms = burst, replace(burst, changes={}), stream.burst_ms
        else:
            before.take(burst, list(burst.changes))

    def _end_span(self, name: str) -> None:
        span = self._spans.pop(name)
        if span.others:
            claim_under_lock(span.work, list(span.others.values()))
        self._ended += (span.work, *span.others.values())

    def _claim(self) -> None:
        """Move what root has done in other users' names from their open deployments to his."""
        for (uid, is_log, epoch), other in self._streams.items():
            if not uid or is_log or (root := self._streams.get((0, False, epoch))) is None:
                continue
            if not root.burst.changes and uid not in root.stands_for:
                continue
            claim_subtrees(root.burst, other.before)
            claim_subtrees(root.burst, other.burst)
            root.stands_for |= works_as(root.burst)
            if uid in root.stands_for:
                self._claim_burst(root, other.burst)

    def _claim_burst(self, root: _Stream, other: Work) -> None:
        """Copies keep root's deployment going. Other changes must be simultaneous, or a busy user's would never end."""
        copies = {path: change for path, change in other.changes.items() if is_copy(change, root.first_ms)}
        if copies and not root.burst.changes:
            root.burst_ms = min(change.first_ms for change in copies.values())
        root.last_ms = max([root.last_ms, *(change.last_ms for change in copies.values())])
        start_ms, end_ms = root.burst_ms - SHORT_PAUSE_MS, root.last_ms + SHORT_PAUSE_MS
        paths = (path for path, change in other.changes.items() if start_ms <= change.first_ms <= end_ms)
        claim_all_but_uploads(root.burst, other, {*paths, *copies}, root.first_ms)


def _heads(record: Record) -> Iterable[Head]:
    if len(record.heads) != HEAD_SIZE * len(record.paths):
        return (_HEADS_OF_0_3_0[bool(after)] for after in record.after)
    return map(Head._make, HEAD.iter_unpack(record.heads))


def grouped(rows: Iterable[LogRow], marks: Sequence[Mark], author: str | None = None) -> Iterator[Work]:
    """The deployments of one host (None: of all), as they end. Rows come oldest first.

    Raises ValueError at a damaged row.
    """
    hosts, ended = dict[str, _Host](), list[Work]()
    directories: dict[TreePath, Head] = {}
    for row in rows:
        record, place = row.record(), (row.number, row.at_ms)
        for host in hosts.values():
            host.advance(row.at_ms, min(len(record.paths) + record.size // _BYTES_PER_MS, _MAX_DELAY_MS))
        heads = list(_heads(record))
        directories.update((path, head) for path, head in zip(record.paths, heads, strict=True) if head.kind == _DIR)
        for path, image, after, name, head in zip(
            record.paths, record.before, record.after, record.hosts, heads, strict=True
        ):
            # Nobody has deployed a conflict copy.
            if after == _SAME_DIRECTORY or (author is not None and name != author) or original_path(path) != path:
                continue
            if name not in hosts:
                hosts[name] = _Host(name, marks, ended)
            change = Change(image, head.counter, *place, after, head, record.targets.get(path, b""), *place)
            hosts[name].add(path, change, directories.get(parent(path)) if head.uid else None)
        yield from (work for work in ended if work.changes)
        ended.clear()
    for host in hosts.values():
        host.finish()
    yield from (work for work in ended if work.changes)
