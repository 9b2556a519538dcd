"""A tree of small files to nine hosts on three segments, of which each pair is joined by a slow link."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.measure import Conditions, Result, Sizes
from benchmarks.peers import L2sync, Peer
from benchmarks.reserve import Reserve
from benchmarks.scenarios.base import Scenario, move_into
from benchmarks.scenarios.copies import space_of_tree
from benchmarks.stage import Bench, compare_trees
from benchmarks.trees import make_tree, marks
from l2sync.cli.demo.joined_lab import JoinedLab
from l2sync.cli.demo.lab import Host
from tests.rig.joined_agents import PORT

HOSTS = (4, 3, 3)
DELAY_S = 0.02
RATE = 50.0
_START_TIMEOUT_S = 180.0


class _Joined(L2sync):
    """Agents and gates."""

    lab: JoinedLab

    def configuration(self, host: Host, key: Path) -> str:
        """With the segment, and the first host of each as overlord."""
        segment = next(number for number, lab in enumerate(self.lab.segments) if host in lab.hosts)
        text = super().configuration(host, key).replace("[cluster]", f'[cluster]\nsegment = "rack{segment}"', 1)
        overlords = ", ".join(f'"{lab.hosts[0].address}:{PORT}"' for lab in self.lab.segments)
        return f'{text}\n[overlay]\nlisten = ["{host.address}:{PORT}"]\noverlords = [{overlords}]\n'

    def join(self, deadline: float) -> None:
        self.await_all(lambda host: bool(self.status(host.number)), self.hosts, deadline, "an answer")
        command = [*self.build.command, "quorum", "start", "--socket", str(self.socket(0))]
        subprocess.run(command, env=self.build.environment, check=True, capture_output=True)
        for host in self.hosts:
            place = ["--config", self.home(host) / "l2sync.toml", "--socket", self.socket(host.number)]
            self.launch(host, [*self.build.command, "gate", *place], env=self.build.environment)


def copy_wide(bench: Bench, kind: type[Peer], hosts: Sequence[int] = HOSTS) -> Result:
    """Let a peer copy the tree from the first host, with ``hosts`` on each segment. Only the links' bytes count."""
    if issubclass(kind, L2sync):
        kind = type(kind.__name__, (_Joined,), {"name": kind.name, "build": kind.build})
    sizes, rate = bench.sizes, bench.rate or RATE
    result = Result("wide", kind.name, conditions=Conditions(sum(hosts) - 1, rate), leniency=kind.strictness.note)
    with bench.place(kind) as place, JoinedLab(hosts, delay=DELAY_S, rate=rate) as lab:
        peer, prepared = kind(lab, place), place / "prepared"
        result.payload = make_tree(prepared, sizes.files, sizes.files // 12, sizes.mean, seed=1)
        wanted = marks(prepared, None, peer.strictness)
        try:
            peer.start(time.monotonic() + _START_TIMEOUT_S)
            peer.prepare()
            Reserve(bench.workdir, sizes.tree_in_memory * len(peer.receivers)).touch()
            outward, total = _sent_outward(lab), _sent_on_all(lab)
            begin, idle = time.monotonic(), _idle_s()
            move_into(prepared, peer.source)
            peer.transfer(wanted, begin + bench.timeout)
            result.seconds = peer.completed() - begin
            result.figures["busy_percent"] = 100 * (1 - (_idle_s() - idle) / (time.monotonic() - begin))
            sent = [now - then for now, then in zip(_sent_outward(lab), outward, strict=True)]
            result.sender_bytes, result.segment_bytes = sum(sent), _sent_on_all(lab) - total
            result.figures |= {f"to_segment{number}": size / result.payload for number, size in enumerate(sent, 1)}
            result.differences = compare_trees(peer)
        finally:
            peer.stop()
    return result


def _wide(bench: Bench, kind: type[Peer]) -> Iterator[Result]:
    yield copy_wide(bench, kind)


def _idle_s() -> float:
    """For how long a CPU has had nothing to do, on average."""
    return float(Path("/proc/uptime").read_text().split()[1]) / (os.cpu_count() or 1)


def _sent_outward(lab: JoinedLab) -> list[int]:
    return [link.sent_from(0) for link in lab.links if 0 in link.ends]


def _sent_on_all(lab: JoinedLab) -> int:
    return sum(link.sent_from(end) for link in lab.links for end in link.ends)


def _space(sizes: Sizes, receivers: int) -> int:
    return space_of_tree(sizes, sum(HOSTS))


WIDE = Scenario("wide", "10,000 small files to nine hosts on three segments, 50 Mbit/s apart", _space, play=_wide)
