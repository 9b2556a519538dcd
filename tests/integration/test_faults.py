"""Agents with bugs: what one path does to them stays at that path, or at its tree, and status tells."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


def poisoned(cluster: Make) -> tuple[Cluster, Agent, Agent, Path]:
    """Two hosts with two trees each; the first one's agent has bugs. And where its second tree is."""
    made = cluster(2)
    for agent in made.agents:
        other = agent.place / "other"
        other.mkdir()
        agent.config.write_text(agent.config.read_text() + f'[[tree]]\nname = "other"\npath = "{other}"\n')
    sick, sound = made.agents
    start(sick)
    sound.start()
    return made, sick, sound, sick.place / "other"


def start(agent: Agent) -> None:
    with open(agent.place / "log", "ab") as log:
        run = [sys.executable, "-m", "tests.integration.poisoned", "run", "--config", str(agent.config)]
        agent.process = agent.host.popen(run, stdout=log, stderr=subprocess.STDOUT)


def reasons(agent: Agent) -> str:
    told = agent.status()
    return "no agent" if told is None else "\n".join(told["reasons"])


def test_what_one_file_does_to_the_agent_holds_up_no_other_and_is_told(cluster: Make) -> None:
    made, sick, sound, other = poisoned(cluster)
    made.flush()
    for name in ("raises", "beside it"):
        (sick.tree / name).write_text("x")
    assert wait(lambda: (sound.tree / "beside it").exists())
    assert wait(lambda: "int too big" in reasons(sick)), reasons(sick)
    flushed = sick.ask("flush", "--timeout", "1")
    assert flushed.returncode == 3 and "int too big" in flushed.stderr
    (sick.tree / "raises").unlink()
    made.flush()
    (sick.tree / "breaks").write_text("x")
    assert wait(lambda: "a bug" in reasons(sick)), reasons(sick)
    (other / "meanwhile").write_text("x")
    assert wait(lambda: (sound.place / "other/meanwhile").exists())
    told = sound.status()
    assert told is not None and told["peers"][0]["state"] == "online"
    (sick.tree / "breaks").unlink()
    made.flush()
    made.judge()


def test_a_tree_that_kills_the_agent_at_each_start_is_left_alone_until_a_user_says_otherwise(cluster: Make) -> None:
    made, sick, sound, other = poisoned(cluster)
    made.flush()
    (sick.tree / "kills").write_text("x")
    for _ in range(3):
        assert sick.process is not None
        sick.process.wait(60)
        start(sick)
    (other / "meanwhile").write_text("x")
    assert wait(lambda: (sound.place / "other/meanwhile").exists())
    assert wait(lambda: "killed 3 times in a row while it scanned it" in reasons(sick)), reasons(sick)
    assert "l2sync approve www" in reasons(sick)
    (sick.tree / "kills").unlink()
    assert sick.ask("approve", "www").returncode == 0
    (sick.tree / "healed").write_text("x")
    made.flush()
    made.judge()
    assert (sound.tree / "healed").exists()
