"""The attributes of a file as texts, for diffs."""

from __future__ import annotations

import os
import stat

_KINDS = {stat.S_IFREG: "file", stat.S_IFLNK: "symbolic link", stat.S_IFDIR: "directory", stat.S_IFIFO: "FIFO"}


def file_attributes(status: os.stat_result, target: str = "") -> dict[str, str]:
    """Type, link target, device number, mode and owner, by name."""
    found = {"type": _KINDS.get(stat.S_IFMT(status.st_mode), "device")}
    if target:
        found["target"] = target
    if stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode):
        found["device"] = f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
    found["mode"] = f"{stat.S_IMODE(status.st_mode):04o}"
    found["owner"] = f"{status.st_uid}:{status.st_gid}"
    return found
