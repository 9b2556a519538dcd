"""A `PacketLink` that seals and sends bulk data in a thread, while the caller prepares more (decision 145)."""

from __future__ import annotations

import errno
import select
import threading
import time
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from l2sync.native import FrameRun
from l2sync.native.frame_run import BULK

from .packet import PacketLink

MIN_CPUS = 4
"""With fewer, the thread competes with the event loop and the disk thread, and only adds wake-ups."""
MIN_RATE = 25_000_000
"""Bytes per second. Below this, the caller has CPU time to spare, and a queue would only delay small changes."""
MAX_QUEUED = 1 << 20
"""Bytes. A small change waits behind these: 8 ms at 1 Gbit/s."""
MAX_STALL_S = 0.25
"""If the kernel takes no frame for so long, the queue is dropped, and the caller meets the refusals itself."""
RATE_INTERVAL_S = 0.05
_QUEUE_FULL_S = 0.0005
_IDLE_S = 1.0


class _Run(NamedTuple):
    payloads: Sequence[bytes]
    address: bytes | None
    size: int


class ThreadedLink(PacketLink):
    """At a high rate, long runs of frames go through a queue. So does all that follows them, which keeps the order.

    An error of the thread loses its run, as any segment may, and is raised by the next call that sends.
    Invariant: only the thread sends while the queue has a run. The socket is closed only while it has none.
    """

    def __init__(
        self, interface: str, ethertype: int, cluster_tag: bytes, group: bytes | None, unhurried: bytes, anybody: bytes
    ) -> None:
        self._queue = deque[_Run]()
        self._queued = 0
        self._changed = threading.Condition()
        self._has_thread = False
        self._rate = 0.0
        self._sample = time.monotonic(), 0
        """When the rate was last measured, and the bytes that the kernel had taken by then."""
        self._error: Exception | None = None
        super().__init__(interface, ethertype, cluster_tag, group, unhurried, anybody)

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        """Send or queue several payloads in order; returns how many were accepted. Raises LinkDown and FrameTooLong."""
        if (error := self._error) is not None:
            self._error = None
            raise error
        size = len(payloads) * payloads.size if isinstance(payloads, FrameRun) else 0
        if (size >= BULK and self._has_high_rate()) or self._queue:
            self._live()
            with self._changed:
                if self._queued >= MAX_QUEUED:
                    self.queue_full = True  # the socket may be writable all the same
                    return 0
                if self._has_thread or self._start():
                    self._queue.append(run := _Run(payloads, address, size or sum(map(len, payloads))))
                    self._queued += run.size
                    self._changed.notify_all()
                    return len(payloads)
        return super().send_run(payloads, address)

    def close(self) -> None:
        """Send what is queued, and close the link. Later calls raise LinkDown."""
        with self._changed:
            self._changed.wait_for(lambda: not self._queue)
        self._error = None
        super().close()

    def _has_high_rate(self) -> bool:
        now, (since, sent) = time.monotonic(), self._sample
        if now - since >= RATE_INTERVAL_S:
            self._rate = (self._bytes_out - sent) / max(now - since, 1e-9)
            self._sample = now, self._bytes_out
        return self._rate >= MIN_RATE

    def _start(self) -> bool:
        try:
            threading.Thread(target=self._work, name="l2sync-send", daemon=True).start()
        except RuntimeError:  # the limit of threads is reached
            return False
        self._has_thread = True
        return True

    def _work(self) -> None:
        while True:
            with self._changed:
                if not self._changed.wait_for(lambda: self._queue, _IDLE_S):
                    self._has_thread = False
                    return
                run = self._queue[0]
            try:
                has_stalled = not self._send_all(run)
            except Exception as error:
                self._error, has_stalled = error, False
            with self._changed:
                for _ in range(len(self._queue) if has_stalled else 1):
                    self._queued -= self._queue.popleft().size
                self._changed.notify_all()

    def _send_all(self, run: _Run) -> bool:
        """Returns False if the link has stalled."""
        payloads, deadline = run.payloads, time.monotonic() + MAX_STALL_S
        writable = select.poll()
        writable.register(self.fileno(), select.POLLOUT)
        while True:
            taken, refusal = self._send_run(payloads, run.address)
            if not refusal:
                return True
            payloads, now = payloads[taken:], time.monotonic()
            if taken:
                deadline = now + MAX_STALL_S
            elif now >= deadline:
                return False
            if refusal == errno.ENOBUFS:
                time.sleep(_QUEUE_FULL_S)
            else:
                writable.poll(1000 * (deadline - now))
