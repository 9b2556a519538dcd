"""A cluster of 0.2.0 is upgraded host by host, as docs/upgrade.md says, while it is in use.

Each host runs the agent, the gate and the commands of the release that it has at the time. Each class below uses one
feature, records what it may expect, and checks that after the last upgrade. `matrix/test_upgrade_in_use.py` uses
them for 0.3.0.
"""

from __future__ import annotations

import json
import os
import stat
import subprocess
import sys
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

import l2sync
from tests.rig.access import is_readable
from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.quorum.faults import await_members, quorum_info, within_one_term

from .test_earlier_version import unpack, version, write_all_kinds
from .test_stored_state import USER, command, run

pytestmark = [pytest.mark.root, pytest.mark.slow]

RELEASE = "dc18690b"
HOSTS = ["web0", "web1", "web2"]
RECORDS = "records"
CONFIG = 'conflicts = "aside"\nkeep_versions_days = 30\n[gate]\nworkloads = ["process"]\n'
_PROGRAM = """
import fcntl, pathlib, signal, sys
records, outside = map(pathlib.Path, sys.argv[1:])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
lock = open(outside / "lock", "w")
try:
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
except BlockingIOError:
    (outside / "ran-twice").touch()
    raise
number = len(records.read_text().split()) if records.exists() else 0
while not signal.sigtimedwait([signal.SIGTERM], 0.25):
    if (outside / "pause").exists():
        (outside / "paused").touch()
        continue
    with open(records, "a") as file:
        print(number, file=file)
    with open(outside / "ledger", "a") as file:
        print(number, pathlib.Path.cwd(), file=file)
    number += 1
"""
"""Continues the numbers that it finds in the tree. So a start on a stale tree repeats a number in the ledger."""


def name(agent: Agent) -> str:
    return f"web{agent.number}"


def run_json(agent: Agent, *words: str) -> Any:
    return json.loads(run(agent, *words, "--json"))


def contents(tree: Path, skipped: Collection[str] = ()) -> dict[str, bytes]:
    """The content of each file by its relative path, without the workload's records and the ``skipped`` directories."""
    tops = [top for top in tree.iterdir() if top.name not in (".l2sync", RECORDS, *skipped)]
    paths = [path for top in tops for path in (top, *top.rglob("*"))]
    return {str(path.relative_to(tree)): path.read_bytes() for path in paths if path.is_file()}


def stored_settings(agent: Agent, prefix: str) -> dict[str, str]:
    """The values in a member's own copy, by name."""
    listed = map(json.loads, run(agent, "setting", "list", prefix, "--stale", "--json").splitlines())
    return {setting["name"]: setting["value"] for setting in listed}


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


