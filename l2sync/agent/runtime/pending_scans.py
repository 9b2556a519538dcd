"""Which paths of a tree have to be scanned, and when. It does no I/O; the time is an argument, in ns.

A reported path stays pending until a scan succeeds that began after the report. Until then the tree doesn't count as in
sync, because the path may have changed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import TreePath, ancestors
from l2sync.store import Debouncer

from .unclosed_files import UnclosedFiles

FIRST_WAIT = 2 * SECOND
_MOST_WAIT = 60 * SECOND
_MANY = 16
"""If more paths than this fail one by one, the whole tree is scanned instead: the cause isn't a single file."""
_MAX_UNSETTLED = 3 * SECOND
"""For how long a path may hold up pointers that has no new reports, but can't be scanned (ns)."""
_NEVER = 1 << 63
_CHANGING = "it changes while it is read"


@dataclass(slots=True, eq=False)
class Scan:
    """A running scan.

    ``paths``: since when each of them has been pending. ``whole``: the same for the whole tree, or None. Times in ns.
    """

    began: int
    everything: bool
    paths: dict[TreePath, int] = field(default_factory=dict)
    whole: int | None = None
    attributes_only: Set[TreePath] = frozenset()
    """The directories among the paths that need not be listed."""
    active: dict[TreePath, int] = field(default_factory=dict)
    """What `PendingScans._active` had of the paths."""

    @property
    def owed(self) -> int | None:
        """Since when the oldest report for this scan has been pending (ns); None if no report caused it."""
        return min((at for at in (self.whole, *self.paths.values()) if at is not None), default=None)

    def owed_for(self, path: TreePath) -> int:
        """Since when a path that this scan has met has been pending (ns).

        Reports of unrelated paths don't count: busy files would pass an old time on to each other for ever.
        """
        times = [self.paths[one] for one in (path, *ancestors(path)) if one in self.paths]
        return min(at for at in (self.began, self.whole, *times) if at is not None)


class _Failure(NamedTuple):
    reason: str
    wait: int


