"""A simulated cluster whose hosts have real trees and stores."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

from .realdisk import RealDisk


class RealDiskWorld(World):
    """Each host has a `RealDisk` below ``base``, and ``disks`` has them by host number. Call `close` at the end."""

    def __init__(self, base: Path, hosts: int, rules: Rules | None = None, seed: int = 0) -> None:
        self.base = base
        self.disks: list[RealDisk] = []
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
        if host.disk.store.unsettled:  # an agent scans these again, too
            self.at(self.now + SECOND // 10, lambda: host.life == life and self._rescan(host, life, paths, renamed))