class Services:
    """The hosts' agents and gates, and their quorum."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._gates: dict[Agent, subprocess.Popen[bytes]] = {}

    def found_quorum(self) -> None:
        """Make all hosts members, and start their gates."""
        agents = self._cluster.agents
        run(agents[0], "quorum", "start")
        run(agents[0], "quorum", "add", *HOSTS[1:])
        await_members(agents, len(HOSTS))
        for agent in agents:
            self._start_gate(agent)

    def await_master(self) -> Agent:
        return within_one_term(self._cluster.running(), lambda master: master)

    def stop(self, agent: Agent) -> None:
        gate = self._gates.pop(agent)
        gate.terminate()
        assert gate.wait(PATIENCE_S) == 0
        assert agent.end() == 0
        self.await_master()

    def start_upgraded(self, agent: Agent) -> None:
        agent.code = None
        agent.start()
        assert wait(agent.answers)
        self._start_gate(agent)
        await_members(self._cluster.agents, len(HOSTS))

    def check(self) -> None:
        for agent in self._cluster.agents:
            assert version(agent) == l2sync.__version__
            assert sorted(member.name for member in quorum_info(agent).members) == HOSTS
            assert agent.ask_until(["OK"], "status", "--check").returncode == 0
            assert self._gates[agent].poll() is None
        assert [path for path in logs(self._cluster) if "Traceback" in path.read_text()] == []

    def _start_gate(self, agent: Agent) -> None:
        path = agent.place / ("old-gate.log" if agent.code else "new-gate.log")
        with open(path, "wb") as log:
            words = command("gate", "--config", str(agent.config))
            self._gates[agent] = agent.host.popen(words, stdout=log, stderr=subprocess.STDOUT, cwd=agent.code)
        assert wait(lambda: "gate_started" in path.read_text())


class Files:
    """Users' files, and the conflicts between their edits. ``skipped``: directories that other classes check."""

    def __init__(self, cluster: Cluster, skipped: Collection[str] = ()) -> None:
        self._cluster, self._skipped = cluster, skipped
        tree = cluster.agents[0].tree
        write_all_kinds(tree)
        self.expected = contents(tree, skipped)
        self._untouched = [f"d{number % 5}/f{number}" for number in range(4, 40)]
        self._losers: dict[str, bytes] = {}

    def write(self, agent: Agent, path: str, text: str) -> None:
        (agent.tree / path).write_text(text)
        self.expected[path] = text.encode()

    def delete(self, agent: Agent, path: str) -> None:
        (agent.tree / path).unlink()
        del self.expected[path]

    def use(self, stage: str) -> None:
        """Write one file and delete another on each host, also on one whose agent is down."""
        for agent in self._cluster.agents:
            self.write(agent, f"d0/{stage}-on-{name(agent)}", f"{stage}, on {name(agent)}")
            self.delete(agent, self._untouched.pop())

    def make_conflict(self, down: Agent) -> None:
        """Edit a file on a host whose agent is down, and on another. The first edit is older, and loses."""
        path = self._untouched.pop()
        self.write(down, path, f"the losing edit of {path}")
        self._losers[path] = self.expected[path]
        os.utime(down.tree / path, ((down.tree / path).stat().st_mtime - 5,) * 2)
        self.write(self._cluster.running()[0], path, f"the winning edit of {path}")

    def check(self) -> None:
        """All hosts have exactly the expected files and conflict copies."""
        self._cluster.flush()
        for agent in self._cluster.agents:
            assert contents(agent.tree, self._skipped) == self.expected, name(agent)
            copies = [(one["of"], (agent.tree / one["path"]).read_bytes()) for one in run_json(agent, "conflicts")]
            assert sorted(copies) == sorted(self._losers.items()), name(agent)

    def check_attributes(self) -> None:
        tree = self._cluster.agents[0].tree
        assert (tree / "link").readlink() == Path("d1/f1")
        assert (tree / "d2/again").samefile(tree / "d2/f2")
        assert mode(tree / "d3/f3") == 0o640

    def keep_oldest_copy(self, agent: Agent) -> None:
        """Resolve the oldest conflict in favour of its loser."""
        oldest = next(iter(self._losers))
        (copy,) = [found["path"] for found in run_json(agent, "conflicts") if found["of"] == oldest]
        run(agent, "resolve", str(agent.tree / copy), "--keep", "this")
        self.expected[oldest] = self._losers.pop(oldest)

    def resolve_conflicts(self) -> None:
        """Keep the oldest copy, and the winners of the later conflicts."""
        first, second, _ = self._cluster.agents
        self.keep_oldest_copy(first)
        run(second, "resolve", *(str(second.tree / path) for path in self._losers), "--keep", "newest")
        self._losers.clear()


class KeptVersions:
    """Files that web0 replaces or deletes, so that the old release keeps them on the other hosts."""

    MODES = (("kept/replaced", 0o644), ("kept/deleted", 0o640), ("kept/private/key", 0o644))

    def __init__(self, cluster: Cluster, files: Files) -> None:
        self._cluster, self._files = cluster, files
        self._author, *self._keepers = cluster.agents
        self._listed: dict[Agent, list[tuple[str, str]]] = {}
        (self._author.tree / "kept/private").mkdir(0o700, parents=True)
        (self._author.tree / "kept").chmod(0o755)
        for path, bits in self.MODES:
            files.write(self._author, path, f"the first {path}")
            (self._author.tree / path).chmod(bits)
        self._originals = {path: files.expected[path] for path, _ in self.MODES}

    def make(self, *options: str) -> None:
        """``options``: those with which the old release lists only a host's own versions."""
        with self._author.stopped():
            self._files.write(self._author, "kept/replaced", "its successor")
            self._files.delete(self._author, "kept/deleted")
            self._files.delete(self._author, "kept/private/key")
            (self._author.tree / "kept/private").rmdir()
        self._cluster.flush()
        for agent in self._keepers:
            self._listed[agent] = self._list(agent, *options)
            assert [path for path, _ in self._listed[agent]] == sorted(self._originals)

    def restore(self) -> None:
        """Restore each on a host that keeps it. Another host can't fetch what 0.2.0 kept, and says where it is."""
        assert {agent: self._list(agent, "--local") for agent in self._keepers} == self._listed
        assert "restore it there" in run(self._author, "restore", "www:kept/replaced", status=1)
        for number, path in enumerate(self._originals):
            run(self._keepers[number % 2], "restore", f"www:{path}")
        self._files.expected.update(self._originals)

    def check_listed(self) -> None:
        """Each keeper still lists its versions, under the same ids. Restores may have added others."""
        for agent, listed in self._listed.items():
            assert set(listed) <= set(self._list(agent, "--local")), name(agent)

    def restore_on(self, agent: Agent) -> None:
        """Restore one file, another for each host. The author has to fetch it."""
        path, bits = self.MODES[agent.number]
        run(agent, "restore", f"www:{path}")
        assert mode(agent.tree / path) == bits
        self._files.expected[path] = self._originals[path]

    def check_rights(self) -> None:
        for agent in self._cluster.agents:
            assert [path for path, bits in self.MODES if mode(agent.tree / path) & ~bits] == []
            assert is_readable(agent.tree, "kept", USER)
            assert not is_readable(agent.tree, "kept/private/key", USER)

    @staticmethod
    def _list(agent: Agent, *options: str) -> list[tuple[str, str]]:
        return sorted((one["path"], one["id"]) for one in run_json(agent, "versions", "www:kept", *options))


