"""Servers of ZooKeeper on virtual hosts. They need Debian's packages `zookeeper` and `default-jre-headless`."""

from __future__ import annotations

import contextlib
import re
import shutil
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

from l2sync.cli.demo.lab import Host

from .agents import PATIENCE_S, wait

PORT = 2181
SHORT_RUN = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")
"""Options of Java for servers with little to do, where the optimizing compiler would take most of the CPU time."""
_CLASSES = Path("/usr/share/java/zookeeper.jar")
_CONFIGURATION = """\
tickTime={tick_ms}
initLimit=10
syncLimit=5
dataDir={place}
clientPort={port}
admin.enableServer=false
4lw.commands.whitelist=srvr
{more}{members}
"""
_LOG = """\
log4j.rootLogger=WARN, CONSOLE
log4j.appender.CONSOLE=org.apache.log4j.ConsoleAppender
log4j.appender.CONSOLE.layout=org.apache.log4j.PatternLayout
"""


class ZookeeperServers:
    """One server on each host. Each has to have an address. ``more``: lines of their configuration."""

    def __init__(self, hosts: Sequence[Host], place: Path, tick_ms: int = 2000, more: str = "") -> None:
        assert _CLASSES.exists(), "install Debian's packages zookeeper and default-jre-headless"
        self._hosts, self._place = hosts, place
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        members = "\n".join(f"server.{host.number + 1}={host.address}:2888:3888" for host in hosts)
        for host in hosts:
            home = self._home(host.number)
            home.mkdir()
            (home / "myid").write_text(f"{host.number + 1}\n")
            values = {"tick_ms": tick_ms, "place": home, "port": PORT, "more": more, "members": members}
            (home / "zoo.cfg").write_text(_CONFIGURATION.format(**values))
            (home / "log4j.properties").write_text(_LOG)

    def _home(self, member: int) -> Path:
        return self._place / f"zookeeper{member}"

    def start(self, options: Sequence[str] = ()) -> None:
        """Start all that don't run. ``options`` of Java."""
        for host in self._hosts:
            if host.number in self.processes:
                continue
            home = self._home(host.number)
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            command = ["java", "-Xmx256m", *options, "-cp", f"{home}:{_CLASSES}", main, str(home / "zoo.cfg")]
            with open(home / "log", "ab") as log:
                self.processes[host.number] = host.popen(command, stdout=log, stderr=log)

    def ready(self, within_s: float = PATIENCE_S) -> bool:
        """Wait until a majority works."""
        return wait(lambda: self.leader() is not None, within_s)

    def leader(self) -> int | None:
        """The number of the host with the leader, or with the only server; None: there is none."""
        for host in self._hosts:
            with contextlib.suppress(OSError), host.entered(), socket.create_connection((host.address, PORT), 5) as one:
                one.sendall(b"srvr")
                if re.search(rb"Mode: (leader|standalone)", one.makefile("rb").read()):
                    return host.number
        return None

    def kill(self, member: int) -> None:
        """Kill a server, as a crash would."""
        process = self.processes.pop(member)
        process.kill()
        process.wait()

    def wipe(self, member: int) -> None:
        """Delete the data of a server that does not run."""
        shutil.rmtree(self._home(member) / "version-2")
