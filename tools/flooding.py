"""Real agents on a segment of virtual hosts, each port shaped, and one host more that floods it with junk."""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from tests.rig.agents import Agent, Cluster, wait
from tests.rig.flood import KINDS, ON_THE_WIRE, WAYS
from tests.rig.flooded_cluster import FloodedCluster
from tests.rig.udp_flood import BEACON_WAYS, HEADERS

_PATIENCE = 600
_REJOIN_TIMEOUT_S = 60


def main() -> None:
    """The command."""
    parser = argparse.ArgumentParser(prog="tools/flood", description=__doc__)
    parser.add_argument(
        "ways", nargs="*", metavar="WAY", help=f"of {', '.join(WAYS)}, or kinds; default: all of either"
    )
    parser.add_argument("--udp", action="store_true", help=f"over UDP multicast; more ways: {', '.join(BEACON_WAYS)}")
    parser.add_argument("--small", action="store_true", help="small changes under frames of each kind, see --frames")
    parser.add_argument("--frames", type=int, default=10_000, help="frames a second with --small (default 10000)")
    parser.add_argument("--changes", type=int, default=20, help="small changes that are timed (default 20)")
    parser.add_argument("--rate", type=float, default=40, help="Mbit/s of each port (default 40)")
    parser.add_argument("--flood", type=float, help="Mbit/s of junk (default: half of the rate)")
    parser.add_argument("--size", type=int, help="bytes of a frame of junk (default 1400; with --small 80)")
    parser.add_argument("--mib", type=int, default=32, help="honest bytes, in MiB (default 32)")
    parser.add_argument("--hosts", type=int, default=3, help="honest hosts (default 3)")
    chosen = parser.parse_args()
    if chosen.udp and chosen.hosts < 3:
        parser.error("two hosts send each other unicast, which the stranger can't record: give --hosts 3 or more")
    known = [*WAYS, *_of_kinds(), *BEACON_WAYS * chosen.udp]
    if unknown := set(chosen.ways) - set(known):
        parser.error(f"no such way: {', '.join(unknown)}")
    chosen.size = chosen.size or (80 if chosen.small else 1400)
    if chosen.small:
        _small(chosen)
    else:
        _large(chosen)


def _of_kinds() -> list[str]:
    """Every kind of frame, with and without its flag, with a made-up session and with one that lives."""
    return [kind + live for kind in KINDS for live in ("", "/live")]


def _large(chosen: argparse.Namespace) -> None:
    junk = chosen.rate / 2 if chosen.flood is None else chosen.flood
    print(f"{chosen.hosts} hosts, ports of {chosen.rate:g} Mbit/s, one file of {chosen.mib} MiB until it is on all;")
    print(f"{junk:g} Mbit/s of junk in frames of {chosen.size} bytes")
    more = "  replies  restart s" * chosen.udp
    print(f"way             alone Mbit/s  under flood  ratio  left offline  memory MiB before / after{more}")
    for way in chosen.ways or WAYS[:-1] + BEACON_WAYS * chosen.udp:
        _measure(way, junk, chosen)


def _small(chosen: argparse.Namespace) -> None:
    """One cluster for all ways: a small file first to second host, quiet and under each of them in turn."""
    print(f"{chosen.hosts} hosts, {chosen.changes} small files each, first to second host; median (worst) in ms;")
    print(f"{chosen.frames} forged frames of {chosen.size} bytes a second, load {os.getloadavg()[0]:.1f}")
    print("way                    quiet         under flood    ratio  left offline")
    place = Path(tempfile.mkdtemp(prefix="l2s-flood-", dir="/dev/shm"))
    mbit = chosen.frames * (chosen.size + ON_THE_WIRE + HEADERS * chosen.udp) * 8 / 1e6
    worst = 0.0
    with FloodedCluster(chosen.hosts, place, chosen.udp) as cluster:
        cluster.start()
        cluster.settle()
        for way in chosen.ways or _of_kinds():
            quiet = _changes(cluster, f"quiet-{way}", chosen.changes)
            before = _offline(cluster)
            cluster.prepare_flood(way, mbit, chosen.size)
            cluster.start_flood()
            time.sleep(1)
            under = _changes(cluster, f"under-{way}", chosen.changes)
            cluster.end_flood()
            ratio = statistics.median(under) / statistics.median(quiet)
            worst = max(worst, ratio)
            told = f"{_ms(quiet)}  {_ms(under)}  {ratio:5.2f}  {_offline(cluster) - before:12}"
            print(f"{way:18}  {told}", flush=True)
    print(f"worst ratio {worst:.2f}")


