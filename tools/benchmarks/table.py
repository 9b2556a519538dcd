"""The table of what l2sync must show: which runs fill it, and what each line wants."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from benchmarks.measure import MULTICAST, ROUTED, Result, Sizes
from benchmarks.peers import PEERS, Peer
from benchmarks.report import median
from benchmarks.run import run
from benchmarks.stage import Bench

Figure = Callable[[Result], float | None]

_US, _PYTHON, _SSH, _LOOP = "l2sync", "l2sync-python", "rsync-ssh", "bare-loop"
_QUICKEST = "70f57991"
"""The commit that latency is compared with."""
_UNCOMPILED = "e8db0998"
"""The last commit without a compiled data path. Memory, idle load and the Python path are compared with it."""
_PER_ENTRY = "dc18690b"
"""Release 0.2.0, which handles each entry in Python. CPU time, first meetings and latency are compared with it."""
_RELEASED = "d030b3c9"
"""Release 0.3.0. The source tree's peak memory and bytes on the wire are compared with it."""


@dataclass(frozen=True, slots=True)
class Round:
    """Scenarios that are run together, and under what.

    rivals: the peers besides l2sync, its Python path and earlier commits, which take part in every round.
    sizes: this round's sizes, from the usual ones and the number of runs.
    """

    scenarios: tuple[str, ...]
    rivals: tuple[str, ...] = ()
    settings: Mapping[str, Any] = field(default_factory=dict)
    sizes: Callable[[Sizes, int], Sizes] = lambda sizes, runs: sizes

    def admits(self, peer: str) -> bool:
        """Whether a peer takes part."""
        return peer in (_US, _PYTHON, *self.rivals) or peer not in PEERS


@dataclass(frozen=True, slots=True)
class Line:
    """One thing that must hold; neither `most` nor `least`: shown for what it is.

    pick: of results with several labels the one, by the label's first words; "" takes the worst of all.
    against: the peer or commit whose figure divides that of ``peer``; against_pick: its `pick`, if that is another.
    """

    line: str
    figure: str
    round: str
    scenario: str
    value: Figure
    most: float | None = None
    least: float | None = None
    pick: str = ""
    against: str = ""
    peer: str = _US
    against_pick: str = ""


@dataclass(frozen=True, slots=True)
class Row:
    """A line, filled. ``beside``: the same figure for the Python path and for earlier commits."""

    line: str
    figure: str
    wanted: str
    got: str
    ok: bool
    judged: bool = True
    value: float | None = None
    beside: Mapping[str, str] = field(default_factory=dict)


def _twice_as_big(sizes: Sizes, runs: int) -> Sizes:
    return replace(sizes, big=2 * sizes.big)


