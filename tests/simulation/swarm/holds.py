"""The judge of holds: a host holds a deletion if the manual's rule says so, and only then."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Collection
from typing import TYPE_CHECKING

from l2sync.modtree import ROOT, TreePath
from tests.rig.deletion_rule import DiskHistory, Outage

from .host import LEAST, Host
from .ledger import Violation
from .plan import MS, SECOND

if TYPE_CHECKING:
    from .world import World


class HoldJudge:
    """Keeps each host's disk history, from its agent's first start."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._disks = defaultdict[Host, DiskHistory](lambda: DiskHistory(LEAST, world.scenario.brake, SECOND))
        self._outages = defaultdict[Host, list[Outage]](list)
        self._removed = defaultdict[Host, set[TreePath]](set)
        self._held_at: dict[Host, int] = {}
        """When a host last began or ended a hold."""

    def note(self, host: Host, removed: Collection[TreePath] = ()) -> None:
        """Record a host's disk and health. ``removed``: what a user has just taken away."""
        self._removed[host].update(removed)
        if self._world.scenario.brake == 100 or host.receives or not host.life:
            return
        store, now, outages = host.store, self._world.now, self._outages[host]
        entries = {path: inode.data or inode.target or None for path, inode in store.volume.live.items()}
        entries.pop(ROOT, None)
        self._disks[host].note(now, entries, removed)
        is_slowed = host.frozen or host.slow > 1 or store.full or store.unreadable
        is_out = bool(host.node is None or is_slowed or store.index.join is not None)
        was_out = bool(outages) and outages[-1][1] == sys.maxsize
        if is_out and not was_out:
            outages.append((now, sys.maxsize))
        elif was_out and not is_out:
            outages[-1] = outages[-1][0], now + SECOND  # a paused tree is tried once a second

    def clock_jumped(self, host: Host) -> None:
        """The agent's minute may be over."""
        self._outages[host].insert(0, (self._world.now, self._world.now))

    def notified(self, host: Host, event: str, reason: object) -> None:
        """Raises Violation if a hold begins without a mass deletion."""
        if event == "deletion_waits" and host.number not in self._world.ledger.excused:
            self.note(host)
            knows_ages = not self._outages[host] and host not in self._held_at
            if not self._disks[host].allows_hold(knows_ages, len(host.store.unreadable)):
                raise Violation(f"held needlessly: {host.name} says {reason}")
            self._world.ledger.counts["holds judged"] += 1
        if event in ("deletion_waits", "tree_released"):
            self._held_at[host] = self._world.now

    def judge(self) -> None:
        """Raises Violation if a mass deletion has passed without a hold."""
        ledger = self._world.ledger
        for host, disk in self._disks.items():
            contested = set[TreePath]().union(*(paths for one, paths in self._removed.items() if one is not host))
            for found in () if host.number in ledger.excused else disk.demanded_holds(self._outages[host], contested):
                ledger.counts["mass deletions judged"] += 1
                if self._held_at.get(host, 0) < found.begin:
                    lost = f"{found.gone} of {found.of} entries from {(found.begin - SECOND) // MS} ms on"
                    raise Violation(f"not held: users of {host.name} have deleted {lost}")
