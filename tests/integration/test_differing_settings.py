"""`config set` and `status` name the hosts whose tree settings differ, and their lines align them."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from tests.rig.agents import Agent, wait

from .test_earlier_version import Make, unpack
from .test_tree_command import l2sync, started

pytestmark = [pytest.mark.root, pytest.mark.slow]


def differences(agent: Agent) -> list[tuple[str, list[str]]]:
    return [(one["key"], one["nodes"]) for one in (agent.status() or {})["setting_differences"]]


def commands(output: str) -> list[list[str]]:
    return [shlex.split(line) for line in re.findall(r"(?m)^ +l2sync (config .*)$", output)]


def messages_sent(agent: Agent) -> int:
    return int((agent.status() or {})["counters"].get("frames_out_updtree", 0))


def test_a_difference_is_named_until_its_line_is_run(cluster: Make) -> None:
    first, second, third = started(cluster(3))
    shown = l2sync(first, "config", "set", "tree.www.keep_versions_days", "30")
    assert "keep_versions_days is 30 here, but 0 on web1 and web2" in shown
    (line,) = commands(shown)
    assert "30 here, but 0 on web2." in l2sync(second, *line)
    assert wait(lambda: differences(third) == [("keep_versions_days", ["web0", "web1"])])
    assert wait(lambda: differences(first) == [("keep_versions_days", ["web2"])])

    before = messages_sent(first)
    assert all(differences(first) for _ in range(20)) and messages_sent(first) - before < 5
    assert wait(lambda: not (third.status() or {})["problems"])
    l2sync(third, "status", "--check")

    _, here = commands(l2sync(third, "status"))
    assert not commands(l2sync(third, *here))
    assert wait(lambda: not any(map(differences, (first, second, third))))


@pytest.mark.extended
def test_an_added_pattern_leaves_the_others_own_and_own_settings_are_no_difference(cluster: Make) -> None:
    first, second = started(cluster(2))
    l2sync(second, "config", "set", "tree.www.ignore", ".env")
    (line,) = commands(l2sync(first, "config", "set", "--add", "tree.www.ignore", "it's *.log", "$HOME"))
    l2sync(second, *line)
    assert json.loads(l2sync(second, "config", "get", "tree.www.ignore", "--json")) == [".env", "it's *.log", "$HOME"]
    assert not commands(l2sync(first, "config", "set", "tree.www.rescan_s", "100"))
    assert wait(lambda: differences(first) == [("ignore", ["web1"])])

    (second.tree / "shop").mkdir()
    (rules := second.tree / "shop/.l2syncignore").write_text("./cache/\n")
    first.ask_until(["shop/.l2syncignore, line 1", "write '/cache/'"], "status")
    assert "write '/cache/'" in (first.place / "log").read_text()
    checked = second.host.run([*second.command("check")[:4], "--config", second.config], capture_output=True, text=True)
    assert checked.returncode == 0 and f"{rules}: line 1" in checked.stderr

    second.end()
    assert wait(lambda: not differences(first))
    assert "unknown for web1" in l2sync(first, "config", "set", "tree.www.tombstone_days", "30")


@pytest.mark.extended
def test_a_further_host_has_no_differences(cluster: Make) -> None:
    first, second = started(cluster(2))
    tuned = ("--set", "close_wait_s=10m", "--set", "keep_versions_days=0", "--set", "ignore=[]")
    l2sync(first, "tree", "add", "docs", first.place / "docs", *tuned)
    plan = json.loads(l2sync(second, "tree", "add", "docs", second.place / "docs", "--json"))
    assert plan["settings"]["close_wait_s"] == 600 and plan["settings"].keys().isdisjoint(
        {"ignore", "keep_versions_days"}
    )
    assert not differences(first) and not differences(second)


@pytest.mark.extended
def test_only_what_is_known_is_said_of_earlier_releases(cluster: Make, tmp_path: Path) -> None:
    new, *earlier = (made := cluster(3)).agents
    for agent, commit in zip(earlier, ("d030b3c9", "dc18690b"), strict=True):
        (tmp_path / commit).mkdir()
        agent.code = unpack(commit, tmp_path / commit)
    started(made)
    report = json.loads(l2sync(new, "config", "set", "tree.www.keep_versions_days", "30", "--json"))
    assert (report["differing"], report["unanswered"]) == (["web1"], ["web2"])
    assert "unknown for web1 and web2" in l2sync(new, "config", "set", "tree.www.close_wait_s", "5")
    (new.tree / "file").write_text("text")
    made.flush()
    made.judge()
    assert not differences(new)
