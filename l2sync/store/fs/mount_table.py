"""Reads the kernel's mount table: where something is mounted, and whether a user's program serves it."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

from l2sync.modtree import PRIVATE, InvalidPath, TreePath, covers, tree_path

from .descriptor import opened

TABLE = "/proc/self/mountinfo"
_OCTAL = re.compile(rb"\\([0-7]{3})")
_USER_ID = re.compile(rb"[ ,]user_id=([0-9]+)")
_MOUNT_ID = re.compile(rb"^mnt_id:\s*([0-9]+)$", re.MULTILINE)
_NETWORK_TYPES = frozenset(
    {"nfs", "nfs4", "cifs", "smb3", "9p", "virtiofs", "vboxsf", "afs", "ceph", "lustre", "beegfs", "gpfs"}
    | {"gfs2", "ocfs2", "glusterfs", "ceph-fuse", "sshfs", "rclone", "s3fs", "gcsfuse", "juicefs"}
)
"""Types of file systems that other hosts can write to, without the prefix "fuse."."""


def mount_points(root: Path) -> tuple[list[TreePath], dict[TreePath, int]]:
    """The mount points below a tree's root, outer ones first; and those served for a user (FUSE), with the user's
    id.
    """
    top = os.fsencode(os.path.realpath(root)).rstrip(b"/") + b"/"
    found: dict[TreePath, int] = {}
    for _, point, user, _ in _mounts():
        if point.startswith(top):
            with contextlib.suppress(InvalidPath):  # if several are mounted at one place, the last one is on top
                found[tree_path(point[len(top) :])] = user
    points = sorted(path for path in found if not covers(TreePath(PRIVATE), path))
    return points, {path: user for path, user in found.items() if user}


def serving_user(fd: int) -> int:
    """The id of the user whose program serves the file system of an open file (FUSE); 0 if none does.

    Raises OSError.
    """
    wanted = _mount_id(fd)
    return next((user for number, _, user, _ in _mounts() if number == wanted), 0)


def network_type(directory: Path) -> str | None:
    """The type of a directory's file system, such as "nfs4", if it is a network file system. Raises OSError."""
    with opened(os.open(directory, os.O_PATH | os.O_CLOEXEC)) as fd:
        wanted = _mount_id(fd)
    name = next((name for number, _, _, name in _mounts() if number == wanted), "")
    return name if name.removeprefix("fuse.") in _NETWORK_TYPES else None


def source_of(directory: int) -> tuple[bytes, bytes]:
    """An open directory as mount tables name it: its device, and its path in the file system, with a final slash.

    Raises OSError.
    """
    wanted, path = b"%d" % (_mount_id(directory) or 0), os.readlink(b"/proc/self/fd/%d" % directory)
    with open(TABLE, "rb") as table:
        for number, _, device, root, point, _ in (line.split(b" ", 5) for line in table):
            if number == wanted:
                below = path.removeprefix(unescaped(point).rstrip(b"/"))
                return device, (unescaped(root).rstrip(b"/") + below).rstrip(b"/") + b"/"
    return b"", b""  # in a chroot, the table lacks the root's mount


def unescaped(field: bytes) -> bytes:
    """A path of a mount table, in which blanks and backslashes are octal numbers."""
    return _OCTAL.sub(lambda match: bytes([int(match[1], 8)]), field)


def _mount_id(fd: int) -> int | None:
    found = _MOUNT_ID.search(Path(f"/proc/self/fdinfo/{fd}").read_bytes())
    return None if found is None else int(found[1])


def _mounts() -> Iterator[tuple[int, bytes, int, str]]:
    """Id, mount point, `serving_user` and file system type of each mount."""
    with open(TABLE, "rb") as table:
        for line in table:
            place, _, kind = line.partition(b" - ")
            fields = place.split(b" ", 5)
            point = unescaped(fields[4])
            user = _USER_ID.search(kind) if kind.startswith(b"fuse") else None
            yield int(fields[0]), point, int(user[1]) if user else 0, os.fsdecode(kind.partition(b" ")[0])
