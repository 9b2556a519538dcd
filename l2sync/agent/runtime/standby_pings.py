"""Sends pings from a thread while the event loop is in one long call of the node, as for a scan of 100,000 changes."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from l2sync.node import api

INTERVAL_S = 1.0


@contextmanager
def standby_pings(rounds: Sequence[Sequence[api.Effect]], send: Callable[[api.Effect], object]) -> Iterator[None]:
    """While the block runs, send the frames of one round each `INTERVAL_S`, the first at once.

    The frames were sealed before, so the thread never touches the node. The block must not use the link. What is left
    at its end is sent then, because peers would count it as lost.
    """
    ended = threading.Event()

    def run() -> None:
        for frames in rounds:
            for frame in frames:
                send(frame)
            ended.wait(INTERVAL_S)

    thread = threading.Thread(target=run, name="l2sync-pings", daemon=True)
    finish: Callable[[], None] = thread.join
    try:
        thread.start()
    except RuntimeError:  # the limit of threads is reached
        finish = run
    try:
        yield
    finally:
        ended.set()
        finish()
