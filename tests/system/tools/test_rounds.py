"""Small rounds of the bench itself: every figure there, equal trees, nothing left behind."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from tests.rig.agents import PATIENCE_S, wait
from tests.rig.file_systems import tmpfs_over

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tools"))

from benchmarks.measure import Sizes  # noqa: E402
from benchmarks.scenarios import SCENARIOS  # noqa: E402

BENCH = [sys.executable, str(ROOT / "tools/bench")]
SMALL = ["--receivers", "2", "--scale", "0.005", "--json"]

pytestmark = [
    pytest.mark.extended,
    pytest.mark.slow,
    pytest.mark.root,
    pytest.mark.skipif(os.geteuid() != 0 or shutil.which("ip") is None, reason="namespaces need root and iproute2"),
    pytest.mark.skipif(shutil.which("rsync") is None, reason="needs rsync"),
]


def namespaces(process: int) -> list[Path]:
    return list(Path("/run/netns").glob(f"l2s-{process}-*"))


def bench(tmp_path: Path, *arguments: str) -> tuple[int, list[dict[str, Any]]]:
    """The exit status, and the results; the working directory is empty afterwards."""
    command = [*BENCH, *arguments, *SMALL, "--workdir", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        out, error = process.communicate(timeout=5 * PATIENCE_S)
    assert process.returncode in (0, 1), error
    assert not list(tmp_path.iterdir())
    assert not namespaces(process.pid)
    return process.returncode, json.loads(out)["results"]


def test_copies_by_rsync_cost_a_transmission_for_each_receiver(tmp_path: Path) -> None:
    status, results = bench(tmp_path, "big", "edits", "--peers", "rsync", "--rate", "100")
    assert status == 0
    assert [result["scenario"] for result in results] == ["big", "edits"]
    large = results[0]
    assert large["link_ratio"] > 1.5
    assert large["sender_bytes"] > 2 * large["payload"]
    assert large["peak"] > 0


def test_sweeps_show_each_step_and_what_became_of_it(tmp_path: Path) -> None:
    # At this rate the slow receiver takes over 5 s longer than the other one, so a stall does not change their order.
    status, results = bench(tmp_path, "receivers", "slow", "--peers", "rsync", "--counts", "1,2", "--rate", "15")
    assert status == 0
    assert [result["label"] for result in results] == ["1 receivers", "2 receivers", "all even", "one slow"]
    assert results[1]["sender_bytes"] > 1.8 * results[0]["sender_bytes"]
    assert results[3]["figures"]["slow_s"] > results[3]["figures"]["others_s"]


@pytest.mark.parametrize("network", ["routed", "multicast"])
@pytest.mark.parametrize("offloads", [(), ("--no-offloads",)], ids=["offloads", "plain"])
def test_the_headers_of_each_udp_segment_count(
    tmp_path_factory: pytest.TempPathFactory, network: str, offloads: tuple[str, ...]
) -> None:
    short = tmp_path_factory.mktemp("w")  # for the path of a socket
    status, (result,) = bench(short, "big", "--peers", "l2sync", "--network", network, *offloads)
    assert status == 0
    assert result["sender_bytes"] > 1.06 * result["payload"]


def test_a_delta_costs_little(tmp_path: Path) -> None:
    status, results = bench(tmp_path, "delta", "--peers", "rsync")
    assert status == 0
    overwritten, inserted = results
    assert 1000 < overwritten["sender_bytes"] < 200_000
    assert 1000 < inserted["sender_bytes"] < 200_000


@pytest.mark.skipif(not shutil.which("cc") or not Path("/usr/include/openssl").exists(), reason="needs cc, libssl-dev")
def test_the_bare_loop_sends_a_right_copy_once_through_a_shaper(tmp_path: Path) -> None:
    status, (result,) = bench(tmp_path, "big", "--peers", "bare-loop", "--rate", "100")
    assert status == 0
    assert result["payload"] < result["sender_bytes"] < 1.06 * result["payload"]


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs the repository")
@pytest.mark.downloads
def test_a_commit_runs_in_turn_with_the_checkout(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
    head = subprocess.run(["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    short = tmp_path_factory.mktemp("w")  # the path of a socket has at most 107 bytes
    status, results = bench(short, "big", "--peers", "l2sync", "--against", "HEAD")
    assert status == 0
    assert [result["peer"] for result in results] == ["l2sync", head[:8]]


def test_a_tool_that_is_not_installed_or_fails_is_a_result_and_ends_nothing_else(tmp_path: Path) -> None:
    status, results = bench(tmp_path, "big", "--peers", "l2sync,rsync", "--command", "/bin/false")
    assert status == 1
    assert "keygen" in results[0]["failure"]
    assert not results[1]["failure"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_ending_it_in_the_middle_leaves_nothing_behind(tmp_path: Path, number: signal.Signals) -> None:
    command = [*BENCH, "big", "--peers", "rsync", "--rate", "0.1", "--receivers", "1", "--workdir", str(tmp_path)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        # Unlike rglob, os.walk passes over directories that vanish.
        assert wait(
            lambda: process.poll() is not None or any("rsyncd.conf" in files for *_, files in os.walk(tmp_path))
        )
        assert process.poll() is None
        process.send_signal(number)
        assert process.wait(timeout=PATIENCE_S) != 0
    assert not list(tmp_path.iterdir())
    assert not namespaces(process.pid)


def test_a_delta_takes_no_more_memory_than_it_declares(tmp_path_factory: pytest.TempPathFactory) -> None:
    place, peak = tmp_path_factory.mktemp("w"), 0
    scale, receivers = 0.125, 3  # large enough for spare files
    options = ["--peers=l2sync", "--rate=0", f"--scale={scale}", f"--receivers={receivers}", f"--workdir={place}"]
    with tmpfs_over(place), subprocess.Popen([*BENCH, "delta", *options]) as process:
        while process.poll() is None:
            peak = max(peak, shutil.disk_usage(place).used)
            time.sleep(0.02)
    assert process.returncode == 0
    assert 0 < peak <= SCENARIOS["delta"].space(Sizes().scaled(scale), receivers)
