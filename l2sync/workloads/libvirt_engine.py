"""The libvirt engine: runs VMs that are defined on every host."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time

import trio
from msgspec.structs import replace

from l2sync.process.output import Output
from l2sync.schema.workloads import Workload, unit_of

from . import domain
from .engine import ProcessEngine, RunningWorkload
from .usage import Usage

_DEFAULT_URI = "qemu:///system"
_STATS = re.compile(r"^  (cpu\.time|balloon\.rss)=(\d+)$", re.MULTILINE)


class LibvirtEngine:
    """Starts machines through virsh. LIBVIRT_DEFAULT_URI names another libvirt than the system's."""

    def __init__(self) -> None:
        self._processes = ProcessEngine()
        self._uri = os.environ.get("LIBVIRT_DEFAULT_URI", _DEFAULT_URI)

    async def start(self, workload: Workload, token: int, directory: str, output: Output) -> RunningWorkload:
        """Start the machine. Its definition says how much processors and memory it has."""
        name = unit_of(workload)
        command = (sys.executable, "-I", domain.__file__, self._uri, name)
        helper = await self._processes.start(
            replace(workload, command=command, cpu=0, memory=0), token, directory, output
        )
        return _RunningDomain(helper, self._uri, name)


class _RunningDomain:
    """A running VM, controlled through the `domain` helper process that owns it."""

    def __init__(self, helper: RunningWorkload, uri: str, name: str) -> None:
        self.end_at, self.wait = helper.end_at, helper.wait
        self._command = ["virsh", "--connect", uri, "domstats", "--cpu-total", "--balloon", name]
        self._measured = time.monotonic(), 0

    async def measure(self) -> Usage | None:
        """The usage that libvirt reports."""
        result = await trio.run_process(self._command, capture_stdout=True, stderr=subprocess.DEVNULL, check=False)
        stats = dict(_STATS.findall(result.stdout.decode(errors="replace")))
        if len(stats) < 2:
            return None
        now, spent = time.monotonic(), int(stats["cpu.time"])
        (before, spent_before), self._measured = self._measured, (now, spent)
        return Usage(round((spent - spent_before) / 1e9 / (now - before), 2), int(stats["balloon.rss"]) << 10)