def _changes(cluster: Cluster, name: str, count: int) -> list[float]:
    """Seconds until each of some small files, written one after the other, is on the second host."""
    first, second = cluster.agents[:2]
    taken = []
    for number in range(count):
        aside = first.place / "aside"
        aside.write_bytes(os.urandom(100))
        target = f"{name.replace('/', '-')}-{number}"
        begun = time.monotonic()
        aside.rename(first.tree / target)
        arrived = second.tree / target
        while not arrived.exists():
            if time.monotonic() - begun > _PATIENCE:
                sys.exit(f"tools/flood: {target} did not arrive within {_PATIENCE} s")
            time.sleep(0.0005)
        taken.append(time.monotonic() - begun)
        # Some come while the agents have long had nothing to do, as users' changes do.
        time.sleep(0.05 if number % 4 else 0.6)
    return taken


def _ms(seconds: list[float]) -> str:
    return f"{statistics.median(seconds) * 1000:7.1f} ({max(seconds) * 1000:5.0f})"


def _offline(cluster: Cluster) -> int:
    return sum((agent.place / "log").read_text().count("peer_offline") for agent in cluster.agents)


def _measure(way: str, junk: float, chosen: argparse.Namespace) -> None:
    place = Path(tempfile.mkdtemp(prefix="l2s-flood-", dir="/dev/shm"))
    with FloodedCluster(chosen.hosts, place, chosen.udp) as cluster:
        cluster.lab.shape(chosen.rate)
        cluster.start()
        cluster.settle()
        cluster.prepare_flood(way, junk, chosen.size)
        alone = _rate(cluster, "alone", chosen.mib)
        before = max(map(_memory, cluster.agents))
        cluster.start_flood()
        under = _rate(cluster, "under", chosen.mib)
        after = max(map(_memory, cluster.agents))
        lost = _offline(cluster)
        told = f"{alone:12.1f}  {under:11.1f}  {under / alone:5.2f}  {lost:12}  {before:17.0f} / {after:5.0f}"
        if chosen.udp:
            told += f"  {cluster.replies():7}  {_restart(cluster):9.1f}"
        print(f"{way:14}  {told}", flush=True)


def _restart(cluster: Cluster) -> float:
    """Seconds from the new start of an agent until it is in sync with all; infinite after the timeout."""
    cluster.agents[-1].end()
    begun = time.monotonic()
    cluster.start()
    try:
        cluster.settle(_REJOIN_TIMEOUT_S)
    except AssertionError:
        return float("inf")
    return time.monotonic() - begun


def _rate(cluster: Cluster, name: str, mib: int) -> float:
    """Mbit/s at which a new file reaches all hosts; it appears at once, so that it is sent once."""
    first, *others = cluster.agents
    aside = first.place / "aside"
    with open(aside, "wb") as file:
        for _ in range(mib):
            file.write(os.urandom(1 << 20))
    begun = time.monotonic()
    aside.rename(first.tree / name)
    if not wait(lambda: all((agent.tree / name).exists() for agent in others), _PATIENCE):
        sys.exit(f"tools/flood: {name} did not arrive within {_PATIENCE} s")
    return mib * 8 * 1.048576 / (time.monotonic() - begun)


def _memory(agent: Agent) -> float:
    """MiB that an agent holds."""
    assert agent.process is not None
    status = Path(f"/proc/{agent.process.pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) / 1024


if __name__ == "__main__":
    main()
