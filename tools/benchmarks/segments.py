"""Several segments: a tree of small files to nine hosts over slow links, and how long a bridge's death is felt.

Three segments, of which each pair is joined by a link of 20 ms and 50 Mbit/s. The sender is on the first one.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks import machine
from benchmarks.peers import L2sync, Peer, Syncthing, Unable
from benchmarks.peers.rsync_ssh import RsyncSsh
from benchmarks.trees import difference, make_tree, marks
from l2sync.testing.agents import wait
from l2sync.testing.joined_agents import PORT, JoinedCluster
from l2sync.testing.joined_lab import JoinedLab
from l2sync.testing.lab import Host

HOSTS = (4, 3, 3)
DELAY_S = 0.02
RATE = 50.0
_PATIENCE_S = 900.0
_TIDYING_S = 15.0
_KILLS = 20
_STREAM = 8 << 20


class Joined(L2sync):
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
        subprocess.run([self.command, "quorum", "start", "--socket", self.socket(0)], check=True, capture_output=True)
        for host in self.hosts:
            place = ["--config", self.home(host) / "l2sync.toml", "--socket", self.socket(host.number)]
            self.launch(host, [self.command, "gate", *place])


def copy(kind: type[Peer], tree: Path, size: int, place: Path, hosts: Sequence[int], rate: float) -> str:
    """Let a peer copy the tree. Returns cells: time, times one copy at ``rate``, bytes on the links, load."""
    with JoinedLab(hosts, delay=DELAY_S, rate=rate) as lab:
        peer = kind(lab, place)
        try:
            peer.start(time.monotonic() + 180)
            peer.prepare()
            wanted = marks(tree, None, peer.strictness)
            before = [link.sent_from(0) for link in lab.links if 0 in link.ends]
            total = _on_all(lab)
            begin, idle = time.monotonic(), _idle_s()
            for entry in tree.iterdir():
                entry.rename(peer.source / entry.name)
            try:
                peer.transfer(wanted, begin + _PATIENCE_S)
                seconds = time.monotonic() - begin
                busy = 1 - (_idle_s() - idle) / seconds
                sent = [link.sent_from(0) for link in lab.links if 0 in link.ends]
                total = _on_all(lab) - total
                _judge(peer)
            finally:
                for entry in peer.source.iterdir():
                    if entry.name not in peer.strictness.own:
                        entry.rename(tree / entry.name)
        finally:
            peer.stop()
    each = " and ".join(f"{(now - then) / size:.2f}" for now, then in zip(sent, before, strict=True))
    one_copy = size * 8 / rate / 1e6
    return f"{seconds:.1f} s | {seconds / one_copy:.2f} | {each} | {total / size:.2f} | {100 * busy:.0f} %"


def _idle_s() -> float:
    """For how long a processor has had nothing to do, on average."""
    return float(Path("/proc/uptime").read_text().split()[1]) / (os.cpu_count() or 1)


def _on_all(lab: JoinedLab) -> int:
    return sum(link.sent_from(end) for link in lab.links for end in link.ends)


def _judge(peer: Peer) -> None:
    """Raises Unable if the trees differ."""
    end = time.monotonic() + _TIDYING_S
    for tree in peer.trees[1:]:
        while found := difference(peer.source, tree, peer.strictness):
            if not peer.live or time.monotonic() > end:
                raise Unable(f"{peer.name}: {tree} differs in {len(found)} entries, such as {found[0]}")
            time.sleep(0.2)


def gaps(place: Path, session_s: int, kills: int) -> list[float]:
    """Seconds from the death of a bridge, in a stream, until a change of another segment arrives there again."""
    found = []
    with JoinedCluster([1, 3], place, delay=DELAY_S, rate=RATE, overlay=f"session_s = {session_s}\n") as cluster:
        cluster.join(seconds=180)
        sender = cluster.agents[0]
        for number in range(kills):
            victim = cluster.bridge(1)
            receiver = next(host for host in cluster.of(1) if host is not victim)
            _begin_stream(cluster, place)
            victim.lose_power()
            began = time.monotonic()
            while time.monotonic() - began < _PATIENCE_S:
                name = f"kill{number}-{time.monotonic() - began:.3f}"
                (sender.tree / name).write_text("sent after the bridge's death\n")
                if wait(lambda: any(receiver.tree.glob(f"kill{number}-*")), 0.1):  # noqa: B023 - it is called at once
                    break
            found.append(time.monotonic() - began)
            victim.start()
            cluster.start_gates()
            cluster.settle(180)
            cluster.judge()
    return found


def _begin_stream(cluster: JoinedCluster, place: Path) -> None:
    """Change a file, and return when half of it has crossed."""
    link = cluster.lab.link(0, 1)
    before = link.sent_from(0)
    (place / "stream").write_bytes(os.urandom(_STREAM))
    (place / "stream").rename(cluster.agents[0].tree / "stream")
    assert wait(lambda: link.sent_from(0) > before + _STREAM // 2)


def main(arguments: Sequence[str]) -> int:
    """Print the figures. 0: everything was measured."""
    parser = argparse.ArgumentParser(prog="tools/bench segments", description=__doc__)
    parser.add_argument("--install", action="store_true", help="install rsync, ssh and syncthing, only")
    parser.add_argument("--files", type=int, default=10_000, help="in the tree (10000)")
    parser.add_argument("--mean", type=int, default=10_000, help="the mean size of a file in bytes (10000)")
    parser.add_argument("--hosts", type=int, nargs=3, default=HOSTS, metavar="N", help="on each segment (4 3 3)")
    parser.add_argument("--rate", type=float, default=RATE, help="of the links for the tree, in Mbit/s (50)")
    parser.add_argument("--kills", type=int, default=_KILLS, help=f"how often a bridge is killed ({_KILLS})")
    parser.add_argument("--session", type=int, default=10, help="session_s in [overlay] (10)")
    parser.add_argument("--only", default="", help="names of peers, with commas between them; by default, all")
    parser.add_argument("--workdir", type=Path, default=Path("/dev/shm"), help="for the trees (/dev/shm)")
    options = parser.parse_args(arguments)
    kinds: list[type[Peer]] = [Joined, RsyncSsh, Syncthing]
    if options.install:
        missing = {package for kind in kinds for package in kind.missing().values()}
        return machine.apt(sorted(missing)) if missing else 0
    L2sync.command = Path(sys.executable).parent / "l2sync"
    place = Path(tempfile.mkdtemp(prefix=f"l2sync-bench-{os.getpid()}-", dir=options.workdir))
    good = True
    try:
        size = make_tree(place / "tree", options.files, options.files // 12, options.mean, seed=1)
        print(f"{machine.description()}\n{options.files:,} files, {size / 1e6:.1f} MB\n")
        print("| | time | x one copy | sent to each segment, x payload | on all links, x payload | processors busy |")
        print("| --- | --- | --- | --- | --- | --- |", flush=True)
        for kind in kinds:
            if (options.only and kind.name not in options.only.split(",")) or kind.missing():
                continue
            try:
                cells = copy(kind, place / "tree", size, place / kind.name.split()[-1], options.hosts, options.rate)
                print(f"| {kind.name} | {cells} |", flush=True)
            except (Unable, TimeoutError) as error:
                good = False
                print(f"| {kind.name} | {str(error).splitlines()[0]} | | | | |", flush=True)
                print(error, file=sys.stderr)
        if options.kills:
            times = gaps(place / "gaps", options.session, options.kills)
            told = f"median {statistics.median(times):.2f} s, longest {max(times):.2f} s, of {len(times)}"
            print(f"\nwithout service after a bridge's death, with session_s = {options.session}: {told}")
    finally:
        shutil.rmtree(place, ignore_errors=True)
    return 0 if good else 1
