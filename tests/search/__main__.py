"""The command behind tools/search."""

from __future__ import annotations

import argparse
import re
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import msgspec

from . import ignoring_hosts, rights_judges  # noqa: F401 (the summary lists all subclasses of Judge)
from .exemptions import Exemption
from .generator import (
    OPERATIONS,
    make,
    make_ignoring,
    make_partial,
    make_udp,
    make_undo,
    make_units,
    mutate,
    with_old_agents,
)
from .judges import Judge
from .loader import MEASURED
from .plants import PLANTS
from .releases import COMMITS, Release
from .runner import Runner, Unavailable
from .scenario import Outcome, Scenario
from .shrink import shrink

_MUTATED = 0.1
"""The share of CPU time for mutations of the scenarios which reached new code."""
_UNMUTATED = 200
"""So many scenarios are all new ones, since most of them still reach new code."""
_IGNORING = 8
"""Each seed that is a multiple of this has a second scenario, with ignore rules."""
_PROGRESS_INTERVAL = 1000
"""A line of progress is printed after so many scenarios."""


def _arguments(given: Sequence[str] | None) -> argparse.Namespace:
    about = "Real agents on tmpfs, in simulated time: small scenarios from one seed each, judged by the promises."
    parser = argparse.ArgumentParser(prog="tools/search", description=about)
    add = parser.add_argument
    add("--seeds", type=int, metavar="N", help="how many scenarios to run (200, or no limit with --minutes)")
    add("--from", type=int, default=0, dest="first", metavar="S", help="the first seed (0)")
    add("--minutes", type=float, metavar="M", help="stop after so many minutes")
    add("--jobs", type=int, default=1, metavar="J", help="processes to run them in (1)")
    add("--udp", action="store_true", help="run all new scenarios over UDP, instead of one in nine")
    add("--partial", action="store_true", help="let some hosts of all new scenarios exclude paths")
    add("--ignore", action="store_true", help="give all new scenarios ignore rules, instead of one in nine")
    add("--undo", action="store_true", help="add point-in-time restores to all new scenarios")
    add("--units", action="store_true", help="add a command over a whole directory to all new scenarios")
    old = [release.value for release in COMMITS]
    add("--old", choices=old, metavar="RELEASE", help=f"give all new scenarios agents of {' or '.join(old)}")
    add("--plant", choices=sorted(PLANTS), metavar="BUG", help="plant a bug, to see that it is found")
    add("--plants", action="store_true", help="list the bugs that can be planted")
    add("--exemptions", action="store_true", help="list the exemptions, and why a user would accept each")
    add("--replay", type=Path, metavar="FILE", help="run one stored scenario, and print its history")
    add("--effects", action="store_true", help="add each node's scans, versions, batches and commits to a history")
    add("--shrink", type=Path, metavar="FILE", help="shrink a stored scenario that fails, in place")
    add("--mutate", type=Path, nargs="+", default=[], metavar="FILE", help="run only mutations of stored scenarios")
    add("--keep-going", action="store_true", help="do not stop at the first scenario that fails")
    add("--no-shrink", action="store_true", help="leave a failing scenario as long as it is")
    add("--unguided", action="store_true", help="measure no branches, and mutate nothing")
    add("--coverage", type=Path, metavar="FILE", help="write the branches that were never taken to this file")
    add("--out", type=Path, default=Path(tempfile.gettempdir()), metavar="DIR", help="where failing scenarios go")
    arguments = parser.parse_args(given)
    for option in ("seeds", "minutes", "jobs"):
        if (value := getattr(arguments, option)) is not None and not value > 0:
            parser.error(f"--{option} {value} would run nothing. Give a number above 0.")
    for file in filter(None, (arguments.replay, arguments.shrink, *arguments.mutate)):
        try:
            _check(Scenario.load(file))
        except (OSError, ValueError, msgspec.DecodeError) as error:
            parser.error(f"{file} is no scenario: {error}. Give a file that a search has saved.")
    try:
        arguments.out.mkdir(parents=True, exist_ok=True)
        if arguments.coverage is not None:
            arguments.coverage.open("a").close()
    except OSError as error:
        parser.error(f"{error.filename} can't be written: {error.strerror}. Give another place for the results.")
    if arguments.seeds is None:
        arguments.seeds = 200 if arguments.minutes is None else sys.maxsize
    arguments.ignore |= arguments.plant is not None and PLANTS[arguments.plant].needs_rules
    arguments.undo |= arguments.plant is not None and PLANTS[arguments.plant].needs_undo
    if arguments.old and (arguments.partial or arguments.ignore):
        parser.error("--old goes with neither --partial nor --ignore. Run them apart.")
    if arguments.old == Release.V0_2_0.value and (arguments.udp or arguments.undo):
        parser.error("0.2.0 has neither UDP nor point-in-time restores. Give --old 0.3.0.")
    return arguments


