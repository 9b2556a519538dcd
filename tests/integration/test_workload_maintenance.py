"""Stop timeouts, health checks and draining, on real hosts."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import pytest

from tests.rig.agents import wait
from tests.rig.quorum.faults import run

from .in_process import poll
from .test_workloads import Site, site

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]


def program(on_term: str, ready: Path) -> tuple[str, ...]:
    return "--", "sh", "-c", f"trap {shlex.quote(on_term)} TERM; : >{ready}; while :; do sleep 1 & wait $!; done"


def listed(here: Site, name: str) -> dict[str, Any]:
    return next((one for one in json.loads(here.listed("--json") or "[]") if one["workload"]["name"] == name), {})


def status(here: Site) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(poll(here.cluster.agents[0], "status", "--json").stdout)
    return found


def test_workloads_leave_a_host_in_order_or_the_command_says_why_not(place: Path) -> None:
    with site(place) as here:
        _drain_waits_for_a_slow_stop(here, place)
        _a_kill_is_reported(here, place)
        _a_hung_program_is_restarted_and_then_moved(here, place)


def _drain_waits_for_a_slow_stop(here: Site, place: Path) -> None:
    # It needs longer than both the lease and the default stop timeout, once
    save = f"[ -e {place}/saved ] || sleep 11; : >{place}/saved; exit"
    here.command("add", "slow", "--tree", "www", "--stop-timeout", "100s", *program(save, place / "slow"))
    assert wait((place / "slow").exists)
    first = listed(here, "slow")["host"]
    out = here.command("drain", first)
    second = listed(here, "slow")["host"]
    assert out == f"slow runs on {second}\n{first} is drained\n" and second != first
    assert (place / "saved").exists()
    assert f"drained: {first}" in here.listed()
    assert wait(lambda: status(here)["drained"] == [first])
    refused = run(here.cluster.agents[0], "workload", "move", "slow", first)
    assert refused.returncode == 1
    # With nowhere to go, it keeps running
    (third,) = {"web0", "web1", "web2"} - {first, second}
    here.command("drain", third)
    stuck = run(here.cluster.agents[0], "workload", "drain", second, "--timeout", "2s")
    assert stuck.returncode == 3 and f"not all workloads have moved from {second}: slow:" in stuck.stderr
    assert wait(lambda: (listed(here, "slow").get("state"), listed(here, "slow").get("host")) == ("running", second))
    for host in (second, first, third):
        here.command("undrain", host)
    here.command("remove", "slow")


def _a_kill_is_reported(here: Site, place: Path) -> None:
    here.command("add", "deaf", "--stop-timeout", "1s", *program("", place / "deaf"))
    assert wait((place / "deaf").exists)
    first = listed(here, "deaf")["host"]
    moved = run(here.cluster.agents[0], "workload", "move", "deaf", "web1" if first == "web0" else "web0")
    text = f"deaf was killed on {first}: it did not stop within its stop timeout of 1s"
    assert moved.returncode == 1 and text in moved.stderr, moved.stderr
    assert text in " ".join(here.listed().split())
    assert wait(lambda: text in poll(here.cluster.agents[0], "events", "--since", "1h").stdout)
    here.command("remove", "deaf")


def _a_hung_program_is_restarted_and_then_moved(here: Site, place: Path) -> None:
    # It hangs as long as it runs under its first lock, and so on its first host
    check = f'[ "$L2SYNC_TOKEN" != "$(head -n1 {place}/tokens)" ]'
    options = ("--health-interval", "0.5s", "--health-start-period", "0", "--health-retries", "2", "--no-wait")
    script = f"echo $L2SYNC_TOKEN >>{place}/tokens; exec sleep 1000"
    (place / "tokens").touch()
    here.command("add", "hung", "--health-check", check, *options, "--", "sh", "-c", script)
    assert wait(lambda: len(set((place / "tokens").read_text().split())) > 1), here.logs()
    tokens = (place / "tokens").read_text().split()
    assert tokens.count(tokens[0]) == 3
    assert wait(lambda: listed(here, "hung").get("state") == "running")
    found = listed(here, "hung")
    assert found["incident"]["kind"] == "unhealthy" and f"on {found['host']}" not in found["incident"]["text"]
