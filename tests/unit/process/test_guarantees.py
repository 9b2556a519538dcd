"""The guard's promises, for each of its owners: `lock`, `lock --quorum`, `lead`, `queue recv`, hooks and workloads."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pty
import select
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from l2sync.process.boot_clock import boot_time
from l2sync.process.descendants import send_signal, with_environment
from l2sync.process.entry_point import command_line
from l2sync.schema.queues import MessageInfo, ReceiveMessageQuery, RenewMessageQuery
from l2sync.schema.quorum import LeaseInfo
from l2sync.schema.requests import Query, Reply, success
from tests.rig.agents import wait
from tests.unit.cli.conftest import FakeAgent

pytestmark = pytest.mark.slow
CLI = [sys.executable, "-m", "l2sync.cli"]
HOOK = """
import getpass, pathlib, sys, trio
from l2sync.agent.config.hooks import HookSection
from l2sync.hooks.launch import Launcher
from l2sync.hooks.schedule import Work
from l2sync.process.descendants import adopt_orphans
adopt_orphans()
hook = HookSection(tuple(sys.argv[2:]), name="a", user=getpass.getuser(), timeout=float(sys.argv[1]))
trio.run(Launcher(pathlib.Path.cwd(), {}).run, hook, Work(), print)
"""
WORKLOAD = """
import sys, trio
from l2sync.process.boot_clock import boot_time
from l2sync.process.output import Output
from l2sync.schema.workloads import Workload
from l2sync.workloads.engine import ProcessEngine
async def main():
    running = await ProcessEngine().start(Workload(name="a", command=tuple(sys.argv[2:])), 7, "/", Output())
    end = boot_time() + int(sys.argv[1]) * 10**9
    running.end_at(end, end + 10**9)
    await running.wait()
