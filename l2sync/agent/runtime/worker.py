"""A thread that does one tree's disk work, in order, while trio's loop goes on (decision 145)."""

from __future__ import annotations

import queue
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from enum import Enum, auto
from typing import Any, NamedTuple, TypeVar

import outcome
import structlog
import trio

from l2sync.base.wakeups import Urgency, Wake

T = TypeVar("T")
Done = Callable[[outcome.Outcome[Any]], None]
Result = tuple[Done, outcome.Outcome[Any]]


class Order(Enum):
    """What becomes of a queued job while an earlier one is in `Worker.meanwhile`."""

    STRICT = auto()
    """It waits, and so do all later ones."""
    YIELDING = auto()
    """It waits, and may be overtaken."""
    OVERTAKING = auto()
    """It is done meanwhile, unless a strict one precedes it."""
    INTERLEAVED = auto()
    """As `STRICT`, but it is done in a `Worker.interlude` if it is the next."""


class Job(NamedTuple):
    work: Callable[[], Any]
    done: Done
    urgency: Urgency
    order: Order


_WAKE = Job(lambda: None, lambda _: None, Urgency.AT_ONCE, Order.YIELDING)
"""No job: it ends a wait for one."""


class Ending(Exception):
    """The job was never begun, because the agent has ended its work on the tree."""


def _log_error(error: Exception) -> None:
    structlog.get_logger().error("result_not_taken", exc_info=error)


class Worker:
    """A thread with a queue of jobs, done one after another, except in `meanwhile` and `interlude`.

    Call its other methods in the thread of trio's loop. ``done`` callbacks run there, too.
    """

    def __init__(self, name: str, failed: Callable[[Exception], None] = _log_error) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
        self._overtaken = deque[Job | None]()
        """Jobs that another one has taken from the queue, and not done. They precede the queue."""
        self._held: list[Result] = []
        """Results that have not been passed to the loop yet."""
        self._last: Callable[[], Any] | None = None
        """Set by `finish`: from then on, this is the only job that is still begun."""
        self.waiting = 0
        """The number of jobs whose results have not been passed on yet."""
        self._failed = failed
        """Called with an error that a ``done`` callback raises. Without it, the error would end trio's loop."""
        self.closed = False
        """Whether the worker takes no more jobs."""
        self._thread = threading.Thread(target=self._work, name=f"l2sync-{name}", daemon=True)
        self._thread.start()

    def post(
        self,
        job: Callable[[], T],
        done: Callable[[outcome.Outcome[T]], None],
        urgency: Urgency = Urgency.AT_ONCE,
        order: Order = Order.STRICT,
    ) -> None:
        """Queue a job after all earlier ones. ``done`` is called with its result or its error.

        ``urgency``: how soon the result is needed. What is not needed at once may come later, with other results.
        Raises RuntimeError after `close`.
        """
        if self.closed:
            raise RuntimeError("this worker was told to end")
        self.waiting += 1
        self._jobs.put(Job(job, done, urgency, order))

    def meanwhile(self, awaited: Future[Any]) -> None:
        """Within a job that waits for another thread: do later jobs that may overtake. It may return before the end."""
        awaited.add_done_callback(lambda _: self._jobs.put(_WAKE))
        while not awaited.done() and all(job and job.order is Order.YIELDING for job in self._overtaken):
            job = self._jobs.get()
            if job is not None and job.order is Order.OVERTAKING:
                self._do_within(job)
            elif job is not _WAKE:
                self._overtaken.append(job)

    def interlude(self) -> None:
        """Within a long job: do the next jobs, as far as they are `Order.INTERLEAVED`."""
        while not (self._overtaken or self._jobs.empty()):
            job = self._jobs.get()
            if job is not None and job.order is Order.INTERLEAVED:
                self._do_within(job)
            elif job is not _WAKE:
                self._overtaken.append(job)

    def _do_within(self, job: Job) -> None:
        self._do(job)
        with suppress(trio.RunFinishedError):  # the outer job has to be finished
            self._tell()

    def call_in_loop(self, call: Callable[[T], None], argument: T) -> None:
        """From any thread: have a function called in the thread of trio's loop, unless the worker is ending."""

        def guarded() -> None:
            try:
                if not self.closed and self._last is None:
                    call(argument)
            except Exception as error:
                self._failed(error)

        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(guarded)

    async def run(self, job: Callable[[], T]) -> T:
        """Queue a job, and wait for its result. After a cancellation the job is done all the same.

        Raises `Ending` if it is never begun.
        """
        if self.closed:
            _not_begun()
        finished = trio.Event()
        results: list[outcome.Outcome[T]] = []

        def done(result: outcome.Outcome[T]) -> None:
            results.append(result)
            finished.set()

        self.post(job, done)
        await finished.wait()
        return results[0].unwrap()

    async def finish(self, last: Callable[[], T]) -> T:
        """Finish the current job, do this last one, and wait for it. The jobs between them fail with `Ending`.

        If all were done, a long queue could delay the agent's end until it is killed. What they would have done is
        found at the next start, as after a crash.
        """
        self._last = last
        return await self.run(last)

    async def close(self) -> None:
        """End the thread after the queued jobs, and wait for it, even if cancelled."""
        if not self.closed:
            self.closed = True
            self._jobs.put(None)
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(self._thread.join)

    def _work(self) -> None:
        try:
            urgency = Urgency.AT_ONCE
            while (job := self._next(urgency is Urgency.WITH_NEXT)) is not None:
                self._do(job)
                if (urgency := job.urgency) is Urgency.AT_ONCE:
                    self._tell()
                del job  # it may hold megabytes, and the next one may be long in coming
            self._tell()
        except trio.RunFinishedError:
            return

    def _do(self, job: Job) -> None:
        result = outcome.capture(job.work if self._last in (None, job.work) else _not_begun)
        self._held.append((job.done, result))

    def _next(self, with_next: bool) -> Job | None:
        """Wait for a job; None at the end. Held results go first if somebody waits for it, or if none comes soon.

        ``with_next``: they are of no use before the next job is done, so they go with its result.
        """
        if self._held:
            with suppress(queue.Empty):
                job = self._take(Wake.COMMITTED.delay_s)
                if job is not None and job.urgency is Urgency.AT_ONCE and not with_next:
                    self._tell()
                return job
            self._tell()
        return self._take(None)

    def _take(self, timeout_s: float | None) -> Job | None:
        """Raises queue.Empty."""
        job = self._overtaken.popleft() if self._overtaken else _WAKE
        while job is _WAKE:
            job = self._jobs.get(timeout=timeout_s)
        return job

    def _tell(self) -> None:
        if self._held:
            held, self._held = self._held, []
            self._token.run_sync_soon(self._hand_over, held)

    def _hand_over(self, results: list[Result]) -> None:
        for done, result in results:
            self.waiting -= 1
            try:
                done(result)
            except Exception as error:
                self._failed(error)


def _not_begun() -> None:
    raise Ending("the agent ends its work on this tree")
