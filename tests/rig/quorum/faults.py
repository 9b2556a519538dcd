"""A quorum of real agents under faults. `tools/soak --quorum` runs it for longer than the tests do.

The segment splits, agents are killed, disks are full, and agents and commands stand still for longer than a lock lasts.
Meanwhile users read and write settings through all agents, and `l2sync lead` runs on every host. Afterwards there must
be an order of all operations that explains what each user was told. No two commands may have led at a time, and tokens
must grow.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from math import inf
from pathlib import Path
from random import Random
from typing import TypeVar

from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.quorum import (
    GetSettingQuery,
    QuorumInfo,
    QuorumMemberQuery,
    QuorumStatusQuery,
    SetSettingQuery,
    SettingInfo,
)
from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.file_systems import fill, mounted

from .linearizable import Operation, linearizable
from .models import Cell, setting

_TTL_S = 3
_KEYS = 3
_DISK_MB = 48
_EPOCH_S = 5.0
"""Users go on to other settings after this time: the search for an order takes longer for long histories."""
_LEADER = 'while :; do read now idle </proc/uptime; echo "$L2SYNC_TOKEN $now" >>{log}; sleep 0.02; done'
_T = TypeVar("_T")


def run(agent: Agent, *words: str, timeout: float = PATIENCE_S) -> subprocess.CompletedProcess[str]:
    """Run an `l2sync` command against an agent, and wait for it."""
    command = [sys.executable, "-m", "l2sync.cli", *words]
    return subprocess.run(command, env=environment(agent), capture_output=True, text=True, timeout=timeout, check=False)


def environment(agent: Agent) -> dict[str, str]:
    """The environment in which `l2sync` commands use this agent."""
    return {**os.environ, "L2SYNC_SOCKET": str(agent.socket)}


@contextlib.contextmanager
def small_disks(cluster: Cluster) -> Iterator[None]:
    """Give the state directory of each agent, before its start, a disk that `full_disk` can fill."""
    with contextlib.ExitStack() as stack:
        for agent in cluster.agents:
            stack.enter_context(mounted("tmpfs", agent.place / "state", agent.place / "image", _DISK_MB))
        yield


@contextlib.contextmanager
def full_disk(agent: Agent) -> Iterator[None]:
    """Fill the disk of the agent's state directory for a while."""
    ballast = fill(agent.place / "state" / "trees", 0)
    try:
        yield
    finally:
        ballast.unlink()


def found_quorum(cluster: Cluster, members: int) -> None:
    """Given running agents, of which so many are members of a quorum, and have its state."""
    cluster.start()
    cluster.settle()
    first, *others = cluster.agents[:members]
    started = run(first, "quorum", "start")
    assert started.returncode == 0, started.stderr
    if others:
        added = run(first, "quorum", "add", *(f"web{other.number}" for other in others))
        assert added.returncode == 0, added.stderr
    await_members([first, *others], members)


def quorum_info(agent: Agent) -> QuorumInfo:
    """The quorum as an agent sees it; that of no member if the agent doesn't answer."""
    with contextlib.suppress(NoAgent, RequestFailed), Client(agent.socket) as client:
        return client.ask(QuorumStatusQuery(), QuorumInfo)
    return QuorumInfo("none")


def await_members(agents: Sequence[Agent], count: int) -> None:
    """Wait until these agents are members, and know of so many, which are all here and have all entries.

    A new member gets the state only after it was added. A fault before that may leave the others without a majority.
    """

    def complete(info: QuorumInfo) -> bool:
        current = all(one.here and not one.behind for one in info.members)
        return info.locks is not None and len(info.members) == count and current

    assert wait(lambda: all(complete(quorum_info(agent)) for agent in agents)), list(map(quorum_info, agents))


def add_at_url(agent: Agent, url: str) -> None:
    """Add the member at a URL. That is refused until it listens, and until the master's gate has reached its agent."""
    refusals: list[str] = []

    def added() -> bool:
        try:
            with Client(agent.socket) as client:
                client.request(QuorumMemberQuery(url, True))
        except RequestFailed as error:
            refusals.append(str(error))
            return False
        return True

    assert wait(added), refusals[-1]


