"""One run of jobs on a cluster, with a mishap. Each cell of the matrix has a site of its own in the one tree.

The oracle is a control: an unsynced copy of all sites, on which the same jobs run first. It gives the state that all
hosts must reach, also the writer. The readers are those whom it admits both before and after the jobs.
"""

from __future__ import annotations

import contextlib
import os
import stat
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from l2sync.agent.config.work_files import WORK_FILES
from l2sync.cli.setup.config_edit import edit_file
from tests.rig.agents import Agent, Cluster

from . import judge
from .background import realtime
from .jobs import JOBS
from .readers import Probe, readers
from .sites import HOSTS, Site
from .users import STRANGER, WWW, User

ARRIVAL_S = 25
"""How long a job may take to reach the hosts that are online. It is below `close_wait_s`, so no timer can help."""
CONVERGENCE_S = 45
"""How long the cluster may take after the mishap's end."""


class Cell(NamedTuple):
    job: str
    site: Site

    @property
    def name(self) -> str:
        """The site's directory."""
        return f"{self.job}@{self.site.name}"


@contextlib.contextmanager
def initialized_cluster(place: Path) -> Iterator[Cluster]:
    """Three hosts with the settings of `l2sync init`, not started yet."""
    with Cluster(HOSTS, place / "cluster") as cluster:
        for agent in cluster.agents:
            agent.tree.chmod(0o755)
        with ThreadPoolExecutor() as pool:
            list(pool.map(Agent.init, cluster.agents))
        yield cluster


class Mishap:
    """What else happens while the jobs run. Here it is nothing."""

    ignored: tuple[str, ...] = ()
    """The names of directories that all hosts ignore."""

    def __init__(self, trial: Trial) -> None:
        self.trial = trial

    def prepare(self) -> None:
        """Add to the synced trees and to the control, before any job has run."""

    def probes(self, user: User, path: str) -> list[Probe]:
        """What follows from a user's right to read a file of the control both before and after the jobs."""
        return [Probe(user, host, path) for host in range(HOSTS)]

    def run(self) -> None:
        """Run the jobs on the writer, and end the mishap. It amends `Trial.expected` by what it writes."""
        self.trial.run_jobs(self.trial.cells)
        self.trial.await_arrival(self.trial.cluster.agents)

    def faults(self) -> list[str]:
        """What is wrong in the end, beyond the synced paths."""
        return []


class Trial:
    """Sites on a cluster whose first host is the writer."""

    def __init__(self, cluster: Cluster, cells: Sequence[Cell], mishap: type[Mishap]) -> None:
        self.cluster, self.cells = cluster, cells
        self.writer, *self.others = cluster.agents
        self.control = cluster.place / "control"
        self.expected: judge.Expected = {}
        self._mishap = mishap(self)
        self._builds: dict[Site, dict[str, str]] = {}
        self._faults: list[str] = []

    def run(self) -> list[str]:
        """Returns the faults."""
        self._create_sites()
        self._start_agents()
        self._mishap.prepare()
        self.cluster.flush()
        probes = self._run_control()
        with readers([agent.tree for agent in self.cluster.agents], probes) as reading:
            self._mishap.run()
            self._await(self._final_faults, CONVERGENCE_S)
        lasting = [*self._mishap.faults(), *judge.logged_errors(self.cluster.agents)]
        return [*judge.refusals(reading.result), *self._faults, *lasting]

    def run_jobs(self, cells: Iterable[Cell]) -> None:
        """Run jobs on the writer. A job that is preempted would show its own steps, as `tar` does its unlink."""
        for cell in cells:
            with realtime():
                self._run_job(cell, self.writer.tree)

    def await_arrival(self, agents: Sequence[Agent]) -> None:
        """It is a fault if these hosts don't reach the expected state soon."""
        self._await(lambda: [f"{fault}, {ARRIVAL_S} s after the job" for fault in self._deviations(agents)], ARRIVAL_S)

    def _create_sites(self) -> None:
        self.control.mkdir()
        self.control.chmod(0o755)
        for cell in self.cells:
            for tree in (self.control, self.writer.tree):
                cell.site.create(tree / cell.name)
            if cell.site not in self._builds:
                self._builds[cell.site] = cell.site.create_builds(self.cluster.place / cell.site.name)

    def _start_agents(self) -> None:
        patterns = [f"{name}/" for name in self._mishap.ignored]
        for agent in self.cluster.agents if patterns else ():
            edit_file(agent.config, {"tree.www.ignore": [*WORK_FILES, *patterns]}, str)
        self.cluster.start()
        self.cluster.settle()

    def _run_control(self) -> list[Probe]:
        """Find the expected state. Returns the probes."""
        files = [path for path, entry in judge.snapshot(self.control).items() if stat.S_ISREG(entry.mode)]
        files += [f"{cell.name}/current/index.php" for cell in self.cells]
        before = judge.admitted(self.control, files)
        for cell in self.cells:
            self._run_job(cell, self.control)
        self.expected = {path: {entry} for path, entry in judge.snapshot(self.control, self._mishap.ignored).items()}
        always = before & judge.admitted(self.control, files)
        # Two users stand for all at a world-readable file, which keeps the readers' rounds short.
        chosen = [(user, path) for user, path in always if user in (WWW, STRANGER) or (STRANGER, path) not in always]
        return [probe for user, path in chosen for probe in self._mishap.probes(user, path)]

    def _run_job(self, cell: Cell, tree: Path) -> None:
        index = self.cluster.place / f"{cell.name}.{tree.name}.index"
        variables = {"PATH": os.environ["PATH"], "GIT_INDEX_FILE": str(index), **self._builds[cell.site]}
        subprocess.run(["sh", "-ec", JOBS[cell.job]], cwd=tree / cell.name, env=variables, umask=0o022, check=True)

    def _deviations(self, agents: Sequence[Agent]) -> list[str]:
        return [fault for agent in agents for fault in judge.deviations(agent, self.expected, self._mishap.ignored)]

    def _final_faults(self) -> list[str]:
        # The trees come last, so that they are judged when no agent has work left.
        agents, ignored = self.cluster.agents, self._mishap.ignored
        return [
            *(fault for agent in agents for fault in judge.complaints(agent)),
            *self._deviations(agents),
            *(fault for agent in self.others for fault in judge.differences(self.writer, agent, ignored)),
        ]

    def _await(self, find_faults: Callable[[], list[str]], seconds: float) -> None:
        end = time.monotonic() + seconds
        while (faults := find_faults()) and time.monotonic() < end:
            time.sleep(0.5)
        self._faults += faults


def check(place: Path, cells: Sequence[Cell], mishap: type[Mishap]) -> None:
    """Run a trial on a new cluster, and fail on any fault."""
    with initialized_cluster(place) as cluster:
        faults = Trial(cluster, cells, mishap).run()
    if faults:
        pytest.fail(judge.report(faults), pytrace=False)