def _samples_shared(sizes: Sizes, runs: int) -> Sizes:
    """All runs together take the usual number of samples."""
    return replace(sizes, quick_latencies=max(3, -(-sizes.quick_latencies // runs)))


_OPEN: Mapping[str, Any] = {"rate": 0.0}
_GIGABIT: Mapping[str, Any] = {"rate": 1000.0, "receivers": 2}
_DISTANT: Mapping[str, Any] = {"network": ROUTED, "rate": 100.0, "rtt_ms": 20.0}
_UDP_ROUNDS = {
    "routed-2": Round(("big",), (_SSH,), {**_GIGABIT, "network": ROUTED}),
    "routed-8": Round(("big",), (_SSH,), {"rate": 1000.0, "network": ROUTED}),
    "routed-loss": Round(("big",), (_SSH,), {**_DISTANT, "receivers": 2, "loss": 0.01}),
    "multicast-8": Round(("big",), (_SSH,), {"rate": 1000.0, "network": MULTICAST}),
    "multicast-2": Round(("big",), (_SSH,), {**_GIGABIT, "network": MULTICAST}, _twice_as_big),
    "killed": Round(("killed",), settings={"rate": 200.0, "receivers": 4}),
}
"""Each has a twin with the offloads off, whose name ends with `-plain`."""
ROUNDS: dict[str, Round] = {
    "source-2": Round(("source",), (_SSH,), _GIGABIT),
    "source-1": Round(("source",), (_SSH,), {**_GIGABIT, "receivers": 1}),
    "source-8": Round(("source-tmpfs",), (_SSH,), {"rate": 1000.0}),
    "untar": Round(("untar",), (_SSH,), _GIGABIT),
    "commands": Round(("commands",), (_SSH,), {**_GIGABIT, "receivers": 1}),
    "gigabit": Round(("big",), (_SSH, _LOOP), _GIGABIT, _twice_as_big),
    "one": Round(("big",), (_SSH, _LOOP), {**_OPEN, "receivers": 1}),
    "eight": Round(("big",), (_SSH, _LOOP), _OPEN),
    "files": Round(("tree", "edits"), (_SSH, "rsync"), _OPEN),
    "files-100": Round(("tree",), settings={"rate": 100.0}),
    "gigabit-loss": Round(("loss",), settings={**_GIGABIT, "losses": (0.0, 0.01)}),
    "latency": Round(("settle0",), settings=_OPEN, sizes=_samples_shared),
    "cp": Round(("cp",), settings={"rate": 1000.0}),
    "segments": Round(("wide",), settings={"rate": 50.0}),
    "idle": Round(("idle",), settings=_OPEN),
    "million": Round(("million",)),
    "big-100": Round(("big",), settings={"rate": 100.0}),
    "jumbo": Round(("big",), ("rsync",), {**_OPEN, "mtu": 9000}),
    "fan-out": Round(("receivers",), settings={"rate": 50.0}),
    "jumbo-fan-out": Round(("receivers",), settings={"rate": 50.0, "mtu": 9000}),
    "hard": Round(("loss", "slow", "storm"), settings={"rate": 100.0}),
    "delta": Round(("delta",), ("rsync",), _OPEN),
    "rename": Round(("rename",), settings=_OPEN),
    "crowd": Round(("crowd",)),
    "shared": Round(("fair",), settings={"rate": 1000.0}),
    **_UDP_ROUNDS,
    **{
        f"{name}-plain": replace(one, settings={**one.settings, "offloads": False}) for name, one in _UDP_ROUNDS.items()
    },
    "bottleneck": Round(("share",), settings=_DISTANT),
}
PEERS_USED = tuple(peer for peer in PEERS if any(one.admits(peer) for one in ROUNDS.values()))


def _seconds(result: Result) -> float:
    return result.seconds


def _cpu_sender(result: Result) -> float:
    return result.cpu_sender


def _cpu_receiver(result: Result) -> float:
    return result.cpu_worst_receiver


def _peak(result: Result) -> float:
    return result.peak


def _wire(result: Result) -> float:
    return result.segment_bytes


def _link(result: Result) -> float | None:
    return result.link_ratio


def _sent(result: Result) -> float:
    return result.sender_bytes / max(1, result.payload)


def _segment(result: Result) -> float:
    return result.segment_bytes / max(1, result.payload)


def _special(key: str) -> Figure:
    return lambda result: result.figures.get(key)


_BIG, _TREE = "256 MiB, incompressible, 8 receivers", "10,000 files in 800 directories, 8 receivers"
_FAN, _LOST = "256 MiB, 1 to 16 receivers, 50 Mbit/s, no loss", "256 MiB, 5 % loss at each of 8 receivers, 100 Mbit/s"
_DELTA, _MILLION = "in a file of 512 MiB, 8 receivers", "agents with 1,000,000 entries"
_CROWD, _IDLE = "200 simulated nodes join, then a lock over all", "agents with 10,000 entries, idle"
_EDITS = "100 of 10,000 files rewritten, 8 receivers, not shaped"
_TCP = "two nodes, 500 Mbit/s TCP of a third, 1 Gbit/s"
_STORM = f"{_TREE}, broadcast at 64 kbit/s"
_LATENCY = "a 100-byte file closed to visible on all 8, settle_ms = 0"
_FAST, _ONE = "512 MiB, 2 receivers, 1 Gbit/s", "256 MiB, 1 receiver, not shaped"
_EIGHT, _FILES, _FILES_100 = f"{_BIG}, not shaped", f"{_TREE}, not shaped", f"{_TREE}, 100 Mbit/s"
_FAST_LOST = "256 MiB, 1 % loss at each of 2 receivers, 1 Gbit/s"
_CP, _WIDE = "60 MB by cp into a tree on a disk, 8 receivers", "10,000 files, nine hosts on three segments"
_PER_COPY, _PER_SSH, _PER_LOOP = "time / one copy at link rate", "time / rsync over ssh", "time / the bare loop's"
_PER_BYTE = "sender's bytes per byte"
_MEDIAN, _MEMORY, _IDLE_CPU = _special("median_ms"), _special("memory_mb_worst"), _special("cpu_percent_worst")


def _python_path(line: str, name: str, scenario: str) -> Line:
    figure = f"the Python path's time / {_UNCOMPILED}'s"
    return Line(line, figure, name, scenario, _seconds, 1.15, against=_UNCOMPILED, peer=_PYTHON)


def _growth(line: str, figure: str, name: str, value: Figure, pick: str = "") -> Line:
    return Line(line, f"{figure} / {_UNCOMPILED}'s", name, name, value, 1.1, pick=pick, against=_UNCOMPILED)


def _since_release(line: str, figure: str, name: str, scenario: str, value: Figure, most: float, pick: str) -> Line:
    return Line(line, f"{figure} / {_PER_ENTRY}'s", name, scenario, value, most, pick=pick, against=_PER_ENTRY)


_SOURCE = "25,000 files of Linux's source, 1 Gbit/s"
_SOURCE_1, _SOURCE_2 = f"{_SOURCE}, on a disk, 1 receiver", f"{_SOURCE}, on a disk, 2 receivers"
_PER_SYNCED = "time / rsync over ssh, and sync"
_COMMANDS = {"mv": 0.7, "chown -R": 1.0, "chmod -R": 1.0, "rm -rf": 1.5}


def _per_copy(what: str, name: str, scenario: str, most: float, pick: str, copy: str) -> Line:
    figure = "time / rsync's for the first copy"
    return Line(f"{_SOURCE_1}, {what}", figure, name, scenario, _seconds, most, None, pick, _SSH, against_pick=copy)


def _resources(line: str, name: str, scenario: str, pick: str) -> Iterator[Line]:
    for figure, value, most in (("peak memory", _peak, 1.0), ("bytes on the wire", _wire, 1.01)):
        yield Line(line, f"{figure} / {_RELEASED}'s", name, scenario, value, most, pick=pick, against=_RELEASED)


_ROUTED_2, _ROUTED_8 = (f"routed, 256 MiB, {count} receivers, 1 Gbit/s" for count in (2, 8))
_ROUTED_LOST = "routed, 256 MiB, 2 receivers, 20 ms RTT, 1 % loss, 100 Mbit/s"
_MULTICAST_8, _MULTICAST_2 = "UDP multicast, 256 MiB, 8 receivers, 1 Gbit/s", f"UDP multicast, {_FAST}"
_KILLED = "routed, 256 MiB, one of a chain of 4 killed, 200 Mbit/s"
_BOTTLENECK = "routed, beside one TCP flow, 20 ms RTT, 100 Mbit/s"
_UDP_LINES = (
    Line(_ROUTED_2, _PER_SSH, "routed-2", "big", _seconds, 0.8, against=_SSH),
    Line(_ROUTED_8, _PER_BYTE, "routed-8", "big", _sent, 1.15),
    Line(_ROUTED_8, _PER_SSH, "routed-8", "big", _seconds, against=_SSH),
    Line(_ROUTED_LOST, _PER_COPY, "routed-loss", "big", _link, 1.4),
    Line(_ROUTED_LOST, _PER_SSH, "routed-loss", "big", _seconds, against=_SSH),
    Line(_MULTICAST_8, _PER_SSH, "multicast-8", "big", _seconds, 0.3, against=_SSH),
    Line(_MULTICAST_2, _PER_COPY, "multicast-2", "big", _link, 1.2),
    Line(_MULTICAST_2, _PER_SSH, "multicast-2", "big", _seconds, against=_SSH),
    Line(_KILLED, "s that the others finish later", "killed", "killed", _special("later_s"), 5.0),
)
LINES = (
    Line(_SOURCE_1, _PER_SYNCED, "source-1", "source", _seconds, 0.9, pick="first", against=_SSH),
    Line(_SOURCE_2, _PER_SYNCED, "source-2", "source", _seconds, 0.8, pick="first", against=_SSH),
    Line(f"{_SOURCE}, in memory, 8 receivers", _PER_SSH, "source-8", "source-tmpfs", _seconds, 0.55, against=_SSH),
    Line(f"{_SOURCE_2}, by tar x", "time / tar x, rsync over ssh, sync", "untar", "untar", _seconds, 0.9, against=_SSH),
    _per_copy("an equal second release", "source-1", "source", 0.7, "equal", "first"),
    *(_per_copy(command, "commands", "commands", most, command, "copy") for command, most in _COMMANDS.items()),
    *_resources(_SOURCE_1, "source-1", "source", "first"),
    *(line for one in _COMMANDS for line in _resources(f"{_SOURCE_1}, {one}", "commands", "commands", one)),
    Line(_FAST, _PER_COPY, "gigabit", "big", _link, 1.3),
    Line(_FAST, _PER_SSH, "gigabit", "big", _seconds, against=_SSH),
    Line(_FAST, _PER_LOOP, "gigabit", "big", _seconds, against=_LOOP),
    Line(_FAST, _PER_BYTE, "gigabit", "big", _sent, 1.06),
    _python_path(_FAST, "gigabit", "big"),
    Line(_ONE, "sender's CPU time / the bare loop's", "one", "big", _cpu_sender, 1.7, against=_LOOP),
    Line(_ONE, "receiver's CPU time / the bare loop's", "one", "big", _cpu_receiver, 1.7, against=_LOOP),
    Line(_ONE, _PER_SSH, "one", "big", _seconds, 1.2, against=_SSH),
    _python_path(_ONE, "one", "big"),
    Line(_EIGHT, _PER_SSH, "eight", "big", _seconds, 0.6, against=_SSH),
    Line(_EIGHT, _PER_LOOP, "eight", "big", _seconds, 1.8, against=_LOOP),
    Line(_EIGHT, _PER_BYTE, "eight", "big", _sent, 1.06),
    _python_path(_EIGHT, "eight", "big"),
    Line(_FILES, _PER_SSH, "files", "tree", _seconds, 0.8, against=_SSH),
    Line(_FILES, "time / rsync daemons'", "files", "tree", _seconds, 1.8, against="rsync"),
    _python_path(_FILES, "files", "tree"),
    Line(_EDITS, "time / rsync daemons'", "files", "edits", _seconds, 0.5, against="rsync"),
    Line(_FILES_100, _PER_COPY, "files-100", "tree", _link, 1.20),
    _python_path(_FILES_100, "files-100", "tree"),
    Line(_FAST_LOST, "time / without loss", "gigabit-loss", "loss", _special("time_ratio"), 1.15, pick="1 %"),
    Line(_LATENCY, f"median / {_QUICKEST}'s", "latency", "settle0", _MEDIAN, 0.8, against=_QUICKEST),
    _since_release(_LATENCY, "median", "latency", "settle0", _MEDIAN, 1.0, ""),
    Line(_LATENCY, "median, ms", "latency", "settle0", _MEDIAN),
    Line(_LATENCY, "99th percentile, ms", "latency", "settle0", _special("p99_ms"), 60.0),
    Line(_CP, _PER_BYTE, "cp", "cp", _sent, 1.06),
    Line(_CP, "all hosts' bytes per byte", "cp", "cp", _segment),
    Line(_WIDE, _PER_COPY, "segments", "wide", _link, 1.4),
    _python_path(_WIDE, "segments", "wide"),
    Line(_IDLE, "% of a core, worst", "idle", "idle", _IDLE_CPU, 0.3),
    _growth(_IDLE, "CPU time", "idle", _special("cpu_percent_mean")),
    Line(_IDLE, "MB of memory, worst", "idle", "idle", _MEMORY, 80.0),
    _growth(_IDLE, "memory", "idle", _MEMORY),
    _since_release(_MILLION, "first scan and meeting", "million", "million", _special("joined_s"), 0.5, "idle"),
    _since_release(_MILLION, "their peak memory", "million", "million", _special("peak_mb"), 1.0, "idle"),
    Line(_MILLION, "MB of memory, worst", "million", "million", _MEMORY, 350.0, pick="idle"),
    _growth(_MILLION, "memory", "million", _MEMORY, pick="idle"),
    Line(_MILLION, "MB at the most while restarting", "million", "million", _special("peak_mb"), pick="restart"),
    Line(_MILLION, "s from restart to in sync", "million", "million", _special("restart_s"), 60.0, pick="restart"),
    Line(_MILLION, "% of a core idle, worst", "million", "million", _IDLE_CPU, 1.0, pick="idle"),
    Line(_MILLION, "kB to find 100 differences", "million", "million", _special("exchanged_kb"), 200.0, pick="diff"),
    Line(f"{_BIG}, 100 Mbit/s", _PER_COPY, "big-100", "big", _link, 1.07),
    Line(f"{_EIGHT}, MTU 9000", "time / rsync daemons'", "jumbo", "big", _seconds, 0.8, against="rsync"),
    Line(_FAN, "sender's bytes per byte, MTU 1500", "fan-out", "receivers", _sent, 1.06),
    Line(_FAN, "all hosts' bytes per byte, MTU 1500", "fan-out", "receivers", _segment),
    Line(_FAN, "sender's bytes per byte, MTU 9000", "jumbo-fan-out", "receivers", _sent, 1.02),
    Line(_FAN, "all hosts' bytes per byte, MTU 9000", "jumbo-fan-out", "receivers", _segment),
    Line(_FAN, "growth of time, MTU 1500", "fan-out", "receivers", _special("growth"), 1.1),
    Line(_LOST, "time / without loss", "hard", "loss", _special("time_ratio"), 1.20),
    Line(_LOST, "bytes / without loss", "hard", "loss", _special("bytes_ratio"), 1.12),
    Line(f"{_BIG}, one at a tenth", "time of the others / all even", "hard", "slow", _special("others_ratio"), 1.2),
    Line(_STORM, "rate / multicast's", "hard", "storm", _special("of_multicast"), least=0.8, pick="broadcast"),
    Line(f"{_STORM}, multicast too", "rate / multicast's", "hard", "storm", _special("of_multicast"), pick="both"),
    Line(f"1 kB overwritten {_DELTA}", "kB on the wire", "delta", "delta", _special("wire_kb"), 300.0, pick="over"),
    Line(f"1 kB overwritten {_DELTA}", "time / rsync's", "delta", "delta", _seconds, 0.5, pick="over", against="rsync"),
    Line(f"1 kB inserted {_DELTA}", "kB on the wire", "delta", "delta", _special("wire_kb"), 300.0, pick="ins"),
    Line(f"1 kB inserted {_DELTA}", "time / rsync's", "delta", "delta", _seconds, 0.5, pick="ins", against="rsync"),
    Line("a directory of 1 GiB renamed, 8 receivers", "kB on the wire", "rename", "rename", _special("wire_kb"), 50.0),
    Line(_CROWD, "frames sent per node", "crowd", "crowd", _special("frames_mean"), 20.0),
    Line(_CROWD, "simulated s", "crowd", "crowd", _special("simulated_s"), 3.0),
    Line(_TCP, "what TCP keeps", "shared", "fair", _special("tcp_kept"), least=0.4),
    *_UDP_LINES,
    *(replace(line, line=f"{line.line}, offloads off", round=f"{line.round}-plain") for line in _UDP_LINES),
    Line(_BOTTLENECK, "share beside cubic", "bottleneck", "share", _special("own_share"), pick="cubic"),
    Line(_BOTTLENECK, "share beside bbr", "bottleneck", "share", _special("own_share"), pick="bbr"),
)


def scenarios_of(rounds: Sequence[str]) -> list[str]:
    """The scenarios that these rounds run."""
    return [scenario for name in rounds for scenario in ROUNDS[name].scenarios]


def fill(bench: Bench, rounds: Sequence[str], turns: Sequence[type[Peer]], runs: int) -> tuple[list[Row], list[Result]]:
    """Run these rounds, each with the peers in these turns, and judge their lines by the median of the runs."""
    rows: list[Row] = []
    gathered: list[Result] = []
    for name in rounds:
        one, begin = ROUNDS[name], time.monotonic()
        adjusted = replace(bench, sizes=one.sizes(bench.sizes, runs), **one.settings)
        results = run(adjusted, [kind for kind in turns if one.admits(kind.name)], one.scenarios)
        print(f"round {name}: took {time.monotonic() - begin:.0f} s", file=sys.stderr)
        rows += [fill_line(line, results, {kind.name for kind in turns}) for line in LINES if line.round == name]
        gathered += results
    return rows, gathered


def fill_line(line: Line, results: Sequence[Result], chosen: Collection[str]) -> Row:
    """A line's row, with the Python path and earlier commits beside it. It isn't judged if a peer was not chosen."""
    for peer in (line.peer, line.against):
        if peer and peer not in chosen:
            option = "--peers" if peer in PEERS else "--against"
            return Row(line.line, line.figure, _wanted(line), f"needs {option} {peer}", ok=True, judged=False)
    row, beside = judge(line, results), {}
    for peer in dict.fromkeys(result.peer for result in results if result.scenario == line.scenario):
        if line.peer == _US and peer != line.against and (peer == _PYTHON or peer not in PEERS):
            other = judge(replace(line, peer=peer), results)
            beside[peer] = other.got
            if peer != _PYTHON and row.value and other.value:
                beside[peer] += f" (now × {row.value / other.value:.2f})"  # noqa: RUF001
    return replace(row, beside=beside)


def judge(line: Line, results: Sequence[Result]) -> Row:
    """What a line has got; a failure, unequal trees or a missing figure is no success."""
    wanted = _wanted(line)
    mine = list(_of(line, results, line.peer))
    rivals = list(_of(replace(line, pick=line.against_pick or line.pick), results, line.against))
    judged = line.most is not None or line.least is not None
    for result in [*mine, *rivals]:
        if not result.good:
            reason = result.failure.splitlines()[0] if result.failure else "the trees differ"
            return Row(line.line, line.figure, wanted, f"{result.peer} failed: {reason}", False, judged)
    values = list(_values(line, mine))
    other = median(rivals, line.value) if line.against else 1.0
    if not values or not other:
        return Row(line.line, line.figure, wanted, "not measured", False, judged)
    got = (min(values) if line.least is not None else max(values)) / other
    good = (line.most is None or got <= line.most) and (line.least is None or got >= line.least)
    return Row(line.line, line.figure, wanted, f"{got:.3f}" if got < 10 else f"{got:.1f}", good, judged, got)


def as_markdown(
    rows: Sequence[Row], machine: str, versions: Mapping[str, str], scale: float, runs: int, once: Sequence[str] = ()
) -> str:
    """The table with what it was measured on. ``once``: the peers that had one run only."""
    tools = "; ".join(f"{name}: {version}" for name, version in versions.items())
    single = f"; one run of {', '.join(once)}" if once and runs > 1 else ""
    text = ["# Results", "", f"{machine}. {tools}. Median of {runs} run{'s' if runs > 1 else ''}{single}.", ""]
    if scale != 1.0:
        text += [f"**Tried at {scale:g} of the sizes: these are no results.**", ""]
    others = list(dict.fromkeys(peer for row in rows for peer in row.beside))
    cells = [["line", "figure", "wanted", "got", "ok", *others], ["---"] * (5 + len(others))]
    for row in rows:
        ok = ("yes" if row.ok else "**no**") if row.judged else ""
        cells.append([row.line, row.figure, row.wanted, row.got, ok, *(row.beside.get(peer, "") for peer in others)])
    text += ["| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in cells]
    return "\n".join(text)


def _of(line: Line, results: Sequence[Result], peer: str) -> Iterator[Result]:
    for result in results:
        here = result.scenario == line.scenario and result.peer == peer
        if here and (result.failure or result.label.startswith(line.pick)):
            yield result


def _values(line: Line, mine: Sequence[Result]) -> Iterator[float]:
    for label in dict.fromkeys(result.label for result in mine):
        value = median([result for result in mine if result.label == label], line.value)
        if value is not None:
            yield value


def _wanted(line: Line) -> str:
    if line.most is not None:
        return f"≤ {line.most:g}"
    return "" if line.least is None else f"≥ {line.least:g}"
