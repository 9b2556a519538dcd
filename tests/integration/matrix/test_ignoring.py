"""Ignore rules come late, differ between hosts and go again. No flush fails, and no host loses its own files."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.test_preview import preview
from tests.integration.test_tree_command import l2sync
from tests.rig.agents import Agent, Cluster, wait

from .judge import complaints, differences, logged_errors
from .test_joining_host import warnings
from .test_upgrade import old, upgrading  # noqa: F401
from .trial import initialized_cluster

pytestmark = [pytest.mark.root, pytest.mark.slow]

SITE = {
    ".env": "shared",
    "index.php": "index",
    "var/cache/page": "page",
    "plugin/code.php": "code",
    "plugin/x.log": "log",
}


@pytest.fixture
def three(place: Path) -> Iterator[Cluster]:
    with initialized_cluster(place) as cluster:
        yield cluster


def put(agent: Agent, path: str, text: str) -> None:
    (agent.tree / path).parent.mkdir(parents=True, exist_ok=True)
    (agent.tree / path).write_text(text)


def texts(cluster: Cluster, path: str) -> list[str | None]:
    return [(agent.tree / path).read_text() if (agent.tree / path).exists() else None for agent in cluster.agents]


def start_with_a_site(cluster: Cluster, agents: list[Agent]) -> None:
    for path, text in SITE.items():
        put(agents[0], path, text)
    for agent in agents:
        agent.start()
    cluster.flush()


def ignore_and_edit(cluster: Cluster) -> None:
    put(cluster.agents[0], ".l2syncignore", "/var/cache/\n/.env\n")
    cluster.flush()
    for agent in cluster.running():
        put(agent, ".env", f"of {agent.number}")
        put(agent, "var/cache/page", f"of {agent.number}")
    cluster.flush()


def assert_healthy(cluster: Cluster) -> None:
    assert [fault for agent in cluster.agents for fault in complaints(agent)] + logged_errors(cluster.agents) == []


def test_a_host_joins_after_synced_files_were_ignored_and_edited(three: Cluster) -> None:
    first, second, joiner = three.agents
    start_with_a_site(three, [first, second])
    before = f"@{time.time():.3f}"
    put(first, ".env", "still shared")
    put(first, "index.php", "a bad release")
    three.flush()
    ignore_and_edit(three)
    assert "have ignore files" in preview(joiner, "www").stdout
    joiner.start()
    three.flush()
    assert texts(three, ".env") == texts(three, "var/cache/page") == ["of 0", "of 1", None]
    assert [line.split()[0] for line in differences(first, joiner, ["cache"])] == [".env"]
    assert_healthy(three)

    why = joiner.ask("why", "www:.env")
    assert why.returncode == 0 and why.stdout.count("ignores this path") == 3 and "has this version" not in why.stdout

    plan = json.loads(second.ask("restore", "www:", "--before", before, "--dry-run", "--json").stdout)
    steps = {step["path"]: step["action"] for step in plan["steps"]}
    assert steps["index.php"] == "replace" and ".env" not in steps


def test_one_host_ignores_what_another_deletes_and_changes(three: Cluster) -> None:
    own, writer, _ = three.agents
    start_with_a_site(three, three.agents)
    l2sync(own, "config", "set", "--config", own.config, "tree.www.ignore", "/.env", "*.log")
    put(own, ".env", "own")
    (writer.tree / ".env").unlink()
    shutil.rmtree(writer.tree / "plugin")
    put(writer, "new.log", "new")
    three.flush()
    assert (texts(three, ".env"), texts(three, "plugin/x.log")) == (["own", None, None], ["log", None, None])
    assert (texts(three, "plugin/code.php"), texts(three, "new.log")) == ([None] * 3, [None, "new", "new"])
    assert [warning.partition(":")[0] for warning in warnings(own) if "kept here" in warning] == ["plugin"]
    assert json.loads(own.ask("why", "www:plugin", "--json").stdout)["newest"]["kind"] == "tombstone"
    assert_healthy(three)

    l2sync(own, "config", "set", "--config", own.config, "tree.www.ignore", "/plugin/x.log")
    shutil.rmtree(own.tree / "plugin")
    three.flush()
    assert (texts(three, ".env"), texts(three, "new.log")) == (["own"] * 3, ["new"] * 3)
    three.judge()


@pytest.mark.deep
def test_a_cluster_that_has_ignored_synced_files_is_in_sync_all_through_its_upgrade(old: Cluster) -> None:  # noqa: F811
    start_with_a_site(old, old.agents)
    ignore_and_edit(old)
    for agent in old.agents:
        with upgrading(old, agent):
            pass
    assert texts(old, ".env") == texts(old, "var/cache/page") == ["of 0", "of 1", "of 2"]
    assert_healthy(old)


def start_with_own_secrets(cluster: Cluster, places: list[str]) -> None:
    """Each of these directories has an ignore file, and on each host its own `.env`."""
    for place in places:
        put(cluster.agents[0], f"{place}/.l2syncignore", "/.env\n")
        put(cluster.agents[0], f"{place}/lib/code", "code")
    start_with_a_site(cluster, cluster.agents)
    for agent in cluster.agents:
        for place in places:
            put(agent, f"{place}/.env", f"of {agent.number}")
    cluster.flush()


def test_secrets_stay_on_their_hosts_when_their_directory_goes_with_its_ignore_file(three: Cluster) -> None:
    writer, restarted, editor = three.agents
    start_with_own_secrets(three, places := ["moved", "removed", "slow"])
    for number in range(10):
        put(writer, f"slow/{number}", "part")
    three.flush()
    slowly = "rm slow/.l2syncignore; for part in slow/[0-9]; do rm $part; sleep 0.5; done; rm -r slow"
    subprocess.run(["sh", "-ec", f"mv moved new; rm -r removed; {slowly}"], cwd=writer.tree, check=True)
    three.flush()
    restarted.end()
    put(restarted, "removed/.env.swp", "")
    (restarted.tree / "removed/.env.swp").unlink()
    restarted.start()
    subprocess.run(["sed", "-i", "", "moved/.env"], cwd=editor.tree, check=True)
    three.settle()
    three.flush()
    for place in places:
        assert texts(three, f"{place}/.env") == [None, "of 1", "of 2"] and not (writer.tree / place).exists()
    assert texts(three, "new/.env") == ["of 0", None, None]
    assert_healthy(three)

    for agent in restarted, editor:
        (agent.tree / "slow/.env").unlink()
    assert wait(lambda: not any((agent.tree / "slow").exists() for agent in three.agents), 30)
    put(writer, "slow/.env", "shared")
    three.flush()
    assert texts(three, "slow/.env") == ["shared"] * 3


def test_flush_waits_for_the_patterns_of_a_removed_ignore_file_while_deletions_go_on(three: Cluster) -> None:
    writer = three.agents[0]
    for name in ".l2syncignore", *"01234567":
        put(writer, f"app/{name}", "/own\n")
    put(writer, "app/own", "of 0")
    start_with_a_site(three, three.agents)
    (writer.tree / "app/.l2syncignore").unlink()
    with subprocess.Popen(["sh", "-ec", "for part in app/[0-7]; do rm $part; sleep 1; done"], cwd=writer.tree):
        assert writer.ask("flush").returncode == 0 and texts(three, "app/own") == ["of 0"] * 3


def test_secrets_stay_on_their_hosts_while_an_ignore_file_is_saved(three: Cluster) -> None:
    writer = three.agents[0]
    start_with_own_secrets(three, [".", "app"])
    for file in (".l2syncignore", "app/.l2syncignore"):
        for job in (f"rm {file}; sleep 1; echo /.env > {file}", f": > {file}; sleep 1; echo /.env > {file}"):
            subprocess.run(["sh", "-ec", job], cwd=writer.tree, check=True)
            three.flush()
    assert texts(three, ".env") == texts(three, "app/.env") == ["of 0", "of 1", "of 2"]

    for agent in three.agents[1:]:
        (agent.tree / ".env").unlink()
        (agent.tree / "app/.env").unlink()
    (writer.tree / ".l2syncignore").write_text("")
    assert writer.ask("flush").returncode == 0 and texts(three, ".env") == ["of 0"] * 3
    (writer.tree / "app/.l2syncignore").unlink()
    deadline = time.monotonic() + 20
    while texts(three, "app/.env") != ["of 0"] * 3:  # without a flush
        assert time.monotonic() < deadline
        time.sleep(0.2)
    three.judge()
