"""`tools/bench quorum`: locks and settings by majority, beside etcd and ZooKeeper, on three virtual hosts and one disk.

Told are the time of a lock and its release (median and 99th percentile), how long after the master was killed another
host is granted a lock, and how many settings a second 64 clients write at once.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import http.client
import importlib.util
import itertools
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from benchmarks import machine
from l2sync.cli.demo.lab import Host, Lab
from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.quorum import (
    LeaseInfo,
    LeaseQuery,
    QuorumInfo,
    QuorumMemberQuery,
    QuorumStartQuery,
    QuorumStatusQuery,
    ReleaseLeaseQuery,
    SetSettingQuery,
)
from tests.rig.agents import Agent, wait

HOSTS = 3
_ZOOKEEPER = Path("/usr/share/java/zookeeper.jar")
_CLIENTS = 64
_WRITE_S = 5.0
_LOCKS = 500
_KILLS = 5


class Session(Protocol):
    """One client of a member. Its methods raise OSError if the member does not do it."""

    def lock(self) -> None:
        """Take a lock, and give it back."""

    def write(self, name: str, value: str) -> None:
        """Set a setting."""


class Quorum(Protocol):
    """Three members that run."""

    def session(self, member: int) -> Session: ...

    def master(self) -> int: ...

    def kill(self, member: int) -> None: ...

    def start(self, member: int) -> None: ...


class OfL2sync:
    """Agents, reached as commands reach them: by their control sockets."""

    def __init__(self, lab: Lab, place: Path) -> None:
        key = place / "key"
        subprocess.run([sys.executable, "-m", "l2sync.cli", "keygen", key], check=True, capture_output=True)
        self.agents = [Agent(number, host, place / f"l2sync{number}", key) for number, host in enumerate(lab.hosts)]
        for agent in self.agents:
            agent.start()
        assert wait(lambda: all(_peers(agent) == HOSTS - 1 for agent in self.agents), 30)
        with Client(self.agents[0].socket) as client:
            client.request(QuorumStartQuery())
            for number in range(1, HOSTS):
                client.request(QuorumMemberQuery(f"web{number}", True))

    def session(self, member: int) -> Session:
        with _as_os_error():
            return _L2syncSession(self.agents[member].socket)

    def master(self) -> int:
        for agent in self.agents:
            with contextlib.suppress(NoAgent), Client(agent.socket) as client:
                if master := client.ask(QuorumStatusQuery(), QuorumInfo).master:
                    return int(master.removeprefix("web"))
        raise OSError("no master")

    def kill(self, member: int) -> None:
        self.agents[member].end(signal.SIGKILL)

    def start(self, member: int) -> None:
        self.agents[member].start()


def _peers(agent: Agent) -> int:
    told = agent.status()
    return 0 if told is None else sum(peer["state"] == "online" for peer in told["peers"])


class _L2syncSession:
    def __init__(self, socket: Path) -> None:
        self._client = Client(socket)

    def lock(self) -> None:
        with _as_os_error():
            lease = self._client.ask(LeaseQuery(15, ("bench",)), LeaseInfo)
            self._client.request(ReleaseLeaseQuery(lease.token))
        if not lease.held:
            raise OSError("somebody else has the lock")

    def write(self, name: str, value: str) -> None:
        with _as_os_error():
            self._client.request(SetSettingQuery(name, value.encode()))


@contextlib.contextmanager
def _as_os_error() -> Iterator[None]:
    try:
        yield
    except (NoAgent, RequestFailed) as error:
        raise OSError(str(error)) from error


class OfEtcd:
    """Members of etcd, reached by their JSON gateway."""

    def __init__(self, lab: Lab, place: Path) -> None:
        self.hosts, self.place = lab.hosts, place
        self.processes: list[subprocess.Popen[bytes] | None] = [None] * HOSTS
        for number in range(HOSTS):
            self.start(number)
        assert wait(partial(_works, self, 0), 30)

    def start(self, member: int) -> None:
        peers = ",".join(f"n{n}=http://{host.address}:2380" for n, host in enumerate(self.hosts))
        address = self.hosts[member].address
        options = {
            "name": f"n{member}",
            "data-dir": f"{self.place}/etcd{member}",
            "listen-peer-urls": f"http://{address}:2380",
            "initial-advertise-peer-urls": f"http://{address}:2380",
            "listen-client-urls": f"http://{address}:2379",
            "advertise-client-urls": f"http://{address}:2379",
            "initial-cluster": peers,
            "log-level": "error",
        }
        command = ["etcd", *itertools.chain(*((f"--{name}", value) for name, value in options.items()))]
        with open(self.place / f"etcd{member}.log", "ab") as log:
            self.processes[member] = self.hosts[member].popen(command, stdout=log, stderr=log)

    def session(self, member: int) -> Session:
        return _EtcdSession(self.hosts[member])

    def master(self) -> int:
        for member in range(HOSTS):
            with contextlib.suppress(OSError):
                told = _EtcdSession(self.hosts[member], lease=False).ask("maintenance/status", {})
                if told["header"]["member_id"] == told["leader"]:
                    return member
        raise OSError("no master")

    def kill(self, member: int) -> None:
        process, self.processes[member] = self.processes[member], None
        assert process is not None
        process.kill()
        process.wait()


class _EtcdSession:
    """One connection with one lease, as etcd's own sessions have it."""

    def __init__(self, host: Host, lease: bool = True) -> None:
        assert host.address is not None
        self._connection = http.client.HTTPConnection(host.address, 2379, timeout=10)
        with host.entered():
            self._connection.connect()
        self._lease = self.ask("lease/grant", {"TTL": 60})["ID"] if lease else ""

    def ask(self, what: str, body: dict[str, Any]) -> dict[str, Any]:
        """Raises OSError."""
        try:
            self._connection.request("POST", f"/v3/{what}", json.dumps(body))
            answer = self._connection.getresponse()
            told: dict[str, Any] = json.loads(answer.read())
        except (http.client.HTTPException, ValueError) as error:
            raise OSError(str(error)) from error
        if answer.status != http.client.OK:
            raise OSError(str(told))
        return told

    def lock(self) -> None:
        key = self.ask("lock/lock", {"name": _base64("bench"), "lease": self._lease})["key"]
        self.ask("lock/unlock", {"key": key})

    def write(self, name: str, value: str) -> None:
        self.ask("kv/put", {"key": _base64(name), "value": _base64(value)})


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _lock_times(quorum: Quorum) -> list[float]:
    """Seconds for a lock and its release, on each host in turn."""
    times = []
    for member in range(HOSTS):
        session = quorum.session(member)
        session.lock()
        for _ in range(_LOCKS // HOSTS):
            began = time.perf_counter()
            session.lock()
            times.append(time.perf_counter() - began)
    return sorted(times)


def _fail_over(quorum: Quorum) -> float:
    """Seconds from the master's end to the next lock on another host."""
    master = quorum.master()
    other = (master + 1) % HOSTS
    session = quorum.session(other)
    session.lock()
    began = time.perf_counter()
    quorum.kill(master)
    while True:
        try:
            session.lock()
            return time.perf_counter() - began
        except OSError:
            time.sleep(0.01)
            with contextlib.suppress(OSError):
                session = quorum.session(other)
        finally:
            if time.perf_counter() - began > 60:
                raise OSError("nobody is granted a lock within a minute")


def _works(quorum: Quorum, member: int) -> bool:
    """Whether a member takes part again."""
    try:
        quorum.session(member).lock()
    except OSError:
        return False
    return True


def _write_rate(quorum: Quorum) -> float:
    """Settings a second that all clients write, each after its last one is decided."""
    written = [0] * _CLIENTS
    sessions = [quorum.session(number % HOSTS) for number in range(_CLIENTS)]
    end = time.perf_counter() + _WRITE_S

    def work(number: int) -> None:
        while time.perf_counter() < end:
            sessions[number].write(f"key{number}", str(written[number]))
            written[number] += 1

    threads = [threading.Thread(target=work, args=(number,)) for number in range(_CLIENTS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return sum(written) / _WRITE_S


def measure(make: Callable[[Lab, Path], Quorum], place: Path) -> str:
    """All figures of one quorum, as cells of a table."""
    with Lab(hosts=HOSTS, addresses=True) as lab:
        quorum = make(lab, place)
        times = _lock_times(quorum)
        rate = _write_rate(quorum)
        gaps = []
        for _ in range(_KILLS):
            master = quorum.master()
            gaps.append(_fail_over(quorum))
            quorum.start(master)
            wait(partial(_works, quorum, master), 60)
            time.sleep(2)
    median, late = statistics.median(times) * 1000, times[len(times) * 99 // 100] * 1000
    return f"{median:.1f} ms | {late:.1f} ms | {rate:,.0f} | {statistics.median(gaps):.2f} s | {max(gaps):.2f} s"


def main(arguments: Sequence[str]) -> int:
    """Print a table. 0: everything was measured."""
    parser = argparse.ArgumentParser(prog="tools/bench quorum", description=__doc__)
    parser.add_argument("--install", action="store_true", help="install etcd, ZooKeeper and its client, only")
    parser.add_argument("--workdir", type=Path, default=Path("/var/tmp"), help="on the disk to measure (/var/tmp)")
    options = parser.parse_args(arguments)
    if options.install:
        return machine.apt(["etcd-server", "zookeeper", "default-jre-headless"]) or machine.pip("kazoo")
    kinds: dict[str, Callable[[Lab, Path], Quorum]] = {"l2sync": OfL2sync}
    if shutil.which("etcd"):
        kinds["etcd"] = OfEtcd
    if importlib.util.find_spec("kazoo") and _ZOOKEEPER.exists():
        kinds["ZooKeeper"] = importlib.import_module("benchmarks.zookeeper").OfZookeeper
    if len(kinds) < 3:
        print("a peer is not installed: tools/bench quorum --install", file=sys.stderr)
    print(f"{machine.description()}\n\n| | lock and release | 99 % | settings/s, 64 clients | fail-over | slowest |")
    print("| --- | --- | --- | --- | --- | --- |", flush=True)
    for name, make in kinds.items():
        place = Path(tempfile.mkdtemp(prefix=f"l2sync-bench-{os.getpid()}-", dir=options.workdir))
        try:
            print(f"| {name} | {measure(make, place)} |", flush=True)
        finally:
            shutil.rmtree(place, ignore_errors=True)
    return 0
