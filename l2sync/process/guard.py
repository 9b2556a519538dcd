"""Runs the command of one workload, and ends it in time, whatever happens to the gate.

It is a process of its own, and needs nothing but Python's library. On standard input it is told when the command has to
end: when the quorum's lock could belong to another host. So the command also ends if the gate is killed or stopped. It
begins when the first such time is known.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import random
import resource
import select
import signal
import struct
import sys
from collections.abc import Iterator
from typing import NamedTuple

from .boot_clock import boot_time
from .descendants import adopt_orphans, descendants

END_TIMES = struct.Struct("=QQ")
"""When to terminate, and when to kill the command: `boot_time`, in ns."""
_PR_SET_PDEATHSIG, _PR_SET_NO_NEW_PRIVS = 1, 38
_PATIENCE = 5_000_000_000
"""The time between SIGTERM and SIGKILL (ns) if nobody has told when to kill."""
_LOOK_S = 0.2
"""The longest time without a look at the clock. It goes on while the host is suspended, and `select` does not."""
_KILL_AGAIN_S = 0.02
_LOOKS = 100
"""How often to look for children that multiply, before the next look at all processes."""


class _Times(NamedTuple):
    """As in `END_TIMES`. By default, nothing has to end."""

    terminate_at: int = 2**64 - 1
    kill_at: int = 2**64 - 1


class Runner:
    """One command, with all that it starts. Nothing of it is left when `run` returns."""

    def __init__(self, memory: int, processors: int, directory: str) -> None:
        """``memory``: the most bytes for each process, 0: all. ``processors``: how many may be used, 0: all."""
        self._memory, self._processors, self._directory = memory, processors, directory
        self._status: int | None = None
        self._pid, self._leader = os.getpid(), 0
        self._told = _Times()
        """What the gate has told last."""
        self._own = _Times()
        """When it has to end though the gate would let it go on."""
        self._terminated = False
        """Whether everything was told to end."""
        self.was_ended = False
        """Whether the command was told to end, so that it may have done only a part of its work."""

    def run(self, command: list[str]) -> int:
        """Run the command until it has ended, or has to. Returns its exit status. Raises OSError."""
        # The gate may stand still from now on. So nothing begins before it is known when it has to end.
        told = os.read(0, END_TIMES.size)
        if len(told) < END_TIMES.size or boot_time() >= END_TIMES.unpack(told)[0]:
            return 0
        return self.guard(command, *END_TIMES.unpack(told))

    def guard(self, command: list[str], terminate_at: int, kill_at: int) -> int:
        """Run the command, at most until these times. Returns its exit status. Raises OSError."""
        self._told = _Times(terminate_at, kill_at)
        adopt_orphans()  # so that none escapes
        with _woken() as wake:
            self._leader = self._start(command)
            waiting = {0, wake}
            while self._children_left():
                for descriptor in select.select(waiting, (), (), self._rest())[0]:
                    told = os.read(descriptor, 4096)
                    if descriptor == 0 and not told:
                        waiting.discard(0)
                        self._end()  # the gate has ended, so nobody renews the lock
                    elif descriptor == 0:
                        self._follow(_Times(*END_TIMES.unpack(told[-END_TIMES.size :])))
                    elif any(number != signal.SIGCHLD for number in told):
                        self._end()
                self._signal_if_due(boot_time())
        return self._status or 0

    def _start(self, command: list[str]) -> int:
        """Start the command; returns the id of its process.

        Not with Popen, which waits until the command runs: who can stop the new process would stop this one, too.
        """
        if pid := os.fork():
            return pid
        try:
            signal.set_wakeup_fd(-1)
            for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
                signal.signal(number, signal.SIG_DFL)
            self.settle_in()
            os.execvp(command[0], command)
        except BaseException as error:
            os.write(2, f"{_reason(error, command[0])}\n".encode(errors="backslashreplace"))
        finally:
            os._exit(127)

    def _follow(self, told: _Times) -> None:
        """Take new times from the gate: they can also be later, while the lock is renewed."""
        self._told = told
        if self._terminated and told.terminate_at > boot_time():
            self._end()  # a part of it may have ended already, so it can't go on

    def _end(self) -> None:
        """End everything from now on, whatever the gate tells later."""
        if self._own == _Times():
            self._own = _Times(boot_time(), boot_time() + _PATIENCE)

    def _is_over(self, now: int) -> bool:
        return now >= min(self._told.kill_at, self._own.kill_at)

    def _signal_if_due(self, now: int) -> None:
        if self._is_over(now):
            self.was_ended |= self._status is None
            self._signal(signal.SIGKILL)
            self._kill_orphans()
        elif now >= min(self._told.terminate_at, self._own.terminate_at) and not self._terminated:
            self._terminated, self.was_ended = True, self._status is None
            self._signal(signal.SIGTERM)
            self._signal(signal.SIGCONT)

    def _signal(self, number: int) -> None:
        for pid in descendants(os.getpid()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def _kill_orphans(self) -> None:
        """Kill our children again and again: some live for less time than a look at all processes takes."""
        with contextlib.suppress(FileNotFoundError), open("/proc/thread-self/children", "rb") as file:
            for _ in range(_LOOKS):
                file.seek(0)
                for pid in file.read().split():
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(int(pid), signal.SIGKILL)

    def _children_left(self) -> bool:
        """Collect processes that have ended. Returns whether any is left."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return False
            if pid == 0:
                return True
            if pid == self._leader:
                code = os.waitstatus_to_exitcode(status)
                self._status = code if code >= 0 else 128 - code
                self._end()  # what it has left behind

    def _rest(self) -> float:
        now = boot_time()
        if self._is_over(now):
            return _KILL_AGAIN_S  # a process may have started another one meanwhile
        coming = (at - now for at in (*self._told, *self._own) if at > now)
        return min(_LOOK_S, min(coming, default=0) / 1e9)

    def settle_in(self) -> None:
        """Prepare the new process for the command. Raises OSError."""
        # Without set-user-id programs, nothing gets out of our reach.
        ctypes.CDLL(None).prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        os.setpgid(0, 0)
        self.end_with_runner()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.chdir(self._directory)
        if self._memory:
            resource.setrlimit(resource.RLIMIT_DATA, (self._memory, self._memory))
        if self._processors:
            usable = sorted(os.sched_getaffinity(0))
            os.sched_setaffinity(0, random.sample(usable, min(self._processors, len(usable))))

    def end_with_runner(self) -> None:
        """Have the kernel kill the new process if this runner is killed, because nobody else would end it in time."""
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
        if os.getppid() != self._pid:
            os._exit(1)  # it was killed just before


@contextlib.contextmanager
def _woken() -> Iterator[int]:
    """A descriptor on which the numbers of signals arrive."""
    ours, theirs = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(theirs, warn_on_full_buffer=False)
    for number in (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda number, frame: None)
    yield ours


def main(memory: str, processors: str, directory: str, *command: str) -> int:
    """Run the command; returns its exit status, or 127 if it can't be run."""
    try:
        return Runner(int(memory), int(processors), directory).run(list(command))
    except OSError as error:
        print(_reason(error, command[0]), file=sys.stderr)
        return 127


def _reason(error: BaseException, command: str) -> str:
    return f"{getattr(error, 'filename', None) or command}: {getattr(error, 'strerror', None) or error}"
