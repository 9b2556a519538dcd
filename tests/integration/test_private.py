"""What whoever owns a tree's root does to `.l2sync`, with real agents: it stops nobody, and is not taken for theirs."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
USER = 12345


def as_user(*command: str | Path) -> int:
    """Run it as the user that the roots belong to; its exit status."""
    return subprocess.run(command, user=USER, group=USER, extra_groups=[], check=False).returncode


def paused(agent: Agent) -> str:
    told = agent.status()
    return str((told or {"trees": [{}]})["trees"][0].get("paused_reason") or "")


def shared(cluster: Make) -> Cluster:
    """Three agents in sync; the root belongs to a user on all of them."""
    made = cluster(3)
    for agent in made.agents:
        agent.config.write_text(agent.config.read_text() + "privileged = true\n")
    made.place.chmod(0o711)
    os.chown(made.agents[0].tree, USER, USER)
    (made.agents[0].tree / "d").mkdir(mode=0o700)
    (made.agents[0].tree / "d/f0").write_text("root's")
    made.start()
    made.flush()
    return made


def go_on(made: Cluster, number: int) -> None:
    """A file of each agent reaches all others, and no tree is paused."""
    for agent in made.agents:
        (agent.tree / f"d/of{agent.number}-{number}").write_text("goes on")
    made.flush()
    made.judge()
    assert all(len(list(agent.tree.glob(f"d/of*-{number}"))) == 3 for agent in made.agents)
    assert [paused(agent) for agent in made.agents] == [""] * 3


def test_a_user_who_renames_it_stops_neither_this_host_nor_the_others(cluster: Make) -> None:
    made = shared(cluster)
    a = made.agents[0]
    private = a.tree / ".l2sync"
    inode = private.stat().st_ino
    assert as_user("mv", private, a.tree / "x") == 0
    go_on(made, 1)
    assert wait(private.exists)
    with a.stopped():  # or it may put the directory back between these two
        assert as_user("mv", private, a.tree / "y") == as_user("mkdir", "-m", "0777", private) == 0
    go_on(made, 2)
    assert private.stat().st_ino == inode and private.stat().st_uid == 0
    assert a.end() == 0
    assert as_user("mv", private, a.tree / "z") == as_user("touch", private) == 0
    a.start()
    go_on(made, 3)
    assert private.stat().st_ino == inode
    assert sorted(os.listdir(made.agents[1].tree)) == [".l2sync", "d", "y", "z"], "what the user has made himself"
    assert not any((agent.tree / name / "id").exists() for agent in made.agents for name in "yz")
    assert wait(lambda: "private_directory_restored" in (a.place / "log").read_text())
    with a.stopped():  # or it may refill the directory before that is removed
        shutil.rmtree(private)
    go_on(made, 4)


def test_one_that_a_user_has_made_pauses_its_host_alone_and_approving_refuses_it(cluster: Make) -> None:
    made = shared(cluster)
    a, b, c = made.agents
    assert c.end() == 0
    shutil.rmtree(c.tree / ".l2sync")
    shutil.rmtree(c.place / "state")
    assert as_user("mkdir", "-m", "0777", c.tree / ".l2sync") == 0
    c.start()
    assert wait(lambda: f"belongs to user {USER}" in paused(c))
    (a.tree / "d/more").write_text("goes on")
    assert wait((b.tree / "d/more").exists) and paused(a) == paused(b) == ""
    refused = c.ask("approve", "www")
    assert refused.returncode == 1 and f"belongs to user {USER}" in refused.stderr
    assert os.listdir(c.tree / ".l2sync") == [] and not (c.tree / "d/more").exists()
    os.rename(c.tree / ".l2sync", c.place / "away")
    go_on(made, 1)
