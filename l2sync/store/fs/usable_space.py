"""The free space of a file system that this process can allocate."""

from __future__ import annotations

import os

_MAX_METADATA_RESERVE = 16 << 20
_METADATA_SHARE = 32


def usable_space(status: os.statvfs_result) -> int:
    """In bytes. Root may also use the reserved blocks, but for those that ext4 keeps for metadata, about 2 %."""
    available = status.f_bavail * status.f_frsize
    withheld = min(_MAX_METADATA_RESERVE, status.f_blocks * status.f_frsize // _METADATA_SHARE)
    return available if os.geteuid() else max(available, status.f_bfree * status.f_frsize - withheld)
