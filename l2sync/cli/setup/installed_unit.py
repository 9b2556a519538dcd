"""Checks the capabilities of the installed systemd unit. An upgrade may have left that of an older release."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from l2sync.agent.config.errors import Fault
from l2sync.agent.host.capabilities import LEASE_REMEDY, WITHOUT_LEASES

UNIT_DIRECTORIES = tuple(Path(top, "systemd/system") for top in ("/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"))
"""A file in an earlier one hides those of the same name in later ones."""
_UNIT = "l2sync.service"
_BOUNDING_SET = re.compile(r"^[ \t]*CapabilityBoundingSet[ \t]*=(.*)$", re.MULTILINE)


def lease_faults(directories: Sequence[Path] = UNIT_DIRECTORIES) -> Iterator[Fault]:
    """A warning if the unit and its drop-ins deny CAP_LEASE to the agent."""
    unit, drop_ins = None, dict[str, Path]()
    for directory in reversed(directories):
        with suppress(OSError):
            unit = directory / _UNIT if (directory / _UNIT).exists() else unit
            drop_ins |= {path.name: path for path in (directory / f"{_UNIT}.d").glob("*.conf")}
    if unit is not None and not _allows_leases([unit, *(drop_ins[name] for name in sorted(drop_ins))]):
        reason = f"the service lacks this capability: {WITHOUT_LEASES}"
        yield Fault(str(unit), "CAP_LEASE", reason, LEASE_REMEDY, fatal=False)


def _allows_leases(files: Sequence[Path]) -> bool:
    """By systemd.exec(5): lists add up, ``~`` subtracts, and an empty list resets. True if a file is unreadable."""
    try:
        text = "\n".join(file.read_text(errors="replace") for file in files)
    except OSError:
        return True
    allowed: bool | None = None
    for value in map(str.strip, _BOUNDING_SET.findall(text.replace("\\\n", " "))):
        inverted, names = value.startswith("~"), re.findall(r"\w+", value.upper())
        if allowed is None or not names or "CAP_LEASE" in names:
            allowed = ("CAP_LEASE" in names) != inverted
    return allowed is not False
