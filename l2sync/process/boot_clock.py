"""The clock of leases and their deadlines: CLOCK_BOOTTIME."""

from __future__ import annotations

import time


def boot_time() -> int:
    """The time (ns) of a clock that goes on while the host is suspended (decision 91)."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)
