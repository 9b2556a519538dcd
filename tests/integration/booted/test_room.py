"""What a run leaves behind: nothing, however it ends."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.rig.agents import wait

from .machine import Room
from .pages import ROOT

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
_KILLED = """
import os, signal
from tests.integration.booted.debian import fresh_root
from tests.integration.booted.machine import Room
with Room() as room:
    room.add("web", [fresh_root()]).boot()
    print(room.lab.name, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
"""


def left(name: str) -> list[str]:
    """Files, mounts, processes, namespaces and control groups of a run."""
    places = [Path(place) for place in ("/dev/shm", "/run/netns", "/run/systemd/nspawn/propagate")]
    places += Path("/sys/fs/cgroup").glob("*")
    found = [str(path) for place in places if place.is_dir() for path in place.iterdir()]
    found += Path("/proc/mounts").read_text().splitlines()
    found += subprocess.run(["ps", "-eo", "args"], capture_output=True, text=True, check=True).stdout.splitlines()
    return [one for one in found if f"{name}-" in one]


def test_a_run_that_was_killed_is_cleaned_up_by_the_next() -> None:
    done = subprocess.run([sys.executable, "-c", _KILLED], cwd=ROOT, capture_output=True, text=True, check=False)
    name = done.stdout.strip()
    assert name and left(name), done.stderr
    others = Path(f"/dev/shm/l2s-others-{os.getpid()}")
    others.mkdir()
    try:
        with Room() as room:
            assert wait(lambda: left(name) == []), left(name)  # killed processes take a moment to exit
            assert others.exists()
        assert left(room.lab.name) == []
    finally:
        others.rmdir()
