"""The check whether /proc may lack processes that have a tree's files mounted (decision 142)."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from .descriptor import opened
from .libc import file_system_type
from .mount_table import source_of
from .process_files import in_initial_pid_namespace
from .tree_root import TMPFS_MAGIC

_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC
_EFFECT = "if one of them mounts a single file of the tree, its writes are lost once that file is replaced"
_INIT_SYSTEMS = ("systemd", "init")


class HiddenMounts(NamedTuple):
    """Why some bind mounts can't be seen, and the remedy."""

    reason: str
    remedy: str


def hidden_mounts(root: Path) -> HiddenMounts | None:
    """What keeps this process from seeing the mounts of a tree's files; None if nothing is known to."""
    if not os.access("/proc/1/mountinfo", os.R_OK, effective_ids=True):
        remedy = "remove hidepid from /proc and ProtectProc from the service, or grant CAP_SYS_PTRACE"
        return HiddenMounts(f"/proc hides processes: {_EFFECT}", remedy)
    with suppress(OSError):
        if not in_initial_pid_namespace() and _is_volume(root):
            reason = f"the tree is a volume, and the agent can't see processes outside of this container: {_EFFECT}"
            remedy = "give other containers directories of the tree, never single files"
            if not _is_system_container():
                remedy += "; or share the host's PID namespace (pid: host, hostPID: true)"
            return HiddenMounts(reason, remedy)
    return None


def _is_system_container() -> bool:
    """Whether process 1 is an init system, which needs a PID namespace of its own. Raises OSError."""
    return Path("/proc/1/comm").read_text(errors="replace").strip() in _INIT_SYSTEMS


def _is_volume(root: Path) -> bool:
    """Whether a directory is neither part of the root file system nor on a whole tmpfs. Raises OSError."""
    with opened(os.open(root, _DIRECTORY)) as fd, opened(os.open("/", _DIRECTORY)) as top:
        (device, path), (top_device, top_path) = source_of(fd), source_of(top)
        if device == top_device and path.startswith(top_path):
            return False
        return file_system_type(fd) != TMPFS_MAGIC or not os.fsencode(os.path.realpath(root) + "/").endswith(path)
