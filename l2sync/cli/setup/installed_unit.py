"""Reads installed systemd units, and checks the agent's: an upgrade may have left that of an older release."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from l2sync.agent.config.errors import Fault
from l2sync.agent.host.lease_support import LEASE_REMEDY, WITHOUT_LEASES

UNIT_DIRECTORIES = tuple(Path(top, "systemd/system") for top in ("/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"))
"""A file in an earlier one hides those of the same name in later ones."""


@dataclass(frozen=True, slots=True)
class InstalledUnit:
    """A unit's ``file``, and its ``text``, followed by that of its drop-ins."""

    file: Path
    text: str

    def values(self, key: str) -> list[str]:
        """All assignments to a key, in order."""
        return [value.strip() for value in re.findall(rf"^[ \t]*{key}[ \t]*=(.*)$", self.text, re.MULTILINE)]

    def value(self, key: str) -> str:
        """The last assignment to a key; empty if there is none."""
        return ["", *self.values(key)][-1]


def installed_unit(name: str, directories: Sequence[Path] = UNIT_DIRECTORIES) -> InstalledUnit | None:
    """Read a unit. Returns None if it is not installed, or one of its files is unreadable."""
    unit, drop_ins = None, dict[str, Path]()
    for directory in reversed(directories):
        with suppress(OSError):
            unit = directory / name if (directory / name).exists() else unit
            drop_ins |= {path.name: path for path in (directory / f"{name}.d").glob("*.conf")}
    if unit is None:
        return None
    try:
        texts = [file.read_text(errors="replace") for file in (unit, *map(drop_ins.__getitem__, sorted(drop_ins)))]
    except OSError:
        return None
    return InstalledUnit(unit, "\n".join(texts).replace("\\\n", " "))


def is_enabled(name: str, directories: Sequence[Path] = UNIT_DIRECTORIES) -> bool:
    """Whether another unit wants this one, as after `systemctl enable`."""
    return any(os.path.lexists(wants / name) for directory in directories for wants in directory.glob("*.wants"))


def lease_faults(directories: Sequence[Path] = UNIT_DIRECTORIES) -> Iterator[Fault]:
    """A warning if the unit and its drop-ins deny CAP_LEASE to the agent."""
    unit = installed_unit("l2sync.service", directories)
    if unit is not None and not allows_capability(unit, "CAP_LEASE"):
        reason = f"the service lacks this capability: {WITHOUT_LEASES}"
        yield Fault(str(unit.file), "CAP_LEASE", reason, LEASE_REMEDY, fatal=False)


def allows_capability(unit: InstalledUnit, capability: str) -> bool:
    """Whether the bounding set has it. By systemd.exec(5): lists add up, ``~`` subtracts, an empty list resets."""
    allowed: bool | None = None
    for value in unit.values("CapabilityBoundingSet"):
        inverted, names = value.startswith("~"), re.findall(r"\w+", value.upper())
        if allowed is None or not names or capability in names:
            allowed = (capability in names) != inverted
    return allowed is not False
