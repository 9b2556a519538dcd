"""The agents of a demonstration. Each has its own virtual host, tree, state and log."""

from __future__ import annotations

import os
import signal
import socket as sockets
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from l2sync.agent.config.template import Value, configuration_text
from l2sync.cli.base.exit_codes import Failure
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError
from l2sync.schema.requests import FlushQuery, StatusQuery
from l2sync.schema.status import Status, TreeInfo

from .lab import Host

POLL_S = 0.1
TREE = "demo"
PORT = 5557
"""Where a gate listens for those of other hosts."""
_ACTIVATED = ["sh", "-c", 'LISTEN_FDS=1 LISTEN_PID=$$ exec "$@" 3<&0 </dev/null', "sh"]
"""Runs a command with the socket on standard input as systemd would pass it (sd_listen_fds(3))."""


@dataclass(slots=True)
class DemoNode:
    """One agent. All its files are in ``folder``."""

    name: str
    host: Host
    folder: Path
    segment: str = ""
    """The name of its segment, if there are several. Then it has a gate, too."""
    process: subprocess.Popen[bytes] | None = None
    gate: subprocess.Popen[bytes] | None = None
    listener: sockets.socket | None = None
    """A socket on which its gate serves HTTP, instead of a port of its host."""

    @property
    def tree(self) -> Path:
        return self.folder / "tree"

    @property
    def socket(self) -> Path:
        return self.folder / "control.sock"

    @property
    def log(self) -> Path:
        return self.folder / "log"

    @property
    def tokens(self) -> Path:
        return self.folder / "tokens"

    def prepare(self, key: Path, overlords: Sequence[str] = ()) -> None:
        """Create the tree's directory and the configuration. ``overlords``: hosts to which its gate connects."""
        self.folder.mkdir()
        self.tree.mkdir(exist_ok=True)
        settings: dict[str, dict[str, Value]] = {
            "node": {"state_dir": str(self.folder / "state"), "control_socket": str(self.socket)},
            "gate": {"tokens": str(self.tokens), "broker": []},
        }
        if self.segment:
            settings["cluster"] = {"segment": self.segment}
            settings["overlay"] = {"listen": [f"{self.host.address}:{PORT}"], "overlords": overlords}
        trees = [(TREE, str(self.tree))]
        text = configuration_text("demo", str(key), self.host.interface, self.name, trees, settings=settings)
        (self.folder / "l2sync.toml").write_text(text)

    def start(self) -> None:
        """Start the agent."""
        self.process = self._run("run")

    def start_gate(self) -> None:
        """Start the gate. The agent must answer."""
        self.gate = self._run("gate", "--socket", str(self.socket), listener=self.listener)

    def kill(self) -> None:
        """Kill the agent and its gate with SIGKILL, as if the host had lost its power."""
        for process in filter(None, (self.gate, self.process)):
            os.kill(process.pid, signal.SIGKILL)
            process.wait()
        self.gate = self.process = None

    def _run(self, *words: str, listener: sockets.socket | None = None) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "l2sync.cli", *words, "--config", str(self.folder / "l2sync.toml")]
        with open(self.log, "ab") as log:
            if listener is not None:
                return self.host.popen([*_ACTIVATED, *command], stdin=listener, stdout=log, stderr=log)
            return self.host.popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def check_running(self) -> None:
        """Raise Failure if the agent or the gate has ended, other than by `kill`."""
        for name, process in (("agent", self.process), ("gate", self.gate)):
            if process is not None and process.poll() is not None:
                raise Failure(f"the {name} of {self.name} {ending(process)}")

    def status(self) -> Status | None:
        """The agent's status; None if it does not answer. Raises Failure as `check_running` does."""
        if self.process is None:
            return None
        self.check_running()
        try:
            with Client(self.socket) as client:
                return client.ask(StatusQuery(), Status)
        except AgentError:
            return None

    def flush(self, seconds: float) -> None:
        """Wait until all online nodes have everything that is on its disk. Raises Failure."""
        try:
            with Client(self.socket) as client:
                client.request(FlushQuery(TREE, seconds))
        except AgentError as error:
            raise Failure(f"{self.name}: {error}") from None


def ending(process: subprocess.Popen[bytes]) -> str:
    """How a process has ended, as the rest of a sentence."""
    code = process.returncode
    return f"was killed by signal {-code}" if code < 0 else f"has exited with status {code}"


class Snapshot:
    """The statuses of the running agents at one time."""

    def __init__(self, nodes: Sequence[DemoNode]) -> None:
        self.seen = {node.name: node.status() for node in nodes}
        self._running = [node.name for node in nodes if node.process is not None]

    def tree(self, name: str) -> TreeInfo | None:
        status = self.seen[name]
        return status.trees[0] if status is not None and status.trees else None

    @property
    def agreed(self) -> bool:
        """Whether all running agents see each other, are in sync, and have the same digest."""
        digests = set()
        for name in self._running:
            status, tree = self.seen[name], self.tree(name)
            if status is None or tree is None or not status.in_sync or tree.pending:
                return False
            if sum(peer.state == "online" for peer in status.peers) != len(self._running) - 1:
                return False
            digests.add(tree.root_digest)
        return len(digests) == 1


def build_nodes(hosts: Sequence[Host], folder: Path, key: Path, segments: Sequence[str] = ()) -> list[DemoNode]:
    """Create a node for each host. They are not started. ``segments``: that of each, if there are several."""
    names = [f"node{number}" for number in range(1, len(hosts) + 1)]
    places = segments or [""] * len(hosts)
    nodes = [DemoNode(name, host, folder / name, place) for name, host, place in zip(names, hosts, places, strict=True)]
    firsts = [next(node for node in nodes if node.segment == name) for name in dict.fromkeys(segments)]
    for node in nodes:
        node.prepare(key, [f"{first.host.address}:{PORT}" for first in firsts])
    return nodes


def wait_until_agreed(
    nodes: Sequence[DemoNode],
    seconds: float,
    watched: Callable[[Snapshot], None],
    also: Callable[[Snapshot], bool],
) -> None:
    """Poll until the running agents agree and ``also`` is true. ``watched`` gets each snapshot. Raises Failure."""
    deadline = time.monotonic() + seconds
    while True:
        snapshot = Snapshot(nodes)
        watched(snapshot)
        if snapshot.agreed and also(snapshot):
            return
        if time.monotonic() > deadline:
            raise Failure(f"not in sync after {seconds:.0f} s")
        time.sleep(POLL_S)
