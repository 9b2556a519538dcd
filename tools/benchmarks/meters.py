"""What a process has used: processor time and memory, living or dead, its children included."""

from __future__ import annotations

import contextlib
import os
import resource
import select
import signal
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from l2sync.store.fs.libc import checked, libc

_PIDFD_OPEN = 434
"""Its number on all architectures. A Python that was built for an old C library lacks `os.pidfd_open`."""
_TICK = os.sysconf("SC_CLK_TCK")
_CPUCLOCK_SCHED = 2


class Metered:
    """A process that was started on a host, and its bill."""

    def __init__(self, process: subprocess.Popen[Any], role: str) -> None:
        self.process, self.role = process, role
        self.usage: resource.struct_rusage | None = None
        self._seen = 0

    @property
    def pid(self) -> int:
        return self.process.pid

    def poll(self) -> int | None:
        """The exit status, None while it runs; the bill is taken when it has ended."""
        if self.usage is None:
            try:
                pid, status, usage = os.wait4(self.pid, os.WNOHANG)
            except ChildProcessError:
                return self.process.returncode
            if pid == 0:
                return None
            self.usage = usage
            self.process.returncode = os.waitstatus_to_exitcode(status)
        return self.process.returncode

    def wait(self, deadline: float) -> int:
        """The exit status. It sleeps on a pidfd, since polling would take CPU time from it. Raises TimeoutError."""
        if self.poll() is None:
            descriptor = checked(libc.syscall(_PIDFD_OPEN, self.pid, 0))
            try:
                select.select([descriptor], [], [], max(0.0, deadline - time.monotonic()))
            finally:
                os.close(descriptor)
        if (status := self.poll()) is None:
            raise TimeoutError(f"{self.process.args!r} did not end")
        return status

    def send_signal(self, number: int) -> None:
        """Send it a signal, if it still runs."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def stop(self, patience: float = 10.0) -> int:
        """Ask it to end, and after a while make it; the exit status."""
        for number, seconds in ((signal.SIGTERM, patience), (signal.SIGKILL, 10.0)):
            self.send_signal(number)
            with contextlib.suppress(TimeoutError):
                self.wait(time.monotonic() + seconds)
        return self.poll() or 0

    def cpu(self) -> float:
        """Seconds of processor time so far, living and dead descendants included."""
        if self.poll() is not None:
            return 0.0 if self.usage is None else self.usage.ru_utime + self.usage.ru_stime
        return sum(map(_cpu_seconds, _family(self.pid)))

    def peak(self) -> int:
        """The most memory that it, or one of its descendants, has held at once, in bytes, as far as samples tell."""
        self.sample()
        return self._seen

    def sample(self) -> None:
        """Look at the peaks now: the kernel's bill of an ended process has in it what forked it, which is the bench."""
        if self.usage is None:
            self._seen = max([self._seen, *(_status(pid, "VmHWM") for pid in _family(self.pid))])

    def memory(self) -> int:
        """Resident memory now, in bytes."""
        return _status(self.pid, "VmRSS")

    def forget_peak(self) -> None:
        """Count the peak anew from here on."""
        self._seen = 0
        with contextlib.suppress(OSError):
            Path(f"/proc/{self.pid}/clear_refs").write_text("5")


@contextlib.contextmanager
def sampling(processes: Sequence[Metered], pause: float) -> Iterator[None]:
    """Sample all of them in a thread meanwhile; more may be added to the list."""
    ended = threading.Event()

    def look() -> None:
        while not ended.wait(pause):
            for process in list(processes):
                process.sample()

    thread = threading.Thread(target=look, daemon=True)  # Ctrl-C may come before the `try`
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def _family(pid: int) -> Iterator[int]:
    yield pid
    with contextlib.suppress(OSError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            for child in (task / "children").read_text().split():
                yield from _family(int(child))


def _cpu_seconds(pid: int) -> float:
    """The CPU time of a process and of its ended children. The ticks in /proc are too coarse for an idle agent."""
    with contextlib.suppress(OSError):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        own = time.clock_gettime(~pid << 3 | _CPUCLOCK_SCHED)  # the id that clock_getcpuclockid(3) gives
        return own + (int(fields[13]) + int(fields[14])) / _TICK
    return 0.0


def _status(pid: int, key: str) -> int:
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith(f"{key}:"):
                return int(line.split()[1]) * 1024
    return 0
