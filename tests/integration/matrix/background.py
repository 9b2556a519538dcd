"""Child processes that use the trees while a job runs."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from typing import Generic, TypeVar

from tests.rig.agents import PATIENCE_S

T = TypeVar("T")
Pause = Callable[[float], bool]
"""Sleeps for at most so many seconds. Returns False if the work is to end."""


class Background(Generic[T]):
    """A context manager that runs ``work`` in a forked process, and keeps what it returns in ``result``.

    The block begins when the work pauses for the first time.
    """

    result: T

    def __init__(self, work: Callable[[Pause], T]) -> None:
        context = multiprocessing.get_context("fork")
        self._pipe, self._child_pipe = context.Pipe()
        self._process = context.Process(target=_run, args=(work, self._child_pipe), daemon=True)

    def __enter__(self) -> Background[T]:
        self._process.start()
        self._child_pipe.close()
        self._receive()
        return self

    def __exit__(self, *error: object) -> None:
        try:
            self._pipe.send("end")
            self.result = self._receive()
        finally:
            self._process.kill()
            self._process.join()
            self._pipe.close()

    def _receive(self) -> T:
        assert self._pipe.poll(PATIENCE_S), "the child process hangs"
        return self._pipe.recv()


def _run(work: Callable[[Pause], object], pipe: Connection) -> None:
    parent, has_begun = os.getppid(), False

    def pause(seconds: float) -> bool:
        nonlocal has_begun
        if not has_begun:
            pipe.send("begun")
            has_begun = True
        return not pipe.poll(seconds) and os.getppid() == parent

    pipe.send(work(pause))


@contextlib.contextmanager
def realtime() -> Iterator[None]:
    """Let no ordinary process preempt this thread and its children, where the machine permits that."""
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    try:
        yield
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
