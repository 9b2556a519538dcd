"""Tells what may still come after a boot from what is a wrong setting (docs/install.md, "At boot")."""

from __future__ import annotations

import errno
import os
from pathlib import Path

from .mounts import pending_mount

_PASSING = frozenset(
    (errno.ENOSPC, errno.EDQUOT, errno.ENOKEY, errno.ENODEV, errno.ESTALE, errno.EHOSTDOWN, errno.ETIMEDOUT)
)
"""Errors of a disk that is full or still encrypted, and of an automount or a file server that does not answer."""
_PASSING_IN_SQLITE = ("SQLITE_FULL", "SQLITE_IOERR_SHMSIZE")
"""The second is what opening a database in WAL mode gives on a full disk."""
_CREDENTIALS = Path("/run/credentials")
"""systemd fills it before it starts a service, or never."""


class NotYet(Exception):
    """Something that a service needs is missing, and may still come. The text says what."""


def require_mount(path: str | Path) -> None:
    """Raises NotYet if a path is missing, and a mount or the target of a link on the way to it is, too.

    A service calls it before it creates the path, which the mount would hide later.
    """
    if os.path.exists(path) or "\0" in str(path):
        return
    if (point := pending_mount(path)) is not None:
        raise NotYet(f"{point} is not mounted")
    for place in Path(path).parents:
        if os.path.islink(place) and not os.path.exists(place):
            raise NotYet(f"{place} is a link to {os.path.realpath(place)}, which does not exist")


def require_file(path: str | Path) -> None:
    """As `require_mount`, for a file that others provide. Also raises NotYet if its directory is missing or empty.

    That is how the place of a mount looks that no table names, as with ZFS, and that of a service for secrets.
    """
    require_mount(path)
    if "\0" in str(path) or os.path.exists(path):
        return
    place = Path(os.path.realpath(path))
    try:
        is_late = not os.listdir(place.parent)
    except OSError as error:
        is_late = error.errno == errno.ENOENT
    if is_late and not place.is_relative_to(_CREDENTIALS):
        raise NotYet(f"{path} does not exist, and its directory is missing or empty")


def may_pass(error: BaseException | None) -> bool:
    """Whether an error, or one that has led to it, can end without a change of the settings."""
    while error is not None:
        if isinstance(error, NotYet) or (isinstance(error, OSError) and error.errno in _PASSING):
            return True
        if getattr(error, "sqlite_errorname", None) in _PASSING_IN_SQLITE:
            return True
        error = error.__cause__ or error.__context__
    return False


def waiting_text(reason: object) -> str:
    """The line for the log and the status of a service that waits."""
    return "waiting: " + "; ".join(str(reason).split("\n"))


def log_wait(reason: object) -> None:
    """Log that something is waited for."""
    import structlog  # only here, for a faster start of commands

    structlog.get_logger().warning("waiting_at_start", reason=waiting_text(reason))