class QuorumData:
    """Settings, a queue that always has waiting messages, and one with two messages that have failed."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._settings: dict[str, str] = {}
        self._waiting: list[str] = []

    def fail_messages(self) -> None:
        sender, receiver, _ = self._cluster.agents
        for text, option in (("dead", "--max-deliveries=1"), ("delayed", "--retry-delay=10s")):
            run(sender, "queue", "send", "failed", text)
            run(receiver, "queue", "recv", "failed", option, "--", "sh", "-c", "exit 7", status=7)
        assert self._counts() == (1, 0, 1)

    def use(self, stage: str) -> None:
        """Send on two hosts, of different releases if both run. They take turns to receive, and to set a setting."""
        one, *_, other = sorted(self._cluster.running(), key=lambda agent: agent.code is None)
        for agent in (one, other):
            self._waiting.append(f"{stage}, from {name(agent)}")
            run(agent, "queue", "send", "jobs", self._waiting[-1])
        setter, receiver = (one, other) if len(self._settings) % 2 else (other, one)
        self._settings[f"stage/{stage}"] = name(setter)
        run(setter, "setting", "set", f"stage/{stage}", name(setter))
        self._receive(receiver)

    def check_settings(self) -> None:
        await_members(self._cluster.agents, len(HOSTS))
        for agent in self._cluster.agents:
            assert stored_settings(agent, "stage/") == self._settings

    def check(self) -> None:
        """Each member has all settings, and each message is delivered once, in order."""
        agents = self._cluster.agents
        self.check_settings()
        while self._waiting:
            self._receive(agents[len(self._waiting) % len(agents)])
        show = ("--", "sh", "-c", 'echo "$(cat) $L2SYNC_DELIVERIES"')
        assert run(agents[0], "queue", "recv", "failed", "--wait", "100", *show) == "delayed 2\n"
        assert run(agents[1], "queue", "recv", "failed", "--dead").strip() == "dead"
        assert self._counts() == (0, 0, 0)

    def _receive(self, agent: Agent) -> None:
        assert run(agent, "queue", "recv", "jobs").strip() == self._waiting.pop(0)

    def _counts(self) -> tuple[int, int, int]:
        counts = run_json(self._cluster.agents[0], "queue", "stat")
        return counts["waiting"], counts["held"], counts["dead"]


class Workload:
    """A process that appends numbered records to a file in the tree, and to a ledger outside all trees."""

    def __init__(self, cluster: Cluster, replicas: Sequence[str]) -> None:
        self._cluster, self._replicas = cluster, list(replicas)
        self._outside = cluster.place / "workload"
        self._outside.mkdir()
        (self._outside / "ledger").touch()

    def add(self, agent: Agent) -> None:
        options = ("--tree", "www", "--host", name(agent), "--rights", "admin")
        program = (sys.executable, "-c", _PROGRAM, RECORDS, str(self._outside))
        run(agent, "workload", "add", "writer", *options, "--", *program)

    def await_record(self) -> Agent:
        """Wait for one more record. Returns the host that has written it."""
        before = len(self._ledger())
        assert wait(lambda: len(self._ledger()) > before), self._info()
        return {str(agent.tree): agent for agent in self._cluster.agents}[self._ledger()[-1][1]]

    def await_replicas(self) -> None:
        assert wait(lambda: sorted(self._info()["replicas"]) == self._replicas), self._info()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """It runs on meanwhile, but writes nothing, so that trees can be compared."""
        (self._outside / "paused").unlink(missing_ok=True)
        (self._outside / "pause").touch()
        assert wait((self._outside / "paused").exists)
        yield
        (self._outside / "pause").unlink()

    def check_records(self) -> None:
        written = [number for number, _ in self._ledger()]
        assert written == [str(number) for number in range(len(written))]
        for agent in self._cluster.agents:
            assert (agent.tree / RECORDS).read_text().split() == written

    def check_runs_once(self) -> None:
        host, info = self.await_record(), self._info()
        assert (info["state"], info["host"]) == ("running", name(host))
        assert not (self._outside / "ran-twice").exists()
        trees = {str(agent.tree) for agent in self._cluster.agents if name(agent) in self._replicas}
        assert {tree for _, tree in self._ledger()} <= trees

    def _ledger(self) -> list[list[str]]:
        *complete, _ = (self._outside / "ledger").read_text().split("\n")
        return [line.split(maxsplit=1) for line in complete]

    def _info(self) -> Any:
        return run_json(self._cluster.running()[0], "workload", "list")[0]


class Site:
    """A cluster with all of the above. ``skipped``: see `Files`. ``replicas``: the hosts that have the whole tree."""

    def __init__(self, cluster: Cluster, skipped: Collection[str] = (), replicas: Sequence[str] = HOSTS) -> None:
        self.cluster = cluster
        self.services = Services(cluster)
        self.files = Files(cluster, skipped)
        self.kept = KeptVersions(cluster, self.files)
        self.data = QuorumData(cluster)
        self.workload = Workload(cluster, replicas)

    def populate(self) -> None:
        """Start the cluster, and make each kind of state. The workload begins on a host that is not the master."""
        agents = self.cluster.agents
        self.cluster.start()
        self.cluster.settle()
        self.cluster.flush()
        self.kept.make()
        self.make_conflicts(1)
        self.services.found_quorum()
        self.begin_use(agents[self.services.await_master().number - 1])

    def make_conflicts(self, count: int) -> None:
        down = self.cluster.agents[-1]
        assert down.end() == 0
        for _ in range(count):
            self.files.make_conflict(down)
        self.cluster.start()
        self.cluster.settle()

    def begin_use(self, workload_host: Agent) -> None:
        self.workload.add(workload_host)
        self.data.fail_messages()
        self._use("before")
        self.files.check()

    def upgrade(self, agent: Agent) -> None:
        with self.upgrading(agent):
            pass

    @contextmanager
    def upgrading(self, agent: Agent) -> Iterator[None]:
        """The host is down in the block, and of this release afterwards."""
        self.workload.await_replicas()
        self.services.stop(agent)
        assert self.workload.await_record() is not agent
        self.files.make_conflict(agent)
        self._use(f"{name(agent)}-down")
        yield
        self.services.start_upgraded(agent)
        self._use(f"{name(agent)}-upgraded")
        self.files.check()

    def old_hosts(self) -> list[Agent]:
        """The hosts that still run 0.2.0, the workload's first."""
        host = self.workload.await_record()
        return sorted((agent for agent in self.cluster.agents if agent.code), key=lambda agent: agent is not host)

    def _use(self, stage: str) -> None:
        self.files.use(stage)
        self.data.use(stage)


