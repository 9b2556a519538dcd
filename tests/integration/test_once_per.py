"""`l2sync lock --once-per` on real agents, members of the quorum or not."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from pathlib import Path

import pytest

from l2sync.client.blocking import Client
from l2sync.schema.quorum import LeaseInfo, LeaseQuery, ReleaseLeaseQuery, SetSettingQuery
from tests.rig.agents import PATIENCE_S, Cluster
from tests.rig.quorum.faults import environment, found_quorum, run

pytestmark = [pytest.mark.root, pytest.mark.slow]

PERIOD_S = 366 * 86400
ONCE = ("lock", "--quorum", "--name", "job", "--ttl", "60s", "--once-per", "366d")


def test_a_job_runs_once_in_each_period(place: Path) -> None:
    log = place / "runs"
    job = ("--", "sh", "-c", f"echo run >>{log}; exit 7")
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 1)
        first, second, third = cluster.agents

        def record_run(at: float) -> None:
            assert first.request(SetSettingQuery("l2sync/once/job", json.dumps({"at": at, "host": "web9"}).encode())).ok

        # What does not start the job leaves the period free.
        assert run(first, *ONCE, "--", "no-such-program").returncode == 127
        with Client(first.socket) as client:
            held = client.ask(LeaseQuery(600, ("job",)), LeaseInfo)
            assert run(first, *ONCE, "--wait", "0", *job).returncode == 3
            client.request(ReleaseLeaseQuery(held.token))

        command = [sys.executable, "-m", "l2sync.cli", *ONCE, *job]
        racers = [subprocess.Popen(command, env=environment(agent)) for agent in cluster.agents]
        assert sorted(racer.wait(PATIENCE_S) for racer in racers) == [0, 0, 7]
        late = run(third, *ONCE, *job)
        assert (late.returncode, late.stdout, late.stderr, log.read_text()) == (0, "", "", "run\n")

        record_run(time.time() - PERIOD_S - 86400)
        assert [run(agent, *ONCE, *job).returncode for agent in (second, first)] == [7, 0]

        record_run(time.time() + PERIOD_S)
        blocked = run(first, *ONCE, *job)
        assert blocked.returncode == 1 and "l2sync setting unset l2sync/once/job" in blocked.stderr
        assert log.read_text() == "run\nrun\n"
