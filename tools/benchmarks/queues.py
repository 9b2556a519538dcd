"""`tools/bench queues`: message queues on three virtual hosts and one disk, beside RabbitMQ and Redis.

Eight senders and eight receivers work at once, spread over the hosts. A sender sends the next message when the last one
is safe. A receiver deletes each message with the request for the next one, or without waiting for an answer. Told are
the messages a second; the time from the beginning of a send until it is answered, and until the message is delivered
(median and 99th percentile, with 40 messages a second in all); and the processor time that the servers take for each.

What is safe differs: l2sync and RabbitMQ answer when two of three hosts have a message on disk. Redis answers when the
first host has it on disk, and another one in memory; its stream is lost or goes back if the first host is.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib
import importlib.util
import multiprocessing
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Protocol

from benchmarks import machine
from benchmarks.meters import Metered
from benchmarks.quorum import HOSTS, OfL2sync
from l2sync.cli.demo.lab import Lab, LabError
from l2sync.client.blocking import Client
from l2sync.schema.queues import MessageInfo, ReceiveMessageQuery, SendMessageQuery

_CLIENTS = 8
_BYTES = 256
_BUSY_S = _QUIET_S = 6.0
_PAUSE_S = 0.2
"""Between two messages of a sender when latency is measured. So messages do not wait for each other."""
_fork = multiprocessing.get_context("fork")


class Sender(Protocol):
    """One client that sends."""

    def send(self, payload: bytes) -> None:
        """Send a message. Returns when it is safe."""


class Receiver(Protocol):
    """One client that receives."""

    def receive(self) -> bytes:
        """Wait a second for a message; empty: there is none."""

    def free(self) -> None:
        """Delete it. Returns when nobody else can get it any more, or when this is sure to happen."""


class Broker(Protocol):
    """Three servers that run, with one queue."""

    processes: Sequence[subprocess.Popen[Any]]

    def sender(self, member: int) -> Sender: ...

    def receiver(self, member: int) -> Receiver: ...


class _L2syncQueue:
    """One connection to an agent."""

    def __init__(self, socket: Path, holder: str) -> None:
        self._client, self._holder, self._token = Client(socket), holder, 0

    def send(self, payload: bytes) -> None:
        self._client.request(SendMessageQuery(1, payload))

    def receive(self) -> bytes:
        got = self._client.ask(ReceiveMessageQuery(1, self._holder, wait_s=1, free=self._token), MessageInfo)
        self._token = got.token
        return got.payload

    def free(self) -> None:
        """The next `receive` deletes it."""


class _OfL2sync(OfL2sync):
    """Agents that are members of a quorum."""

    @property
    def processes(self) -> list[subprocess.Popen[bytes]]:
        return [agent.process for agent in self.agents if agent.process]

    def sender(self, member: int) -> _L2syncQueue:
        return _L2syncQueue(self.agents[member].socket, "")

    def receiver(self, member: int) -> _L2syncQueue:
        return _L2syncQueue(self.agents[member].socket, f"receiver {os.getpid()}")


@dataclass
class Figures:
    """What the clients of one run saw, in seconds."""

    sends: list[float] = field(default_factory=list)
    deliveries: list[float] = field(default_factory=list)
    """From the beginning of a send until somebody has the message."""
    seconds: float = 0.0
    """From the first send until the last message is deleted."""
    cpu: float = 0.0
    """The processor time of all servers."""


def _send(broker: Broker, member: int, begin: Any, told: Connection, seconds: float, pause: float) -> None:
    sender, times = broker.sender(member), list[float]()
    begin.wait()
    time.sleep(pause * random.random())
    end = time.monotonic() + seconds
    while (now := time.monotonic()) < end:
        sender.send((b"%.6f " % now + os.urandom(_BYTES // 2).hex().encode())[:_BYTES])
        times.append(time.monotonic() - now)
        time.sleep(pause)
    told.send(times)


def _receive(broker: Broker, member: int, begin: Any, told: Connection, seconds: float, pause: float) -> None:
    """Receive until there is nothing left."""
    receiver, times, last = broker.receiver(member), list[float](), 0.0
    begin.wait()
    end = time.monotonic() + seconds
    while (payload := receiver.receive()) or time.monotonic() < end:
        if payload:
            times.append(time.monotonic() - float(payload.split()[0]))
            receiver.free()
            last = time.monotonic()
    told.send((times, last))


def load(lab: Lab, broker: Broker, seconds: float, pause: float) -> Figures:
    """Let all clients work, each in a process of its own. Raises OSError if a message is lost."""
    # The barrier takes the time, because this process may wake up long after the clients.
    began = _fork.RawValue("d")
    begin = _fork.Barrier(2 * _CLIENTS + 1, lambda: setattr(began, "value", time.monotonic()))

    def start(work: Callable[..., None], number: int) -> Connection:
        """Start a process. It inherits the host's network."""
        mine, its = _fork.Pipe(duplex=False)
        member = number % HOSTS
        with lab.hosts[member].entered():
            _fork.Process(target=work, args=(broker, member, begin, its, seconds, pause), daemon=True).start()
        its.close()
        return mine

    senders = [start(_send, number) for number in range(_CLIENTS)]
    receivers = [start(_receive, number + 1) for number in range(_CLIENTS)]
    begin.wait(60)
    before = _cpu(broker)
    found = Figures()
    for one in senders:
        found.sends += one.recv()
    for one in receivers:
        times, last = one.recv()
        found.deliveries += times
        found.seconds = max(found.seconds, last - began.value)
    found.cpu = _cpu(broker) - before
    if len(found.sends) != len(found.deliveries):
        raise OSError(f"{len(found.sends)} messages were sent, and {len(found.deliveries)} were delivered")
    return found