def logs(cluster: Cluster) -> list[Path]:
    return [path for agent in cluster.agents for path in sorted(agent.place.glob("*log"))]


def print_logs(cluster: Cluster) -> None:
    for path in logs(cluster):
        print(f"{path}:\n{path.read_text()[-6000:]}")


@pytest.fixture
def site(place: Path, tmp_path: Path) -> Iterator[Site]:
    """Three hosts with 0.2.0, not started yet. A failed test shows the ends of their logs."""
    old = unpack(RELEASE, tmp_path)
    with Cluster(len(HOSTS), place, more=CONFIG) as cluster:
        for agent in cluster.agents:
            agent.code = old
            agent.tree.chmod(0o755)
        yield Site(cluster)
        print_logs(cluster)


def test_a_cluster_of_0_2_0_is_upgraded_host_by_host_while_in_use(site: Site) -> None:
    site.populate()
    assert {version(agent) for agent in site.cluster.agents} == {f"0.2.0+g{RELEASE}"}

    site.upgrade(site.services.await_master())
    while old := site.old_hosts():
        site.upgrade(old[0])

    site.data.check()
    site.files.resolve_conflicts()
    site.kept.restore()
    with site.workload.paused():
        site.files.check()
        site.cluster.judge()
        site.files.check_attributes()
        site.workload.check_records()
    site.kept.check_rights()
    site.workload.check_runs_once()
    site.services.check()
