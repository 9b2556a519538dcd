"""The command line of tools/bench."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import sys
import tempfile
from argparse import Namespace
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from types import FrameType

from benchmarks import machine, plot, queues, quorum, report, segments, table
from benchmarks.builds import BuildError
from benchmarks.options import parse
from benchmarks.peers import PEERS, Peer, set_up_builds
from benchmarks.run import run, turns
from benchmarks.scenarios import SCENARIOS
from benchmarks.stage import WORKDIR_PREFIX, Bench
from l2sync.cli.demo.lab import LabError


def main(arguments: Sequence[str] | None = None) -> int:
    """Run what was asked for; 0 if every peer did its work and left equal trees."""
    try:
        return _dispatch(sys.argv[1:] if arguments is None else list(arguments))
    except (BuildError, LabError) as error:
        print(f"tools/bench: {error}", file=sys.stderr)
        return 2


def _dispatch(words: list[str]) -> int:
    if words[:1] == ["quorum"]:
        return quorum.main(words[1:])
    if words[:1] == ["queues"]:
        return queues.main(words[1:])
    if words[:1] == ["segments"]:
        return segments.main(words[1:])
    options = parse(words)
    if options.install:
        everything = not options.scenarios
        source = everything or any(name.startswith(("source", "commands", "untar")) for name in options.scenarios)
        return machine.install(options.peers, options.plot is not None or everything, source)
    if shutil.which("rsync") is None:
        raise LabError("comparing the trees needs rsync; tools/bench --install installs it")
    peers = [*(PEERS[name] for name in options.peers), *set_up_builds(options.command, options.against)]
    if unknown := set(options.once).difference(kind.name for kind in peers):
        print(f"tools/bench: --once: {min(unknown)!r} is not among the peers", file=sys.stderr)
        return 2
    bench = _bench(options)

    def unwind(number: int, frame: FrameType | None) -> None:
        print(f"tools/bench: ended by signal {number} while {bench.step}", file=sys.stderr)
        raise SystemExit(128 + number)

    signal.signal(signal.SIGTERM, unwind)
    signal.signal(signal.SIGHUP, unwind)
    try:
        return _table(bench, peers, options) if options.table else _measure(bench, peers, options)
    except KeyboardInterrupt:
        print(f"tools/bench: interrupted while {bench.step}", file=sys.stderr)
        return 130
    finally:
        _clear(bench)


def _measure(bench: Bench, peers: Sequence[type[Peer]], options: Namespace) -> int:
    results = run(bench, turns(peers, options.runs, options.once), options.scenarios)
    told = machine.versions(peers)
    if options.plot is not None:
        plot.draw(results, options.plot)
    if options.json:
        settings = {**vars(options), "sizes": asdict(bench.sizes), "machine": machine.description(), "versions": told}
        print(json.dumps(report.as_json(results, settings), indent=2, default=str))
    else:
        print(f"{_conditions(bench)}\n{machine.description()}")
        print("\n".join(f"{name}: {version}" for name, version in told.items()), end="\n\n")
        print(report.table(results))
    return 0 if all(result.good for result in results) else 1


def _table(bench: Bench, peers: Sequence[type[Peer]], options: Namespace) -> int:
    """The table of what must hold, as Markdown."""
    rows, results = table.fill(bench, options.rounds, turns(peers, options.runs, options.once), options.runs)
    told = machine.versions([kind for kind in peers if any(result.peer == kind.name for result in results)])
    if options.json:
        settings = {"machine": machine.description(), "scale": options.scale, "rows": [asdict(row) for row in rows]}
        settings |= {"versions": told, "runs": options.runs, "once": options.once}
        print(json.dumps(report.as_json(results, settings), indent=2, default=str))
    else:
        print(table.as_markdown(rows, machine.description(), told, options.scale, options.runs, options.once))
    return 0 if all(row.ok for row in rows) else 1


def _conditions(bench: Bench) -> str:
    rate = "each scenario's own rate" if bench.rate is None else f"{bench.rate:g} Mbit/s on every port"
    rate = "not shaped" if bench.rate == 0 else rate
    network = f"{bench.network}, RTT {bench.rtt_ms:g} ms, offloads {'on' if bench.offloads else 'off'}"
    return f"{bench.receivers} receivers, {rate}, MTU {bench.mtu}, loss {bench.loss:g}, {network}"


def _bench(options: Namespace) -> Bench:
    return Bench(
        sizes=options.sizes,
        workdir=_workdir(options),
        receivers=options.receivers,
        rate=options.rate,
        mtu=options.mtu,
        loss=options.loss,
        network=options.network,
        rtt_ms=options.rtt,
        offloads=options.offloads,
        queue_ms=options.queue,
        timeout=options.timeout,
        keep=options.keep,
        counts=options.counts,
        losses=options.losses,
    )


def _workdir(options: Namespace) -> Path:
    """A new folder for the trees: in memory if there is room, since disks remember earlier runs."""
    if options.workdir is not None:
        options.workdir.mkdir(parents=True, exist_ok=True)
        return Path(tempfile.mkdtemp(prefix="bench-", dir=options.workdir))
    names = table.scenarios_of(options.rounds) if options.table else options.scenarios
    needed = max(SCENARIOS[name].space(options.sizes, options.receivers) for name in names) + (64 << 20)
    places = [place for place in (Path("/dev/shm"), Path("/var/tmp")) if place.is_dir()]
    for place in places:
        _sweep(place)
    for place in places:
        if _room(place) > needed:
            return Path(tempfile.mkdtemp(prefix=f"{WORKDIR_PREFIX}{os.getpid()}-", dir=place))
    sys.exit(f"tools/bench: {needed >> 20} MiB are needed in /dev/shm or /var/tmp; or name a --workdir")


def _room(place: Path) -> int:
    """Bytes that trees may take there; a file system in memory has no more than the memory that is free."""
    free = shutil.disk_usage(place).free
    if place.is_relative_to("/dev/shm"):
        found = re.search(r"MemAvailable:\s+(\d+) kB", Path("/proc/meminfo").read_text())
        free = min(free, int(found[1]) * 1024 - (2 << 30)) if found else free
    return free


def _sweep(place: Path) -> None:
    """Remove what a run that was killed has left."""
    for left in place.glob(f"{WORKDIR_PREFIX}*"):
        number = left.name.removeprefix(WORKDIR_PREFIX).partition("-")[0]
        if number.isdigit() and not Path(f"/proc/{number}").exists():
            shutil.rmtree(left, ignore_errors=True)


def _clear(bench: Bench) -> None:
    places = sorted(place for place in {bench.workdir, bench.disk_workdir} if place.exists())
    if bench.keep:
        print(f"trees and logs: {', '.join(map(str, places))}", file=sys.stderr)
        return
    # A second Ctrl-C must not leave half of it behind.
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        for place in places:
            shutil.rmtree(place, ignore_errors=True)
    finally:
        signal.signal(signal.SIGINT, before)
