"""Real agents in a lab, and one host more that floods them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Self

from l2sync.cli.demo.lab import Lab

from .agents import PATIENCE_S, Cluster


class FloodedCluster(Cluster):
    """So many agents and a stranger. ``udp``: they use UDP multicast, which takes three agents."""

    def __init__(self, agents: int, place: Path, udp: bool) -> None:
        super().__init__(agents + 1, place, lab=Lab(agents + 1, addresses=udp))
        self._udp = udp

    def __enter__(self) -> Self:
        super().__enter__()
        self._stranger = self.agents.pop().host
        for agent in self.agents if self._udp else ():
            agent.configure(transport="udp")
        return self

    def prepare_flood(self, way: str, mbit: float, size: int) -> None:
        """Let the stranger record traffic. See `flood` and `udp_flood` for the arguments."""
        module, more = ("udp_flood", [str(self._stranger.address)]) if self._udp else ("flood", [])
        command = [sys.executable, "-m", f"tests.rig.{module}", self._stranger.interface, way, str(mbit), str(size)]
        self._flood = self._stranger.popen(command + more, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def start_flood(self) -> None:
        assert self._flood.stdout is not None and self._flood.stdout.readline().startswith("heard")
        print(file=self._flood.stdin, flush=True)

    def end_flood(self) -> None:
        assert self._flood.poll() is None, "the flood has ended by itself"
        self._flood.kill()
        self._flood.communicate(timeout=PATIENCE_S)

    def replies(self) -> int:
        """The number of UDP datagrams that were sent to the stranger. He has no port open."""
        text = self._stranger.run(["cat", "/proc/net/snmp"], capture_output=True, text=True, check=True).stdout
        names, values = (line.split() for line in text.splitlines() if line.startswith("Udp:"))
        return int(values[names.index("NoPorts")])
