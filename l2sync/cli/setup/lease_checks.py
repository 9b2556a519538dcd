"""The part of `l2sync check` that tries the test for open files on each file system of a tree."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from l2sync.agent.config.errors import Fault
from l2sync.agent.config.file import Config, TreeSection
from l2sync.agent.config.network_file_systems import crossed_mounts
from l2sync.agent.host.lease_support import SETUID_REMEDY, WITHOUT_LEASES, probe_place, unseen_processes

from .installed_unit import UNIT_DIRECTORIES, InstalledUnit, allows_capability, installed_unit


def tree_lease_faults(
    config: Config, key: str, tree: TreeSection, unit_directories: Sequence[Path] = UNIT_DIRECTORIES
) -> Iterator[Fault]:
    """A warning for the root, and for each mount that belongs to the tree, if leases can't show its writers.

    The service has fewer rights than this command, so the unit is checked for those that the probe has needed.
    """
    root, unit = Path(tree.path), installed_unit("l2sync.service", unit_directories)
    for place in (root, *(crossed_mounts(root) if tree.cross_mounts else ())):
        if (probe := probe_place(place)) is None:
            continue
        if probe.fault is not None:
            reason = probe.fault.reason(probe.unseen or _unseen(unit))
            yield Fault(config.file, key, f"{place}: {reason}", probe.fault.remedy, fatal=False)
        elif probe.as_owner and unit is not None and not _allows_setfsuid(unit):
            reason = (
                f"{place}: can't detect open files, since the service lacks CAP_SETUID or setfsuid: {WITHOUT_LEASES}"
            )
            yield Fault(config.file, key, reason, SETUID_REMEDY, fatal=False)


def _unseen(unit: InstalledUnit | None) -> str | None:
    """What the agent would not see in /proc."""
    if unit is not None and not allows_capability(unit, "CAP_SYS_PTRACE"):
        return "the service may not inspect other processes"
    return unseen_processes()


def _allows_setfsuid(unit: InstalledUnit) -> bool:
    """Whether the unit has CAP_SETUID, and the last filter that concerns the call, if any, allows it."""
    allowed = True
    for value in unit.values("SystemCallFilter"):
        if not value or {"setfsuid", "@setuid", "@privileged"} & set(value.lstrip("~").split()):
            allowed = not value.startswith("~")
    return allowed and allows_capability(unit, "CAP_SETUID")
