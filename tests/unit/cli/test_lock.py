"""`l2sync lock`: whose exit status, and when the lock ends."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pty
import signal
import subprocess
import sys
import termios
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.cli.base.connection import named
from l2sync.schema.requests import LockQuery, Named, Query, Reply, StatusQuery, UnlockQuery, failure, success

from .conftest import STATUS, FakeAgent

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture(autouse=True)
def grant(request: pytest.FixtureRequest) -> None:
    if "agent" in request.fixturenames:
        request.getfixturevalue("agent").answer = lambda query: success()


def test_the_exit_status_is_the_commands(agent: FakeAgent, l2sync: Run, tmp_path: Path) -> None:
    status, out, _ = l2sync("lock", tmp_path / "a", tmp_path / "b", "--wait", "2", "--", "sh", "-c", "echo x; exit 7")
    assert (status, out) == (7, "x\n")
    paths = (named(bytes(tmp_path / "a")), named(bytes(tmp_path / "b")))
    assert agent.asked == [LockQuery(paths, 2.0), UnlockQuery()]


def test_relative_paths_are_those_of_the_caller(
    agent: FakeAgent, l2sync: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert l2sync("lock", "x/../y", "--", "true")[0] == 0
    assert agent.asked[0] == LockQuery((Named(bytes(tmp_path / "y"), bytes(tmp_path / "y"), b"x/../y"),), None)


def test_options_of_the_command_are_left_to_it(agent: FakeAgent, l2sync: Run) -> None:
    assert l2sync("lock", "x", "--", "echo", "--wait", "1", "--", "y") == (0, "--wait 1 -- y\n", "")


def test_a_lock_not_to_be_had_in_time_runs_nothing(agent: FakeAgent, l2sync: Run, tmp_path: Path) -> None:
    agent.refuse("timeout", "web2 holds srv of www")
    status, _, err = l2sync("lock", "x", "--", "touch", tmp_path / "ran")
    assert (status, err) == (3, "l2sync: web2 holds srv of www\n")
    assert not (tmp_path / "ran").exists()


@pytest.mark.slow
def test_who_waits_for_long_is_told_for_whom(agent: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("l2sync.client.blocking._LONG_S", 0.05)
    status_asked = threading.Semaphore(0)

    def late(query: Query) -> Reply:
        if isinstance(query, StatusQuery):
            status_asked.release()
            return success({**STATUS, "reasons": ["www: web2 has locked a; changes there wait"]})
        if not isinstance(query, UnlockQuery):
            status_asked.acquire(timeout=30)
        return success()

    agent.answer = late
    status, _, err = l2sync("lock", "x", "--", "true")
    assert (status, err) == (0, "l2sync: waiting: web2 has locked a in www\n")
    status, _, err = l2sync("flush")
    assert (status, err) == (0, "l2sync: waiting: www: web2 has locked a; changes there wait\n")


def test_a_path_outside_every_tree_is_wrong_usage(agent: FakeAgent, l2sync: Run) -> None:
    agent.refuse("outside", "/etc is in none of the trees")
    assert l2sync("lock", "/etc", "--", "true")[0] == 64


@pytest.mark.parametrize(("command", "status"), [("no-such-command", 127), ("/etc/passwd", 126)])
def test_a_command_that_cannot_run_gives_the_lock_back(
    agent: FakeAgent, l2sync: Run, monkeypatch: pytest.MonkeyPatch, command: str, status: int
) -> None:
    monkeypatch.setenv("PATH", os.defpath)  # a directory in PATH that the user may not search gives EACCES
    assert l2sync("lock", "x", "--", command)[0] == status
    assert agent.gone.wait(30)


def test_a_command_that_is_killed_ends_as_in_a_shell(agent: FakeAgent, l2sync: Run) -> None:
    assert l2sync("lock", "x", "--", "sh", "-c", "kill -KILL $$")[0] == 128 + signal.SIGKILL
    assert agent.asked[-1] == UnlockQuery()


def test_a_lock_that_was_lost_meanwhile_is_told(agent: FakeAgent, l2sync: Run) -> None:
    def lose(query: Query) -> Reply:
        return failure("failed", "no such lock") if isinstance(query, UnlockQuery) else success()

    agent.answer = lose
    status, _, err = l2sync("lock", "x", "--", "true")
    assert status == 0
    assert "the lock was lost" in err


def test_nothing_to_run_is_wrong_usage(l2sync: Run) -> None:
    assert l2sync("lock", "x")[0] == 64
    assert l2sync("lock", "x", "--")[0] == 64


@contextlib.contextmanager
def started(script: str, *options: str) -> Iterator[subprocess.Popen[str]]:
    """`l2sync lock` around a shell script, once that has said that it is ready; nothing of it is left afterwards."""
    command = [sys.executable, "-m", "l2sync.cli", "lock", "x", *options, "--", "sh", "-c", script]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, stdout=pipe, stderr=pipe if options else None, text=True, start_new_session=True
    ) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.slow
def test_a_signal_reaches_the_command_before_the_lock_ends(agent: FakeAgent) -> None:
    with started("trap 'echo stopped; exit 9' TERM; echo ready; while :; do sleep 0.05; done") as process:
        assert len(agent.asked) == 1
        process.terminate()
        assert process.stdout is not None
        assert process.stdout.readline() == "stopped\n"
        assert process.wait(30) == 9
    assert agent.asked[-1] == UnlockQuery()


@pytest.mark.slow
@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGHUP, signal.SIGINT])
def test_what_the_command_started_ends_with_it(agent: FakeAgent, how: signal.Signals) -> None:
    """A shell that is told to end does not tell its children."""
    with started("(trap '' HUP INT; sleep 60) & sleep 60 & echo ready; wait") as process:
        begin = time.monotonic()
        process.send_signal(how)
        assert process.stdout is not None
        # Both hold the other end of the pipe: nothing is left when it ends.
        assert process.stdout.read() == ""
        assert process.wait(30) == 128 + how and time.monotonic() - begin < 40
    assert agent.asked[-1] == UnlockQuery()


@pytest.mark.slow
def test_the_lock_lasts_as_long_as_what_the_command_left_running(agent: FakeAgent) -> None:
    with started("(sleep 1.5; echo late) & echo ready; exit 5") as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "late\n"
        assert process.wait(30) == 5
    assert agent.asked[-1] == UnlockQuery()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("action", "status"), [("tell", 0), ("end", 128 + signal.SIGTERM), ("USR1", 7), ("sigusr1", 7)]
)
def test_a_command_whose_agent_dies_is_told_or_ended(
    agent: FakeAgent, tmp_path: Path, action: str, status: int
) -> None:
    script = f"trap 'exit 7' USR1; echo ready; until [ -e {tmp_path}/end ]; do sleep 0.05; done; sleep 0.5"
    with started(script, "--on-loss", action) as process:
        agent.drop()
        assert process.stderr is not None and "the lock is lost" in process.stderr.readline()
        if action == "tell":
            (tmp_path / "end").touch()
        assert process.wait(30) == status


def test_an_unknown_action_is_wrong_usage(l2sync: Run) -> None:
    status, _, err = l2sync("lock", "x", "--on-loss", "explode", "--", "true")
    assert status == 64 and "explode" in err


@pytest.mark.slow
def test_on_a_terminal_the_command_reads_from_it_and_ctrl_c_ends_it(agent: FakeAgent) -> None:
    ours, theirs = pty.openpty()

    def settle() -> None:
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)

    def heard(word: bytes) -> bool:
        seen = b""
        while word not in seen:
            seen += os.read(ours, 1000)
        return True

    script = "trap 'exit 130' INT; echo ready; read line; echo got $line; while :; do sleep 0.05; done"
    command = [sys.executable, "-m", "l2sync.cli", "lock", "x", "--", "sh", "-c", script]
    with subprocess.Popen(
        command, stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True, preexec_fn=settle
    ) as process:
        try:
            assert heard(b"ready")
            os.write(ours, b"this\n")
            assert heard(b"got this")
            os.write(ours, b"\x03")
            assert process.wait(30) == 128 + signal.SIGINT
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)
    assert agent.asked[-1] == UnlockQuery()


@pytest.mark.slow
def test_ctrl_c_ends_the_command_and_then_the_lock(agent: FakeAgent) -> None:
    # With a trap: a shell without one may lose a signal that comes just before it starts a program.
    with started("trap 'exit 130' INT; echo ready; while :; do sleep 0.05; done") as process:
        os.killpg(process.pid, signal.SIGINT)
        assert process.wait(30) == 128 + signal.SIGINT
    assert agent.asked[-1] == UnlockQuery()


@pytest.mark.slow
def test_being_killed_ends_the_lock_and_the_command(agent: FakeAgent) -> None:
    with started("sleep 60 & echo ready; sleep 60") as process:
        process.kill()
        assert agent.gone.wait(30)
        # The command holds the other end of our pipe: it ends when the command does.
        assert process.stdout is not None
        assert process.stdout.read() == ""