def within_one_term(agents: Sequence[Agent], observe: Callable[[Agent], _T]) -> _T:
    """What ``observe`` returns for the master, from a call during which no agent's role or instance has changed.

    A master that stalls for a second is replaced, and an observation across an election describes neither master.
    """
    found: list[_T] = []

    def terms() -> list[tuple[str, int]]:
        return [(info.role, info.instance) for info in map(quorum_info, agents)]

    def observed() -> bool:
        before = terms()
        masters = [agent for agent, (role, _) in zip(agents, before, strict=True) if role == "master"]
        if len(masters) != 1:
            return False
        found.append(observe(masters[0]))
        return terms() == before

    assert wait(observed), f"no master lasts: {terms()}"
    return found[-1]


class Users:
    """Threads that read and write settings through random agents, and note what they were told."""

    def __init__(self, agents: list[Agent], seed: int, count: int) -> None:
        self.histories: dict[str, list[Operation]] = defaultdict(list)
        self._agents = agents
        self._began = time.monotonic()
        self._over = threading.Event()
        self._threads = [threading.Thread(target=self._work, args=(Random(f"{seed} {n}"), n)) for n in range(count)]
        for thread in self._threads:
            thread.start()

    def end(self) -> None:
        """Have them finish."""
        self._over.set()
        for thread in self._threads:
            thread.join()

    def _work(self, rng: Random, user: int) -> None:
        number, versions = 0, dict[str, int]()
        while not self._over.wait(rng.uniform(0.02, 0.2)):
            number += 1
            epoch = int((time.monotonic() - self._began) / _EPOCH_S)
            key = f"{epoch}/{rng.randrange(_KEYS)}"
            value = f"{user}-{number}".encode()
            what = rng.choice([("get",), ("get",), ("set", value), ("swap", value, versions.get(key, 0)), ("drop",)])
            agent = rng.choice(self._agents)
            with contextlib.suppress(NoAgent), Client(agent.socket) as client:
                start = time.monotonic_ns()
                result = _ask(client, key, what)
                if result is not None:
                    versions[key] = result[2]
                elif what == ("get",):
                    continue
                end = inf if result is None else time.monotonic_ns()
                self.histories[key].append(Operation(start, end, what, result))

    def judge(self) -> int:
        """Check that all histories are linearizable. Returns the number of operations that ended."""
        for key, history in self.histories.items():
            told = "\n".join(map(str, sorted(history, key=lambda one: one.start)))
            assert linearizable(history, Cell(), setting), f"no order explains {key}:\n{told}"
        return sum(one.ended for history in self.histories.values() for one in history)


def _ask(client: Client, key: str, what: tuple[object, ...]) -> tuple[bool, bytes, int] | None:
    """The result as `models.setting` has it; None: nobody knows whether it was done."""
    verb, *given = what
    try:
        if verb == "get":
            found = client.ask(GetSettingQuery(key), SettingInfo)
            return True, found.value, found.version
        value = given[0] if given else None
        assert value is None or isinstance(value, bytes)
        version = given[1] if verb == "swap" else None
        assert version is None or isinstance(version, int)
        return True, b"", client.ask(SetSettingQuery(key, value, version), SettingInfo).version
    except RequestFailed as error:
        if error.code != "changed":
            return None
        there = re.search(r"has version (\d+)", str(error))
        return False, b"", int(there[1]) if there else 0
    except NoAgent:
        return None


