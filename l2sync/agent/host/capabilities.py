"""The capabilities of this process.

A missing bit proves that a right is missing. A set one proves nothing: in a user namespace, the kernel ignores some.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path


def effective_capabilities() -> int:
    """The effective set of this process, as a bit mask; 0 if it is unknown."""
    with suppress(OSError):
        for line in Path("/proc/self/status").read_bytes().splitlines():
            if line.startswith(b"CapEff:"):
                return int(line.split()[1], 16)
    return 0