def _cpu(broker: Broker) -> float:
    return sum(Metered(process, "server").cpu() for process in broker.processes)


@dataclass
class Row:
    """The figures of one peer, of all rounds."""

    rates: list[float] = field(default_factory=list)
    cpu: list[float] = field(default_factory=list)
    sends: list[float] = field(default_factory=list)
    deliveries: list[float] = field(default_factory=list)

    def add(self, quiet: Figures, busy: Figures) -> None:
        count = len(busy.sends)
        self.rates.append(count / busy.seconds)
        self.cpu.append(busy.cpu / count)
        self.sends += quiet.sends
        self.deliveries += quiet.deliveries

    def __str__(self) -> str:
        rates = f"{statistics.median(self.rates):,.0f} ({min(self.rates):,.0f} to {max(self.rates):,.0f})"
        cpu = statistics.median(self.cpu) * 1000
        return f"{rates} | {_late(self.sends)} | {_late(self.deliveries)} | {cpu:.2f} ms"

    def beside(self, other: Row) -> str:
        """The ratios to another peer."""
        rate = statistics.median(self.rates) / statistics.median(other.rates)
        time = statistics.median(self.deliveries) / statistics.median(other.deliveries)
        cpu = statistics.median(self.cpu) / statistics.median(other.cpu)
        return f"{rate:.2f} times the rate, {time:.1f} times the time to a delivery, {cpu:.1f} times the processor time"


def _late(times: Sequence[float]) -> str:
    """The median, and the 99th percentile."""
    return f"{statistics.median(times) * 1000:.1f} / {sorted(times)[len(times) * 99 // 100] * 1000:.1f} ms"


def measure(peers: Mapping[str, Callable[[Lab, Path], Broker]], workdir: Path, rounds: int) -> dict[str, Row]:
    """Start all peers, and let them work in turns, so that other work on the machine disturbs all alike."""
    running, rows = dict[str, tuple[Lab, Broker]](), {name: Row() for name in peers}
    with contextlib.ExitStack() as stack:
        for name, make in peers.items():
            place = Path(tempfile.mkdtemp(prefix=f"l2sync-bench-{os.getpid()}-", dir=workdir))
            stack.callback(shutil.rmtree, place, ignore_errors=True)
            lab = stack.enter_context(Lab(hosts=HOSTS, addresses=True))
            running[name] = lab, make(lab, place)
            load(*running[name], 2, 0)  # what is done only once is not measured
        for _ in range(rounds):
            for name, (lab, broker) in running.items():
                rows[name].add(load(lab, broker, _QUIET_S, _PAUSE_S), load(lab, broker, _BUSY_S, 0))
    return rows


def _peers() -> Iterator[tuple[str, Callable[[Lab, Path], Broker]]]:
    yield "l2sync", _OfL2sync
    if shutil.which("rabbitmq-server") and importlib.util.find_spec("pika"):
        yield "RabbitMQ", importlib.import_module("benchmarks.rabbitmq").OfRabbitmq
    if shutil.which("redis-server") and importlib.util.find_spec("redis"):
        yield "Redis", importlib.import_module("benchmarks.redis_streams").OfRedis


def main(arguments: Sequence[str]) -> int:
    """Print a table, and the ratios to l2sync. 0: everything was measured."""
    about = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(prog="tools/bench queues", description=__doc__, formatter_class=about)
    parser.add_argument("--install", action="store_true", help="install RabbitMQ, Redis and their clients, only")
    parser.add_argument("--workdir", type=Path, default=Path("/var/tmp"), help="on the disk to measure (/var/tmp)")
    parser.add_argument("--rounds", type=int, default=3, help="how often each peer is measured, in turns (3)")
    parser.add_argument("--peers", default="", help="only these, such as l2sync,RabbitMQ")
    options = parser.parse_args(arguments)
    if options.install:
        return machine.apt(["rabbitmq-server", "redis-server"]) or machine.pip("pika") or machine.pip("redis")
    peers = {name: make for name, make in _peers() if not options.peers or name in options.peers.split(",")}
    if not options.peers and len(peers) < 3:
        print("a peer is not installed: tools/bench queues --install", file=sys.stderr)
    try:
        rows = measure(peers, options.workdir, options.rounds)
    except (OSError, EOFError, LabError) as error:
        print(f"tools/bench: {error or 'a client has failed, as it says above'}", file=sys.stderr)
        return 2
    print(f"{machine.description()}\n\n| | messages/s | sent, median / 99 % | delivered | servers' CPU for each |")
    print("| --- | --- | --- | --- | --- |")
    print("\n".join(f"| {name} | {row} |" for name, row in rows.items()), end="\n\n")
    if "l2sync" in rows:
        mine = rows.pop("l2sync")
        for name, row in rows.items():
            print(f"l2sync beside {name}: {mine.beside(row)}")
    return 0
