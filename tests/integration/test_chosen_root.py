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


@pytest.mark.parametrize("is_running", [True, False], ids=["running", "restarted"])
@pytest.mark.parametrize("owner", [0, USER])
def test_a_private_root_that_is_made_anew_and_restored_is_private(made, owner, is_running):
    first, second = made.agents
    fill(first.tree, secret="s")
    for path in (first.tree / "secret", first.tree, second.tree):
        os.chown(path, owner, owner)
        path.chmod(0o700 if path.is_dir() else 0o644)
    started(made)
    if not is_running:
        second.end()
    second.tree.rename(second.place / "former")
    fill(second.tree).chmod(0o755)
    if not is_running:
        second.start()
    assert wait(lambda: "no marker" in (paused(second) or "") and paused(first))
    assert second.ask("restore", "www", timeout=30).returncode == 0
    assert wait(lambda: files(second.tree) == {"secret": "s"})
    assert second.tree.stat().st_mode & 0o777 == 0o700
    made.settle(30)
    for agent in made.agents:
        assert (agent.tree.stat().st_uid, agent.tree.stat().st_mode & 0o777) == (owner, 0o700)
        assert (agent.tree / "secret").stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("direction", ["both", "receive"])
def test_a_root_that_cannot_be_closed_as_the_clusters_takes_no_files(made, direction):
    first, second = made.agents
    second.config.write_text(f'{second.config.read_text()}direction = "{direction}"\n')
    fill(first.tree, secret="s").chmod(0o700)
    for path in (first.tree / "secret", first.tree):
        os.chown(path, USER, USER)
    second.tree.chmod(0o755)
    made.start()
    assert wait(lambda: files(second.tree) or "could not be set" in str(second.status()))
    assert not files(second.tree) and "by hand" in str(second.status())
    second.tree.chmod(0o700)
    os.chown(second.tree, USER, USER)
    made.settle(30)
    assert files(second.tree) == {"secret": "s"}


@pytest.mark.parametrize("is_replaced", [False, True])
def test_init_notes_the_root_that_it_has_found(made, is_replaced):
    agent = made.agents[0]
    agent.tree = fill(home(agent) / "www", index="live")
    agent.init()
    if is_replaced:
        agent.tree.rename(home(agent) / "former")
        fill(home(agent) / "private", secret="s").rename(agent.tree).chmod(0o700)
    agent.start()
    assert wait(lambda: paused(agent) or (agent.tree / ".l2sync/id").exists())
    assert bool(paused(agent)) == is_replaced
    if is_replaced:
        (agent.tree / ".l2sync").mkdir(0o700)
        assert wait((agent.tree / ".l2sync/id").exists)
