"""What an agent gets in place of its threads and its network interface."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from enum import Enum
from functools import partial
from itertools import takewhile
from types import SimpleNamespace
from typing import Any, Protocol, TypeVar

import outcome
import trio

from l2sync.frames import FROM_ANYBODY, UNHURRIED
from l2sync.link import LinkDown, Received
from tests.rig.simulated_segment import SimulatedLink, SimulatedSegment

from .kernel import SECOND, Timeline

T = TypeVar("T")


class Process(Protocol):
    """One run of an agent, from its start to its end."""

    timeline: Timeline
    alive: bool

    def job_delay(self, queued: int = 0) -> int:
        """The time until a thread begins a job, or until the loop gets its result (ns).

        ``queued``: the time for which the job waits behind others, which is part of the result.
        """

    def do_job(self, job: Callable[[], T], commanded: bool) -> outcome.Outcome[T]:
        """Do a job now. ``commanded``: an administrator's request waits for it."""


PROCESS = ContextVar[Process]("process")
"""The agent whose code runs."""
IN_REQUEST = ContextVar("in_request", default=False)
"""Whether it serves a client of its control socket."""


class SimulatedWorker:
    """Stands in for `Worker`. Each job runs in the loop's thread, without interruption, after a seeded delay."""

    def __init__(self, ending: type[Exception], name: str, failed: Callable[[Exception], None]) -> None:
        self.closed = False
        self.waiting = 0
        self._ending, self._failed = ending, failed
        self._process = PROCESS.get()
        self._last: Callable[[], Any] | None = None
        self._begun_at = self._delivered_at = 0
        self._queued: list[tuple[str, Callable[[bool], None]]] = []

    def post(
        self,
        job: Callable[[], T],
        done: Callable[[outcome.Outcome[T]], None],
        urgency: object = None,
        order: Enum | None = None,
    ) -> None:
        self._post(job, done, False, order.name if order else "STRICT")

    def _post(
        self, job: Callable[[], T], done: Callable[[outcome.Outcome[T]], None], commanded: bool, order: str = "STRICT"
    ) -> None:
        if self.closed:
            raise RuntimeError("this worker was told to end")
        process, timeline = self._process, self._process.timeline

        def work(overtakes: bool = False) -> None:
            if (order, work) not in self._queued:
                return
            self._queued.remove((order, work))
            if process.alive:
                if self._last not in (None, job):
                    result = outcome.Error(self._ending("the agent ends"))
                else:
                    result = outcome.capture(job) if overtakes else process.do_job(job, commanded)
                self._delivered_at = max(self._delivered_at, timeline.now + process.job_delay())
                timeline.at(self._delivered_at, partial(self._deliver, done, result))

        self.waiting += 1
        self._queued.append((order, work))
        self._begun_at = timeline.now + process.job_delay(max(self._begun_at - timeline.now, 0))
        timeline.at(self._begun_at, work)

    def meanwhile(self, awaited: object) -> None:
        for order, work in list(takewhile(lambda one: one[0] in ("YIELDING", "OVERTAKING"), self._queued)):
            if order == "OVERTAKING":
                work(True)

    def interlude(self) -> None:
        for _, work in list(takewhile(lambda one: one[0] == "INTERLEAVED", self._queued)):
            work(True)

    def _deliver(self, done: Callable[[T], None], result: T) -> None:
        self.waiting -= 1
        self._call(done, result)

    def _call(self, call: Callable[[T], None], argument: T) -> None:
        try:
            if self._process.alive:
                call(argument)
        except Exception as error:
            self._failed(error)

    def call_in_loop(self, call: Callable[[T], None], argument: T) -> None:
        def guarded() -> None:
            if not self.closed and self._last is None:
                self._call(call, argument)

        self._process.timeline.at(self._process.timeline.now, guarded)

    async def run(self, job: Callable[[], T]) -> T:
        if self.closed:
            raise self._ending("the agent ends")
        return await self._begin(job, IN_REQUEST.get())()

    def begin(self, job: Callable[[], T]) -> Callable[[], Awaitable[T]]:
        return self._begin(job, commanded=False)

    def _begin(self, job: Callable[[], T], commanded: bool) -> Callable[[], Awaitable[T]]:
        finished, results = trio.Event(), list[outcome.Outcome[T]]()

        def done(result: outcome.Outcome[T]) -> None:
            results.append(result)
            finished.set()

        async def result() -> T:
            await finished.wait()
            return results[0].unwrap()

        self._post(job, done, commanded)
        return result

    async def finish(self, last: Callable[[], T]) -> T:
        self._last = last
        return await self.run(last)

    async def close(self) -> None:
        self.closed = True
        with trio.CancelScope(shield=True):
            await trio.sleep_until(max(self._begun_at, self._delivered_at) / SECOND)


