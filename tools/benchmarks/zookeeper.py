"""ZooKeeper as a peer of `tools/bench quorum`. It needs Debian's package, and the client kazoo."""

from __future__ import annotations

import logging
from functools import partial
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoNodeError
from kazoo.handlers.threading import KazooTimeoutError, SequentialThreadingHandler

from l2sync.cli.demo.lab import Host, Lab
from tests.rig.agents import wait
from tests.rig.zookeeper import ZookeeperServers

_PATIENCE_S = 10.0


class OfZookeeper:
    """Members of ZooKeeper, with the times of its example configuration."""

    def __init__(self, lab: Lab, place: Path) -> None:
        logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # connections break, as the bench kills members
        self.hosts = lab.hosts
        self._servers = ZookeeperServers(lab.hosts, place)
        self._servers.start()
        assert wait(partial(self._works, 0), 60)

    def _works(self, member: int) -> bool:
        try:
            self.session(member).lock()
        except OSError:
            return False
        return True

    def start(self, member: int) -> None:
        """Start the member that was killed."""
        self._servers.start()

    def session(self, member: int) -> _Session:
        return _Session(self.hosts[member])

    def master(self) -> int:
        if (leader := self._servers.leader()) is None:
            raise OSError("no master")
        return leader

    def kill(self, member: int) -> None:
        self._servers.kill(member)


def _inside(host: Host) -> Any:
    """What a client connects with, from within a host."""
    handler = SequentialThreadingHandler()
    connect = handler.create_connection

    def connect_inside(*given: Any, **named: Any) -> Any:
        with host.entered():
            return connect(*given, **named)

    handler.create_connection = connect_inside
    return handler


class _Session:
    """One client. While the quorum elects a master, its lock waits, as kazoo's users know it."""

    def __init__(self, host: Host) -> None:
        self._client = KazooClient(f"{host.address}:2181", timeout=_PATIENCE_S, handler=_inside(host))
        try:
            self._client.start(_PATIENCE_S)
        except KazooTimeoutError as error:
            self._client.close()
            raise OSError("no member answers") from error
        self._lock = self._client.Lock("/bench")

    def lock(self) -> None:
        try:
            self._lock.acquire(timeout=60)
            self._lock.release()
        except (KazooException, KazooTimeoutError) as error:
            raise OSError(repr(error)) from error

    def write(self, name: str, value: str) -> None:
        try:
            self._client.set(f"/{name}", value.encode())
        except NoNodeError:
            self._client.create(f"/{name}", value.encode())
