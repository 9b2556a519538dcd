"""The deadline guard: a parent process that ends a command and all its descendants before their lease expires.

Its owner (the gate, `l2sync hooks`, `l2sync lock`, ...) writes new deadlines to a pipe after each renewal. So the
command also ends in time if the owner is killed, stopped or starved. The guard promises:

- The command does not start after its deadline, and dies if the guard is killed. The owner then kills the rest.
- All descendants, also daemons, get SIGTERM and SIGCONT at the first deadline, and SIGKILL at the second.
- A renewal that comes after SIGTERM does not save the command. Time counts while the host is suspended.
- When the pipe is closed, SIGTERM is sent at once, and SIGKILL after `GRACE_PERIOD` at the latest.
- The guard exits only when no descendant is left.

It imports only the standard library and this package, and all of it at the start: an upgrade does not affect it.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import struct
import warnings  # noqa: F401 (execvp imports it, after a change to a user who may be unable to read Python's files)
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from .boot_clock import boot_time
from .descendants import (
    KILL_INTERVAL_S,
    adopt_orphans,
    descendants,
    die_with_parent,
    in_group,
    kill_children,
    send_signal,
)

END_TIMES = struct.Struct("=QQ")
"""`Deadlines` on the pipe. The format is fixed: a running gate may start the guard of a later release."""
GRACE_PERIOD = 5_000_000_000
"""The time between SIGTERM and SIGKILL (ns), unless a deadline sets it."""
POLL_S = 0.2
"""The longest sleep. `select` does not count the time that the host is suspended, but a lease does."""
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


class Deadlines(NamedTuple):
    """When to send SIGTERM and SIGKILL (`boot_time`). The default is never."""

    terminate_at: int = 2**64 - 1
    kill_at: int = 2**64 - 1


class Guard:
    """The supervisor of one command. It takes over the calling process: its children, and its signals."""

    def __init__(self, pipe: int = 0) -> None:
        """``pipe``: the descriptor from which new deadlines are read."""
        self.status: int | None = None
        """The command's exit status, as a shell reports it."""
        self.interrupted = False
        """Whether the guard has ended the command, which may have done only a part of its work."""
        self.killed = False
        """Whether a descendant was left at the deadline for SIGKILL."""
        self._pipe, self._leader, self._terminated = pipe, 0, False
        self._lease = self._shutdown = Deadlines()
        """The owner's latest deadlines, and those of `shut_down`. The earlier ones count."""

    def run(self, command: Sequence[str], deadlines: Deadlines) -> int | None:
        """Run the command. Returns its exit status; None if it was too late to start. Raises OSError."""
        self._lease = deadlines
        if boot_time() >= deadlines.terminate_at:
            return None
        adopt_orphans()
        with signal_pipe((signal.SIGCHLD, *STOP_SIGNALS)) as signals:
            self._leader = self._spawn(command)
            sources = {self._pipe, signals}
            while self._reap():
                self.on_poll()
                for source in select.select(sources, (), (), self._timeout())[0]:
                    data = os.read(source, 4096)
                    if source == signals:
                        for number in set(data).intersection(STOP_SIGNALS):
                            self.on_stop_signal(number)
                    elif data:
                        self._renew(Deadlines(*END_TIMES.unpack(data[-END_TIMES.size :])))
                    else:
                        sources.remove(source)
                        self.shut_down()  # nobody renews the lease any more
                self._enforce(boot_time())
        return self.status

    def shut_down(self) -> None:
        """End all descendants, whatever deadlines come later."""
        self._shutdown = min(self._shutdown, Deadlines(boot_time(), boot_time() + GRACE_PERIOD))

    def prepare_child(self) -> None:
        """Set up the new process before exec. It must get a process group of its own."""
        os.setpgid(0, 0)

    def on_exec_error(self, error: BaseException, program: str) -> None:
        """Report, in the new process, why the command can't run."""
        reason = f"{getattr(error, 'filename', None) or program}: {getattr(error, 'strerror', None) or error}\n"
        os.write(2, reason.encode(errors="backslashreplace"))

    def on_stop_signal(self, number: int) -> None:
        """The guard has received one of `STOP_SIGNALS`."""
        self.shut_down()

    def on_poll(self) -> None:
        """Descendants are left. Called after each wake-up, so at least every `POLL_S`."""

    def on_state_change(self) -> None:
        """The command has exited or, if `status` is None, was stopped. By default, what it leaves behind is ended."""
        if self.status is not None:
            self.shut_down()

    def _spawn(self, command: Sequence[str]) -> int:
        # Not with Popen, which waits for the exec: who can stop the new process would stop the guard, too.
        guard = os.getpid()
        if pid := os.fork():
            return pid
        try:
            signal.set_wakeup_fd(-1)
            for number in (signal.SIGPIPE, signal.SIGXFSZ, *STOP_SIGNALS):  # Python ignores the first two
                signal.signal(number, signal.SIG_DFL)
            self.prepare_child()
            die_with_parent(guard)  # last, because a change of the user undoes it
            os.execvp(command[0], list(command))
        except BaseException as error:
            self.on_exec_error(error, command[0])
        finally:
            os._exit(127)

    def _renew(self, deadlines: Deadlines) -> None:
        self._lease = deadlines
        if self._terminated and deadlines.terminate_at > boot_time():
            self.shut_down()  # a part of the command may have exited already, so it can't go on

    def _enforce(self, now: int) -> None:
        if now >= min(self._lease.kill_at, self._shutdown.kill_at):
            self.interrupted |= self.status is None
            self.killed = True
            if self.status is None:  # so the group's id is still the command's
                send_signal([-self._leader], signal.SIGKILL)  # first, since a scan of /proc is slow under a CPU quota
            self._signal_all(signal.SIGKILL)
            kill_children()
        elif now >= min(self._lease.terminate_at, self._shutdown.terminate_at) and not self._terminated:
            self._terminated, self.interrupted = True, self.status is None
            self._signal_all(signal.SIGTERM)
            self._signal_all(signal.SIGCONT)

    def _signal_all(self, number: int) -> None:
        pids = descendants(os.getpid())
        if members := in_group(pids, self._leader):  # an empty group's id may be a stranger's by now
            pids = [-self._leader, *set(pids) - members]  # as a group, which includes what has been forked since
        send_signal(pids, number)

    def _reap(self) -> bool:
        """Collect the children that have exited. Returns whether any is left."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG | os.WUNTRACED)
            except ChildProcessError:
                return False
            if pid == 0:
                return True
            if pid == self._leader and self.status is None:
                self.status = None if os.WIFSTOPPED(status) else shell_status(status)
                self.on_state_change()

    def _timeout(self) -> float:
        due = min(self._lease[self._terminated], self._shutdown[self._terminated], self._lease.kill_at) - boot_time()
        return min(POLL_S, due / 1e9) if due > 0 else KILL_INTERVAL_S


def shell_status(wait_status: int) -> int:
    """The exit status as a shell reports it: 128 + N for signal N."""
    code = os.waitstatus_to_exitcode(wait_status)
    return code if code >= 0 else 128 - code


@contextlib.contextmanager
def signal_pipe(numbers: Iterable[int]) -> Iterator[int]:
    """Catch these signals, and yield a descriptor from which their numbers can be read."""
    reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    wakeup = signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
    handlers = {number: signal.signal(number, lambda number, frame: None) for number in numbers}
    try:
        yield reader
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        signal.set_wakeup_fd(wakeup)
        os.close(reader)
        os.close(writer)
