"""A thread that does one tree's disk work, in order, while trio's loop goes on (decision 7)."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

import outcome
import structlog
import trio

from l2sync.base.wakeups import Urgency, Wake

T = TypeVar("T")
Done = Callable[[outcome.Outcome[Any]], None]
Job = tuple[Callable[[], Any], Done, Urgency]
Result = tuple[Done, outcome.Outcome[Any]]


class Ending(Exception):
    """The job was never begun, because the agent has ended its work on the tree."""


def _log_error(error: Exception) -> None:
    structlog.get_logger().error("result_not_taken", exc_info=error)


class Worker:
    """A thread with a queue of jobs, done one after another.

    Call its methods in the thread of trio's loop. ``done`` callbacks run there, too.
    """

    def __init__(self, name: str, failed: Callable[[Exception], None] = _log_error) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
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
    ) -> None:
        """Queue a job after all earlier ones. ``done`` is called with its result or its error.

        ``urgency``: how soon the result is needed. What is not needed at once may come later, with other results.
        Raises RuntimeError after `close`.
        """
        if self.closed:
            raise RuntimeError("this worker was told to end")
        self.waiting += 1
        self._jobs.put((job, done, urgency))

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
        """Queue a job, and wait for its result. After a cancellation the job is done all the same."""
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
        held: list[Result] = []
        try:
            urgency = Urgency.AT_ONCE
            while (job := self._next(held, urgency is Urgency.WITH_NEXT)) is not None:
                work, done, urgency = job
                held.append((done, outcome.capture(work if self._last in (None, work) else _not_begun)))
                if urgency is Urgency.AT_ONCE:
                    self._tell(held)
                # Free the result now, as it may hold megabytes, and the next job may be long in coming.
                del job, work, done
            self._tell(held)
        except trio.RunFinishedError:
            return

    def _next(self, held: list[Result], with_next: bool) -> Job | None:
        """Wait for a job; None at the end. Held results go first if somebody waits for it, or if none comes soon.

        ``with_next``: they are of no use before the next job is done, so they go with its result.
        """
        if held:
            with suppress(queue.Empty):
                job = self._jobs.get(timeout=Wake.COMMITTED.delay_s)
                if job is not None and job[2] is Urgency.AT_ONCE and not with_next:
                    self._tell(held)
                return job
            self._tell(held)
        return self._jobs.get()

    def _tell(self, held: list[Result]) -> None:
        if held:
            self._token.run_sync_soon(self._hand_over, held[:])
            held.clear()

    def _hand_over(self, results: list[Result]) -> None:
        for done, result in results:
            self.waiting -= 1
            try:
                done(result)
            except Exception as error:
                self._failed(error)


def _not_begun() -> None:
    raise Ending("the agent ends its work on this tree")
