"""The guard process of a workload: a `Guard` that applies resource limits. The gate writes to its standard input."""

from __future__ import annotations

import contextlib
import os
import random
import resource
import signal
from collections.abc import Sequence

from l2sync.process.descendants import forbid_new_privileges
from l2sync.process.guard import END_TIMES, Deadlines, Guard

from .confinement import Confinement, split_arguments

_MAX_NICENESS = 19


def has_cpu_quota(root: str = "/") -> bool:
    """Whether this process's own control group limits its CPU time, under cgroup v1 or v2."""
    with contextlib.suppress(OSError), open(f"{root}proc/self/cgroup", errors="surrogateescape") as groups:
        for line in groups:
            _, controllers, path = line.rstrip("\n").split(":", 2)
            if controllers and "cpu" not in controllers.split(","):
                continue
            name = f"{controllers}{path}/cpu.cfs_quota_us" if controllers else f"{path}/cpu.max"
            with contextlib.suppress(OSError), open(f"{root}sys/fs/cgroup/{name}") as quota:
                return quota.read(1).isdigit()  # otherwise "max" or -1
    return False


class WorkloadGuard(Guard):
    """Runs a command in a directory, without new privileges. A limit of 0 is none."""

    def __init__(self, directory: str, memory: int = 0, cpus: int = 0, confinement: Confinement | None = None) -> None:
        super().__init__()
        self._confinement = confinement
        self._memory, self._cpus, self._directory = memory, cpus, directory

    def run_from_pipe(self, command: Sequence[str]) -> int:
        """Run the command once the first deadlines have arrived. Returns the status that `main` describes."""
        try:
            # The gate may stall from now on, so nothing starts before its deadlines are known.
            if len(first := os.read(0, END_TIMES.size)) < END_TIMES.size:
                return 0
            status = self.run(command, Deadlines(*END_TIMES.unpack(first)))
            return 128 + signal.SIGKILL if self.interrupted and self.killed else status or 0
        except OSError as error:
            self.on_exec_error(error, command[0])
            return 127

    def on_state_change(self) -> None:
        # A wrapper script dies of SIGTERM at once. The program below it still gets the whole stop timeout.
        if not self.interrupted:
            super().on_state_change()

    def prepare_child(self) -> None:
        super().prepare_child()
        forbid_new_privileges()
        if has_cpu_quota():
            # The guard shares the quota, and a busy command would delay the kill beyond the lease.
            # Niceness only counts within the control group, so the command loses nothing to other services.
            with contextlib.suppress(OSError):
                os.nice(_MAX_NICENESS)
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.chdir(self._directory)
        if self._confinement is not None:
            self._confinement.apply()
        if self._memory:
            resource.setrlimit(resource.RLIMIT_DATA, (self._memory, self._memory))
        if self._cpus:
            usable = sorted(os.sched_getaffinity(0))
            os.sched_setaffinity(0, random.sample(usable, min(self._cpus, len(usable))))


def main(*arguments: str) -> int:
    """Run a command. Arguments: ``[CONFINEMENT...] MEMORY CPUS DIRECTORY COMMAND...``.

    MEMORY is in bytes for each process. A limit of 0 is none.

    Returns its exit status; 127 if it can't run; 137 if it was stopped, and any of its processes had to be killed.
    """
    confinement, (memory, cpus, directory, *command) = split_arguments(arguments)
    return WorkloadGuard(directory, int(memory), int(cpus), confinement).run_from_pipe(command)
