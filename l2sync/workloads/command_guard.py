"""The guard in l2sync-command@.service. It stays root, so the workload can neither stop nor outlive it.

It reads nothing but deadlines. Its children drop all privileges first: the command, a relay that copies the output to
the journal and the gate, and a process that runs health checks. Like every guard, it needs only the standard library.
"""

from __future__ import annotations

import contextlib
import os
import signal
import struct
from collections.abc import Callable, Sequence
from functools import partial

from l2sync.process.guard import STOP_SIGNALS, Deadlines, shell_status
from l2sync.process.rights import Rights, restrict

from .guard import WorkloadGuard

READY, AGAIN, PROBLEM, STATUS = b"R", b"A", b"P", b"S"
"""The first byte of a report to the gate: send deadlines; start the unit again; why nothing runs; the exit status."""
CHECK_REQUEST = struct.Struct("=Q")
"""Asks for a health check, with its deadline (`boot_time`)."""
CHECK_REPLY = struct.Struct("=QB")
"""The deadline of the request, and the check's exit status. The end of its output follows."""
MAX_MESSAGE = 4096
_READ_SIZE = 64 << 10


def report(reports: int, kind: bytes, text: str = "") -> None:
    """Send one report to the gate, unless that has gone."""
    with contextlib.suppress(OSError):
        os.write(reports, (kind + text.encode(errors="backslashreplace"))[:MAX_MESSAGE])


def drop_privileges(ids: Sequence[int], rights: Rights) -> None:
    """Become a user for good. ``ids``: its own, its group's, and those of all its groups. Raises OSError."""
    uid, gid, *groups = ids
    if rights is not Rights.ADMIN:
        restrict(rights)  # it matters if the user is in the control group
    os.setgroups(groups)
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)  # which clears all capabilities


class _CommandGuard(WorkloadGuard):
    def __init__(self, directory: str, drop: Callable[[], None], output: int, reports: int) -> None:
        super().__init__(directory)
        self._drop, self._output, self._reports = drop, output, reports
        self._has_output = True

    def prepare_child(self) -> None:
        os.dup2(self._output, 1)
        os.dup2(self._output, 2)
        self._drop()
        super().prepare_child()

    def on_poll(self) -> None:
        if self._has_output:  # the relay ends when only it has the pipe
            os.close(self._output)
            self._has_output = False

    def on_exec_error(self, error: BaseException, program: str) -> None:
        path, reason = getattr(error, "filename", None) or program, getattr(error, "strerror", None) or error
        report(self._reports, PROBLEM, f"its command can't be started: {path}: {reason}")
        super().on_exec_error(error, program)


def main(sockets: str, ids: str, rights: str, check: str, directory: str, *command: str) -> int:
    """Run the command that the launcher has accepted. ``check``: its health check, if any. Returns its exit status."""
    reports, to_gate, checks = map(int, sockets.split(","))
    os.set_inheritable(reports, False)
    drop = partial(drop_privileges, [int(one) for one in ids.split(",")], Rights[rights.upper()])
    reader, writer = os.pipe()
    os.fchmod(writer, 0o622)  # so that the user can open /dev/stdout
    _fork(partial(_relay, reader, to_gate), drop, keep=(reader, to_gate))
    if check:
        _fork(partial(_serve_checks, checks, check, directory), drop, keep=(checks,))
    for fd in (reader, to_gate, checks):
        os.close(fd)
    report(reports, READY)
    status = _CommandGuard(directory, drop, writer, reports).run_from_pipe(command)
    report(reports, STATUS, str(status))
    return status


def _fork(work: Callable[[], int | None], drop: Callable[[], None], keep: Sequence[int]) -> int:
    """Call ``drop`` and ``work`` in a child that has only these descriptors, besides standard output and error."""
    if pid := os.fork():
        return pid
    status = 127
    try:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for fd in set(map(int, os.listdir("/proc/self/fd"))) - {0, 1, 2, *keep}:
            with contextlib.suppress(OSError):  # that of the listing itself
                os.close(fd)
        drop()
        status = work() or 0
    except OSError as error:
        os.write(2, f"l2sync: {error}\n".encode(errors="backslashreplace"))
    finally:
        os._exit(status)


def _relay(source: int, to_gate: int) -> None:
    """Copy the output to the journal and the gate, until the last writer has ended."""
    for number in STOP_SIGNALS:  # what the command writes while it stops counts, too
        signal.signal(number, signal.SIG_IGN)
    while part := os.read(source, _READ_SIZE):
        for target in (1, to_gate):
            with contextlib.suppress(OSError):  # the other one still gets it
                rest = part
                while rest:
                    rest = rest[os.write(target, rest) :]


def _serve_checks(requests: int, check: str, directory: str) -> None:
    """Run the health check for each request of the gate, under a guard of its own."""
    while request := os.read(requests, CHECK_REQUEST.size):
        (deadline,) = CHECK_REQUEST.unpack(request)
        reader, writer = os.pipe()
        pid = _fork(partial(_run_check, check, directory, deadline, writer), lambda: None, keep=(writer,))
        os.close(writer)
        tail = b""
        while part := os.read(reader, _READ_SIZE):
            tail = (tail + part)[CHECK_REPLY.size - MAX_MESSAGE :]
        os.close(reader)
        os.write(requests, CHECK_REPLY.pack(deadline, shell_status(os.waitpid(pid, 0)[1])) + tail)


def _run_check(check: str, directory: str, deadline: int, output: int) -> int:
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.dup2(os.pipe()[0], 0)  # it stays open and empty, so the deadline is final
    status = WorkloadGuard(directory).run(("/bin/sh", "-c", check), Deadlines(deadline, deadline))
    return 128 + signal.SIGKILL if status is None else status
