"""What an administrator meets at a root below a user's directory (decision 155)."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

from .test_tree_command import USER, files, fill, l2sync, started

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.fixture
def made(tmp_path_factory):
    with Cluster(2, tmp_path_factory.mktemp("c")) as cluster:
        yield cluster


def home(agent: Agent) -> Path:
    os.chown(place := fill(agent.place / "home"), USER, USER)
    return place


def move(agent: Agent, root: Path) -> None:
    agent.config.write_text(agent.config.read_text().replace(str(agent.tree), str(root)))
    agent.tree = root


def link(agent: Agent, parent: Path, target: Path) -> None:
    (parent / "www").symlink_to(target)
    move(agent, parent / "www")


def paused(agent: Agent) -> str | None:
    return (status := agent.status()) and status["trees"][-1]["paused_reason"]


def offline(agent: Agent, *words) -> str:
    command = [sys.executable, "-m", "l2sync.cli", *words, "--config", agent.config]
    done = agent.host.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    return done.stdout + done.stderr


def replace(made: Cluster, **content: str) -> list[Agent]:
    second = made.agents[1]
    move(second, fill(home(second) / "www"))
    started(made)
    (other := fill(home(second) / "other", **content)).chmod(0o700)
    with second.stopped():
        second.tree.rename(home(second) / "former")
        other.rename(second.tree)
    return made.agents


def test_the_real_path_can_be_set(made):
    agent = made.agents[0]
    link(agent, home(agent), real := agent.tree)
    agent.start()
    assert wait(lambda: paused(agent))
    l2sync(agent, "config", "set", "tree.www.path", real)
    assert wait(lambda: not paused(agent))


def test_check_names_the_link(made):
    agent = made.agents[0]
    link(agent, home(agent), agent.tree)
    assert str(home(agent)) in offline(agent, "check")


def test_a_root_added_before_the_first_start_is_known(made):
    agent = made.agents[0]
    root = home(agent) / "docs"
    assert "added docs" in offline(agent, "tree", "add", "docs", root)
    fill(home(agent) / "private", secret="s").rename(root).chmod(0o700)
    agent.start()
    assert wait(lambda: paused(agent) or (root / ".l2sync/id").exists())
    assert paused(agent)


def test_a_new_disk_is_not_held(made):
    second = made.agents[1]
    move(second, fill(home(second) / "www"))
    started(made)
    ((disk := fill(second.place / "disk")) / "lost+found").mkdir(0o700)
    subprocess.run(["nsenter", "-m", "-t", str(second.process.pid), "mount", "--bind", disk, second.tree], check=True)
    assert wait(lambda: paused(second) or (disk / ".l2sync/id").exists())
    assert not paused(second)


def test_roots_link_is_followed(made):
    first, second = made.agents
    link(second, second.place, second.tree)
    fill(first.tree, index="live")
    started(made)
    assert wait(lambda: files(second.tree) == {"index": "live"})


def test_no_decision_sends_a_replacement_and_the_former_root_ends_the_pause(made):
    first, second = replace(made, secret="s")
    assert wait(lambda: paused(second))
    for decision in ("restore", "approve"):
        second.ask(decision, "www")
    assert "was replaced" in paused(second)
    second.tree.rename(home(second) / "other")
    (home(second) / "former").rename(second.tree)
    made.settle(30)
    assert not files(first.tree)
