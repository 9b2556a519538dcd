"""Tells which observations are pointers or deletions, and when they were made. See `modtree.order`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from l2sync.modtree import ROOT, Kind, Observation, TreePath, ancestors, parent
from l2sync.modtree.order import Change, Moment
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.modtree.paths import parents
from l2sync.modtree.rights_version import ChangedInPlace
from l2sync.store import Naming, ScanResult

from .records import NameEvent, Record

_LINK, _DIR, _TOMBSTONE = Kind.LINK, Kind.DIR, Kind.TOMBSTONE


def classify(
    observations: Iterable[Observation], found: ScanResult, records: Mapping[TreePath, Record], now: int, epoch: int
) -> list[Change]:
    """Give the pointers and deletions of a scan their moments. The records must have all events up to the scan's end.

    Packed files are left out unless they were renamed. ``epoch``: the wall-clock time at which the monotonic clock was
    0 (ns).
    """
    classifier, seen = _Classifier(records, found, now, epoch), PackedObservations.of(observations)
    if seen.has_packed:
        moved = {path for path in parents(seen.paths) if classifier.last_rename(path) is not None}
        named = {path for path in records.keys() & seen.paths if classifier.was_renamed(path)} | found.moved
        if moved or named:
            seen = seen.unpacking([path in named or parent(path) in moved for path in seen.paths])
    return list(map(classifier.change, seen.exceptions))


class _Classifier:
    def __init__(self, records: Mapping[TreePath, Record], found: ScanResult, now: int, epoch: int) -> None:
        self._records, self._found, self._now, self._epoch = records, found, now, epoch
        self._renames: dict[TreePath, Moment | None] = {ROOT: None}
        """For each directory: the last rename of it, or of one above it."""

    def change(self, seen: Observation) -> Change:
        path = seen.path
        if seen.kind is _TOMBSTONE:
            return Change(seen, self._deletion(path), rank=2)
        above = self.last_rename(parent(path)) if path else None
        own = self._renamed_at(path) if path in self._records or path in self._found.moved else None
        renamed = own is not None or above is not None
        # A new owner points a link nowhere else. Else `chown -R` would send nothing before all of it is scanned.
        if own is None and seen.kind is _LINK and (renamed or self._event(path) or type(seen) is not ChangedInPlace):
            event = self._event(path)
            is_younger = above is None or seen.mtime_ns - self._epoch > above.heard  # chown changes only the ctime
            own = self._moment(path, event) if event is not None or is_younger else None
        elif not renamed:
            return Change(seen)
        is_pointer = seen.kind is _LINK or (own is not None and seen.kind is not _DIR)
        return Change(seen, _later(own, above), renamed, int(is_pointer))

    def _event(self, path: TreePath) -> NameEvent | None:
        return None if (record := self._records.get(path)) is None else record.name_event

    def was_renamed(self, path: TreePath) -> bool:
        """Whether the kernel has last reported a rename to this path."""
        return (event := self._event(path)) is not None and event.naming is Naming.RENAMED

    def last_rename(self, directory: TreePath) -> Moment | None:
        unknown = []
        while directory not in self._renames:
            unknown.append(directory)
            directory = parent(directory)
        last = self._renames[directory]
        for path in reversed(unknown):
            last = self._renames[path] = _later(self._renamed_at(path), last)
        return last

    def _renamed_at(self, path: TreePath) -> Moment | None:
        """The moment of a rename that the kernel has reported, or that `modtree.renames` has recognised."""
        if self.was_renamed(path):
            return self._moment(path, self._event(path))
        if path not in self._found.moved:
            return None
        if self._found.ctime(path) == self._found.signatures[path][1].mtime_ns:
            return Moment(self._now, 0, 0)  # it was written after the rename, so that may precede all others
        return self._moment(path, None)

    def _moment(self, path: TreePath, event: NameEvent | None) -> Moment:
        """An event is void if a directory above the path was made later: a new directory is not watched at once."""
        made = (one[:2] for one in map(self._event, ancestors(path)) if one and one.naming is Naming.CREATED)
        heard, number = (self._now, 0) if event is None or max(made, default=(0, 0)) > event[:2] else event[:2]
        ctime = self._found.ctime(path)
        return Moment(heard, number, heard if ctime is None else min(heard, ctime - self._epoch))

    def _deletion(self, path: TreePath) -> Moment:
        """The event of the path, or of the directory with which it went. Without one, it comes after all others."""
        event = self._event(path)
        if event is None or event.naming is Naming.CREATED:
            event = None
            while path and event is None:
                path = parent(path)
                event = self._event(path)
        return Moment(self._now, 0, self._now) if event is None else Moment(event.heard, event.number, event.heard)


def _later(own: Moment | None, above: Moment | None) -> Moment | None:
    """The moment of a path, which is never before the rename of its directory."""
    if own is None or above is None:
        return own or above
    return own if own.made > above.heard or (own.number, own.made) > (above.number, above.made) else above
