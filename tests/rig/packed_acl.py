"""Builds access control lists in the kernel's format."""

from __future__ import annotations

import struct


def acl(mode, *entries):
    """The list of a file with this mode. ``entries``: tag, permissions and id of named users and of groups."""
    classes = (0x01, mode >> 6 & 7, 0), (0x10, mode >> 3 & 7, 0), (0x20, mode & 7, 0)
    ordered = sorted((*entries, *classes), key=lambda one: (one[0], one[2]))
    return b"\2\0\0\0" + b"".join(struct.pack("<HHI", *one) for one in ordered)
