"""Kept versions with two real agents: kept where asked for, listed, and brought back as a change of one's own."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
MORE = 'keep_versions_days = 30\nkeep_versions_size = "1M"\n'


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(2, tmp_path, more=MORE) as made:
        (made.agents[0].tree / "d").mkdir()
        (made.agents[0].tree / "d" / "f").write_text("first")
        made.start()
        made.flush()
        yield made


def listed(agent: Agent, *path: str) -> list[dict[str, object]]:
    """What `versions --json` says."""
    done = agent.ask("versions", *path, "--local", "--json")
    assert done.returncode == 0, done.stderr
    found: list[dict[str, object]] = json.loads(done.stdout)
    return found


def change(agent: Agent, text: str) -> None:
    (agent.tree / "d" / "f").write_text(text)
    deliver(agent)


def deliver(agent: Agent) -> None:
    """Wait until the other one has all that is on disk here, also if a stall takes it offline."""
    done = agent.ask("flush", "--all")
    assert done.returncode == 0, done.stderr


def test_what_another_node_replaced_or_deleted_comes_back_everywhere(pair: Cluster) -> None:
    a, b = pair.agents
    change(a, "second")
    change(a, "third")
    assert listed(a) == [], "one's own changes are one's own"
    first, second = listed(b, "www:d/f")
    assert (first["path"], first["size"], first["kind"]) == ("d/f", 5, "file")
    subprocess.run(["rm", "-r", a.tree / "d"], check=True)
    deliver(a)
    assert not (b.tree / "d").exists()
    assert [one["size"] for one in listed(b, str(b.tree / "d"))] == [5, 6, 5]
    done = b.ask("restore", str(b.tree / "d"))
    assert done.returncode == 0 and "restored www:d/f" in done.stdout, done.stderr
    deliver(b)
    assert (a.tree / "d" / "f").read_text() == (b.tree / "d" / "f").read_text() == "third"
    done = b.ask("restore", "www:d/f", "--version", str(second["id"]))
    assert done.returncode == 0, done.stderr
    pair.flush()
    assert (a.tree / "d" / "f").read_text() == "second"
    assert [one["size"] for one in listed(a)] == [5], "what the restored one replaced elsewhere is kept there"
    pair.judge()


def test_kept_versions_are_nobody_elses_and_bounded(pair: Cluster) -> None:
    a, b = pair.agents
    for number in range(5):
        change(a, str(number) * 300_000)
    assert wait(lambda: [one["size"] for one in listed(b)].count(300_000) == 3)
    before = listed(b)
    assert not (a.tree / ".l2sync" / "versions").exists()
    planted = a.tree / ".l2sync" / "versions" / "d" / "f" / str(listed(b)[0]["id"])
    (a.tree / ".l2sync/versions").mkdir(mode=0o700)
    planted.parent.mkdir(parents=True)
    planted.write_text("planted")
    assert a.ask("rescan").returncode == 0
    pair.flush()
    assert listed(b) == before
    pair.judge()


def test_they_outlive_a_killed_agent_and_one_is_told_what_there_is_not(pair: Cluster) -> None:
    a, b = pair.agents
    change(a, "second")
    b.end(signal.SIGKILL)
    b.start()
    pair.flush()
    assert [one["size"] for one in listed(b)] == [5]
    table = b.ask("versions").stdout
    assert "www:d/f" in table and "5 B" in table
    for words, text in [
        (("restore", "www:nothing"), "no version of it is kept"),
        (("restore", "www:d/f", "--version", "x"), "no version x of d/f"),
        (("restore", "www"), "nothing is held in www"),
    ]:
        done = b.ask(*words)
        assert done.returncode == 1 and text in done.stderr, done
    assert wait(lambda: os.listdir(b.tree / ".l2sync" / "staging") == [])


def restored_by_plan(agent: Agent) -> int:
    """The number of restores among the deployments. One that copies files as a user would is none of them."""
    lines = agent.ask("log", "--deployments", "--json").stdout.splitlines()
    return sum(json.loads(line)["kind"] == "restore" for line in lines)


def test_a_kept_version_goes_through_the_plan_also_alone_and_without_a_log(pair: Cluster) -> None:
    a, b = pair.agents
    change(a, "second")
    assert b.end() == 0
    for file in (b.place / "state/trees").glob("www.db*"):
        file.unlink()
    b.start()
    pair.flush()
    assert a.end() == 0
    done = b.ask("restore", "www:d/f")
    assert (done.returncode, done.stdout, done.stderr) == (0, "restored www:d/f\n", "")
    assert (b.tree / "d/f").read_text() == "first" and restored_by_plan(b) == 1
    assert [kept["size"] for kept in listed(b)] == [5, 6], "the version stays, and what it replaced is kept"
    a.start()
    pair.flush()
    assert (a.tree / "d/f").read_text() == "first"
    pair.judge()


def test_a_version_of_a_file_that_is_ignored_by_now_comes_back_on_this_host_alone(pair: Cluster) -> None:
    a, b = pair.agents
    change(a, "second")
    (a.tree / ".l2syncignore").write_text("/d\n")
    deliver(a)
    done = b.ask("restore", "www:d/f")
    assert (done.returncode, done.stdout) == (0, "restored www:d/f\n"), done.stderr
    pair.flush()
    assert [(agent.tree / "d/f").read_text() for agent in pair.agents] == ["second", "first"]


@pytest.mark.parametrize("holder", [0, 1])
def test_a_version_comes_back_while_a_deletion_is_held(pair: Cluster, holder: int) -> None:
    a, b = pair.agents
    (a.tree / "many").mkdir()
    for number in range(60):
        (a.tree / "many" / str(number)).write_text(str(number))
    change(a, "second")
    shutil.rmtree(pair.agents[holder].tree / "many")
    assert wait(lambda: "mass deletion" in b.ask("status").stdout)
    done = b.ask("restore", "www:d/f")
    assert done.returncode == 0, done.stderr
    assert wait(lambda: (a.tree / "d/f").read_text() == "first")


@pytest.mark.parametrize("deleted", ["the directory", "its files"])
def test_excluded_paths_stay_deleted(pair: Cluster, deleted: str) -> None:
    a, b = pair.agents
    (a.tree / "d/cache").mkdir()
    (a.tree / "d/cache/page").write_text("cached")
    deliver(a)
    shutil.rmtree(a.tree / "d")
    if deleted == "its files":
        (a.tree / "d").mkdir()
    deliver(a)
    for words, status, text in [
        (("www:d", "--exclude", "*"), 1, "nothing was restored, because --exclude"),
        (("www", "--exclude", "cache/"), 64, "--exclude does not apply when a mass deletion is restored"),
        (("www:d", "--exclude", "cache/"), 0, ""),
    ]:
        done = b.ask("restore", *words)
        assert done.returncode == status and text in done.stderr, done
    deliver(b)
    assert os.listdir(a.tree / "d") == ["f"]
