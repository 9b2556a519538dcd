"""Whole directories taken away, swapped and made anew on one host while three real agents are at work."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster

pytestmark = [pytest.mark.root, pytest.mark.slow]
FILES = 100


@pytest.fixture
def cluster(place: Path) -> Iterator[Cluster]:
    with Cluster(3, place, more="max_delete_percent = 100\n") as made:
        made.start()
        made.settle()
        yield made


def fill(top: Path, names: str, directories: int = 15) -> None:
    """A hundred files in each directory; by default more than one batch holds."""
    for number in range(directories):
        (top / f"{names}{number}").mkdir(parents=True)
        for file in range(FILES):
            (top / f"{names}{number}/{file}").write_text(f"{names} {number} {file}")


def names(tree: Path) -> set[str]:
    """All that a user sees of a tree."""
    found = set[str]()
    for place, folders, files in os.walk(tree):
        folders[:] = [folder for folder in folders if folder not in (".l2sync", ".git")]
        found.update(os.path.relpath(os.path.join(place, one), tree) for one in [*folders, *files])
    return found


def remove(path: Path) -> None:
    """`rm -rf`, which must not find anything there that it has not left."""
    done = subprocess.run(["rm", "-rf", str(path)], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def quiet(cluster: Cluster) -> None:
    """Nobody had anything to complain of."""
    for agent in cluster.agents:
        assert "entries_failed" not in (agent.place / "log").read_text()


@pytest.mark.extended
def test_a_directory_of_three_thousand_files_is_gone_everywhere(cluster: Cluster) -> None:
    for number, agent in enumerate(cluster.agents[:2]):  # the second origin has been a receiver
        fill(agent.tree / f"big{number}", "d", 30)
        cluster.flush()
        remove(agent.tree / f"big{number}")
        cluster.flush()
        assert [names(other.tree) for other in cluster.agents] == [set(), set(), set()]
    quiet(cluster)


def test_a_directory_that_is_made_anew_at_once_is_there_once(cluster: Cluster) -> None:
    agent = cluster.agents[0]
    fill(cluster.place / "packed", "m")
    shutil.copytree(cluster.place / "packed", agent.tree / "node_modules")
    cluster.flush()
    for _ in range(3):
        remove(agent.tree / "node_modules")
        shutil.copytree(cluster.place / "packed", agent.tree / "node_modules")
    cluster.flush()
    wanted = names(cluster.place / "packed")
    assert all(names(other.tree / "node_modules") == wanted for other in cluster.agents)
    cluster.judge()


def git(agent: Agent, *words: str) -> str:
    where = ["git", "-C", str(agent.tree), "-c", "user.name=a", "-c", "user.email=a@b", "-c", "gc.auto=0"]
    return subprocess.run([*where, *words], capture_output=True, text=True, check=True).stdout


def test_a_branch_that_is_left_leaves_nothing_behind(cluster: Cluster) -> None:
    agent = cluster.agents[0]
    (agent.tree / ".l2syncignore").write_text(".git\n")
    git(agent, "init", "-q", "-b", "old")
    (agent.tree / ".gitignore").write_text(".l2sync\n")
    seen = dict[str, set[str]]()
    for branch in ("old", "new"):
        if branch == "new":
            git(agent, "checkout", "-q", "--orphan", "new")
            git(agent, "rm", "-rqf", "src")
        fill(agent.tree / "src", branch)
        git(agent, "add", "-A")
        git(agent, "commit", "-qm", branch)
        seen[branch] = names(agent.tree)
    cluster.flush()
    for branch in ("old", "new", "old"):
        git(agent, "checkout", "-q", branch)
        assert git(agent, "status", "--porcelain") == ""
        cluster.flush()
        assert all(names(other.tree) == seen[branch] for other in cluster.agents)


def test_identical_files_that_two_hosts_rename_onto_each_other_are_kept(cluster: Cluster) -> None:
    first, second, _ = cluster.agents
    (first.tree / "one").write_text("the only content")
    shutil.copy2(first.tree / "one", first.tree / "two")
    cluster.flush()
    for agent in (first, second):
        agent.end()
    (first.tree / "one").rename(first.tree / "two")
    (second.tree / "two").rename(second.tree / "one")
    for agent in (first, second):
        agent.start()
    cluster.settle()
    cluster.flush()
    cluster.judge()
    assert {(first.tree / name).read_text() for name in names(first.tree)} == {"the only content"}
