"""`l2sync tree` and `l2sync config` change running agents, and no host loses a file by them."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from l2sync.agent.host.key_file import write_key
from tests.rig.agents import Agent, Cluster, wait

from .test_earlier_version import Make, unpack
from .test_workloads import site

pytestmark = [pytest.mark.root, pytest.mark.slow]
USER = 33


def l2sync(agent: Agent, *words: str | Path, code: int = 0) -> str:
    """Run a command on the agent's host. Returns its output, for --json without standard error."""
    command = [sys.executable, "-m", "l2sync.cli", *map(str, words), "--socket", str(agent.socket)]
    done = agent.host.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == code and "Traceback" not in done.stderr, done.stdout + done.stderr
    return str(done.stdout if "--json" in words else done.stdout + done.stderr)


def fill(root: Path, **files: str) -> Path:
    """Write files that belong to `USER`."""
    root.mkdir(exist_ok=True)
    for name, text in files.items():
        (root / name).write_text(text)
        os.chown(root / name, USER, USER)
    return root


def files(root: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in root.iterdir() if path.is_file()}


def set_aside(root: Path) -> set[bytes]:
    """The contents of conflict copies, and of files that the cluster has deleted."""
    paths = (path for area in ("conflicts", "aside") for path in (root / ".l2sync" / area).rglob("*"))
    return {path.read_bytes() for path in paths if path.is_file()}


def started(made: Cluster) -> list[Agent]:
    made.start()
    made.settle()
    return made.agents


def test_a_further_host_takes_settings_and_owner_and_defers_to_the_cluster(cluster: Make) -> None:
    first, second = started(made := cluster(2))
    live = fill(first.place / "docs", index="live")
    os.chown(live, USER, USER)
    l2sync(first, "tree", "add", "docs", live, "--set", "ignore=*.tmp", "--privileged")
    l2sync(first, "config", "set", "tree.docs.tombstone_days", "30")
    second.ask_until([f"l2sync tree add docs {live}"], "status")
    assert wait(lambda: second.ask("status", "--check").returncode == 0)
    listed = json.loads(l2sync(second, "tree", "list", "--json"))
    assert [(row["name"], row["hosts"]) for row in listed] == [("www", ["web0", "web1"]), ("docs", ["web0"])]

    own, before = fill(second.place / "docs", index="default", extra="mine"), second.config.read_bytes()
    plan = json.loads(l2sync(second, "tree", "add", "docs", own, "--dry-run", "--json"))
    assert plan["preview"]["only_here"] == ["extra"] and "privileged" not in plan["settings"]
    assert (plan["settings"]["ignore"], plan["settings"]["tombstone_days"]) == (["*.tmp"], 30)
    assert "must agree" in l2sync(second, "tree", "add", "docs", own, "--set", "conflicts=beside", code=64)
    assert "theirs wins" in l2sync(second, "tree", "add", "docs", own, code=1)
    assert second.config.read_bytes() == before and own.stat().st_uid == 0 and not (own / ".l2sync").exists()

    assert "config set tree.docs.privileged true" in l2sync(second, "tree", "add", "docs", own, "--yes")
    made.flush()
    assert files(live) == files(own) == {"index": "live", "extra": "mine"}
    assert b"default" in set_aside(own) and own.stat().st_uid == USER
    assert (second.status() or {})["other_trees"] == []


@pytest.mark.extended
def test_a_member_lowers_no_guard_of_a_further_host(cluster: Make) -> None:
    first, second = started(made := cluster(2))
    live, own = first.place / "docs", fill(second.place / "docs", secret="1", page="1")
    (own / ".l2syncignore").write_text("secret\n")
    os.chown(own, USER, USER)
    l2sync(first, "tree", "add", "docs", live, "--set", "ignore_file=none", "--set", "brake_ignore=*")
    assert "--set ignore_file=root" in l2sync(second, "tree", "add", "docs", own, "--yes", code=64)
    shown = l2sync(second, "tree", "add", "docs", own, "--yes", "--set", "ignore_file=root")
    assert "config set tree.docs.brake_ignore" in shown and "brake_ignore" not in second.config.read_text()
    assert "--set privileged=false" in shown
    made.flush()
    assert files(live).keys() == {"page", ".l2syncignore"}


@pytest.mark.extended
def test_a_user_cannot_have_roots_directory_given_away(cluster: Make) -> None:
    first, second = started(cluster(2))
    for directory in (live := first.place / "docs", home := second.place / "home"):
        os.chown(fill(directory), USER, USER)
    l2sync(first, "tree", "add", "docs", live)
    fill(home / "backups", dump="secret").chmod(0o700)
    own, before = (home / "backups").rename(home / "docs"), second.config.read_bytes()  # as the owner of home can
    assert "chown -h 33:33" in l2sync(second, "tree", "add", "docs", own, "--yes", code=1)
    assert own.stat().st_uid == 0 and second.config.read_bytes() == before
    os.chown(own, USER, USER)
    l2sync(second, "tree", "add", "docs", own, "--yes")
    assert own.stat().st_mode == live.stat().st_mode


