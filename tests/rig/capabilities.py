"""Takes a capability from the test's own thread for a while, as the agent's unit does for good."""

from __future__ import annotations

import ctypes
from collections.abc import Iterator
from contextlib import contextmanager

from l2sync.store.fs.libc import checked, libc

CAP_NET_ADMIN, CAP_SYS_ADMIN = 12, 21
_VERSION_3 = 0x20080522


@contextmanager
def without_capability(number: int) -> Iterator[None]:
    """Within the block, this thread lacks a capability below 32 in its effective set. See capset(2)."""
    header, sets = (ctypes.c_uint32 * 2)(_VERSION_3, 0), (ctypes.c_uint32 * 6)()
    checked(libc.capget(header, sets))
    before, sets[0] = sets[0], sets[0] & ~(1 << number)
    checked(libc.capset(header, sets))
    try:
        yield
    finally:
        sets[0] = before
        checked(libc.capset(header, sets))
