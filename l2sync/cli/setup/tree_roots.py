"""The root directories of a new host's trees: what they hold, and how they are created."""

from __future__ import annotations

import contextlib
import grp
import os
import pwd
import stat
from pathlib import Path
from shlex import quote

from l2sync.agent.config.file import TreeSection
from l2sync.agent.config.writers import path_components, who_changes, who_writes
from l2sync.base.values import parse_size
from l2sync.cli.base.changes import say_changed
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.schema.trees import RootAttributes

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


def make_directories(path: Path) -> None:
    """Create a directory and those above it, readable by all whatever the umask. Raises OSError."""
    umask = os.umask(0o777 & ~MODE)
    try:
        path.mkdir(MODE, parents=True, exist_ok=True)
    finally:
        os.umask(umask)


def untrusted_link(path: str) -> str | None:
    """A sentence on the first symbolic link in a path that users can change; None if it has none. Raises OSError."""
    for link in filter(os.path.islink, path_components(path)):
        above = who_changes(os.path.dirname(link))
        if who := above[0] if above else who_writes(os.lstat(link)):
            return f"{link} is a symbolic link that {who} can change"
    return None


def require_trusted_links(path: str) -> None:
    """Refuse a path with a symbolic link by which a user chooses what root syncs. Raises Failure, OSError."""
    if reason := untrusted_link(path):
        raise Failure(f"{reason}; if you mean to sync {os.path.realpath(path)}, give that path", Code.CONFIG)


def prepare_root(tree: TreeSection, attributes: RootAttributes | None, joining: bool, with_files: bool = False) -> None:
    """Create a tree's root if it is missing, and give an empty one the cluster's ``attributes``. Raises Failure.

    The agent lets no other host open a root to other users (decision 61), so that has to be done here.
    ``with_files``: whether the user has agreed to that for a root that is not empty.
    """
    try:
        if missing := not os.path.lexists(tree.path):
            make_directories(Path(tree.path))
            say_changed(f"created {tree.path}")
        if not (joining and (missing or attributes) and os.path.isdir(tree.path)):
            return
        root = os.open(tree.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            # By a link of their own, users could have any other empty directory given away.
            genuine = os.readlink(f"/proc/self/fd/{root}") == tree.path or who_changes(tree.path) is None
            is_empty = set(os.listdir(root)) <= {_FSCK}
            if genuine and attributes is not None and (is_empty or with_files):
                _adopt(root, tree.path, attributes, is_empty)
            if genuine and is_empty:
                # If the cluster's root is empty too, the newer one wins, with all its attributes (decision 72).
                os.utime(root, (0, 0))
        finally:
            os.close(root)
    except OSError as error:
        raise Failure(f"{tree.path}: {error.strerror}") from None


def _adopt(root: int, path: str, attributes: RootAttributes, is_empty: bool) -> None:
    owner, before = owner_ids(attributes), os.fstat(root)
    if (before.st_uid, before.st_gid, stat.S_IMODE(before.st_mode)) != (*owner, attributes.mode):
        # A user may have renamed somebody else's private directory to this path.
        if not is_empty and (found := who_changes(os.path.dirname(path), before.st_uid)):
            commands = f"chown -h {owner[0]}:{owner[1]} {quote(path)} && chmod {attributes.mode:05o} {quote(path)}"
            raise Failure(
                f"{path} has files, and keeps its owner and mode, since {found[0]} may have put it there; "
                f"if it is the right directory, run {commands}, and repeat this command"
            )
        os.fchmod(root, before.st_mode & attributes.mode)  # the new group must not get the old one's rights meanwhile
        os.fchown(root, *owner)
        os.fchmod(root, attributes.mode)
        say_changed(
            f"{path}: owner {attributes.user}:{attributes.group} and mode {attributes.mode:04o}, as in the cluster"
        )


def owner_ids(attributes: RootAttributes) -> tuple[int, int]:
    """The ids of a root's user and group on this host. Raises Failure."""
    user, group = attributes.user, attributes.group
    with contextlib.suppress(KeyError, ValueError):
        uid = pwd.getpwnam(user).pw_uid if isinstance(user, str) else user
        return uid, grp.getgrnam(group).gr_gid if isinstance(group, str) else group
    raise Failure(
        f"the cluster's tree belongs to {user}:{group}, but this host lacks that user or group; "
        "add it, and repeat this command"
    )