trio.run(main)
"""
OWNERS = {
    "lock": [*CLI, "lock", "x", "--"],
    "quorum": [*CLI, "lock", "--quorum", "--name", "a", "--ttl", "{}", "--"],
    "lead": [*CLI, "lead", "a", "--ttl", "{}", "--"],
    "queue": [*CLI, "queue", "recv", "7", "--lease", "{}", "--"],
    "hook": [sys.executable, "-c", HOOK, "{}"],
    "workload": [sys.executable, "-c", WORKLOAD, "{}"],
}
DAEMON = "setsid sh -c 'echo $$ >new; mv new daemon; exec sleep 300' & until [ -e daemon ]; do sleep 0.05; done"


@dataclass
class Run:
    owner: subprocess.Popen[bytes]
    guard: int
    command: int
    daemon: int

    def has_ended(self) -> bool:
        return wait(lambda: not runs(self.command) and not runs(self.daemon), 60)


def state(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "Z"


def runs(pid: int) -> bool:
    return state(pid) not in "ZX"


def grant(query: Query) -> Reply:
    if isinstance(query, ReceiveMessageQuery | RenewMessageQuery):
        return success(MessageInfo(token=17))
    return success(LeaseInfo(17, True, ""))


@pytest.fixture(autouse=True)
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    fake = FakeAgent(tmp_path / "control.sock")
    fake.answer = grant
    monkeypatch.setenv("L2SYNC_SOCKET", str(fake.path))
    yield
    fake.close()
    send_signal(with_environment(f"PLACE={tmp_path}".encode()), signal.SIGKILL)


@contextlib.contextmanager
def started(owner: str, place: Path, then: str = "exec sleep 300", first: str = ":", ttl: int = 600) -> Iterator[Run]:
    """A command that has started a daemon, and goes on with ``then``."""
    script = f"export PLACE={place}; cd $PLACE; {first}; {DAEMON}; echo $PPID $$ >new; mv new pids; {then}"
    words = [str(ttl) if word == "{}" else word for word in OWNERS[owner]]
    with subprocess.Popen([*words, "sh", "-c", script], cwd=place, start_new_session=True) as process:
        try:
            assert wait((place / "pids").exists, 60)
            guard, command = map(int, (place / "pids").read_text().split())
            yield Run(process, guard, command, int((place / "daemon").read_text()))
        finally:
            process.kill()


@pytest.mark.sampled
@pytest.mark.parametrize("owner", OWNERS)
def test_daemons_end_when_the_owner_is_killed_with_its_process_group(owner: str, tmp_path: Path) -> None:
    with started(owner, tmp_path) as run:
        os.killpg(run.owner.pid, signal.SIGKILL)
        assert run.has_ended()


@pytest.mark.sampled
@pytest.mark.parametrize("owner", OWNERS)
def test_daemons_end_when_the_guard_is_killed(owner: str, tmp_path: Path) -> None:
    with started(owner, tmp_path) as run:
        os.kill(run.guard, signal.SIGKILL)
        run.owner.wait(60)
        assert run.has_ended()


@pytest.mark.system
def test_daemons_that_ignore_sigterm_end_at_the_deadline_while_the_owner_is_stopped(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        stopped = []
        for owner in OWNERS.keys() - {"lock"}:  # all in one test, so that their leases expire together
            (tmp_path / owner).mkdir()
            stopped.append(stack.enter_context(started(owner, tmp_path / owner, first="trap '' TERM", ttl=15)))
            stopped[-1].owner.send_signal(signal.SIGSTOP)
        assert all(run.has_ended() for run in stopped)


def test_a_stopped_command_can_handle_its_sigterm(tmp_path: Path) -> None:
    with started("quorum", tmp_path, "trap ': >term; exit' TERM; kill -STOP $$") as run:
        assert wait(lambda: state(run.command) == "T", 60)
        run.owner.kill()
        assert run.has_ended() and (tmp_path / "term").exists()


def test_sigterm_ends_daemons_though_the_guard_was_stopped(tmp_path: Path) -> None:
    with started("quorum", tmp_path) as run:
        os.kill(run.guard, signal.SIGSTOP)
        run.owner.terminate()
        assert run.owner.wait(60) == 128 + signal.SIGTERM and not runs(run.daemon)


@pytest.mark.parametrize("owner", ["lock", "quorum", "queue"])
def test_a_daemon_outlives_a_lock_that_ends_normally(owner: str, tmp_path: Path) -> None:
    with started(owner, tmp_path, "exit 5") as run:
        assert run.owner.wait(60) == 5 and runs(run.daemon) and not runs(run.guard)


def test_a_zombie_that_a_daemon_has_left_in_the_group_does_not_keep_the_lock(tmp_path: Path) -> None:
    with started("quorum", tmp_path, "(sleep 1 & exec setsid sleep 300) & exit 5") as run:
        assert run.owner.wait(60) == 5


def test_a_signal_to_the_parent_reaches_the_command(tmp_path: Path) -> None:
    with started("quorum", tmp_path, "trap 'exit 9' TERM; kill $PPID; sleep 300 & wait") as run:
        assert run.owner.wait(60) == 9


def test_a_daemon_keeps_the_lead(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with started("lead", tmp_path, "exit 5") as run:
        assert wait(lambda: "still run" in capfd.readouterr().err, 60) and run.owner.poll() is None
        os.kill(run.daemon, signal.SIGTERM)
        assert run.owner.wait(60) == 5


def test_ctrl_z_stops_the_job_and_fg_continues_it(tmp_path: Path) -> None:
    ours, theirs = pty.openpty()
    words = [*OWNERS["lock"], "sh", "-c", "echo ready; read line; exit $line"]
    with subprocess.Popen(
        words,
        stdin=theirs,
        stdout=theirs,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    ) as process:
        try:
            assert select.select([ours], (), (), 60)[0]
            os.write(ours, b"\x1a")
            assert wait(lambda: state(process.pid) == "T", 60) and os.tcgetpgrp(ours) == process.pid
            process.send_signal(signal.SIGCONT)
            os.write(ours, b"6\n")
            assert process.wait(60) == 6
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


def test_the_guard_reads_the_deadlines_of_earlier_gates_and_loads_no_other_package() -> None:
    deadlines = (boot_time() + 600 * 10**9).to_bytes(8, sys.byteorder) * 2
    words = command_line("l2sync.workloads.guard", "0", "0", "/", "sh", "-c", "cat /proc/$PPID/maps")
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(deadlines)
        assert b"site-packages" not in process.stdout.read() and process.wait(60) == 0
