"""A real gate in a group of programs that know the written protocol only. Each of them is master in turn."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from l2sync.cli.demo.lab import Host
from tests.rig.agents import Agent, Cluster, wait

from . import written_protocol
from .in_process import call

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]
PORT = 10000


class Site:
    """The first host has an agent and a gate. The others have the program."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.agent: Agent = cluster.agents[0]
        self.urls = [url(agent.host) for agent in cluster.agents]
        self.config = self.agent.place / "gate.toml"
        self.config.write_text(
            f'[gate]\nlisten = ["0.0.0.0:{PORT}"]\nforeign = {json.dumps(self.urls[1:])}\ngroups = ["shop"]\n'
        )

    def start_gate(self) -> subprocess.Popen[Any]:
        return self._run(
            self.agent.host, "-m", "l2sync.cli", "gate", "--config", self.config, "--socket", self.agent.socket
        )

    def start_program(self, number: int, *options: str) -> subprocess.Popen[Any]:
        host = self.cluster.agents[number].host
        return self._run(host, written_protocol.__file__, self.urls[number], "shop", *options)

    def _run(self, host: Host, *words: object) -> subprocess.Popen[Any]:
        with open(self.cluster.place / f"host{host.number}.log", "ab") as log:
            return host.popen([sys.executable, *map(str, words)], stdout=log, stderr=subprocess.STDOUT)

    def values(self, number: int) -> dict[str, str]:
        """What a program has; empty if it does not answer."""
        with self.cluster.agents[number].host.entered():
            try:
                with urllib.request.urlopen(f"{self.urls[number]}/state", timeout=5) as answer:
                    values: dict[str, str] = json.load(answer)["values"]
                    return values
            except OSError:
                return {}

    def setting(self, *words: str) -> str:
        """Run `l2sync setting` for the group; returns what it prints."""
        return self._command("setting", "--group", "shop", "--config", str(self.config), *words)

    def status(self) -> str:
        return self._command("quorum", "status", "--group", "shop", "--config", str(self.config))

    def _command(self, *words: str) -> str:
        with self.agent.host.entered():
            done = call(*words)
            return done.stdout + done.stderr


def url(host: Host) -> str:
    return f"http://{host.address}:{PORT}"


def test_a_group_goes_on_when_its_masters_end(place: Path) -> None:
    cluster = Cluster(3, place)
    cluster.lab.addresses = True
    with cluster:
        site = Site(cluster)
        site.agent.start()
        assert wait(site.agent.answers)
        gate = site.start_gate()
        assert wait(lambda: "is no member of the group shop yet" in site.status())
        site.start_program(2)
        first = site.start_program(1, "--submit", "--lead", site.urls[0], site.urls[2])
        assert wait(lambda: f"master {site.urls[1]}" in site.status())

        # Theirs is master.
        assert site.setting("set", "by", "theirs") == ""
        assert site.setting("get", "by") == "theirs\n"
        assert wait(lambda: site.values(2).get("by") == "theirs")

        # Ours becomes master.
        first.send_signal(signal.SIGKILL)
        assert wait(lambda: "master this host" in site.status())
        assert "This group has weaker guarantees" in site.status()
        assert site.setting("set", "by", "ours") == ""
        assert wait(lambda: site.values(2).get("by") == "ours")
        site.start_program(1, "--submit")
        assert wait(lambda: site.values(1).get("by") == "ours")
        assert wait(lambda: site.urls[1] in site.values(1)), "its own changes come back"

        # Theirs is master again, and ours comes back without any state.
        gate.send_signal(signal.SIGKILL)
        gate.wait()
        site.start_gate()
        assert wait(lambda: site.setting("get", "by") == "ours\n")
        assert f"master {site.urls[0]}" not in site.status()
        assert site.setting("unset", "by") == ""
        assert wait(lambda: "by" not in site.values(1) and "by" not in site.values(2))