@pytest.mark.extended
def test_a_tree_waits_for_the_host_that_is_away(cluster: Make) -> None:
    first, second, _ = started(made := cluster(3))
    l2sync(first, "tree", "add", "docs", live := fill(first.place / "docs", index="live"))
    first.end()
    own = fill(second.place / "docs", index="default")
    assert "web0 can't be asked" in l2sync(second, "tree", "add", "docs", own, "--yes")
    assert wait(lambda: (second.status() or {})["trees"][1]["state"] == "joining")
    started(made)
    made.flush()
    assert files(live) == files(own) == {"index": "live"} and b"default" in set_aside(own)


@pytest.mark.parametrize("way", ["same", *(pytest.param(way, marks=pytest.mark.extended) for way in ("empty", "copy"))])
def test_a_tree_that_is_added_again_deletes_nothing(cluster: Make, way: str) -> None:
    first, second = started(made := cluster(2))
    live, own = fill(first.place / "docs", gone="1", both="1", deleted="old"), second.place / "docs"
    l2sync(first, "tree", "add", "docs", live)
    l2sync(second, "tree", "add", "docs", own)
    made.flush()
    fill(own, last="1")
    l2sync(second, "tree", "remove", "docs")
    assert files(live) == files(own) and len(files(own)) == 4

    (live / "deleted").unlink()
    (own / "gone").unlink()
    fill(live, both="cluster")
    fill(own, both="local", new="1")
    l2sync(first, "rescan")
    root = own if way == "same" else second.place / "other"
    if way == "copy":
        shutil.copytree(own, root)
    l2sync(second, "tree", "add", "docs", root, "--yes")
    made.flush()
    expected = {"gone": "1", "both": "cluster", "last": "1"} | ({} if way == "empty" else {"new": "1"})
    assert files(live) == files(root) == expected
    assert way == "empty" or {b"local", b"old"} <= set_aside(root)


def test_a_host_of_0_2_0_is_named_and_joined(cluster: Make, tmp_path: Path) -> None:
    old, new = (made := cluster(2)).agents
    old.code = unpack("dc18690b", tmp_path)
    live, own = fill(old.place / "docs", index="live"), new.place / "docs"
    os.chown(live, USER, USER)
    old.config.write_text(f'{old.config.read_text()}[[tree]]\nname = "docs"\npath = "{live}"\nowners = "name"\n')
    started(made)
    assert "web0 may have further trees" in l2sync(new, "tree", "list")
    assert "older than this command" in l2sync(old, "tree", "list", code=1)
    assert "Of web0's settings, only owners and conflicts" in l2sync(new, "tree", "add", "docs", own)
    made.flush()
    assert files(own) == {"index": "live"} and own.stat().st_uid == USER
    assert "max_conflicts" not in new.config.read_text()


def test_a_refused_reload_puts_the_file_back(cluster: Make) -> None:
    agent, _ = started(made := cluster(2))
    before = agent.config.read_bytes()
    write_key(other := made.place / "other.key")
    assert "is as it was before" in l2sync(agent, "config", "set", "cluster.key_file", other, code=1)
    assert agent.config.read_bytes() == before
    assert "reload" not in [problem["code"] for problem in (agent.status() or {})["problems"]]


@pytest.mark.extended
def test_one_line_admits_roots_ignore_file_and_one_confirms_its_deletion(cluster: Make) -> None:
    for agent in (made := cluster(2)).agents:
        os.chown(agent.tree, USER, USER)
    first, second = started(made)
    os.chown(fill(first.tree / "sub"), USER, USER)
    rules = [first.tree / ".l2syncignore", first.tree / "sub/.l2syncignore"]
    for number, file in enumerate(rules):
        file.write_text(f"secret{number}\n")
    first.ask_until(["l2sync config set tree.www.privileged true"], "status")
    l2sync(second, "config", "set", "tree.www.privileged", "true")
    assert wait(lambda: all((second.tree / file.relative_to(first.tree)).exists() for file in rules))

    fill(first.tree / "sub", secret0="0", secret1="1")
    for file in rules:
        file.unlink()
    made.flush()
    first.ask_until(["l2sync approve"], "status")
    assert files(second.tree / "sub") == {}
    for agent in (second, first):
        for file in rules:
            assert "no longer apply" in l2sync(agent, "approve", agent.tree / file.relative_to(first.tree))
    made.flush()
    assert (first.status() or {})["trees"][0]["warnings"] == [] and len(files(second.tree / "sub")) == 2


@pytest.mark.extended
def test_the_tree_of_a_running_workload_stays(place: Path) -> None:
    with site(place, 1) as made:
        (agent,) = made.cluster.agents
        l2sync(agent, "tree", "add", "docs", agent.place / "docs")
        made.command("add", "shop", "--tree", "docs", "--", "sleep", "3600")
        assert "l2sync workload move shop" in l2sync(agent, "tree", "remove", "docs", "--force", code=1)
        made.command("stop", "shop")
        assert "shop can no longer run" in l2sync(agent, "tree", "remove", "docs", code=1)
        l2sync(agent, "tree", "remove", "docs", "--force")