async def run_in_no_thread(function: Callable[..., T], *arguments: object, **options: object) -> T:
    """Stands in for `trio.to_thread.run_sync`."""
    await trio.lowlevel.checkpoint_if_cancelled()
    process = PROCESS.get()
    with trio.CancelScope(shield=True):
        await trio.sleep(process.job_delay() / SECOND)
        result = outcome.capture(function, *arguments)
        await trio.sleep(process.job_delay() / SECOND)
    return result.unwrap()


def inline_thread(target: Callable[..., None], args: tuple[Any, ...], **options: object) -> SimpleNamespace:
    """Stands in for a `threading.Thread` that only reads. It has ended when `start` returns."""
    return SimpleNamespace(start=partial(target, *args))


class Attached(Protocol):
    """A link or a socket at a port of the switch."""

    def arrive(self, payload: bytes, source: bytes) -> None:
        """Take a payload from this Ethernet address."""

    def wake(self) -> None:
        """The cable was pulled."""

    def close(self) -> None:
        """Leave the port."""


class Switch:
    """A simulated segment that delivers its frames by itself."""

    def __init__(self, segment: SimulatedSegment, timeline: Timeline, tap: Callable[[bytes], None]) -> None:
        """``tap`` is called with each frame that is sent."""
        self.segment, self.timeline, self.tap = segment, timeline, tap
        self.links: dict[int, Attached] = {}
        """By port: the link that an agent has open."""
        self.cuts = Counter[tuple[int, int]]()
        """By source and receiving port: the number of faults that drop these frames."""
        self.jams = Counter[int]()
        """By port: the number of faults that keep its queue from draining."""
        self._planned: set[int] = set()
        segment.drop_when = lambda source, port, _: self.cuts[source, port] > 0

    def add_port(self) -> int:
        return self.segment.add_port()

    def plan(self) -> None:
        """Call it after a frame was sent."""
        if (when := self.segment.next_time()) is not None and when not in self._planned:
            self._planned.add(when)
            self.timeline.at(when, partial(self._deliver, when))

    def _deliver(self, when: int) -> None:
        self._planned.discard(when)
        for _, port, payload, source in self.segment.deliver(when):
            if (link := self.links.get(port)) is not None:
                link.arrive(payload, source)
        self.plan()


class Link(SimulatedLink):
    """A simulated link with a descriptor to wait for. ``down``: the class `LinkDown` of the agent's release."""

    interface = "sim0"
    queue_full = True

    def __init__(self, switch: Switch, port: int, cluster_tag: bytes, down: type[LinkDown]) -> None:
        super().__init__(switch.segment, cluster_tag, UNHURRIED, FROM_ANYBODY, port)
        self._switch, self._down = switch, down
        self._ready = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._is_ready = False
        self._check()
        switch.links[port] = self

    def fileno(self) -> int:
        return self._ready

    def connected(self) -> bool:
        self._check()
        return True

    def wake(self) -> None:
        """Make the descriptor readable, as a frame or an error does."""
        if not self._is_ready:
            self._is_ready = True
            os.eventfd_write(self._ready, 1)

    def arrive(self, payload: bytes, source: bytes) -> None:
        super().arrive(payload, source)
        if self._inbox:
            self.wake()

    def receive(self, limit: int = 64) -> list[Received]:
        if self._is_ready and len(self._inbox) <= limit:
            self._is_ready = False
            os.eventfd_read(self._ready)
        return super().receive(limit)

    receive_runs = receive

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        self.now, payload = self._switch.timeline.now, bytes(payload)
        if self._switch.jams[self.port]:
            self._check()
            return False
        if sent := super().send(payload, address):
            self._switch.tap(payload)
            self._switch.plan()
        return sent

    def reopen(self) -> None:
        self._check()
        super().reopen()

    def close(self) -> None:
        super().close()
        if self._switch.links.get(self.port) is self:
            del self._switch.links[self.port]

    def _check(self) -> None:
        try:
            super()._check()
        except LinkDown as error:
            raise self._down(error.interface, error.reason) from None
