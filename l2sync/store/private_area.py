"""Checks that a private directory `.l2sync` belongs to the agent alone, and that nobody else can enter it.

Content lies there before it has its place and its permissions. If another user had made the directory, or could enter
it, that user could read files that are closed to them, and change what goes to all hosts (decision 49).
"""

from __future__ import annotations

import errno
import os
import stat

from l2sync.base.display_path import display_path
from l2sync.modtree import PRIVATE

_STAGING = b"staging"
STAGING_AREA = PRIVATE + b"/" + _STAGING
COPIES = b"conflicts"
COPY_AREA = PRIVATE + b"/" + COPIES
_RECORDS = b"ancestors"
RECORD_AREA = PRIVATE + b"/" + _RECORDS
RETIRED = b"retired"
RETIRED_AREA = PRIVATE + b"/" + RETIRED
_OTHERS = 0o077
"""Permission bits of group and others.

The group's bits are also the mask of an access control list: while they are clear, no entry of the list counts.
"""
AREAS = (b"staging", b"versions", b"aside", COPIES, _RECORDS, RETIRED)
"""The directories in a private directory."""
_FILES = (b"id", b"written")
_HALF_MARKED = "id.new"
"""The marker while it is written for the first time. A crash may leave it."""


class NotOurs(PermissionError):
    """A private directory, or something in it, that the agent can't rely on. ``strerror`` says why and what to do."""

    fault = ""
    """Only the reason."""


def check_private(fd: int, device: int) -> None:
    """Raise NotOurs unless the open private directory, and what the agent keeps in it, belong to the agent alone."""
    if fault := _fault(os.fstat(fd), True, device):
        raise _not_ours(_path(fd), fault)
    for name in AREAS + _FILES:
        try:
            status = os.stat(name, dir_fd=fd, follow_symlinks=False)
        except FileNotFoundError:
            continue
        if fault := _fault(status, name in AREAS, device):
            raise _not_ours(_path(fd, name), fault)


def is_exposed(directory: int) -> bool:
    """Whether another user owns an open directory, or has rights in it."""
    status = os.fstat(directory)
    return status.st_uid != os.geteuid() or bool(status.st_mode & _OTHERS)


def check_empty(fd: int) -> None:
    """Raise NotOurs if a private directory holds something but has no marker: its owner isn't known."""
    if set(os.listdir(fd)) - {_HALF_MARKED}:
        raise _not_ours(_path(fd), "is not empty, and was not made by l2sync")


def refusal(top: int, child: bytes, error: OSError) -> OSError:
    """The error to raise when the private directory could not be opened."""
    if error.errno in (errno.ENOTDIR, errno.ELOOP):
        return _not_ours(_path(top, child), "is not a directory")
    if error.errno == errno.EXDEV:
        return _not_ours(_path(top, child), "is on another file system")
    return error


def _fault(status: os.stat_result, directory: bool, device: int) -> str | None:
    if directory and not stat.S_ISDIR(status.st_mode):
        return "is not a directory"
    if not directory and not stat.S_ISREG(status.st_mode):
        return "is not a regular file"
    if status.st_uid != os.geteuid():
        return f"belongs to user {status.st_uid}, not to the agent's ({os.geteuid()})"
    if status.st_mode & _OTHERS:
        return f"is open to other users (its mode is {stat.S_IMODE(status.st_mode):04o})"
    if directory and status.st_dev != device:
        return "is on another file system"
    return None


def _not_ours(path: str, fault: str) -> NotOurs:
    remedy = f"move {PRIVATE.decode()} out of the tree, and the agent makes a new one"
    error = NotOurs(errno.EPERM, f"{path} {fault}: {remedy}")
    error.fault = f"{path} {fault}"
    return error


def _path(fd: int, child: bytes = b"") -> str:
    place = os.readlink(b"/proc/self/fd/%d" % fd)
    return display_path(os.path.join(place, child) if child else place)
