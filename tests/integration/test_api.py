"""The whole API before a real agent: schemathesis finds no fault with it, and the agent notices nothing."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.rig.agents import Cluster, wait
from tests.rig.gates import Gate

pytestmark = [pytest.mark.root, pytest.mark.slow]
CONFIG = Path(__file__).with_name("schemathesis.toml")
ENDLESS = ("/events", "/locks", "/settings/changed")
"""They answer when something happens, so they have tests of their own."""


@pytest.mark.extended
def test_schemathesis_finds_no_fault(place: Path) -> None:
    with Cluster(1, place) as cluster:
        cluster.start()
        (agent,) = cluster.agents
        assert wait(agent.answers)
        (agent.tree / "file").write_text("content")
        with Gate(agent) as gate:
            words = ["--phases=fuzzing", "--max-examples=4", "--seed=1", "--generation-deterministic"]
            words += [f"--exclude-path={one}" for one in ENDLESS]
            run = [Path(sys.executable).with_name("schemathesis"), f"--config-file={CONFIG}", "run"]
            done = agent.host.run(
                [*run, f"{gate.url}/l2sync/v1/openapi.json", *words],
                stdout=subprocess.PIPE,
                text=True,
                cwd=place,
            )
            assert done.returncode == 0, done.stdout[-5000:]
            assert gate.get("/l2sync/v1/status")["trees"][0]["name"] == "www"
        lines = (agent.place / "log").read_text().splitlines() + gate.log.read_text().splitlines()
        assert not [line for line in lines if json.loads(line)["level"] == "error"]
