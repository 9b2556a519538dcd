"""The command line of tools/soak."""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from l2sync.cli.demo.lab import LabError
from soaking.aborts import AbortWatch
from soaking.field import field
from soaking.rounds import Finding, Round
from tests.rig.agents import Cluster
from tests.rig.failover.kills import soak_failover
from tests.rig.failover.writers import QEMU
from tests.rig.quorum.faults import hold, soak
from tests.rig.quorum.queue_faults import soak_queues
from tests.rig.quorum.witnessed import hold_with_witness

_OPTIONS = "max_delete_percent = 100\nprivileged = true\n"
"""The users here delete at random, and give files any mode and owner. The deletion guard would hold the deletions, and
other hosts would refuse set-id bits."""
_MOST_ROUNDS = 8
"""Rounds on one cluster, before a new one with empty trees and another number of nodes begins."""
PACKAGES = {
    "stress-ng": "stress-ng",
    "nft": "nftables",
    "rsync": "rsync",
    "mkfs.xfs": "xfsprogs",
    "mkfs.btrfs": "btrfs-progs",
}
"""The commands that a soak runs, and the Debian packages that have them."""


def main(arguments: Sequence[str] | None = None) -> int:
    """0: nothing found; 1: something was; 2: it cannot run here. Void rounds do not count as found."""
    chosen = _parser().parse_args(arguments)
    needed = {"nft"} if chosen.quorum or chosen.queues else set(PACKAGES)
    packages = {QEMU: "qemu-system-x86"} if chosen.failover else {tool: PACKAGES[tool] for tool in sorted(needed)}
    lacking = [package for tool, package in packages.items() if shutil.which(tool) is None]
    if lacking:
        print(f"tools/soak: not all is installed that it needs: apt install {' '.join(lacking)}", file=sys.stderr)
        return 2
    try:
        return _soak(chosen)
    except LabError as error:
        print(f"tools/soak: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("tools/soak: interrupted; everything is removed", file=sys.stderr)
        return 130


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="tools/soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="how long, in all")
    parser.add_argument("--seed", type=int, default=None, help="repeat a soak, as far as real machines repeat anything")
    parser.add_argument("--nodes", type=int, choices=range(2, 9), default=None, help="2 to 8; else 3 to 5 by the seed")
    parser.add_argument("--round", type=float, default=40, help="seconds of disorder in each round")
    parser.add_argument("--patience", type=float, default=180, help="seconds within which all must be in sync again")
    parser.add_argument("--pause", type=float, default=0.03, help="seconds between two operations of a node's user")
    parser.add_argument("--keep", type=Path, default=None, help="where to put what a failing round leaves")
    parser.add_argument("--quorum", action="store_true", help="put a quorum under stress instead of trees (5 nodes)")
    parser.add_argument("--witness", action="store_true", help="with --quorum: two nodes and a witness")
    parser.add_argument("--queues", type=int, metavar="N", help="pass N messages through a message queue (3 nodes)")
    parser.add_argument("--failover", type=int, metavar="N", help="kill the host of writing workloads N times")
    parser.add_argument("--cable", action="store_true", help="with --failover: pull the host's cable instead")
    parser.add_argument("--stop", action="store_true", help="end at the first round that fails")
    return parser


def _soak(chosen: argparse.Namespace) -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    os.environ["PYTHONFAULTHANDLER"] = "1"  # for agents that do not end: SIGABRT has them log what they are at
    seed = chosen.seed if chosen.seed is not None else random.SystemRandom().randrange(1 << 31)
    if chosen.quorum:
        print(f"seed {seed}", flush=True)
        if chosen.witness:
            return soak(60 * chosen.minutes, lambda place, time: hold_with_witness(place, seed, time, tell=True))
        return soak(60 * chosen.minutes, lambda place, time: hold(place, chosen.nodes or 5, seed, time, tell=True))
    if chosen.queues:
        print(f"seed {seed}", flush=True)
        return soak_queues(seed, chosen.queues)
    if chosen.failover:
        print(f"seed {seed}", flush=True)
        return soak_failover(seed, chosen.failover, chosen.cable)
    keep = chosen.keep or Path(tempfile.mkdtemp(prefix=f"l2sync-soak-{seed}-"))
    print(f"seed {seed}; what fails is kept in {keep}", flush=True)
    end = time.monotonic() + 60 * chosen.minutes
    number = failed = void = operations = 0
    began = time.monotonic()
    while time.monotonic() < end and not (failed and chosen.stop):
        with _cluster(random.Random(f"{seed}-{number}"), chosen.nodes) as (cluster, watch):
            for _ in range(_MOST_ROUNDS):
                if time.monotonic() >= end:
                    break
                found = Round(cluster, watch, f"{seed}-{number}", chosen.round, chosen.patience, chosen.pause).run()
                number += 1
                operations += found.operations
                _tell(number, found, cluster)
                if found.aborts:
                    void += 1
                    break  # the next cluster has new file systems
                if found.faults:
                    failed += 1
                    _keep(keep / f"round{number}", found, cluster)
                    break
    minutes = (time.monotonic() - began) / 60
    print(f"{minutes:.1f} minutes, {number} rounds, {operations} operations, {failed} failed, {void} void")
    with contextlib.suppress(OSError):
        keep.rmdir()
    return 1 if failed else 0


@contextlib.contextmanager
def _cluster(rng: random.Random, nodes: int | None) -> Iterator[tuple[Cluster, AbortWatch]]:
    count = nodes or rng.choice([3, 3, 4, 5])
    with (
        field(count) as (place, trees),
        AbortWatch([tree.parent for tree in trees]) as watch,
        Cluster(count, place, trees, _OPTIONS) as cluster,
    ):
        cluster.start()
        yield cluster, watch


def _tell(number: int, found: Finding, cluster: Cluster) -> None:
    verdict = "void: file system aborted itself" if found.aborts else "FAILED" if found.faults else "ok"
    nodes = len(cluster.agents)
    told = f"{nodes} nodes, {found.operations} operations, {len(found.events)} misfortunes"
    told += f", {found.quiet_s:.1f} s to quiet"
    print(f"{time.strftime('%H:%M:%S')} round {number} (seed {found.seed}): {verdict}; {told}", flush=True)
    for fault in found.aborts or found.faults:
        print(f"    {fault}", flush=True)


def _keep(place: Path, found: Finding, cluster: Cluster) -> None:
    """Logs, histories, indexes and trees, as they are; the agents first say what they know."""
    place.mkdir(parents=True, exist_ok=True)
    (place / "faults").write_text("\n".join([found.seed, *found.events, "", *found.faults]) + "\n")
    for agent in cluster.agents:
        if agent.process is not None and (spy := shutil.which("py-spy", path=Path(sys.executable).parent)):
            with open(place / f"stack{agent.number}", "wb") as file:
                subprocess.run([spy, "dump", "--pid", str(agent.process.pid)], stdout=file, stderr=file, check=False)
        with contextlib.suppress(subprocess.TimeoutExpired):
            (place / f"status{agent.number}").write_text(agent.ask("status", "--json").stdout)
        with open(place / f"tree{agent.number}.tar", "wb") as file:
            subprocess.run(["tar", "-C", agent.tree, "--xattrs", "-cf", "-", "."], stdout=file, check=False)
        with contextlib.suppress(shutil.Error):
            shutil.copytree(agent.place, place / f"host{agent.number}", ignore=shutil.ignore_patterns("tree", "sock"))
