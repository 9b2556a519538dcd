"""`l2sync check` says what a real agent does, its remedies work, and `l2sync reload` says what it did not apply."""

from __future__ import annotations

import grp
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = pytest.mark.root
Make = Callable[[int], Cluster]


def check(agent: Agent) -> dict[str, Any]:
    command = [sys.executable, "-m", "l2sync.cli", "check", "--json", "--config", str(agent.config)]
    return json.loads(agent.host.run(command, capture_output=True, text=True).stdout)


def problems(agent: Agent) -> dict[str, str]:
    assert wait(agent.answers)
    found = (agent.status() or {})["problems"]
    return {one["code"]: one["text"] for one in found if one["code"] in ("reload", "restart")}


def privileged(agent: Agent) -> bool | None:
    status = agent.status()
    return status and status["trees"][0]["privileged"]


def edit(agent: Agent, old: str, new: str) -> None:
    agent.config.write_text(agent.config.read_text().replace(old, new))


def test_following_the_remedies_of_check_gives_what_it_says(cluster: Make) -> None:
    made = cluster(1)
    (agent,) = made.agents
    made.key.chmod(0o644)
    os.chown(made.key, 12345, -1)
    agent.tree.rmdir()
    agent.host.run(["ip", "link", "set", agent.host.interface, "down", "mtu", "500"], check=True)
    commands = [re.match(r"(chmod|chown|mkdir|ip) [^,]*", fault["remedy"]) for fault in check(agent)["faults"]]
    agent.host.run(["sh", "-ec", "\n".join(command[0] for command in commands if command)], check=True)
    assert check(agent)["ok"]

    damaged = [agent.place / "state" / name for name in ("key-steps.json", "bans.json")] + [agent.socket]
    damaged[0].parent.mkdir(exist_ok=True)
    for file in damaged:
        file.write_text("{")
    assert sum(fault["fatal"] for fault in check(agent)["faults"]) == len(damaged)
    for file in damaged:
        file.unlink()

    os.chown(agent.tree, 12345, -1)
    agent.start()
    assert wait(lambda: privileged(agent) is False)
    (remedy,) = (fault["remedy"] for fault in check(agent)["faults"] if "rename and replace" in fault["reason"])
    subprocess.run(["sh", "-ec", remedy.partition(", and")[0]], check=True)
    report = check(agent)
    assert not [fault for fault in report["faults"] if "rename and replace" in fault["reason"]]
    trust = report["trees"][0]["trust"]
    assert "are refused" in trust and "could once write" in trust and "privileged = true" in trust

    assert agent.end() == 0
    files = sorted((agent.place / "state/trees").iterdir())
    assert check(agent)["trees"][0]["trust"] == trust
    assert sorted((agent.place / "state/trees").iterdir()) == files
    agent.start()
    assert wait(lambda: privileged(agent) is False)

    edit(agent, "[[tree]]\n", "[[tree]]\nprivileged = true\n")
    assert agent.ask("reload").returncode == 0
    assert wait(lambda: privileged(agent) is True) and "are accepted" in check(agent)["trees"][0]["trust"]


def test_what_a_reload_did_not_apply_fails_it_and_stays_in_the_status(cluster: Make) -> None:
    (agent,) = cluster(1).agents
    edit(agent, "[node]\n", '[node]\ncontrol_group = "no-such-group"\n')
    assert "l2sync check" in agent.ask("status").stderr
    (fault,) = (fault for fault in check(agent)["faults"] if fault["fatal"])
    assert fault["key"] == "node.control_group"
    edit(agent, 'control_group = "no-such-group"\n', "")
    agent.start()
    assert not problems(agent)

    # The direction needs a new session, which the problem outlasts.
    edit(agent, "[node]\n", f'[node]\ncontrol_group = "{grp.getgrgid(1).gr_name}"\n')
    edit(agent, "[[tree]]\n", '[[tree]]\ndirection = "send"\n')
    done = agent.ask("reload")
    assert (done.returncode, done.stdout) == (
        1,
        "",
    ) and "not applied until a restart: node.control_group" in done.stderr
    assert list(problems(agent)) == ["restart"] and (agent.status() or {})["trees"][0]["direction"] == "send"

    edit(agent, "[node]\n", "[node]\nnonsense = 1\n")
    assert agent.process is not None
    agent.process.send_signal(signal.SIGHUP)
    assert wait(lambda: "node.nonsense" in problems(agent).get("reload", ""))
    shown = " ".join(agent.ask("status").stdout.split())
    assert "the last reload failed" in shown and "node.control_group" in shown
    edit(agent, "nonsense = 1\n", "")
    assert agent.ask("reload").returncode == 1 and list(problems(agent)) == ["restart"]

    assert agent.end() == 0
    agent.start()
    assert not problems(agent) and agent.socket.stat().st_gid == 1
