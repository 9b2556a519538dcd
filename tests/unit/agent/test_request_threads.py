"""Threads that hang in a file system make later requests fail, not hang."""

from __future__ import annotations

import threading

import pytest
import trio

from l2sync.agent.control import request_threads
from l2sync.agent.control.path_names import Refusal

from .fakes import until


async def test_a_request_is_refused_while_all_threads_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    threads, began, may_end = request_threads.RequestThreads(1), threading.Event(), threading.Event()
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(threads.run, lambda: (began.set(), may_end.wait()))
            await until(began.is_set)
            nursery.cancel_scope.cancel()
        with monkeypatch.context() as patch, pytest.raises(Refusal, match="all 1 threads"):
            patch.setattr(request_threads, "MAX_WAIT_S", 0.01)
            await threads.run(int)
    finally:
        may_end.set()
    assert await threads.run(int) == 0
