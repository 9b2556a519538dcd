"""Job control for a command that runs under a lock: its terminal, its signals, and the renewal of its lease.

The command runs in a process group of its own. Its parent is a forked `Guard`, which enforces the lease's deadlines.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import signal
import struct
import time
from collections.abc import Callable, Sequence
from typing import NoReturn

from l2sync.client.blocking_lease import BlockingLease
from l2sync.process.descendants import KILL_INTERVAL_S, adopt_orphans, descendants, in_group, kill_and_reap, send_signal
from l2sync.process.guard import END_TIMES, POLL_S, STOP_SIGNALS, Deadlines, Guard, shell_status, signal_pipe

from .exit_codes import Code, Failure
from .output import say

_NOTICE_AFTER_S = 1.0
_EVENT = struct.Struct("=ii")
"""A report of the guard: its kind, and a process id, an errno or an exit status."""
_STARTED, _EXEC_FAILED, _STOPPED, _EXITED, _GROUP_ENDED = range(5)


class _JobGuard(Guard):
    """The guard of a `Group`, to which it reports. The group decides when the command's leftovers are ended."""

    def __init__(self, pipe: int, events: int, terminal: int | None, stdin: int | None) -> None:
        super().__init__(pipe)
        self._events, self._terminal, self._stdin = events, terminal, stdin
        self._owner, self._group_ended = os.getppid(), False

    def main(self, command: Sequence[str], deadlines: Deadlines) -> NoReturn:
        """Be the guard, in a forked process."""
        try:
            # Signals for the shell's job must miss it. In another session, it would make the kernel drop Ctrl-Z.
            os.setpgid(0, 0)
            signal.signal(signal.SIGPIPE, signal.SIG_IGN)
            signal.set_wakeup_fd(-1)
            needed = {0, 1, 2, self._pipe, self._events, self._terminal, self._stdin}
            for descriptor in map(int, os.listdir("/proc/self/fd")):
                if descriptor not in needed:
                    os.closerange(descriptor, descriptor + 1)
            status = self.run(command, deadlines)
            os._exit(128 + signal.SIGTERM if status is None else status)
        except OSError as error:
            self.on_exec_error(error, command[0])
        finally:
            os.kill(os.getpid(), signal.SIGKILL)  # so that the group kills whatever is left
            os._exit(1)

    def prepare_child(self) -> None:
        super().prepare_child()
        _set_foreground(self._terminal, os.getpid())
        if self._stdin is not None:
            os.dup2(self._stdin, 0)
        self._report(_STARTED, os.getpid())

    def on_exec_error(self, error: BaseException, program: str) -> None:
        self._report(_EXEC_FAILED, getattr(error, "errno", None) or errno.ENOENT)

    def on_stop_signal(self, number: int) -> None:
        """Pass it to the owner, as `kill $PPID` means it. Set no deadline: the command may need long to shut down."""
        if os.getppid() == self._owner:
            send_signal([self._owner], number)

    def on_poll(self) -> None:
        if self.status is None or self._group_ended:
            return
        try:
            # Not killpg(0), which also finds the zombies that a daemon never reaps.
            os.waitid(os.P_PGID, self._leader, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            self._group_ended = True
            self._report(_GROUP_ENDED, 0)

    def on_state_change(self) -> None:
        self._report(_STOPPED if self.status is None else _EXITED, self.status or 0)

    def _report(self, kind: int, value: int) -> None:
        with contextlib.suppress(OSError):  # the reader is dead or stopped
            os.write(self._events, _EVENT.pack(kind, value))


class Group:
    """One command and its process group.

    ``lease`` is renewed while it runs. ``wait_for_daemons``: also wait for processes that have left the group.
    """

    def __init__(self, lease: BlockingLease | None = None, wait_for_daemons: bool = False) -> None:
        self._lease, self._wait_for_daemons = lease, wait_for_daemons
        self.on_readable: dict[int, Callable[[], None]] = {}
        """Descriptors to watch meanwhile, each with a function that is called once."""
        self._terminal = _foreground_terminal()
        self._guard = self._leader = self._errno = 0
        self._pipe: int | None = None
        """Takes deadlines to the guard; None after `end`."""
        self._deadlines = Deadlines(lease.stop_at, lease.ends_at) if lease else Deadlines()
        self._status: int | None = None
        self._notice_at = float("inf")
        self._signalled = self._group_ended = False

    def run(self, command: Sequence[str], stdin: int | None = None) -> int:
        """Run the command, and wait for its group. Returns its exit status. Raises Failure if it can't be run."""
        adopt_orphans()  # in case the guard is killed
        unrelated = set(descendants(os.getpid()))
        with signal_pipe((signal.SIGCHLD, *STOP_SIGNALS)) as signals, contextlib.ExitStack() as stack:
            deadlines, self._pipe = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            events, reports = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            stack.callback(os.close, deadlines)  # open until then, so that a write never raises SIGPIPE
            stack.callback(os.close, events)
            stack.callback(_set_foreground, self._terminal, os.getpgrp())
            stack.callback(self.end)
            try:
                self._guard = os.fork()
            except OSError as error:
                raise Failure(f"{command[0]}: {error.strerror}", Code.NOT_EXECUTABLE) from None
            if self._guard == 0:
                self.end()
                _JobGuard(deadlines, reports, self._terminal, stdin).main(command, self._deadlines)
            os.close(reports)
            if detach := self._supervise(signals, events):
                os.kill(self._guard, signal.SIGKILL)
            status = os.waitpid(self._guard, 0)[1]
            while not detach and os.WIFSIGNALED(status) and (orphans := set(descendants(os.getpid())) - unrelated):
                kill_and_reap(orphans)
                time.sleep(KILL_INTERVAL_S)
        if self._errno == errno.ENOENT:
            raise Failure(f"{command[0]}: command not found", Code.NOT_FOUND)
        if self._errno:
            raise Failure(f"{command[0]}: {os.strerror(self._errno)}", Code.NOT_EXECUTABLE)
        return shell_status(status) if self._status is None else self._status

    def signal(self, number: int) -> None:
        """Send a signal to all processes of the group."""
        if in_group(descendants(self._guard), self._leader):
            send_signal([-self._leader], number)

    def end(self) -> None:
        """Have the guard send SIGTERM to all descendants, and SIGKILL some seconds later."""
        if self._pipe is not None:
            os.close(self._pipe)
            self._pipe = None

    def _supervise(self, signals: int, events: int) -> bool:
        """Handle events until the guard exits, or has only daemons that may outlive the lock. Returns the latter."""
        lease = self._lease
        while not self._only_daemons_left(lease):
            replies = set() if lease is None else self._renew(lease)
            timeouts = [POLL_S] if self._status is not None else []
            timeouts += [lease.timeout_s()] if lease is not None and not lease.lost else []
            # Signals and losses wait until there is a group to pass them to.
            watched = {events} | replies | ({signals, *self.on_readable} if self._leader else set())
            ready = select.select(watched, (), (), min(timeouts, default=None))[0]
            if events in ready:
                if not (event := os.read(events, _EVENT.size)):
                    return False
                self._on_event(*_EVENT.unpack(event))
            for number in os.read(signals, 4096) if signals in ready else b"":
                if number in STOP_SIGNALS:
                    self._signalled = True
                    self.signal(number)
                os.kill(self._guard, signal.SIGCONT)  # SIGCHLD may mean that somebody has stopped it
            for descriptor in self.on_readable.keys() & ready:
                self.on_readable.pop(descriptor)()
            if lease is not None and replies.intersection(ready):
                lease.read_reply()
            if self._status is not None and self._signalled:
                self.end()
            if self._pipe is not None and time.monotonic() >= self._notice_at:
                self._notice_at, kept = float("inf"), "the lock" if lease is None else lease.what
                say(f"l2sync: the command has ended, but processes that it started still run and keep {kept}", err=True)
        return True

    def _on_event(self, kind: int, value: int) -> None:
        if kind == _STARTED:
            self._leader = value
        elif kind == _EXEC_FAILED:
            self._errno = value
        elif kind == _EXITED:
            self._status, self._notice_at = value, time.monotonic() + _NOTICE_AFTER_S
        elif kind == _GROUP_ENDED:
            self._group_ended = True
        elif self._terminal is not None:  # as by Ctrl-Z: stop too, so that the shell continues
            _set_foreground(self._terminal, os.getpgrp())
            os.kill(os.getpid(), signal.SIGSTOP)
            if os.tcgetpgrp(self._terminal) == os.getpgrp():
                _set_foreground(self._terminal, self._leader)
            self.signal(signal.SIGCONT)

    def _only_daemons_left(self, lease: BlockingLease | None) -> bool:
        ending = self._pipe is None or (lease is not None and lease.lost)
        return self._group_ended and not self._wait_for_daemons and not ending

    def _renew(self, lease: BlockingLease) -> set[int]:
        """Renew the lease if that is due, and send its deadlines to the guard. Returns the reply's descriptor."""
        if lease.ended:
            self.end()  # others may have the lock already, so the deadlines don't count
        if lease.lost:
            return set()
        lease.renew_if_due()
        if self._pipe is not None and self._deadlines.kill_at != lease.ends_at:
            self._deadlines = Deadlines(lease.stop_at, lease.ends_at)
            os.write(self._pipe, END_TIMES.pack(*self._deadlines))
        descriptor = lease.fileno()
        return set() if descriptor is None else {descriptor}


def _foreground_terminal() -> int | None:
    """The terminal, if this process is in its foreground."""
    try:
        terminal = os.open("/dev/tty", os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return None
    if os.tcgetpgrp(terminal) == os.getpgrp():
        return terminal
    os.close(terminal)
    return None


def _set_foreground(terminal: int | None, group: int) -> None:
    if terminal is not None:
        former = signal.signal(signal.SIGTTOU, signal.SIG_IGN)  # it would stop a process in the background
        with contextlib.suppress(OSError):
            os.tcsetpgrp(terminal, group)
        signal.signal(signal.SIGTTOU, former)
