"""CPU and memory usage of a workload's processes, from /proc."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterable
from typing import NamedTuple

_TICK_S = 1 / os.sysconf("SC_CLK_TCK")
_PAGE = os.sysconf("SC_PAGE_SIZE")


class Usage(NamedTuple):
    """CPUs used, averaged since the last sample, and resident memory in bytes."""

    cpu: float
    memory: int

    def is_near(self, other: Usage) -> bool:
        """Whether the difference is too small to record."""
        return abs(self.cpu - other.cpu) < 0.05 + other.cpu / 5 and abs(self.memory - other.memory) <= other.memory / 5


class Meter:
    """Samples the usage of a set of processes. The first interval starts at construction."""

    def __init__(self) -> None:
        self._at = time.monotonic()
        self._used: dict[int, float] = {}
        """The CPU time of each process (s)."""

    def measure(self, processes: Iterable[int]) -> Usage:
        """What these processes use now. Memory that they share counts for each."""
        now, memory, used = time.monotonic(), 0, dict[int, float]()
        for pid in processes:
            with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb") as file:
                fields = file.read().rpartition(b")")[2].split()
                used[pid] = (int(fields[11]) + int(fields[12])) * _TICK_S
                memory += int(fields[21]) * _PAGE
        spent = sum(seconds - self._used.get(pid, 0) for pid, seconds in used.items())
        cpu = max(0.0, spent) / max(now - self._at, _TICK_S)
        self._at, self._used = now, used
        return Usage(round(cpu, 2), memory)
