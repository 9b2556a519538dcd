"""Lines between network namespaces that take time, and lose packets. Not every kernel has `netem` (decision 119).

Each end of a line is a TUN device. A process of its own carries the packets, so that they never wait for what the lab's
program does. It ends with that program, because its orders come through a pipe. It is in the first line's first
namespace, so that it also ends with that.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

_TUNSETIFF = 0x400454CA
_TUN, _NO_HEADER = 0x0001, 0x1000
_SHORTEST_SLEEP, _LONGEST_SLEEP = 0.0003, 0.002
"""Seconds. Packets that come meanwhile are carried together, so that a fast line costs little."""
_SLEEP_OF_DELAY = 0.1
"""Within these bounds, the sleep is this part of the shortest delay. It may add twice to a packet's delay."""
_LONGEST = 65535


class DelayLines:
    """The lines of a lab. An end is a namespace, and the name of the TUN device that is made in it."""

    def __init__(self, lines: Sequence[tuple[tuple[str, str], tuple[str, str]]], seed: int = 0) -> None:
        command = ["ip", "netns", "exec", lines[0][0][0], sys.executable, "-m", __name__, json.dumps(lines), str(seed)]
        self.process = subprocess.Popen(
            command, text=True, start_new_session=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self.process.stdout is not None
        if self.process.stdout.readline() != "ready\n":
            self.close()
            raise OSError("the links between the segments can't be created: the reason is above")

    def set(self, line: int, end: int, *, delay: float, loss: float) -> None:
        """Change what a line does from now on with packets that enter at this end (0 or 1). ``loss`` 1: it is cut."""
        self._order([line, end, delay, loss])

    def keep(self) -> None:
        """Let the process run on when this program has ended."""
        self._order(None)

    def close(self) -> None:
        """End the process. The devices go with it."""
        with contextlib.suppress(BrokenPipeError):
            self.process.communicate()

    def _order(self, order: object) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(order) + "\n")
        self.process.stdin.flush()


class _Direction:
    """Packets on their way from one device to another."""

    __slots__ = ("_delay", "_loss", "_rng", "_source", "_target", "_waiting")

    def __init__(self, source: int, target: int, rng: Random) -> None:
        self._source, self._target, self._rng = source, target, rng
        self._delay = self._loss = 0.0
        self._waiting: deque[tuple[float, bytes]] = deque()

    def set(self, delay: float, loss: float) -> None:
        self._delay, self._loss = delay, loss

    @property
    def sleep(self) -> float:
        return min(max(self._delay * _SLEEP_OF_DELAY, _SHORTEST_SLEEP), _LONGEST_SLEEP)

    @property
    def due(self) -> float:
        return self._waiting[0][0] if self._waiting else float("inf")

    def take(self) -> None:
        """Take all packets that wait in the source."""
        due = time.monotonic() + self._delay
        with contextlib.suppress(BlockingIOError):
            while True:
                packet = os.read(self._source, _LONGEST)
                if not self._loss or self._rng.random() >= self._loss:
                    self._waiting.append((due, packet))

    def give(self, now: float) -> None:
        """Give the target all packets that are due."""
        waiting = self._waiting
        while waiting and waiting[0][0] <= now:
            with contextlib.suppress(OSError):  # the device is down, or its queue is full: the packet is lost
                os.write(self._target, waiting.popleft()[1])


def _open(namespace: str, name: str) -> int:
    from .lab import entered

    with entered(namespace):
        device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _TUN | _NO_HEADER))
    return device


def _orders(pipe: int) -> Iterator[list[Any]]:
    """The orders that have come. Raises EOFError at their end."""
    text = b""
    while not text.endswith(b"\n"):
        if not (more := os.read(pipe, 65536)):
            raise EOFError
        text += more
    yield from map(json.loads, text.splitlines())


def _carry(lines: Sequence[Sequence[Sequence[str]]], seed: int) -> None:
    """Carry packets until the orders end."""
    ways: dict[tuple[int, int], _Direction] = {}
    sources: dict[int, _Direction] = {}
    for number, (one, other) in enumerate(lines):
        ends = _open(*one), _open(*other)
        for end in (0, 1):
            way = _Direction(ends[end], ends[1 - end], Random(f"{seed} {number} {end}"))
            ways[number, end] = sources[ends[end]] = way
    os.write(1, b"ready\n")
    orders = sys.stdin.fileno()
    while True:
        left = min(way.due for way in sources.values()) - time.monotonic()
        ready, _, _ = select.select([orders, *sources], [], [], None if left == float("inf") else max(0.0, left))
        for source in ready:
            if source != orders:
                sources[source].take()
                continue
            for order in _orders(orders):
                if order is None:
                    orders, _ = os.pipe()  # nothing comes from it, also no end
                    break
                line, end, delay, loss = order
                ways[line, end].set(delay, loss)
        now = time.monotonic()
        for way in sources.values():
            way.give(now)
        time.sleep(min(way.sleep for way in sources.values()))


if __name__ == "__main__":
    with contextlib.suppress(EOFError, KeyboardInterrupt):
        _carry(json.loads(sys.argv[1]), int(sys.argv[2]))
