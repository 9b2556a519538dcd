"""Finds out who besides root can change a file, also by replacing it or a directory above it."""

from __future__ import annotations

import contextlib
import grp
import os
import pwd
import stat
from collections import deque
from collections.abc import Iterator
from pathlib import Path

from .errors import ConfigError, Fault
from .table_reader import read_text

_MOST_LINKS = 40


def who_renames_in(status: os.stat_result, user: int | None = None) -> str | None:
    """The users who can rename others' entries in a directory: its owner, or all who can write to it.

    Without root, the one who asks, and ``user``.
    """
    if status.st_mode & stat.S_ISVTX and status.st_uid in (0, os.geteuid(), user):
        return None
    return who_writes(status, user)


def who_writes(status: os.stat_result, user: int | None = None) -> str | None:
    """The users who can write to a file or a directory, without the same ones."""
    if status.st_uid not in (0, os.geteuid(), user):
        with contextlib.suppress(KeyError):
            return f"user {pwd.getpwuid(status.st_uid).pw_name}"
        return f"user {status.st_uid}"
    if stat.S_ISLNK(status.st_mode):
        return None  # nobody writes to a link, whatever its mode
    if status.st_mode & stat.S_IWOTH:
        return "every user"
    if status.st_mode & stat.S_IWGRP:  # also the mask of an access control list
        with contextlib.suppress(KeyError):
            return f"group {grp.getgrgid(status.st_gid).gr_name}, or a user in its access control list,"
        return f"group {status.st_gid}, or a user in its access control list,"
    return None


def who_changes(path: str | Path, user: int | None = None) -> tuple[str, str] | None:
    """Who besides root and ``user`` can change what stands at this path, and the place by which. Raises OSError."""
    for place in path_components(os.path.abspath(path)):
        status = os.lstat(place)
        if (who := (who_renames_in if stat.S_ISDIR(status.st_mode) else who_writes)(status, user)) is not None:
            return who, place
    return None


def read_trusted(path: Path, missing: str) -> str:
    """Read a file that nobody but root can change, as it holds root's commands. ``missing``: as for `read_text`.

    Raises ConfigError. Nobody can change it meanwhile either, because nobody could replace it.
    """
    text = read_text(path, missing)
    if (found := who_changes(path)) is not None:
        who, place = found
        reason = f"{who} can change it through {place}" if place != str(path) else f"{who} can change it"
        remedy = f"give {place} to root alone: chown root: {place} && chmod go-w {place}"
        raise ConfigError([Fault(str(path), "", f"{reason}, and so the commands that root runs", remedy)])
    return text


def path_components(path: str) -> Iterator[str]:
    """All directories and links that lead to a file, and the file itself."""
    rest, place, links = deque(path.split("/")), "/", 0
    yield place
    while rest:
        if (name := rest.popleft()) in ("", "."):
            continue
        if name == "..":
            place = os.path.dirname(place)
            continue
        there = os.path.join(place, name)
        yield there
        if not os.path.islink(there):
            place = there
            continue
        if (links := links + 1) > _MOST_LINKS:
            raise OSError(f"{path}: too many links")
        target = os.readlink(there)
        place = "/" if target.startswith("/") else place
        rest.extendleft(reversed(target.split("/")))
