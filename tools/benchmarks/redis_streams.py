"""Redis streams as a peer of `tools/bench queues`. It needs Debian's package, and the client redis."""

from __future__ import annotations

import os
import subprocess
from functools import partial
from pathlib import Path

import redis

from l2sync.cli.demo.lab import Lab
from tests.rig.agents import wait

_QUEUE, _GROUP = "bench", "receivers"
_OPTIONS = [
    "--protected-mode", "no", "--save", "", "--appendonly", "yes", "--appendfsync", "always", "--loglevel", "warning"
]  # fmt: skip


class OfRedis:
    """One server with two replicas. Each writes all changes to its disk; a sender waits for one replica's answer."""

    def __init__(self, lab: Lab, place: Path) -> None:
        self._first = lab.hosts[0]
        self.processes: list[subprocess.Popen[bytes]] = []
        for host in lab.hosts:
            home = place / f"redis{host.number}"
            home.mkdir()
            command = ["redis-server", "--dir", str(home), *_OPTIONS]
            if host.number:
                command += ["--replicaof", str(lab.hosts[0].address), "6379"]
            with open(home / "log", "ab") as log:
                self.processes.append(host.popen(command, stdout=log, stderr=log))
        assert wait(partial(self._works, len(lab.hosts) - 1), 30), f"Redis does not start: see {place}"
        with lab.hosts[0].entered():
            self._connection().xgroup_create(_QUEUE, _GROUP, mkstream=True)

    def _works(self, replicas: int) -> bool:
        """Whether the replicas get changes."""
        try:
            with self._first.entered():
                pipeline = self._connection().pipeline(transaction=False)
                return bool(pipeline.set("works", 1).execute_command("WAIT", replicas, 1000).execute()[1] == replicas)
        except redis.RedisError:
            return False

    def _connection(self) -> redis.Redis:
        """Connect to the first server, which alone takes changes."""
        return redis.Redis(str(self._first.address))

    def sender(self, _: int) -> _Sender:
        return _Sender(self._connection())

    def receiver(self, _: int) -> _Receiver:
        return _Receiver(self._connection())


class _Sender:
    def __init__(self, connection: redis.Redis) -> None:
        self._connection = connection

    def send(self, payload: bytes) -> None:
        """Returns when another host has the message as well."""
        pipeline = self._connection.pipeline(transaction=False)
        if pipeline.xadd(_QUEUE, {"payload": payload}).execute_command("WAIT", 1, 0).execute()[1] < 1:
            raise OSError("no replica has it")


class _Receiver:
    def __init__(self, connection: redis.Redis) -> None:
        self._connection, self._name, self._number = connection, f"receiver{os.getpid()}", b""

    def receive(self) -> bytes:
        """Empty: there is none."""
        got = self._connection.xreadgroup(_GROUP, self._name, {_QUEUE: ">"}, count=1, block=1000)
        if not got:
            return b""
        self._number, fields = got[0][1][0]
        return bytes(fields[b"payload"])

    def free(self) -> None:
        self._connection.pipeline(transaction=False).xack(_QUEUE, _GROUP, self._number).xdel(
            _QUEUE, self._number
        ).execute()