def _check(scenario: Scenario) -> None:
    """Raises ValueError if a scenario can't be run."""
    if scenario.udp and (scenario.has_0_2_0 or scenario.standby):
        raise ValueError("udp goes with neither 0.2.0 nor standby")
    if scenario.ignores and scenario.excludes:
        raise ValueError("ignores doesn't go with excludes")
    for op in (*scenario.initial, *scenario.operations):
        if op.do not in OPERATIONS:
            raise ValueError(f"there is no operation {op.do!r}")
        if op.host not in range(scenario.hosts):
            raise ValueError(f"{op} is on host {op.host}, of {scenario.hosts} that count from 0")


def shrunk(runner: Runner, scenario: Scenario, judge: str) -> Scenario:
    return shrink(scenario, lambda candidate: runner.run(candidate).judge == judge)


class Search:
    """Runs scenarios, keeps those that reach new branches or transitions, and adds up their outcomes."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self._arguments = arguments
        self._seeds = iter(range(arguments.first, arguments.first + arguments.seeds))
        self._end = time.monotonic() + 60 * (arguments.minutes or float("inf"))
        self._lock = threading.Lock()
        self._corpus: list[tuple[float, Scenario]] = []
        """The scenarios that reached new code, with their CPU time (s)."""
        self._stored = [Scenario.load(file) for file in arguments.mutate]
        self._second: Scenario | None = None
        """The second scenario of the last seed, until it is run."""
        self._branches: list[str] = []
        self._taken = 0
        self._transitions: set[str] = set()
        self._judged, self._exempt, self._excused = Counter[str](), Counter[str](), Counter[str]()
        self._ran, self._cpu_s, self._mutated_cpu_s = 0, 0.0, 0.0
        self._beside = Counter[Release]()
        """By old release: the number of scenarios that had an agent of it."""
        self.failures = Counter[str]()

    def work(self) -> None:
        """Run scenarios in one process, until the search is over."""
        with Runner(self._arguments.plant, measure=not self._arguments.unguided) as runner:
            self._branches = runner.branches
            while (chosen := self._next()) is not None:
                scenario, is_mutated = chosen
                outcome = runner.run(scenario)
                self._add(scenario, outcome, is_mutated)
                if outcome.fault:
                    self._report(runner, scenario, outcome)

    def stop(self) -> None:
        self._end = 0

    def _next(self) -> tuple[Scenario, bool] | None:
        """The next scenario, and whether it is a mutation."""
        with self._lock:
            if time.monotonic() > self._end:
                return None
            if (second := self._second) is not None:
                self._second = None
                return second, False
            if (seed := next(self._seeds, None)) is None:
                return None
            if self._stored:
                return mutate(self._stored[seed % len(self._stored)], seed), True
            rng = Random(f"mutation {seed}")
            if self._ran >= _UNMUTATED and self._corpus and self._mutated_cpu_s < _MUTATED * self._cpu_s:
                # Later ones reach rarer code. They also tend to be slow, so the faster of two is taken.
                pair = (self._corpus[int(len(self._corpus) * rng.random() ** 0.5)] for _ in range(2))
                return mutate(min(pair, key=lambda kept: kept[0])[1], seed), True
            return self._new(seed), False

    def _new(self, seed: int) -> Scenario:
        arguments = self._arguments
        if arguments.undo:
            scenario = make_undo(seed)
        elif arguments.units:
            scenario = make_units(seed)
        elif arguments.partial:
            scenario = make_partial(seed)
        elif arguments.ignore:
            scenario = make_ignoring(seed)
        else:
            scenario = (make_udp if arguments.udp else make)(seed)
            if seed % _IGNORING == 0 and not (arguments.udp or arguments.plant or arguments.old):
                self._second = make_ignoring(seed)
        return with_old_agents(scenario, Release(arguments.old)) if arguments.old else scenario

    def _add(self, scenario: Scenario, outcome: Outcome, is_mutated: bool) -> None:
        with self._lock:
            self._mutated_cpu_s += outcome.cpu_s * is_mutated
            self._ran, self._cpu_s = self._ran + 1, self._cpu_s + outcome.cpu_s
            self._beside[scenario.release] += bool(scenario.released)
            self._judged.update(outcome.judged)
            self._exempt.update(outcome.exempt)
            self._excused.update(outcome.excused)
            taken = int.from_bytes(outcome.branches, "little")
            is_new = taken & ~self._taken or not self._transitions.issuperset(outcome.transitions)
            self._taken |= taken
            self._transitions.update(outcome.transitions)
            if outcome.fault:
                self.failures[outcome.judge] += 1
            elif is_new and not self._arguments.unguided:
                self._corpus.append((outcome.cpu_s, scenario))
            if self._ran % _PROGRESS_INTERVAL == 0:
                print(f"{self._ran} scenarios so far: {self.failures.total()} failed", flush=True)

    def _report(self, runner: Runner, scenario: Scenario, outcome: Outcome) -> None:
        found = f"seed {scenario.seed}, after {self._ran} scenarios and {self._cpu_s:.0f} CPU seconds"
        if not self._arguments.keep_going and self._is_wanted(scenario, outcome):
            self.stop()
        if not self._arguments.no_shrink:
            scenario = shrunk(runner, scenario, outcome.judge)
            outcome = runner.run(scenario)
        file = self._arguments.out / f"search-{scenario.seed}{'-ignore' * bool(scenario.ignores)}.json"
        scenario.save(file)
        plant = f" --plant {self._arguments.plant}" if self._arguments.plant else ""
        print(f"{found}: {outcome.judge}: {outcome.fault}\n  tools/search --replay {file}{plant}", flush=True)

    def _is_wanted(self, scenario: Scenario, outcome: Outcome) -> bool:
        """With a plant, only a failure that the plant explains ends the search."""
        if (plant := self._arguments.plant) is None:
            return True
        with Runner() as unplanted:
            return outcome.judge in PLANTS[plant].judges and not unplanted.run(scenario).fault

    def summarize(self) -> None:
        rate = 60 * self._ran / max(self._cpu_s, 0.001)
        failed = "".join(f", {judge} {count}" for judge, count in self.failures.most_common())
        print(f"{self._ran} scenarios, {rate:.0f} per CPU minute: {self.failures.total()} failed{failed}")
        print("  " + ", ".join(f"{self._beside[release]} with an agent of {release.value}" for release in COMMITS))
        for judge in sorted({"convergence", *self._judged, *(one.name for one in Judge.__subclasses__())}):
            reasons = {key: count for key, count in self._exempt.most_common() if key.startswith(f"{judge}: ")}
            cases = self._judged[judge] + sum(reasons.values())
            share = f"judged {100 * self._judged[judge] / cases:5.1f} % of {cases} cases" if cases else "had no case"
            print(f"  {judge:12} {share}")
            for key, count in reasons.items():
                print(f"  {'':12}   {count} exempt, {self._excused[key]} would fail: {key.partition(': ')[2]}")
        self._summarize_exemptions()
        flags = self._taken.to_bytes(len(self._branches), "little")
        missed = [branch for branch, taken in zip(self._branches, flags, strict=True) if not taken]
        for package in MEASURED:
            if total := sum(branch.startswith(package) for branch in self._branches):
                taken = total - sum(branch.startswith(package) for branch in missed)
                print(f"  {package:24} {100 * taken / total:5.1f} % of {total} branches")
        print(f"  {len(self._transitions)} transitions; {len(self._corpus)} scenarios were kept to be mutated")
        if self._arguments.coverage is not None:
            missed.sort(key=lambda branch: [int(part) if part.isdigit() else part for part in re.split("[: ]", branch)])
            self._arguments.coverage.write_text("".join(f"{branch}\n" for branch in missed))

    def _summarize_exemptions(self) -> None:
        applied, needed = ({key.partition(": ")[2] for key in +counts} for counts in (self._exempt, self._excused))
        print(
            f"  {len(Exemption)} exemptions: {len(applied)} applied, and {len(needed)} covered a case that would fail"
        )
        for exemption in Exemption:
            if exemption.situation not in applied:
                print(f"    never applied: {exemption}")


def _replay(file: Path, plant: str | None, shrinking: bool, effects: bool) -> int:
    scenario = Scenario.load(file)
    with Runner(plant) as runner:
        if shrinking and (judge := runner.run(scenario).judge):
            scenario = shrunk(runner, scenario, judge)
            scenario.save(file)
        outcome = runner.run(scenario, history=True, effects=effects)
    print(*outcome.history, f"{outcome.judge}: {outcome.fault}" if outcome.fault else "all promises kept", sep="\n")
    return int(bool(outcome.fault))


def _search(arguments: argparse.Namespace) -> int:
    search = Search(arguments)
    with ThreadPoolExecutor(arguments.jobs) as pool:
        former = signal.signal(signal.SIGTERM, lambda *_: search.stop())
        try:
            for job in [pool.submit(search.work) for _ in range(arguments.jobs)]:
                job.result()
        finally:
            search.stop()
            signal.signal(signal.SIGTERM, former)
    search.summarize()
    return int(bool(search.failures))


def main(given: Sequence[str] | None = None) -> int:
    """Returns 0 if each run kept all promises."""
    arguments = _arguments(given)
    if arguments.plants:
        for name, plant in sorted(PLANTS.items()):
            print(f"{name:20} {plant.about}")
        return 0
    if arguments.exemptions:
        print(*(f"{exemption}\n    {exemption.justification}" for exemption in Exemption), sep="\n")
        print(f"{len(Exemption)} exemptions")
        return 0
    try:
        if (file := arguments.replay or arguments.shrink) is not None:
            return _replay(file, arguments.plant, arguments.shrink is not None, arguments.effects)
        return _search(arguments)
    except Unavailable as lack:
        print(f"tools/search needs {lack}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
