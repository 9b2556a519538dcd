"""Real agents and gates on several segments, which wide links join."""

from __future__ import annotations

import contextlib
import json
import signal
import subprocess
from collections.abc import Collection, Sequence
from pathlib import Path

from l2sync.cli.demo.joined_lab import JoinedLab
from l2sync.client.blocking import Client
from l2sync.client.errors import NoAgent, RequestFailed
from l2sync.schema.overlay import SegmentsInfo, SegmentsQuery

from .agents import PATIENCE_S, Agent, Group, wait
from .gates import Gate
from .quorum.faults import await_members

PORT = 5557


class JoinedHost(Agent):
    """An agent with the gate of its host."""

    gate: Gate
    segment: int

    @property
    def name(self) -> str:
        """The node's name."""
        return f"web{self.number}"

    def lose_power(self) -> None:
        """Kill its gate and its agent."""
        self.gate.end(signal.SIGKILL)
        self.end(signal.SIGKILL)

    def segments(self) -> SegmentsInfo | None:
        """The segments as this host sees them; None if it can't tell."""
        with contextlib.suppress(NoAgent, RequestFailed), Client(self.socket) as client:
            return client.ask(SegmentsQuery(), SegmentsInfo)
        return None


class JoinedCluster(Group[JoinedHost]):
    """So many hosts on each segment, each with an agent and a gate. As a context manager, it removes all at the end.

    Segment 0 is named "rack0". ``attached``: the numbers of the hosts whose agents use no interface. ``overlay``:
    further lines of the section [overlay]. Other options are those of `JoinedLab`.
    """

    def __init__(
        self,
        hosts: Sequence[int],
        place: Path,
        *,
        delay: float = 0.02,
        rate: float = 50.0,
        loss: float = 0.0,
        attached: Collection[int] = (),
        overlay: str = "",
        more: str = "",
    ) -> None:
        super().__init__(place)
        self.lab = JoinedLab(hosts, delay=delay, rate=rate, loss=loss)
        self._attached, self._overlay, self._more = attached, overlay, more

    def __enter__(self) -> JoinedCluster:
        self.make_key()
        self.lab.__enter__()
        overlords = [f"{lab.hosts[0].address}:{PORT}" for lab in self.lab.segments]
        for segment, lab in enumerate(self.lab.segments):
            for host in lab.hosts:
                number = len(self.agents)
                place, attached = self.place / f"host{number}", number in self._attached
                agent = JoinedHost(
                    number, host, place, self.key, more=self._more, segment=f"rack{segment}", attached=attached
                )
                agent.gate = Gate(agent, f"[overlay]\noverlords = {json.dumps(overlords)}\n{self._overlay}")
                agent.segment = segment
                self.agents.append(agent)
        return self

    def __exit__(self, *error: object) -> None:
        for agent in self.agents:
            if agent.gate.process is not None:
                agent.gate.end(signal.SIGKILL)
        self.remove()
        self.lab.__exit__(None, None, None)

    def of(self, segment: int) -> list[JoinedHost]:
        """The hosts of a segment."""
        return [agent for agent in self.agents if agent.segment == segment]

    def start_gates(self) -> None:
        """Start all gates that don't run, and wait until they answer."""
        started = [agent.gate for agent in self.running() if agent.gate.process is None]
        for gate in started:
            assert wait(gate.agent.answers)
            gate.start()
        for gate in started:
            assert wait(gate.answers), gate.log.read_text()[-2000:]

    def join(self, members: Sequence[int] = (0,), seconds: float = PATIENCE_S) -> None:
        """Start everything, found a quorum of these hosts, and wait until all hosts see each other.

        The first one founds it, and adds the others when the segments are joined.
        """
        self.start()
        for agent in self.running():
            assert wait(agent.answers), (agent.place / "log").read_text()[-2000:]
        first, *others = [self.agents[number] for number in members]
        _succeed(first.ask("quorum", "start"))
        self.start_gates()
        self.settle(seconds)
        for other in others:
            _succeed(first.ask("quorum", "add", other.name, timeout=120))
        await_members([first, *others], len(members))

    def bridge(self, segment: int, seconds: float = PATIENCE_S) -> JoinedHost:
        """The bridge of a segment, as a running host of it sees it. Waits until there is one."""
        found: list[JoinedHost] = []

        def has_bridge() -> bool:
            told = next(agent for agent in self.of(segment) if agent.gate.process is not None).segments()
            name = told.segments[0].bridge if told is not None and told.segments else ""
            found[:] = [agent for agent in self.running() if agent.name == name and agent.gate.process is not None]
            return bool(found)

        assert wait(has_bridge, seconds), f"rack{segment} has no bridge after {seconds} s"
        return found[0]


def _succeed(done: subprocess.CompletedProcess[str]) -> None:
    assert done.returncode == 0, done.stderr
