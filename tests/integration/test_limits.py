"""Commands that pass a limit, against a real agent. Both have a cap on memory, and the command on its time."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from collections.abc import Callable

import pytest

from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
LONG = "x" * 100_000


def cap_command() -> None:
    resource.setrlimit(resource.RLIMIT_AS, (512 << 20,) * 2)
    resource.setrlimit(resource.RLIMIT_CPU, (30, 30))


def run_capped(agent: Agent, words: list[str]) -> subprocess.CompletedProcess[str]:
    """Run a command with a standard input that never ends."""
    with open("/dev/zero", "rb") as endless:
        return subprocess.run(
            [sys.executable, "-m", "l2sync.cli", *words],
            env={**os.environ, "L2SYNC_SOCKET": str(agent.socket)},
            stdin=endless,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            preexec_fn=cap_command,
            check=False,
        )


def test_each_refusal_names_its_limit_and_the_agent_goes_on(cluster: Callable[[int], Cluster]) -> None:
    made = cluster(1)
    made.start()
    (agent,) = made.agents
    assert agent.process is not None and wait(agent.answers)
    resource.prlimit(agent.process.pid, resource.RLIMIT_AS, (4 << 30,) * 2)
    assert agent.ask("quorum", "start").returncode == 0
    paths = [str(agent.tree / f"a-file-with-the-number-{number}") for number in range(6000)]
    cases = [
        (["lock", *paths, "--", "true"], "the request is larger than 1 MiB"),
        (["lock", "--quorum", *paths, "--", "true"], "the request is larger than 1 MiB"),
        (["lock", *paths[:1001], "--", "true"], "of 1000 paths each"),
        (["lock", "--quorum", *paths[:1025], "--", "true"], "1 to 1024 names or paths"),
        (["lock", "--wait", "nan", paths[0], "--", "true"], "--wait"),
        (["why", "www:" + "d/" * 5000], "128"),
        (["setting", "set", LONG, "1"], "name has 1 to 1024 bytes"),
        (["setting", "set", "a", LONG], "value has 65536 bytes"),
        (["queue", "send", "jobs"], "a message has 65536 bytes"),
        (["queue", "names", "x" * 65, "5"], "1 to 64 characters"),
        (["workload", "add", "w", "--", "echo", *["x" * 30_000] * 3], "65536 bytes"),
        (["workload", "add", "w", "--cpu", "nan", "--", "true"], "--cpu"),
        (["workload", "guard", "--", "true"], "only the gate can start this unit"),
    ]
    wrong = []
    for words, expected in cases:
        done = run_capped(agent, words)
        if done.returncode not in (1, 64) or expected not in done.stderr or "Traceback" in done.stderr:
            wrong.append((" ".join(words)[:60], done.returncode, done.stderr[-300:]))
    assert wrong == []
    assert agent.answers() and "control_request_failed" not in (agent.place / "log").read_text()
