"""Schedules of a user between the agent's system calls: ``python -m tests.system.store.usercalls``, as root."""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from .plants import PLANTS
from .schedules import Run, Schedules


@contextlib.contextmanager
def schedules() -> Iterator[Schedules]:
    """In memory, removed afterwards."""
    place = Path(tempfile.mkdtemp(prefix="l2s-between-", dir="/dev/shm"))
    place.chmod(0o755)
    try:
        yield Schedules(place)
    finally:
        os.chdir("/")
        shutil.rmtree(place)


def tell(run: Run, chosen: argparse.Namespace) -> None:
    """The story of a schedule, and how to see it again."""
    print(f"seed {run.seed}, {run.story}, {run.calls} calls:")
    for act in run.acts:
        if not act.error:
            print(f"  {act}")
    for one in run.wrong:
        print(f"  WRONG: {one}")
    plant = f" --plant {chosen.plant}" if chosen.plant else ""
    print(f"again: python -m tests.system.store.usercalls --replay {run.seed}{plant}", flush=True)


def share(chosen: argparse.Namespace, seeds: range) -> int:
    """Run these seeds; how many had faults."""
    began, stories, faults, acts, calls = time.monotonic(), Counter[str](), 0, 0, 0
    with schedules() as all_of_them:
        all_of_them.run(0)  # what is done once in a process shifts no later schedule
        for seed in seeds:
            run = all_of_them.run(seed)
            stories[run.story] += 1
            acts += sum(not act.error for act in run.acts)
            calls += run.calls
            if chosen.plant and run.raised:
                continue
            if run.wrong or chosen.replay is not None:
                faults += bool(run.wrong)
                tell(run, chosen)
            if faults >= chosen.most:
                break
    done = sum(stories.values())
    what = ", ".join(f"{count} {story}" for story, count in sorted(stories.items()))
    print(f"{done} schedules ({what}), {acts} acts between {calls} calls: {faults} with faults", end="")
    print(f"; {time.monotonic() - began:.0f} s", flush=True)
    return faults


def main() -> int:
    """Run what was asked for; 1 if there were faults."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.store.usercalls", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000, help="how many schedules")
    parser.add_argument("--from", type=int, default=0, dest="first", help="the first seed")
    parser.add_argument("--jobs", type=int, default=1, help="processes that share the seeds")
    parser.add_argument("--most", type=int, default=10, help="end after so many schedules with faults")
    parser.add_argument("--replay", type=int, help="run the schedule of one seed and tell all of it")
    parser.add_argument("--plant", choices=PLANTS, help="break the agent in this way first")
    parser.add_argument("--plants", action="store_true", help="say which ways there are")
    chosen = parser.parse_args()
    if chosen.plants:
        for name, plant in PLANTS.items():
            print(f"{name}: {plant.__doc__}")
        return 0
    if os.environ.get("PYTHONHASHSEED") != "0":  # or the agent's calls come in another order each time
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tests.system.store.usercalls", *sys.argv[1:]])
    if chosen.replay is not None:
        chosen.first, chosen.seeds, chosen.jobs = chosen.replay, 1, 1
    if chosen.jobs > 1:
        return _together(chosen)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # and the directory goes
    os.setgroups([])
    if chosen.plant:
        PLANTS[chosen.plant]()
    return int(share(chosen, range(chosen.first, chosen.first + chosen.seeds)) > 0)


def _together(chosen: argparse.Namespace) -> int:
    each = -(-chosen.seeds // chosen.jobs)
    plant = ["--plant", chosen.plant] if chosen.plant else []
    parts = []
    for first in range(chosen.first, chosen.first + chosen.seeds, each):
        seeds = min(each, chosen.first + chosen.seeds - first)
        words = ["--from", str(first), "--seeds", str(seeds), "--most", str(chosen.most), *plant]
        parts.append(subprocess.Popen([sys.executable, "-m", "tests.system.store.usercalls", *words]))
    return max([part.wait() for part in parts])


if __name__ == "__main__":
    sys.exit(main())
