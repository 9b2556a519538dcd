"""The clients of `tools/bench queues`, with a queue between processes instead of servers."""

from __future__ import annotations

import fcntl
import multiprocessing
import os
import queue
import sys
import time
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "tools"))

from benchmarks.queues import HOSTS, load

from l2sync.cli.demo.lab import Lab

pytestmark = [pytest.mark.root, pytest.mark.slow]


class Memory:
    """A broker that loses some messages. Its queue counts as empty only when all senders have exited, however late."""

    processes = ()

    def __init__(self, lost: int, lock: Path) -> None:
        self.messages: multiprocessing.Queue[bytes] = multiprocessing.get_context("fork").Queue()
        self.lost, self.lock = lost, lock
        lock.touch()

    def sender(self, _: int) -> Memory:
        fcntl.flock(os.open(self.lock, os.O_RDONLY), fcntl.LOCK_SH)  # until this process exits
        return self

    def receiver(self, _: int) -> Memory:
        return self

    def has_senders(self) -> bool:
        with open(self.lock) as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    def send(self, payload: bytes) -> None:
        if self.lost > 0:
            self.lost -= 1
        else:
            self.messages.put(payload)

    def receive(self) -> bytes:
        while True:
            more = self.has_senders()
            try:
                return self.messages.get(timeout=0.1)
            except queue.Empty:
                if not more:
                    return b""

    def free(self) -> None:
        """There is nothing to do."""


def test_all_messages_are_counted_and_a_lost_one_is_noticed(tmp_path: Path) -> None:
    with Lab(hosts=HOSTS) as lab:
        began = time.monotonic()
        found = load(lab, Memory(0, tmp_path / "lock"), 0.5, 0.02)
        assert len(found.sends) == len(found.deliveries) > 8 and 0 < found.seconds < time.monotonic() - began
        with pytest.raises(OSError, match="were sent"):
            load(lab, Memory(1, tmp_path / "lock"), 0.5, 0.02)
