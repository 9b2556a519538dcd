"""l2sync as one of the compared tools: an agent on every host, and nobody who starts a copy."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar

from benchmarks import builds
from benchmarks.builds import Build
from benchmarks.measure import ETHERNET, ROUTED
from benchmarks.meters import Metered
from benchmarks.peers.base import Unable, Watcher
from benchmarks.trees import Mark
from l2sync.cli.demo.lab import Host, Lab
from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.requests import FlushQuery, StatusQuery

_CONFIGURATION = """\
[cluster]
name = "bench"
key_file = "{key}"
interface = "eth0"
destination = "{destination}"
{transport}
[node]
name = "host{number}"
state_dir = "{state}"
control_socket = "{socket}"

[[tree]]
name = "tree"
path = "{tree}"
settle_ms = {settle}
{settings}
"""
_SETTLE = 50
_IN_PROCESS = frozenset({"crowd", "replay", "ideal"})
"""Scenarios that import l2sync and start no agent. They can measure only this checkout."""


class L2sync(Watcher):
    """Agents that run all the time; a transfer is what they do by themselves when the tree changes."""

    name = "l2sync"
    scenarios = Watcher.scenarios | {"idle", "million", "storm", "killed", "undo"} | _IN_PROCESS
    build: ClassVar[Build] = Build(paths=(builds.ROOT,))
    destination: ClassVar[str] = "broadcast"
    network: ClassVar[str] = ETHERNET

    @classmethod
    def version(cls) -> str:
        return cls.build.describe()

    def __init__(self, lab: Lab, folder: Path, eager: bool = False) -> None:
        super().__init__(lab, folder, eager)
        self.agents: dict[int, Metered] = {}
        """The running agents, by their hosts' numbers."""
        self.tree_settings = ""
        """Further lines of the tree's table."""

    def start(self, deadline: float) -> None:
        """Start all agents, and return when each sees all others online and all trees equal."""
        key = self.folder / "cluster.key"
        command = [*self.build.command, "keygen", str(key)]
        done = subprocess.run(command, env=self.build.environment, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Unable(f"l2sync keygen: {(done.stderr or done.stdout).strip()}")
        for host in self.hosts:
            home = self.home(host)
            (home / "state").mkdir()
            (home / "l2sync.toml").write_text(self.configuration(host, key))
            self.start_agent(host)
        self.join(deadline)
        self.await_in_sync(deadline)

    def configuration(self, host: Host, key: Path) -> str:
        """What the agent of a host reads."""
        transport = "" if self.network == ETHERNET else 'transport = "udp"\n'
        if self.network == ROUTED:
            transport += f'peers = ["{self.hosts[0].address}"]\n'
        return _CONFIGURATION.format(
            key=key,
            number=host.number,
            state=self.home(host) / "state",
            socket=self.socket(host.number),
            tree=self.trees[host.number],
            settle=0 if self.eager else _SETTLE,
            destination=self.destination,
            transport=transport,
            settings=self.tree_settings,
        )

    def join(self, deadline: float) -> None:
        """Do what the agents need to find each other. On one segment, that is nothing."""

    def start_agent(self, host: Host) -> None:
        """Start one host's agent, again if it was stopped."""
        command = [*self.build.command, "run", "--config", str(self.home(host) / "l2sync.toml")]
        self.agents[host.number] = self.launch(host, command, env=self.build.environment)

    def stop_agent(self, host: Host) -> None:
        """End one host's agent in order, as systemd would."""
        agent = self.agents.pop(host.number)
        agent.stop(60.0)
        self.metered.remove(agent)

    def transfer(self, wanted: list[Mark], deadline: float) -> None:
        try:
            super().transfer(wanted, deadline)
        except Unable as error:
            raise Unable(f"{error}\n  in sync: {self.status(0).get('in_sync')}") from error

    def transfer_durably(self, wanted: list[Mark], deadline: float) -> None:
        self.flush(deadline - time.monotonic())

    def flush(self, seconds: float) -> None:
        """Ask the agent whether all is everywhere; not in the time, but it has to be true."""
        try:
            with Client(self.socket(0)) as client:
                client.request(FlushQuery(timeout_s=max(1.0, seconds)))
        except (NoAgent, RequestFailed) as error:
            raise self.complain(f"flush: {error}") from error

    def status(self, number: int) -> dict[str, Any]:
        """What the agent of a host says of itself, {} while it does not answer."""
        try:
            with Client(self.socket(number)) as client:
                answer = json.loads(bytes(client.request(StatusQuery()).data))
        except NoAgent, RequestFailed:
            return {}
        return answer if isinstance(answer, dict) else {}

    def socket(self, number: int) -> Path:
        return self.trees[number].parent / "control.sock"

    def await_in_sync(self, deadline: float, pause: float = 0.1) -> None:
        """Return when every agent that runs sees all others online and itself in sync. Raises Unable."""
        others = len(self.agents) - 1
        for number in self.agents:
            while True:
                self.check_alive()
                status = self.status(number)
                states = [str(peer.get("state", "")).lower() for peer in status.get("peers", ())]
                if status.get("in_sync") and states.count("online") == others:
                    break
                if time.monotonic() > deadline:
                    online = states.count("online")
                    raise self.complain(f"host{number}: {online} of {others} online; {status.get('reasons')}")
                time.sleep(pause)


class PythonPath(L2sync):
    """The same agents, with the Python twins in place of the compiled module."""

    name = "l2sync-python"
    scenarios = L2sync.scenarios - _IN_PROCESS


def set_up_builds(command: Path | None, revisions: Sequence[str]) -> list[type[L2sync]]:
    """Make this checkout (or ``command``) ready to run; returns a peer for each revision. Raises BuildError."""
    L2sync.build = builds.of_checkout() if command is None else Build(command=(str(command),))
    PythonPath.build = replace(L2sync.build, variables={"L2SYNC_DATA_PATH": "python"})
    earlier = {build.commit: build for build in map(builds.of_commit, revisions)}
    return [
        type("Earlier", (L2sync,), {"name": commit, "build": build, "scenarios": PythonPath.scenarios})
        for commit, build in earlier.items()
    ]
