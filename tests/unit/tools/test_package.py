"""`tools/package` without a build: its progress, and the Pythons that the package accepts."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


def start_build(script: str, stderr: int = subprocess.PIPE) -> subprocess.Popen[bytes]:
    code = f"from build_progress import run_in_steps; run_in_steps(['/bin/sh', '-c', {script!r}], {{}})"
    return subprocess.Popen([sys.executable, "-c", code], cwd=ROOT / "tools", stdin=subprocess.PIPE, stderr=stderr)


def test_each_step_is_shown_when_it_begins() -> None:
    with start_build("echo step: one; read go; echo noise; echo step: two") as build:
        assert build.stderr.read(8) == b"one ... "
        assert re.fullmatch(rb"\d+ s\ntwo \.\.\. \d+ s\n", build.communicate(b"\n")[1])
    assert build.returncode == 0


def test_a_failed_build_shows_its_output() -> None:
    with start_build(r"echo step: one; printf 'no wheel \377\n' >&2; exit 2") as build:
        assert b"no wheel" in build.communicate()[1]
    assert build.returncode == 1


@pytest.mark.slow
def test_a_terminal_shows_the_seconds_of_a_running_step() -> None:
    master, terminal = os.openpty()
    with open(master, "rb") as screen, start_build("echo step: one; read go || true", terminal):
        os.close(terminal)
        assert re.fullmatch(rb"one \.\.\. \rone \.\.\. \d", screen.read(18))


def test_the_package_accepts_exactly_the_pythons_whose_wheels_it_has() -> None:
    (bundled,) = re.findall(r"(?m)^PYTHONS = (.*)", (ROOT / "debian/rules").read_text())
    (allowed,) = re.findall(r"for version in (.*);", (ROOT / "debian/find-python.sh").read_text())
    assert bundled.split() == allowed.split()[::-1]
    assert bundled.split()[0] == (ROOT / ".python-version").read_text().strip()
