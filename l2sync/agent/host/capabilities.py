"""The capabilities of this process, and the warning for an agent that cannot take leases."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import structlog

CAP_CHOWN, CAP_LEASE = 0, 28
"""Bits, as in linux/capability.h."""
WITHOUT_LEASES = "files that other users have open for writing can be replaced, removed, or sent half-written"
LEASE_REMEDY = (
    "install this release's l2sync.service, or add CAP_LEASE to its CapabilityBoundingSet; "
    "then: systemctl daemon-reload && systemctl restart l2sync"
)


def effective_capabilities() -> int:
    """The effective set of this process, as a bit mask; 0 if it is unknown."""
    with suppress(OSError):
        for line in Path("/proc/self/status").read_bytes().splitlines():
            if line.startswith(b"CapEff:"):
                return int(line.split()[1], 16)
    return 0


def warn_without_leases() -> None:
    """Log a warning if this process syncs other users' files, but cannot test them for writers."""
    held = effective_capabilities()
    if held >> CAP_CHOWN & 1 and not held >> CAP_LEASE & 1:
        structlog.get_logger().warning("no_leases", reason=WITHOUT_LEASES, remedy=LEASE_REMEDY)
