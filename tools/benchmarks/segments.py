"""Several segments: a tree of small files to nine hosts over slow links, and how long a bridge's death is felt.

Three segments, of which each pair is joined by a link of 20 ms and 50 Mbit/s. The sender is on the first one.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path

from benchmarks import machine
from benchmarks.measure import Result, Sizes
from benchmarks.options import add_against
from benchmarks.peers import PEERS, Peer, set_up_builds
from benchmarks.report import median
from benchmarks.run import FAILURES, turns
from benchmarks.scenarios.wide import DELAY_S, HOSTS, RATE, copy_wide
from benchmarks.stage import WORKDIR_PREFIX, Bench
from tests.rig.agents import wait
from tests.rig.joined_agents import JoinedCluster

_PEERS = "l2sync,rsync-ssh,syncthing"
_PATIENCE_S = 900.0
_KILLS = 20
_STREAM = 8 << 20
_HEADINGS = (
    "",
    "time",
    "x one copy",
    "l2sync's time / this",
    "sent to each segment, x payload",
    "on all links, x payload",
    "CPUs busy",
)


def _copy(bench: Bench, kind: type[Peer], hosts: Sequence[int]) -> Result:
    """One run of a peer. A failure is a result too."""
    try:
        result = copy_wide(bench, kind, hosts)
    except FAILURES as error:
        result = Result("wide", kind.name, str(error) or type(error).__name__)
    if result.differences:
        result.failure = f"the trees differ in {len(result.differences)} entries, such as {result.differences[0]}"
    print(f"{kind.name}: {result.failure or f'{result.seconds:.1f} s'}", file=sys.stderr, flush=True)
    return result


def _table(results: Sequence[Result]) -> str:
    """The medians of each peer, as Markdown."""
    ours = median([result for result in results if result.peer == "l2sync"], lambda run: run.seconds)
    rows: list[Sequence[str]] = [_HEADINGS, ["---"] * len(_HEADINGS)]
    for peer in dict.fromkeys(result.peer for result in results):
        cells = [peer, *_cells([result for result in results if result.peer == peer], ours)]
        rows.append(cells + [""] * (len(_HEADINGS) - len(cells)))
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def _cells(runs: Sequence[Result], ours: float | None) -> list[str]:
    if failures := [run.failure for run in runs if run.failure]:
        return [failures[0].splitlines()[0]]
    seconds = statistics.median(run.seconds for run in runs)
    figures = {key: statistics.median(run.figures[key] for run in runs) for key in runs[0].figures}
    return [
        f"{seconds:.1f} s",
        f"{median(runs, lambda run: run.link_ratio):.2f}",
        f"{ours / seconds:.2f}" if ours else "",
        " and ".join(f"{value:.2f}" for key, value in figures.items() if key.startswith("to_segment")),
        f"{median(runs, lambda run: run.segment_bytes / run.payload):.2f}",
        f"{figures['busy_percent']:.0f} %",
    ]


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
    parser.add_argument("--only", default=_PEERS, help="names of peers, with commas between them (%(default)s)")
    parser.add_argument("--runs", type=int, default=1, help="how often; the median is shown (1)")
    add_against(parser)
    parser.add_argument("--workdir", type=Path, default=Path("/dev/shm"), help="for the trees (/dev/shm)")
    options = parser.parse_args(arguments)
    able = {name: kind for name, kind in PEERS.items() if "wide" in kind.scenarios}
    for unknown in set(options.only.split(",")).difference(able):
        parser.error(f"{unknown!r} is none of {', '.join(able)}")
    kinds = [able[name] for name in options.only.split(",")]
    if options.install:
        missing = {package for kind in kinds for package in kind.missing().values()}
        return machine.apt(sorted(missing)) if missing else 0
    if find_spec("zmq") is None:
        parser.error("the gate's packages are missing; tools/test sets up .venv with them")
    for kind in kinds:
        if kind.missing():
            print(f"{kind.name} is left out: not installed; {parser.prog} --install installs it", file=sys.stderr)
    kinds = [*(kind for kind in kinds if not kind.missing()), *set_up_builds(None, options.against)]
    place = Path(tempfile.mkdtemp(prefix=f"{WORKDIR_PREFIX}{os.getpid()}-", dir=options.workdir))
    bench = Bench(Sizes(files=options.files, mean=options.mean), place, rate=options.rate, timeout=_PATIENCE_S)
    try:
        results = [_copy(bench, kind, options.hosts) for kind in turns(kinds, options.runs)]
        size = max((result.payload for result in results), default=0)
        print(f"{machine.description()}\n{options.files:,} files, {size / 1e6:.1f} MB\n\n{_table(results)}", flush=True)
        if options.kills:
            times = gaps(place / "gaps", options.session, options.kills)
            told = f"median {statistics.median(times):.2f} s, longest {max(times):.2f} s, of {len(times)}"
            print(f"\nwithout service after a bridge's death, with session_s = {options.session}: {told}")
    finally:
        shutil.rmtree(place, ignore_errors=True)
    return 0 if all(result.good for result in results) else 1
