"""The root directories of a new host's trees: what they hold, and how they are created."""

from __future__ import annotations

import contextlib
import grp
import os
import pwd
import stat
from pathlib import Path

from l2sync.agent.config.file import TreeSection
from l2sync.agent.config.writers import who_changes
from l2sync.base.values import parse_size
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say

from .invitation import RootAttributes

MODE = 0o755
_PRIVATE = ".l2sync"
_FSCK = "lost+found"


def has_files(path: str) -> bool:
    """Whether a directory holds more than a new file system does."""
    try:
        with os.scandir(path) as entries:
            return any(entry.name not in (_PRIVATE, _FSCK) for entry in entries)
    except OSError:
        return False


def versions_limit(path: str) -> str | None:
    """A `keep_versions_size` for a tree on a small file system: a tenth of it. None if the default is smaller."""
    for place in (Path(path), *Path(path).parents):
        with contextlib.suppress(OSError, ValueError):
            status = os.statvfs(place)
            tenth = status.f_blocks * status.f_frsize // 10
            default = parse_size(TreeSection("", path).keep_versions_size)
            return f"{max(tenth >> 20, 1)}M" if 0 < tenth < default else None
    return None


def root_attributes(tree: TreeSection) -> RootAttributes | None:
    """Owner and mode of a tree's root, as other hosts get them; None if they are unknown."""
    try:
        status = os.stat(tree.path)
        by_name = tree.owners == "name"
        user = pwd.getpwuid(status.st_uid).pw_name if by_name and status.st_uid else status.st_uid
        group = grp.getgrgid(status.st_gid).gr_name if by_name and status.st_gid else status.st_gid
    except (OSError, KeyError):
        return None
    return RootAttributes(user, group, stat.S_IMODE(status.st_mode))


def make_directories(path: Path) -> None:
    """Create a directory and those above it, readable by all whatever the umask. Raises OSError."""
    umask = os.umask(0o777 & ~MODE)
    try:
        path.mkdir(MODE, parents=True, exist_ok=True)
    finally:
        os.umask(umask)


def prepare_root(tree: TreeSection, attributes: RootAttributes | None, joining: bool) -> None:
    """Create a tree's root if it is missing, and give an empty one the cluster's ``attributes``. Raises Failure.

    The agent lets no other host open a root to other users (decision 61), so that has to be done here.
    """
    try:
        if missing := not os.path.lexists(tree.path):
            make_directories(Path(tree.path))
            say(f"created {tree.path}")
        if not (joining and (missing or attributes) and os.path.isdir(tree.path)):
            return
        root = os.open(tree.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            # By a link of their own, users could have any other empty directory given away.
            genuine = os.readlink(f"/proc/self/fd/{root}") == tree.path or who_changes(tree.path) is None
            if genuine and set(os.listdir(root)) <= {_FSCK}:
                _adopt(root, tree.path, attributes)
        finally:
            os.close(root)
    except OSError as error:
        raise Failure(f"{tree.path}: {error.strerror}") from None


def _adopt(root: int, path: str, attributes: RootAttributes | None) -> None:
    if attributes is not None:
        owner, before = _ids(attributes), os.fstat(root)
        if (before.st_uid, before.st_gid, stat.S_IMODE(before.st_mode)) != (*owner, attributes.mode):
            os.fchown(root, *owner)
            os.fchmod(root, attributes.mode)
            say(f"{path}: owner {attributes.user}:{attributes.group} and mode {attributes.mode:04o}, as in the cluster")
    # If the cluster's root is empty too, the newer one wins, with all its attributes (decision 72).
    os.utime(root, (0, 0))


def _ids(attributes: RootAttributes) -> tuple[int, int]:
    user, group = attributes.user, attributes.group
    with contextlib.suppress(KeyError, ValueError):
        uid = pwd.getpwnam(user).pw_uid if isinstance(user, str) else user
        return uid, grp.getgrnam(group).gr_gid if isinstance(group, str) else group
    raise Failure(
        f"the cluster's tree belongs to {user}:{group}, but this host lacks that user or group; "
        "add it, and repeat this command"
    )
