"""Tells when the node has heard of all changes up to a moment, however far the agent lags behind the disk."""

from __future__ import annotations

from collections.abc import Callable

from .ordered_reports import AfterEvents, OrderedReports
from .pending_scans import PendingScans


class ScanBarrier:
    """Waits for the scans that are due anyway. Call `advance` whenever a scan has ended.

    ``owe_unreported`` has the whole tree scanned if the kernel doesn't report all changes.
    """

    def __init__(
        self,
        pending: PendingScans,
        reports: OrderedReports,
        after_events: AfterEvents,
        owe_unreported: Callable[[], None],
        clock: Callable[[], int],
    ) -> None:
        self._pending, self._reports, self._after_events = pending, reports, after_events
        self._owe_unreported, self._clock = owe_unreported, clock
        self._done: Callable[[], None] | None = None
        self._until: int | None = None
        """The changes that were reported up to this time are awaited (ns); None while reports are still being read."""

    def begin(self, done: Callable[[], None]) -> None:
        """Call back when the node has all changes made up to now. It is ignored while an earlier barrier is open."""
        if self._done is None:
            self._done = done
            self._after_events(self._events_read)

    def _events_read(self) -> None:
        self._owe_unreported()
        self._until = self._clock()
        self.advance()

    def advance(self) -> None:
        """End the barrier if it has nothing more to wait for."""
        if self._all_scanned():
            self._reports.when_reported(self._reported)

    def _reported(self) -> None:
        if self._done is not None and self._all_scanned():  # a held result may have become pending again
            done, self._done, self._until = self._done, None, None
            done()

    def _all_scanned(self) -> bool:
        if self._until is None:
            return False
        oldest = self._pending.oldest_complete()
        return oldest is None or oldest > self._until
