"""The clients of `tools/bench queues`, with a queue between processes instead of servers."""

from __future__ import annotations

import multiprocessing
import queue
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "tools"))

from benchmarks.queues import HOSTS, load

from l2sync.testing.lab import Lab

pytestmark = [pytest.mark.root, pytest.mark.slow]


class Memory:
    """A broker that loses some messages."""

    processes = ()

    def __init__(self, lost: int) -> None:
        self.messages: multiprocessing.Queue[bytes] = multiprocessing.get_context("fork").Queue()
        self.lost = lost

    def sender(self, _: int) -> Memory:
        return self

    receiver = sender

    def send(self, payload: bytes) -> None:
        if self.lost > 0:
            self.lost -= 1
        else:
            self.messages.put(payload)

    def receive(self) -> bytes:
        try:
            return self.messages.get(timeout=0.5)
        except queue.Empty:
            return b""

    def free(self) -> None:
        """There is nothing to do."""


def test_all_messages_are_counted_and_a_lost_one_is_noticed() -> None:
    with Lab(hosts=HOSTS) as lab:
        found = load(lab, Memory(0), 0.5, 0.02)
        assert len(found.sends) == len(found.deliveries) > 8 and 0 < found.seconds < 10
        with pytest.raises(OSError, match="were sent"):
            load(lab, Memory(1), 0.5, 0.02)