class Leaders:
    """`l2sync lead` on every host. Each command writes its token and the time into one file."""

    def __init__(self, agents: list[Agent], place: Path) -> None:
        self.log = place / "leaders"
        words = ["lead", "job", "--ttl", str(_TTL_S), "--", "sh", "-c", _LEADER.format(log=self.log)]
        command = [sys.executable, "-m", "l2sync.cli", *words]
        with open(place / "errors", "ab") as errors:
            self.processes = [
                subprocess.Popen(command, env=environment(agent), stderr=errors, start_new_session=True)
                for agent in agents
            ]

    def end(self) -> None:
        """End them all, and what they run."""
        for process in self.processes:
            process.send_signal(signal.SIGCONT)
            process.terminate()
        for process in self.processes:
            process.wait(PATIENCE_S)

    def judge(self) -> int:
        """Check that they led one after the other, with growing tokens. Returns how many there were."""
        reigns: dict[int, list[float]] = defaultdict(list)
        for line in self.log.read_text().splitlines():
            token, at = line.split()
            reigns[int(token)].append(float(at))
        order = sorted(reigns)
        for earlier, later in pairwise(order):
            # The kernel tells its uptime in hundredths of a second.
            assert max(reigns[earlier]) <= min(reigns[later]) + 0.01, f"{earlier} and {later} led at once"
        return len(order)


def trouble(cluster: Cluster, leaders: Leaders, rng: Random, seconds: float) -> Iterator[str]:
    """Break something, mend it, and say what it was, until the time is over."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        agent = rng.choice(cluster.agents)
        how = rng.choice(["split", "one way", "kill", "stop", "stop the command", "full disk"])
        yield f"{how}: web{agent.number}"
        if how in ("split", "one way"):
            others = rng.sample(cluster.lab.hosts, rng.randrange(1, len(cluster.lab.hosts)))
            cluster.lab.split(*others, one_way=how == "one way")
            time.sleep(rng.uniform(1, 3 * _TTL_S))
            cluster.lab.split()
        elif how == "full disk":
            with full_disk(agent):
                time.sleep(rng.uniform(1, 3 * _TTL_S))
        elif how == "kill":
            agent.end(signal.SIGKILL)
            time.sleep(rng.uniform(0, _TTL_S))
            agent.start()
        else:
            process = agent.process if how == "stop" else leaders.processes[agent.number]
            assert process is not None
            process.send_signal(signal.SIGSTOP)
            try:
                time.sleep(rng.uniform(1, 3 * _TTL_S))
            finally:  # also if the test is interrupted: users would wait for a stopped agent for ever
                process.send_signal(signal.SIGCONT)
        time.sleep(rng.uniform(0, 4))


def _has_majority(agent: Agent) -> bool:
    return quorum_info(agent).locks is not None


def hold(place: Path, hosts: int, seed: int, seconds: float, tell: bool = False) -> tuple[int, int]:
    """Let a quorum live through faults, and judge it. Returns how many operations and leaders there were."""
    with Cluster(hosts, place) as cluster, small_disks(cluster):
        found_quorum(cluster, hosts)
        return live_through(cluster, seed, seconds, tell)


def live_through(cluster: Cluster, seed: int, seconds: float, tell: bool) -> tuple[int, int]:
    """Let the quorum of running agents live through faults, as `hold` does."""
    users, leaders = Users(cluster.agents, seed, 6), Leaders(cluster.agents, cluster.place)
    try:
        # `l2sync lead` gives up if its very first request finds no majority.
        assert wait(leaders.log.exists), (cluster.place / "errors").read_text()
        for what in trouble(cluster, leaders, Random(seed), seconds):
            if tell:
                print(f"{time.strftime('%H:%M:%S')} {what}", flush=True)
        cluster.lab.split()
        for agent in cluster.agents:
            assert wait(partial(_has_majority, agent)), f"web{agent.number} finds no majority"
    finally:
        users.end()
        leaders.end()
    return users.judge(), leaders.judge()


def soak(seconds: float, hold: Callable[[Path, float], tuple[int, int]]) -> int:
    """Let a quorum live through faults for so long. Returns 0 if all promises were kept, else 1."""
    place = Path(tempfile.mkdtemp(prefix="l2s-quorum-", dir="/dev/shm"))
    try:
        operations, leaders = hold(place, seconds)
    except AssertionError as broken:
        print(f"FAILED: {broken}")
        return 1
    finally:
        shutil.rmtree(place, ignore_errors=True)
    print(f"{operations} operations are linearizable, and {leaders} leaders came one after the other")
    return 0
