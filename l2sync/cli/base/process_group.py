"""Runs a command in its own process group, so that all processes that it starts can be signalled and waited for."""

from __future__ import annotations

import contextlib
import ctypes
import os
import select
import signal
import struct
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from types import FrameType

from l2sync.process.boot_clock import boot_time

from .lease import Lease
from .output import say

_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36
_PATIENCE_S = 5.0
"""Seconds between SIGTERM and SIGKILL. Other nodes wait longer before they take over a lost lock."""
_SAY_AFTER_S = 1.0
_LOOK_S = 0.2
"""The guard looks at the clock at this interval. `select` and `sleep` stand still while the host is suspended, but a
lock of the quorum does not."""
_ENDS = struct.Struct("=QQ")
"""When to terminate, and when to kill the group: `boot_time`, in ns."""
_HANDED_ON = (signal.SIGTERM, signal.SIGHUP, signal.SIGINT)


class Group:
    """Runs one command. ``status``: its exit status, as a shell reports it; None while the command runs."""

    def __init__(self) -> None:
        self.status: int | None = None
        self.told = False
        """Whether a signal has told it to end."""
        self._process: subprocess.Popen[bytes] | None = None
        self._leader: int | None = None
        self._early: list[int] = []
        self._ends_at = 0
        """When the lock ends, as the guard was last told."""
        self._kill_at: float | None = None
        self._say_at: float | None = None
        self._terminal = _terminal()
        self._kept = ""
        """What ends with the last process."""

    def run(
        self,
        command: Sequence[str],
        agent: int | None,
        lost: Callable[[Group], None],
        lease: Lease | None = None,
        stdin: int | None = None,
    ) -> int:
        """Run the command, and wait for all processes of its group. Returns its exit status. Raises OSError.

        ``agent``: a descriptor that becomes readable when the lock is lost. Then ``lost`` is called once. ``lease``: a
        lock of the quorum or a message, which is renewed meanwhile. All processes of the group are ended before it
        ends. ``stdin``: the command's standard input (default: ours).
        """
        self._kept = "the lock" if lease is None else lease.what
        # Processes that outlive the command become our children, so that we can wait for them.
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        with _woken() as wake, self._signals():
            self._process = subprocess.Popen(command, preexec_fn=self._settle_in, stdin=stdin)
            self._leader = self._process.pid
            for number in self._early:
                self.signal(number)
            with _guarded(self._leader) as guard, self._own_terminal():
                waiting = {wake} if agent is None else {wake, agent}
                while not self._all_ended():
                    answers = set() if lease is None else self._renew(lease, guard)
                    ready, _, _ = select.select(waiting | answers, (), (), self._rest(lease))
                    if wake in ready:
                        os.read(wake, 4096)
                    if agent in ready:
                        waiting.discard(agent)
                        lost(self)
                    if lease is not None and answers.intersection(ready):
                        lease.answered()
        assert self.status is not None
        return self.status

    def signal(self, number: int) -> None:
        """Send a signal to all processes of the group."""
        if self._leader is None:
            # The command may run before Popen has returned. It must get the signal then, too.
            self._early.append(number)
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._leader, number)

    def end(self) -> None:
        """Send SIGTERM, and after some seconds SIGKILL."""
        self.signal(signal.SIGTERM)
        self._kill_at = time.monotonic() + _PATIENCE_S

    def _hand_on(self, number: int, frame: FrameType | None) -> None:
        self.told = True
        self.signal(number)

    @contextlib.contextmanager
    def _signals(self) -> Iterator[None]:
        former = {number: signal.signal(number, self._hand_on) for number in _HANDED_ON}
        former[signal.SIGCHLD] = signal.signal(signal.SIGCHLD, lambda number, frame: None)
        try:
            yield
        finally:
            for number, handler in former.items():
                signal.signal(number, handler)

    def _all_ended(self) -> bool:
        """Handle processes that have ended or stopped. Returns whether the whole group has ended."""
        assert self._leader is not None
        while True:
            try:
                pid, status = os.waitpid(-self._leader, os.WNOHANG | os.WUNTRACED)
            except ChildProcessError:
                return True
            if pid == 0:
                break
            if pid == self._leader and os.WIFSTOPPED(status):
                self._suspend()
            elif pid == self._leader:
                assert self._process is not None
                self._process.returncode = code = os.waitstatus_to_exitcode(status)
                self.status = code if code >= 0 else 128 - code
                self._say_at = time.monotonic() + _SAY_AFTER_S
        self._see_to_the_rest(time.monotonic())
        return False

    def _see_to_the_rest(self, now: float) -> None:
        """The command has ended: kill the rest if a signal ended it, else say that processes still run."""
        if self.status is not None and self.told and self._kill_at is None:
            self.end()
        if self._kill_at is not None and now >= self._kill_at:
            self.signal(signal.SIGKILL)
            self._kill_at = now + _PATIENCE_S
        if self._say_at is not None and now >= self._say_at:
            self._say_at = None
            if self._kill_at is None:
                told = "the command has ended, but processes that it started still run and keep"
                say(f"l2sync: {told} {self._kept}", err=True)

    def _renew(self, lease: Lease, guard: int) -> set[int]:
        """Renew the lock if that is due, and tell the guard when it ends. Returns the descriptor for the answer."""
        if lease.lost:
            if lease.ended and self._kill_at is None:
                self.end()  # others may have the lock already, so the guard's times don't count
            return set()
        lease.turn()
        if self._ends_at != lease.ends_at:
            self._ends_at = lease.ends_at
            os.write(guard, _ENDS.pack(lease.stop_at, lease.ends_at))
        descriptor = lease.fileno()
        return set() if descriptor is None else {descriptor}

    def _rest(self, lease: Lease | None) -> float | None:
        times = [max(0.0, at - time.monotonic()) for at in (self._kill_at, self._say_at) if at is not None]
        if lease is not None and not lease.lost:
            times.append(lease.rest())
        return min(times, default=None)

    # --- the terminal -----------------------------------------------------------------------------

    def _settle_in(self) -> None:
        """Runs in the new process: make a process group, and give it the terminal if we had it."""
        os.setpgid(0, 0)
        if self._terminal is not None:
            _give(self._terminal, os.getpid())
        # If we are killed, the lock is lost, so the command must end.
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGTERM), 0, 0, 0)

    @contextlib.contextmanager
    def _own_terminal(self) -> Iterator[None]:
        """Take the terminal back at the end."""
        try:
            yield
        finally:
            if self._terminal is not None:
                _give(self._terminal, os.getpgrp())

    def _suspend(self) -> None:
        """The command was stopped, as by Ctrl-Z. Stop too, so that the shell continues."""
        if self._terminal is None or self._leader is None:
            return
        _give(self._terminal, os.getpgrp())
        os.kill(os.getpid(), signal.SIGSTOP)
        if os.tcgetpgrp(self._terminal) == os.getpgrp():
            _give(self._terminal, self._leader)
        self.signal(signal.SIGCONT)