class PendingScans:
    """The pending scans of one tree. Invariant: each of them is running, or has a time at which it is due."""

    def __init__(self, settler: Debouncer | None = None) -> None:
        self.settler = Debouncer() if settler is None else settler
        self.unclosed = UnclosedFiles()
        """The pending files that wait until their writer closes them."""
        self._paths: dict[TreePath, int] = {}
        """For each pending path whose scan has not begun: since when it has been pending (ns)."""
        self._attributes_only: set[TreePath] = set()
        """The directories among them of which only changes of attributes were reported."""
        self._whole: int | None = None
        """The same for the whole tree."""
        self._whole_at = 0
        self._whole_failure: _Failure | None = None
        self._failures: dict[TreePath, _Failure] = {}
        self._changing: set[TreePath] = set()
        self._active: dict[TreePath, int] = {}
        """The files that were open or changing at their last scan, each with the time of its last report (ns).

        Such a file is complete at its last report at the earliest; any other path may be at its first.
        """
        self._closed: set[TreePath] = set()
        """The open files among them that were closed since. Their time stays."""
        self._under_way: list[Scan] = []
        self._at_once: int | None = None
        """The most paths in one scan, after a scan of more has failed. So the path that causes it is isolated."""

    # --- reports ----------------------------------------------------------------------------------

    def report(
        self,
        paths: Iterable[TreePath],
        now: int,
        rest: int = 0,
        attributes_only: Set[TreePath] = frozenset(),
        still_open: bool = False,
    ) -> None:
        """Note paths that may have changed. ``rest``: the time that they need to settle (ns), if longer than usual.

        ``attributes_only``: see `Touched`. ``still_open``: the last event of each path was a write, not a close.
        """
        paths = list(paths)
        self._attributes_only.difference_update(path for path in paths if path not in attributes_only)
        self._attributes_only.update(path for path in paths if path in attributes_only and path not in self._paths)
        for path in paths:
            self._paths.setdefault(path, now)
        for path in (self._active.keys() & paths) - self._closed if self._active else ():
            self._active[path] = now
            if not still_open and path not in self._changing:
                self._closed.add(path)
        self.unclosed.reported(paths, now)
        self.settler.touched(paths, now, rest)

    def defer(self, paths: Collection[TreePath], since: int) -> None:
        """Make paths pending again, since this time, whose scan's result was not used."""
        self._put_back(dict.fromkeys(paths, since))
        self.settler.touched(paths, since)

    def report_all(self, now: int) -> None:
        """Note that any path may have changed, so that the whole tree has to be scanned."""
        self._whole, self._whole_at = now if self._whole is None else self._whole, now

    # --- what is due ------------------------------------------------------------------------------

    def now(self, until: int | None = None) -> list[TreePath]:
        """The pending paths that were reported up to ``until``, settled or not.

        Paths whose scan fails are left out: they are not tried more often because somebody waits.
        """
        waiting = self._paths.items()
        return [path for path, at in waiting if path not in self._failures and (until is None or at <= until)]

    def due(self, now: int) -> list[TreePath]:
        """Take the paths that have settled. The caller has to `begin` a scan of them."""
        found = self.settler.due(now)
        # A path that has failed alone is scanned alone, so that it doesn't make the scan of others fail.
        suspects = [path for path in found if path in self._failures]
        taken = suspects[:1] or found[: self._at_once]
        if len(taken) < len(found):
            self.settler.touched(set(found).difference(taken), now)
        return taken

    def whole_due(self, now: int) -> bool:
        """Whether a scan of the whole tree is due."""
        return self._whole is not None and self._whole_at <= now

    def next_deadline(self) -> int | None:
        """When the next scan is due (ns); None if nothing is pending."""
        times = (self.settler.next_deadline(), self._whole_at if self._whole is not None else None)
        return min((at for at in times if at is not None), default=None)

    # --- what pointers wait for -------------------------------------------------------------------

    def oldest_complete(self, besides: Scan | None = None) -> int | None:
        """The earliest time at which an unscanned change may have been complete (ns); None if there is none.

        Files that are still being written don't count, nor do paths whose scans fail, nor those of the scan
        ``besides``.
        """
        others = [scan for scan in self._under_way if scan is not besides]
        times = [at for _, at in self._complete(self._paths, self._active)]
        for scan in others:
            times += (at for _, at in self._complete(scan.paths, scan.active))
        if not self.failing:
            times += (at for at in (self._whole, *(scan.whole for scan in others)) if at is not None)
        return oldest if (oldest := min(times, default=_NEVER)) < _NEVER else None

    def complete_by(self, until: int) -> list[TreePath]:
        """The pending paths that may have been complete at this time, except those that have yet to settle again."""
        found = self._complete(self._paths, self._active)
        return [path for path, at in found if at <= until and path not in self._changing][: self._at_once]

    def with_predecessors(self, due: list[TreePath], until: int | None) -> list[TreePath]:
        """The paths that are ``due``, and those that a pointer of that time among them would wait for.

        That saves a second scan. Nothing is added while the cause of a failure is being isolated.
        """
        if until is None or self._failures or self._at_once is not None:
            return due
        return list({*due, *self.complete_by(until)})

    def _complete(self, paths: dict[TreePath, int], active: dict[TreePath, int]) -> Iterator[tuple[TreePath, int]]:
        return ((path, active.get(path, at)) for path, at in paths.items() if path not in self._failures)

    def since(self, path: TreePath) -> int | None:
        """Since when a path has been pending, or being scanned (ns); None if it isn't."""
        since = self._paths.get(path)
        for scan in self._under_way:
            if (at := scan.paths.get(path)) is not None and (since is None or at < since):
                since = at
        return since

    # --- scans ------------------------------------------------------------------------------------

    def begin(self, paths: Collection[TreePath] | None, now: int) -> Scan:
        """Begin a scan of these paths, or of the whole tree (None). End it with `succeed`, `fail` or `break_off`."""
        if paths is None:
            scan = Scan(now, True, self._paths, self._whole)
            self._paths, self._whole, self._attributes_only = {}, None, set()
            self.settler.clear()
        else:
            scan = Scan(now, False, {path: self._paths.pop(path, now) for path in paths})
            scan.attributes_only = self._attributes_only.intersection(paths)
            self._attributes_only -= scan.attributes_only
            self.settler.forget(paths)
        scan.active = {path: self._active.pop(path) for path in self._active.keys() & scan.paths.keys()}
        self._closed.difference_update(scan.active)
        self._under_way.append(scan)
        return scan

    def succeed(
        self,
        scan: Scan,
        unsettled: Collection[TreePath],
        now: int,
        waiting: Mapping[TreePath, int] | None = None,
        logs: Collection[TreePath] = (),
        hashing: Collection[TreePath] = (),
    ) -> None:
        """End a scan that succeeded. The ``unsettled`` paths changed meanwhile, and are scanned again.

        ``waiting``: the files that stay pending until they are closed, each with the end of its wait (ns). ``logs``:
        the other open files. ``hashing``: the unsettled files that are read in the background, or wait for that.
        """
        waiting = waiting or {}
        self._under_way.remove(scan)
        self._note_active(scan, unsettled, (*waiting, *logs), hashing, now)
        if scan.everything:
            self._whole_failure = None
            self._failures.clear()
            self._changing.clear()
        else:
            for path in scan.paths:
                self._failures.pop(path, None)
            self._changing.difference_update(scan.paths)
        if self._at_once is not None and scan.paths and not scan.everything:
            self._at_once = 2 * self._at_once if len(scan.paths) >= self._at_once else None
        self._changing.update(unsettled)
        since = scan.began if scan.owed is None else min(scan.began, scan.owed)
        self._put_back({path: scan.owed_for(path) for path in unsettled})
        self.settler.touched(unsettled, now)
        self.unclosed.update(waiting, now)
        for path in waiting:
            if path not in self._paths:
                self.settler.touched([path], now, self.unclosed.poll_interval(path, now))
            elif path not in scan.paths:
                continue
            self._put_back({path: scan.paths.get(path, since)})

    def _note_active(
        self,
        scan: Scan,
        unsettled: Collection[TreePath],
        open_: Iterable[TreePath],
        hashing: Collection[TreePath],
        now: int,
    ) -> None:
        """Renew `_active` after a scan, before its paths are put back."""
        known = self._active
        active = {path: known.get(path, self._paths.get(path, _NEVER)) for path in open_}
        for path in unsettled:
            # Without a new report it may be complete: a scan also puts off a large file that was just written.
            last = scan.active.get(path, scan.paths.get(path, scan.began))
            retried = path in scan.active and path in self._changing and path not in hashing
            hopeless = retried and now - last > _MAX_UNSETTLED
            active[path] = known.get(path, self._paths.get(path, _NEVER if hopeless else last))
        self._active = active
        self._closed.intersection_update(active)

    def fail(self, scan: Scan, reason: str, now: int) -> None:
        """End a scan that failed. Its paths stay pending, and are tried again after growing waits."""
        self._under_way.remove(scan)
        if scan.everything:
            self._owe_all(scan.began if scan.owed is None else scan.owed, reason, now)
            return
        self._put_back(scan.paths)
        if len(scan.paths) > 1:
            self._at_once = len(scan.paths) // 2
            self.settler.touched(scan.paths, now)
            return
        for path in scan.paths:
            failure = self._failures[path] = _again(self._failures.get(path), reason)
            self.settler.touched([path], now, failure.wait)
        if len(self._failures) > _MANY:
            since = min(self._paths.values())
            self._paths.clear()
            self._attributes_only.clear()
            self._failures.clear()
            self.settler.clear()
            self._at_once = None
            self._owe_all(since, reason, now)

    def break_off(self, scan: Scan, now: int) -> None:
        """End a scan that had no result because the tree is paused. It is repeated without a wait."""
        self._under_way.remove(scan)
        self._put_back(scan.paths)
        self.settler.touched(scan.paths, now)
        if scan.everything:
            self._whole = min(at for at in (scan.whole, self._whole, scan.began) if at is not None)
            self._whole_at = now

    def _owe_all(self, since: int, reason: str, now: int) -> None:
        self._whole = since if self._whole is None else min(since, self._whole)
        self._whole_failure = _again(self._whole_failure, reason)
        self._whole_at = now + self._whole_failure.wait

    def _put_back(self, paths: dict[TreePath, int]) -> None:
        self._attributes_only.difference_update(paths)
        for path, since in paths.items():
            self._paths[path] = min(since, self._paths.get(path, since))

    # --- what is pending --------------------------------------------------------------------------

    def owes(self, until: int | None = None) -> bool:
        """Whether anything is pending that was reported up to ``until`` (None: at any time)."""
        oldest = self.oldest()
        return oldest is not None and (until is None or oldest <= until)

    def oldest(self) -> int | None:
        """The time of the oldest report that is pending (ns); None if there is none."""
        if not self._paths and self._whole is None and not self._under_way:
            return None
        times = [self._whole, *(scan.owed for scan in self._under_way), min(self._paths.values(), default=None)]
        return min((at for at in times if at is not None), default=None)

    @property
    def failing(self) -> bool:
        """Whether scans of the whole tree fail."""
        return self._whole_failure is not None

    def reason(self, now: int) -> str | None:
        """The pending scans in words; None if there are none."""
        if self._whole is not None and self._whole_failure is not None:
            again = max(0, self._whole_at - now) // SECOND
            return f"a scan failed, and is repeated in {again} s: {self._whole_failure.reason}"
        if self._whole is not None or any(scan.whole is not None for scan in self._under_way):
            return "the whole tree is being scanned"
        waiting = len(self._paths) + sum(len(scan.paths) for scan in self._under_way)
        scanned = [self._paths, *(scan.paths for scan in self._under_way)]
        waiting -= sum(path in paths for paths in scanned for path in self.unclosed)
        count = "1 reported change is" if waiting == 1 else f"{waiting} reported changes are"
        changes = f"{count} still to be scanned{self._example()}" if waiting else None
        return "; ".join(filter(None, (self.unclosed.summary(), changes))) or None

    def _example(self) -> str:
        for path, failure in self._failures.items():
            return f", such as {_text(path)}: {failure.reason}"
        for path in self._changing:
            return f", such as {_text(path)}: {_CHANGING}"
        return ""


def _again(before: _Failure | None, reason: str) -> _Failure:
    return _Failure(reason, FIRST_WAIT if before is None else min(2 * before.wait, _MOST_WAIT))


def _text(path: TreePath) -> str:
    return display_path(path) or "its root"
