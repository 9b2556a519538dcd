"""Coordinators with all that they need, and hosts that use them."""

from __future__ import annotations

import itertools
import json
import os
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec

from l2sync.bridge.coordinator.base import HostRecord, Segment, View
from l2sync.cli.demo.lab import Host, Lab
from tests.rig.agents import PATIENCE_S, Cluster, wait
from tests.rig.quorum.faults import await_members, found_quorum
from tests.rig.zookeeper import PORT, SHORT_RUN, ZookeeperServers

from .candidate import Line, Options

_ROOT = Path(__file__).parents[3]
LONG_SESSION_S = 25
"""A session that outlasts stalls. ZooKeeper grants 20 ticks at most, and the lock's own time comes on top."""
SHORT_SESSION_S = 8
"""For a host whose session is meant to expire."""
_decode: Callable[[bytes], Line] = msgspec.json.Decoder(Line).decode


class Candidate:
    """A host's gate, as far as it concerns the coordinator."""

    def __init__(self, host: Host, kind: str, how: dict[str, Any], place: HostRecord, output: Path) -> None:
        self.name, self.segment = place.name, place.segment
        self._output = output
        options = msgspec.json.encode(Options(kind, how, place, str(output))).decode()
        command = [sys.executable, "-m", "tests.integration.coordinators.candidate", options]
        with open(output.with_suffix(".log"), "ab") as log:
            environment = {**os.environ, "PYTHONPATH": how.get("libraries", "")}
            self.process = host.popen(command, stdout=log, stderr=log, cwd=_ROOT, env=environment)

    def end(self, how: int = signal.SIGTERM) -> None:
        """End it, and wait for its end."""
        self.process.send_signal(how)
        self.process.wait(PATIENCE_S)

    def _written(self) -> list[bytes]:
        data = self._output.read_bytes() if self._output.exists() else b""
        return data[: data.rfind(b"\n") + 1].splitlines()

    def lines(self) -> list[Line]:
        """All that it has written."""
        return list(map(_decode, self._written()))

    def view(self) -> View:
        """What it knows now."""
        last = next((line for line in reversed(self._written()) if b'"view"' in line), None)
        return (last and _decode(last).view) or View()

    def own(self) -> Segment:
        """Its own segment as it knows it."""
        found = (one for one in self.view().segments if one.name == self.segment)
        return next(found, Segment(self.segment, -1, "", 0, ()))

    def leads(self) -> bool:
        """Whether it is the bridge of its segment."""
        return self.process.poll() is None and self.view().held is not None


class Site(Protocol):
    """A coordinator that works, and can be away."""

    kind: str

    def how(self, number: int) -> tuple[Host, dict[str, Any]]:
        """Where a host runs, and how it reaches the coordinator."""

    def go_away(self) -> None:
        """Nobody can reach the coordinator any more."""

    def come_back(self) -> None:
        """It works again, and knows what it knew."""


class Hosts:
    """Hosts of one test. Names are its own, because several tests share a coordinator."""

    _numbers = itertools.count()

    def __init__(self, site: Site, place: Path) -> None:
        self.site, self._place = site, place
        self._prefix = f"t{next(self._numbers)}"
        self.all: list[Candidate] = []

    def start(
        self, name: str, segment: str = "rack", how: dict[str, Any] | None = None, session_s: int = LONG_SESSION_S
    ) -> Candidate:
        """Start a host's gate. ``how``: it reaches the coordinator in its own way."""
        host, usual = self.site.how(len(self.all))
        place = HostRecord(f"{self._prefix}{name}", f"{self._prefix}{segment}", (f"10.0.0.{len(self.all) + 1}:5557",))
        output = self._place / f"{place.name}-{len(self.all)}.jsonl"
        self.all.append(Candidate(host, self.site.kind, {**(how or usual), "session_s": session_s}, place, output))
        return self.all[-1]

    def bridge(self, *among: Candidate) -> Candidate:
        """Wait until one of these is the bridge, and no other one, and return it."""
        found: list[Candidate] = []

        def one_leads() -> bool:
            found[:] = [one for one in among if one.leads()]
            return len(found) == 1

        assert wait(one_leads), self.report()
        return found[0]

    def report(self) -> str:
        """What all know, for people."""
        return json.dumps({one.name: msgspec.to_builtins(one.view()) for one in self.all}, indent=1)

    def judge(self) -> None:
        """No two hosts were the bridge of one segment at once, by their own clocks, and later tokens were larger."""
        spans: dict[tuple[str, str, int], tuple[int, int]] = {}
        for one in self.all:
            for line in one.lines():
                if line.view is None:
                    key = (one.segment, one.name, line.token)
                    began, _ = spans.get(key, (line.at, line.at))
                    spans[key] = began, line.at
        for segment in {one.segment for one in self.all}:
            held = sorted((span, key) for key, span in spans.items() if key[0] == segment)
            for (before, former), (after, latter) in itertools.pairwise(held):
                assert before[1] < after[0], f"{former} and {latter} were the bridge at once"
                assert former[2] < latter[2], f"{latter} has a smaller token than {former}"

    def end(self) -> None:
        """End all that still run."""
        for one in self.all:
            if one.process.poll() is None:
                one.process.kill()
                one.process.wait(PATIENCE_S)


class QuorumSite:
    """Three agents, all members of the quorum. Each host's gate asks one of them."""

    kind = "quorum"

    def __init__(self, place: Path) -> None:
        self._cluster = Cluster(3, place)

    def __enter__(self) -> QuorumSite:
        self._cluster.__enter__()
        found_quorum(self._cluster, 3)
        return self

    def __exit__(self, *error: object) -> None:
        self._cluster.__exit__(*error)

    def how(self, number: int) -> tuple[Host, dict[str, Any]]:
        """As `Site.how`."""
        agent = self._cluster.agents[number % 3]
        return agent.host, {"socket": str(agent.socket)}

    def go_away(self) -> None:
        """As `Site.go_away`."""
        for agent in self._cluster.agents:
            agent.end(signal.SIGKILL)

    def come_back(self) -> None:
        """As `Site.come_back`."""
        self._cluster.start()
        await_members(self._cluster.agents, 3)


class ZookeeperSite:
    """Servers of ZooKeeper. Each host's gate knows all of them."""

    kind = "zookeeper"

    def __init__(self, place: Path, more: str = "", options: Sequence[str] = (), servers: int = 3) -> None:
        """``more``: further lines of the servers' configuration. ``options`` of Java."""
        self.lab = Lab(hosts=servers, addresses=True)
        self._place, self._more, self._options = place, more, options

    def __enter__(self) -> ZookeeperSite:
        self.lab.__enter__()
        # A session lasts two ticks at least, and ends up to one tick late.
        more = f"syncLimit=20\n{self._more}"  # the leader keeps a follower that stalls
        self.servers = ZookeeperServers(self.lab.hosts, self._place, tick_ms=1000, more=more)
        self.come_back()
        return self

    def __exit__(self, *error: object) -> None:
        self.lab.__exit__(None, None, None)

    def how(self, number: int) -> tuple[Host, dict[str, Any]]:
        """As `Site.how`."""
        servers = [f"{host.address}:{PORT}" for host in self.lab.hosts]
        return self.lab.hosts[number % len(servers)], {"servers": servers}

    def go_away(self) -> None:
        """As `Site.go_away`. One server is left, which is no majority."""
        for member in (0, 1):
            self.servers.kill(member)

    def come_back(self) -> None:
        """As `Site.come_back`."""
        self.servers.start([*SHORT_RUN, *self._options])
        assert self.servers.ready()
