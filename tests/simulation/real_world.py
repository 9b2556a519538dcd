"""A simulated cluster whose hosts have real trees and stores."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.node.api import DiskEvent, Observed
from l2sync.node.api.events import RulesInForce
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

from .realdisk import RealDisk


class RealDiskWorld(World):
    """Each host has a `RealDisk` below ``base``, and ``disks`` has them by host number. Call `close` at the end."""

    def __init__(self, base: Path, hosts: int, rules: Rules | None = None, seed: int = 0) -> None:
        self.base = base
        self.disks: list[RealDisk] = []
        self._retrying: set[int] = set()
        super().__init__(hosts, seed, rules)

    def add(self) -> Host:
        """Add a host with an empty tree, without starting its agent."""
        host = super().add()
        host.disk = disk = RealDisk(self.base, host.name, len(self.hosts))
        self.disks.append(disk)
        return host

    def close(self) -> None:
        """Close all stores."""
        for disk in self.disks:
            disk.close()

    def at_peace(self) -> bool:
        """Whether all hosts say that they are in sync, and are."""
        return self.in_sync() and self.same()

    def converge(self, seconds: int = 60) -> None:
        """Run until `at_peace`, or fail the test. That reads all trees, so it is checked only twice a second."""
        for _ in range(2 * seconds):
            self.run(SECOND // 2)
            if self.at_peace():
                return
        pytest.fail("the trees don't converge")

    def _rescan(self, host: Host, life: int, paths: tuple[TreePath, ...], renamed: TreePath | None) -> None:
        """Report a scan of the whole tree, whichever paths were touched."""
        self.report(host, host.disk.scan(None))

    def report(self, host: Host, event: DiskEvent) -> None:
        """Also report the ignore rules, and scan again what a scan has postponed, as an agent does."""
        if isinstance(event, Observed):
            super().report(host, RulesInForce(event.tree, host.disk.store.ignore_rules.in_force()))
        super().report(host, event)
        if isinstance(event, Observed) and host.disk.store.unsettled and host.number not in self._retrying:
            self._retrying.add(host.number)
            self.at(self.now + SECOND // 10, partial(self._retry, host))

    def _retry(self, host: Host) -> None:
        self._retrying.remove(host.number)
        if host.node is not None:
            self.report(host, host.disk.scan(None))
