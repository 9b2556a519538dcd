"""Random bytes that also differ between two copies of this process, after a restore from a snapshot (decision 54)."""

from __future__ import annotations

import os
import struct

from . import clocks

_SIZE = 32
_CLOCKS = struct.Struct(">QQQ")


def fresh() -> bytes:
    """Return random bytes of the kernel, and the time by three clocks.

    Two virtual machines that run from one snapshot may get the same random bytes, until the kernel reseeds its
    generator. It does so at once if the hypervisor tells it (vmgenid), otherwise within a minute. Clocks in ns hardly
    ever agree in two copies.
    """
    return os.urandom(_SIZE) + _CLOCKS.pack(*clocks.read())
