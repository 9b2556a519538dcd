"""Jobs on a tree's disk: they are done in order in the tree's thread, and a failure may pause the tree."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

import outcome
import structlog

from l2sync.base.error_text import reason_of
from l2sync.base.wakeups import Urgency
from l2sync.node import api
from l2sync.store import Paused, TreeStore
from l2sync.store.tree_store import stage_in_background

from .crash_marker import CrashMarker, Work
from .worker import Ending, Order, Worker

T = TypeVar("T")
Report = Callable[[api.DiskEvent], None]


class DiskJobs:
    """Queues jobs for one tree, and reports their results to the node.

    The store is used in the worker's thread only. Results come back in the thread of trio's loop.
    """

    def __init__(self, name: str, store: TreeStore, worker: Worker, report: Report, at_work: CrashMarker) -> None:
        """``at_work`` records the current kind of work, so that the next agent knows what this one was killed at."""
        self.name = name
        self.store = store
        self.worker = worker
        self.paused_reason: str | None = None
        self._held = False
        self.report: Report = lambda event: at_work.do(Work.TELL, partial(report, event))
        """Called with each event for the node."""
        self.pending_io = stage_in_background(store, worker.meanwhile)
        """Returns the unfinished writes and syncs of a batch. In the tree's thread."""
        self._at_work = at_work
        self.log = structlog.get_logger().bind(tree=name)

    def end(self) -> None:
        """Report no more events. The node would answer them with new work, but the store is about to close."""
        self._at_work.end()
        self.report = lambda event: None

    def set_paused(self, reason: str | None, held: bool = False) -> None:
        """Report to the node that the tree is paused, or no longer (None). After a pause, the whole tree is scanned."""
        if reason == self.paused_reason:
            return
        self.paused_reason, self._held = reason, held
        if reason is not None:
            self.tell_paused()
        else:
            self.report(api.TreeResumed(self.name, self.store.lost))

    def tell_paused(self) -> None:
        """Report to the node that the tree is paused, if it is."""
        if self.paused_reason is not None:
            self.report(api.TreePaused(self.name, self.paused_reason, self._held, self.store.paused_until))

    def post(
        self,
        kind: Work,
        job: Callable[[], T],
        finish: Callable[[outcome.Outcome[T]], None],
        urgency: Urgency = Urgency.AT_ONCE,
        order: Order = Order.STRICT,
    ) -> None:
        """Queue a job after all earlier ones. ``finish`` is called with its result or its error."""
        self.worker.post(partial(self._at_work.do, kind, job), finish, urgency, order)

    def attempt(self, what: str, job: Callable[[], None]) -> None:
        """Queue a job whose result isn't reported to the node. ``what`` names it in the log if it fails."""
        self.worker.post(job, lambda result: self.value_of(what, result, lambda _: None))

    def value_of(self, what: str, result: outcome.Outcome[T], fallback: Callable[[str], T]) -> T:
        """A job's value. Its error goes to `failed`, and ``fallback`` then makes a value from the reason."""
        try:
            return result.unwrap()
        except Exception as error:
            return fallback(self.failed(what, error))

    def do(
        self,
        job: Callable[[], T],
        succeed: Callable[[T], api.DiskEvent | None],
        fail: Callable[[str], api.DiskEvent | None],
        urgency: Urgency = Urgency.AT_ONCE,
        kind: Work = Work.STAGE,
        order: Order = Order.STRICT,
    ) -> None:
        """Queue a job, and report its end: ``succeed`` makes the event from the result, ``fail`` from the reason."""

        def finish(result: outcome.Outcome[T]) -> None:
            try:
                event = succeed(result.unwrap())
            except Exception as error:
                event = fail(self.failed("disk_work", error))
            if event is not None:
                self.report(event)

        self.post(kind, job, finish, urgency, order)

    def report_after(self, pending: Sequence[Future[Any]], event: api.DiskEvent) -> None:
        """Report an event when this work of other threads has ended, whatever its results."""
        if (running := next((one for one in pending if not one.done()), None)) is None:
            self.report(event)
        else:
            running.add_done_callback(lambda _: self.worker.call_in_loop(partial(self.report_after, pending), event))

    def failed(self, what: str, error: Exception) -> str:
        """Log a failure, and pause the tree if the store asks for it; returns the reason in words."""
        reason = reason_of(error)
        if isinstance(error, Ending):
            return reason  # the agent is ending, which is no failure
        if isinstance(error, Paused):
            self.set_paused(reason, error.held)
        elif isinstance(error, OSError):
            self.log.error(f"{what}_failed", reason=reason)
        else:
            self.log.error(f"{what}_failed", reason=reason, exc_info=error)
        return reason