def _terminal() -> int | None:
    """The terminal, if this process is in its foreground."""
    try:
        terminal = os.open("/dev/tty", os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return None
    if os.tcgetpgrp(terminal) == os.getpgrp():
        return terminal
    os.close(terminal)
    return None


def _give(terminal: int, group: int) -> None:
    former = signal.signal(signal.SIGTTOU, signal.SIG_IGN)  # it would stop a process in the background
    with contextlib.suppress(OSError):
        os.tcsetpgrp(terminal, group)
    signal.signal(signal.SIGTTOU, former)


@contextlib.contextmanager
def _woken() -> Iterator[int]:
    """A descriptor that becomes readable when a signal arrives."""
    ours, theirs = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    former = signal.set_wakeup_fd(theirs, warn_on_full_buffer=False)
    try:
        yield ours
    finally:
        signal.set_wakeup_fd(former)
        os.close(ours)
        os.close(theirs)


@contextlib.contextmanager
def _guarded(group: int) -> Iterator[int]:
    """Start a process that ends the group if we are killed, or if a lock of the quorum ends.

    Yields the descriptor on which it is told when to end the group. It does so even if we are stopped, because other
    hosts can get the lock then.
    """
    ours, theirs = os.pipe2(os.O_CLOEXEC)
    guard = os.fork()
    if guard == 0:
        try:
            os.setsid()
            os.dup2(ours, 0)
            os.closerange(1, 4096)
            _guard(group)
        finally:
            os._exit(0)
    os.close(ours)
    try:
        yield theirs
    finally:
        os.kill(guard, signal.SIGKILL)
        os.waitpid(guard, 0)
        os.close(theirs)


def _guard(group: int) -> None:
    """End the group at the times that standard input names last, or when nobody holds its other end any more."""
    times: list[tuple[int, int]] = []
    """Each with a signal to send then."""
    while True:
        rest = _rest_until(times[0][0]) if times else None
        if select.select([0], (), (), rest)[0]:
            told = os.read(0, 4096)
            if not told:
                break
            stop_at, ends_at = _ENDS.unpack(told[-_ENDS.size :])
            times = [(stop_at, signal.SIGTERM), (ends_at, signal.SIGKILL)]
        elif times and boot_time() >= times[0][0]:
            os.killpg(group, times.pop(0)[1])
    os.killpg(group, signal.SIGTERM)
    kill_at = min([boot_time() + int(_PATIENCE_S * 1e9), *(at for at, _ in times[-1:])])
    while rest := _rest_until(kill_at):
        time.sleep(rest)
    os.killpg(group, signal.SIGKILL)


def _rest_until(at: int) -> float:
    """How long to sleep (s) before the next look at `boot_time`; 0: the time has come."""
    return min(_LOOK_S, max(0.0, (at - boot_time()) / 1e9))
