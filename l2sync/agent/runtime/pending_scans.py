"""Which paths of a tree have to be scanned, and when. It does no I/O; the time is an argument, in ns.

A reported path stays pending until a scan succeeds that began after the report. Until then the tree doesn't count as in
sync, because the path may have changed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.display_path import display_path
from l2sync.modtree import TreePath
from l2sync.store import Debouncer

from .unclosed_files import UnclosedFiles

SECOND = 1_000_000_000
FIRST_WAIT = 2 * SECOND
_MOST_WAIT = 60 * SECOND
_MANY = 16
"""If more paths than this fail one by one, the whole tree is scanned instead: the cause isn't a single file."""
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

    @property
    def owed(self) -> int | None:
        """Since when the oldest report for this scan has been pending (ns); None if no report caused it."""
        return min((at for at in (self.whole, *self.paths.values()) if at is not None), default=None)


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
        self._under_way: list[Scan] = []
        self._at_once: int | None = None
        """The most paths in one scan, after a scan of more has failed. So the path that causes it is isolated."""

    # --- reports ----------------------------------------------------------------------------------

    def report(
        self, paths: Iterable[TreePath], now: int, rest: int = 0, attributes_only: Set[TreePath] = frozenset()
    ) -> None:
        """Note paths that may have changed. ``rest``: the time that they need to settle (ns), if longer than usual.

        ``attributes_only``: see `Touched`.
        """
        paths = list(paths)
        self._attributes_only.difference_update(path for path in paths if path not in attributes_only)
        self._attributes_only.update(path for path in paths if path in attributes_only and path not in self._paths)
        for path in paths:
            self._paths.setdefault(path, now)
        self.unclosed.reported(paths, now)
        self.settler.touched(paths, now, rest)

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
        self._under_way.append(scan)
        return scan

    def succeed(self, scan: Scan, unsettled: Collection[TreePath], now: int) -> None:
        """End a scan that succeeded. The ``unsettled`` paths changed meanwhile, and are scanned again."""
        self._under_way.remove(scan)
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
        self._put_back({path: min(since, scan.paths.get(path, since)) for path in unsettled})
        self.settler.touched(unsettled, now)

    def await_close(self, scan: Scan, waiting: Mapping[TreePath, int], now: int) -> None:
        """After `succeed`, keep files pending that wait until they are closed. ``waiting``: until when at most (ns)."""
        self.unclosed.update(waiting, now)
        if not waiting:
            return
        since = scan.began if scan.owed is None else min(scan.began, scan.owed)
        for path in waiting:
            if path not in self._paths:
                self.settler.touched([path], now, self.unclosed.poll_interval(path, now))
            elif path not in scan.paths:
                continue
            self._put_back({path: scan.paths.get(path, since)})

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
        if not self._paths and self._whole is None and not self._under_way:
            return False
        times = [self._whole, *(scan.owed for scan in self._under_way), min(self._paths.values(), default=None)]
        return any(at is not None and (until is None or at <= until) for at in times)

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
