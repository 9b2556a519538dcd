"""The process that guards a workload's command: nothing of it is left when its time is over."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.process.boot_clock import boot_time
from l2sync.process.entry_point import command_line
from l2sync.process.guard import END_TIMES
from l2sync.workloads import guard
from tests.rig.agents import wait

pytestmark = pytest.mark.slow
SECOND = 1_000_000_000
LEASE_S = 6
"""Longer than a busy machine stalls a test between two renewals."""
STUBBORN = "trap '' TERM; touch {0}; while :; do sleep 0.05; done"
DETACHED = "setsid sh -c \"trap '' TERM; echo \\$\\$ >{0}; while :; do sleep 0.05; done\" & sleep 100"


@contextlib.contextmanager
def running(script: str, memory: int = 0, processors: int = 0, place: str = "/") -> Iterator[subprocess.Popen[bytes]]:
    words = command_line(guard.__name__, str(memory), str(processors), place, "sh", "-c", script)
    with subprocess.Popen(
        words, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        tell(process, 60, 60)
        try:
            yield process
        finally:
            process.kill()


def tell(process: subprocess.Popen[bytes], terminate_s: float, kill_s: float) -> None:
    now = boot_time()
    assert process.stdin is not None
    process.stdin.write(END_TIMES.pack(now + int(terminate_s * SECOND), now + int(kill_s * SECOND)))


def test_it_ends_with_the_status_of_its_command(tmp_path: Path) -> None:
    with running("pwd; exit 7", place=str(tmp_path)) as process:
        assert process.wait(30) == 7
        assert process.stdout is not None and process.stdout.read().decode().strip() == str(tmp_path)


def test_a_command_that_ignores_everything_is_killed_in_time(tmp_path: Path) -> None:
    with running(STUBBORN.format(tmp_path / "up")) as process:
        assert wait((tmp_path / "up").exists, 30)
        began = time.monotonic()
        tell(process, 0.1, 0.6)
        assert process.wait(30) == 128 + signal.SIGKILL
        assert time.monotonic() - began > 0.5


@pytest.mark.system
def test_a_renewal_puts_the_end_off(tmp_path: Path) -> None:
    with running(f"touch {tmp_path}/up; exec sleep 100") as process:
        assert wait((tmp_path / "up").exists, 30)
        tell(process, LEASE_S, LEASE_S)
        time.sleep(0.3)
        tell(process, 60, 60)
        time.sleep(LEASE_S)
        assert process.poll() is None
        tell(process, 0.1, 0.1)
        assert process.wait(30) != 0


@pytest.mark.system
def test_a_command_has_all_the_time_to_end_that_the_gate_gives_it_while_the_lock_lasts(tmp_path: Path) -> None:
    script = "trap 'touch told' TERM; touch up; until [ -e end ]; do sleep 0.2; done; exit 5"
    with running(script, place=str(tmp_path)) as process:
        assert wait((tmp_path / "up").exists, 30)
        tell(process, 0, LEASE_S)
        assert wait((tmp_path / "told").exists, 30)
        tell(process, 0, 60)
        time.sleep(LEASE_S)
        (tmp_path / "end").touch()
        assert process.wait(30) == 5


def test_what_a_command_has_left_behind_ends_though_the_lock_is_renewed_just_then(tmp_path: Path) -> None:
    left = "trap ': >told; exit' TERM; touch up; while :; do sleep 0.05; done"
    script = f'setsid sh -c "{left}" & until [ -e up ]; do sleep 0.01; done; exit 3'
    with running(script, place=str(tmp_path)) as process:
        end = time.monotonic() + 30
        while process.poll() is None and time.monotonic() < end:
            with contextlib.suppress(BrokenPipeError):
                tell(process, 60, 60)
        assert process.poll() == 3 and (tmp_path / "told").exists()


@pytest.mark.system
def test_a_command_that_was_told_to_end_does_not_go_on_when_the_lock_is_renewed_late(tmp_path: Path) -> None:
    with running(f"trap ': >{tmp_path}/term' TERM; : >{tmp_path}/up; while :; do sleep 0.05; done") as process:
        assert wait((tmp_path / "up").exists)
        tell(process, 0, 60)
        assert wait((tmp_path / "term").exists)
        tell(process, 600, 600)
        assert process.wait(30) == 128 + signal.SIGKILL


def test_it_ends_a_process_that_has_left_its_group_and_session(tmp_path: Path) -> None:
    with running(DETACHED.format(tmp_path / "pid")) as process:
        assert wait(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text() != "", 30)
        pid = int((tmp_path / "pid").read_text())
        tell(process, 0, 0.3)
        process.wait(30)
        assert not os.path.exists(f"/proc/{pid}")


def test_it_ends_its_command_when_the_gate_is_gone(tmp_path: Path) -> None:
    with running(
        f"trap 'touch {tmp_path}/told; exit' TERM; touch {tmp_path}/up; while :; do sleep 0.05; done"
    ) as process:
        assert wait((tmp_path / "up").exists, 30)
        assert process.stdin is not None
        process.stdin.close()
        process.wait(30)
        assert (tmp_path / "told").exists()


def test_a_command_dies_with_its_guard(tmp_path: Path) -> None:
    with running(f"echo $$ >{tmp_path}/new; mv {tmp_path}/new {tmp_path}/pid; exec sleep 100") as process:
        assert wait((tmp_path / "pid").exists, 30)
        pid = int((tmp_path / "pid").read_text())
        process.kill()
        assert wait(lambda: not _runs(pid), 30)


def test_a_command_has_the_limits_of_its_workload() -> None:
    with running("ulimit -d; nproc", memory=64 << 20, processors=1) as process:
        assert process.stdout is not None and process.stdout.read().split() == [b"65536", b"1"]


@pytest.mark.parametrize(
    ("groups", "name", "quota", "expected"),
    [
        ("0::/a:b\n", "a:b/cpu.max", "10000 100000\n", True),
        ("0::/a\n", "a/cpu.max", "max 100000\n", False),
        ("0::/a/b\n", "a/cpu.max", "10000 100000\n", False),
        ("3:cpuset:/\n2:cpu,cpuacct:/a\n0::/a\n", "cpu,cpuacct/a/cpu.cfs_quota_us", "10000\n", True),
        ("2:cpu:/a\n0::/a\n", "cpu/a/cpu.cfs_quota_us", "-1\n", False),
    ],
)
def test_only_the_quota_of_its_own_group_counts(
    tmp_path: Path, groups: str, name: str, quota: str, expected: bool
) -> None:
    for file, text in ((tmp_path / "proc/self/cgroup", groups), (tmp_path / "sys/fs/cgroup" / name, quota)):
        file.parent.mkdir(parents=True)
        file.write_text(text)
    assert guard.has_cpu_quota(f"{tmp_path}/") is expected


@pytest.mark.parametrize("has_quota", [True, False])
def test_a_command_yields_to_its_guard_under_a_cpu_quota(has_quota: bool) -> None:
    code = f"import {guard.__name__} as g; g.has_cpu_quota = lambda: {has_quota}; g.main('0', '0', '/', 'nice')"
    with subprocess.Popen([sys.executable, "-c", code], 0, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        tell(process, 600, 600)
        assert process.stdout is not None and int(process.stdout.read()) == (19 if has_quota else os.nice(0))


@pytest.mark.parametrize(("place", "told"), [("/", "no-such-program: No such file"), ("/none", "/none: No such file")])
def test_it_says_why_a_command_cannot_run(monkeypatch: pytest.MonkeyPatch, place: str, told: str) -> None:
    monkeypatch.setenv("PATH", os.defpath)  # a directory in PATH that the user may not search gives EACCES
    words = command_line(guard.__name__, "0", "0", place, "no-such-program")
    with subprocess.Popen(words, 0, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        tell(process, 600, 600)  # stdin stays open: at its end, the guard would stop the command first
        assert told in process.stderr.read().decode()
        assert process.wait(60) == 127


def test_nothing_begins_when_the_lock_has_ended_already(tmp_path: Path) -> None:
    for times in (b"", END_TIMES.pack(1, 1)):
        words = command_line(guard.__name__, "0", "0", "/", "touch", str(tmp_path / "x"))
        assert subprocess.run(words, input=times, check=False).returncode == 0
        assert not (tmp_path / "x").exists()


def _runs(pid: int) -> bool:
    try:
        return " Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False
