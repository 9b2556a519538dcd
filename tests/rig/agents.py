"""Real agents in network namespaces, with real trees that rsync compares."""

from __future__ import annotations

import contextlib
import json
import os
import resource
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Generic, TypeVar

from l2sync.agent.host.key_file import write_key
from l2sync.cli.demo.lab import Host, Lab
from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.requests import FlushQuery, Query, Reply, StatusQuery

PATIENCE_S = 120.0
"""How long a test waits for what has to happen (s). Nothing is gained by less, and the machine may be busy."""
JUDGE = ["rsync", "-aHAXnc", "--delete", "--itemize-changes", "--exclude=/.l2sync"]
_CONFIG = """\
[cluster]
name = "test"
key_file = "{key}"
interface = {interface}
{segment}[node]
name = "web{number}"
state_dir = "{place}/state"
control_socket = "{place}/sock"
[[tree]]
name = "www"
path = "{tree}"
settle_ms = 20
{more}"""


class Agent:
    """The agent of one virtual host, with its tree and its configuration."""

    def __init__(
        self,
        number: int,
        host: Host,
        place: Path,
        key: Path,
        tree: Path | None = None,
        more: str = "",
        segment: str = "",
        attached: bool = False,
    ) -> None:
        """``tree``: the tree's root, by default beside the state. ``more``: further lines of its configuration.

        ``segment``: its name, if the cluster has several. ``attached``: the agent uses no interface.
        """
        self.number, self.host, self.place, self._key = number, host, place, key
        place.mkdir(parents=True, exist_ok=True)
        self.tree = place / "tree" if tree is None else tree
        self.tree.mkdir(parents=True, exist_ok=True)
        self.socket = place / "sock"
        self.config = place / "l2sync.toml"
        values = {"key": key, "number": number, "place": place, "tree": self.tree, "more": more}
        values["interface"] = "[]" if attached else json.dumps(host.interface)
        values["segment"] = f'segment = "{segment}"\n' if segment else ""
        self.config.write_text(_CONFIG.format(**values))
        self.process: subprocess.Popen[bytes] | None = None
        self.code: Path | None = None
        """A directory with another `l2sync` package to start from now on, such as an earlier version's."""

    def init(self, *options: str) -> None:
        """Replace the configuration by the one that `l2sync init` writes, with this agent's own state and socket."""
        self.config.unlink()
        words = ["init", "--config", self.config, "--key-file", self._key, "--cluster", "test", *options]
        words += ["--interface", self.host.interface, "--node", f"web{self.number}", "--tree", f"www={self.tree}"]
        done = self.host.run([sys.executable, "-m", "l2sync.cli", *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        places = f'[node]\nstate_dir = "{self.place}/state"\ncontrol_socket = "{self.socket}"\n'
        self.config.write_text(self.config.read_text().replace("[node]\n", places))

    def configure(self, **settings: object) -> None:
        """Set keys of the configuration's `[cluster]` table. None removes a key."""
        table, header, rest = self.config.read_text().partition("[node]\n")
        lines = [line for line in table.splitlines() if line.partition(" = ")[0] not in settings]
        lines += [f"{key} = {json.dumps(value)}" for key, value in settings.items() if value is not None]
        self.config.write_text("\n".join([*lines, header + rest]))

    def command(self, *words: str) -> list[str]:
        """The command line of an `l2sync` command for this agent."""
        return [sys.executable, "-m", "l2sync.cli", words[0], "--socket", str(self.socket), *words[1:]]

    def ask(self, *words: str, timeout: float = PATIENCE_S) -> subprocess.CompletedProcess[str]:
        """Run an `l2sync` command against this agent, and wait for it."""
        environment = {**os.environ, "L2SYNC_SOCKET": str(self.socket)}
        command = [sys.executable, "-m", "l2sync.cli", *words]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=timeout, check=False)

    def ask_until(self, expected: Sequence[str], *words: str) -> subprocess.CompletedProcess[str]:
        """Repeat a command that changes nothing until its output has all ``expected`` texts. Raises AssertionError.

        For answers that depend on other hosts: a stalled host is left out of them, or is not up to date yet.
        """
        runs: list[subprocess.CompletedProcess[str]] = []

        def has_all() -> bool:
            runs.append(self.ask(*words))
            unwrapped = " ".join(runs[-1].stdout.split())
            return all(text in runs[-1].stdout or text in unwrapped for text in expected)

        assert wait(has_all), f"expected {expected}: {runs[-1].stdout}{runs[-1].stderr}"
        return runs[-1]

    def request(self, query: Query, timeout: float = PATIENCE_S) -> Reply:
        """Send a request to the control socket, without the cost of starting an interpreter for a command.

        Raises NoAgent, RequestFailed, TimeoutError.
        """
        with Client(self.socket) as client:
            client.send(query)
            if not select.select([client], (), (), timeout)[0]:
                raise TimeoutError(f"the agent at {self.socket} doesn't answer")
            return client.receive()

    def start(self) -> None:
        """Start the agent."""
        with open(self.place / "log", "ab") as log:
            run = [sys.executable, "-X", "faulthandler", "-m", "l2sync.cli", "run", "--config", str(self.config)]
            # With -m, Python looks for packages in the working directory first.
            self.process = self.host.popen(run, stdout=log, stderr=subprocess.STDOUT, cwd=self.code)

    def end(self, how: int = signal.SIGTERM) -> int:
        """Send the agent a signal, and wait for its end; returns its exit status."""
        assert self.process is not None
        process, self.process = self.process, None
        process.send_signal(how)
        return process.wait(PATIENCE_S)

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """Stop the agent with SIGSTOP meanwhile, so that it sees several steps of a test as one."""
        assert self.process is not None
        self.process.send_signal(signal.SIGSTOP)
        try:
            # This returns when all threads have stopped. An exit status is left for `Popen`.
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def status(self) -> dict[str, Any] | None:
        """The output of `l2sync status --json`; None if no agent answers."""
        try:
            status: dict[str, Any] = json.loads(bytes(self.request(StatusQuery()).data))
        except NoAgent, RequestFailed:
            return None
        return status

    def answers(self) -> bool:
        """Whether the agent answers commands."""
        return self.status() is not None


A = TypeVar("A", bound=Agent)


class Group(Generic[A]):
    """Agents that are to agree, on whatever hosts they are."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.key = place / "key"
        self.agents: list[A] = []

    def make_key(self) -> None:
        """Make the cluster's key."""
        self.place.mkdir(exist_ok=True)
        write_key(self.key)

    def remove(self) -> None:
        """Kill the agents, and remove all files."""
        for agent in self.agents:
            if agent.process is not None:
                agent.process.kill()
                agent.process.wait(PATIENCE_S)
        shutil.rmtree(self.place, ignore_errors=True)

    def start(self) -> None:
        for agent in self.agents:
            if agent.process is None:
                agent.start()

    def running(self) -> list[A]:
        return [agent for agent in self.agents if agent.process is not None]

    def settle(self, seconds: float = PATIENCE_S) -> None:
        """Wait until all running agents are in sync, and see each other online. Raises AssertionError."""
        others = len(self.running()) - 1

        def settled() -> bool:
            for agent in self.running():
                told = agent.status()
                if told is None or not told["in_sync"]:
                    return False
                if sum(peer["state"] == "online" for peer in told["peers"]) != others:
                    return False
            return True

        if not wait(settled, seconds):
            logs = "\n".join((agent.place / "log").read_text()[-1500:] for agent in self.running())
            told = [(status or {}).get("reasons") for status in (agent.status() for agent in self.running())]
            raise AssertionError(f"not in sync after {seconds} s: {told}\n{logs}")

    def flush(self) -> None:
        """Flush all running agents twice, so that each flush also covers the others' last changes; then `settle`."""
        for agent in self.running():
            assert wait(agent.answers)
        for _ in range(2):
            for agent in self.running():
                try:
                    agent.request(FlushQuery(timeout_s=PATIENCE_S), 2 * PATIENCE_S)
                except (NoAgent, RequestFailed) as error:
                    raise AssertionError(f"the flush on web{agent.number} failed: {error}") from None
        self.settle()

    def judge(self) -> None:
        """Check that all running agents' trees are identical: rsync finds no difference, and times agree to the ns."""
        first, *rest = [agent.tree for agent in self.running()]
        for other in rest:
            found = subprocess.run([*JUDGE, f"{first}/", f"{other}/"], capture_output=True, text=True, check=True)
            assert found.stdout == "", f"{first} and {other} differ:\n{found.stdout[:2000]}"
            assert times(first) == times(other)


class Cluster(Group[Agent]):
    """Agents on one segment. As a context manager, it removes everything at the end."""

    def __init__(
        self, hosts: int, place: Path, trees: Sequence[Path] = (), more: str = "", lab: Lab | None = None
    ) -> None:
        """``lab``: another network with so many hosts, not built yet."""
        super().__init__(place)
        self._trees, self._more = trees, more
        self.lab = lab or Lab(hosts=hosts)

    def __enter__(self) -> Cluster:
        self.make_key()
        self.lab.__enter__()
        for number, host in enumerate(self.lab.hosts):
            tree = self._trees[number] if self._trees else None
            self.agents.append(Agent(number, host, self.place / f"host{number}", self.key, tree, self._more))
        return self

    def __exit__(self, *error: object) -> None:
        self.remove()
        self.lab.__exit__(None, None, None)


def times(tree: Path) -> dict[str, int]:
    """Return the modification times (ns) by relative path."""
    found = {}
    for place, folders, files in os.walk(tree):
        if place == str(tree):
            folders[:] = [folder for folder in folders if folder != ".l2sync"]
        for each in [*folders, *files]:
            path = os.path.join(place, each)
            found[os.path.relpath(path, tree)] = os.lstat(path).st_mtime_ns
    return found


def prioritize(agents: Sequence[Agent]) -> None:
    """Run them before other tests' processes. For tests of what agents conclude from the rates that they measure."""
    for agent in agents:
        os.setpriority(os.PRIO_PGRP, agent.process.pid, -20)
        if (autogroup := Path(f"/proc/{agent.process.pid}/autogroup")).exists():  # see sched(7)
            autogroup.write_text("-20")


def wait(until: Callable[[], bool], seconds: float = PATIENCE_S) -> bool:
    """Call ``until`` repeatedly until it is true, or the time is over; returns its last value.

    A FileNotFoundError counts as false, except in the last call: the file may be yet to come.
    """
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        before = _children_cpu_s()
        with contextlib.suppress(FileNotFoundError):
            if until():
                return True
        # Polling by commands would otherwise take a whole core from the processes that are awaited.
        time.sleep(min(max(0.05, 2 * (_children_cpu_s() - before)), 0.5))
    return until()


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
