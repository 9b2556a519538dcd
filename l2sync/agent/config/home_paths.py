"""Expands `~` in paths that no shell has read."""

from __future__ import annotations

import os


def expand_home(path: str) -> str:
    """Expand `~` and `~USER` in a command's option. An existing file of that very name is left as it is."""
    if not path.startswith("~") or "\0" in path or os.path.lexists(path.partition("/")[0]):
        return path
    return os.path.expanduser(path)


def unknown_user(path: str) -> str | None:
    """The user of a path that still begins with `~USER` after its expansion."""
    first = path.partition("/")[0]
    return (
        first[1:] if first.startswith("~") and first[1:] and "\0" not in path and not os.path.lexists(first) else None
    )


def expand_home_in(file: str, path: str) -> str:
    """Expand `~` and `~USER` in a configuration file.

    `~` is the home of the file's owner, since the agent, the gate and commands read it as different users.
    """
    if path.partition("/")[0] != "~" or os.path.lexists("~"):
        return expand_home(path)
    import pwd  # only here, for a faster start

    try:
        return pwd.getpwuid(os.stat(file).st_uid).pw_dir.rstrip("/") + path[1:] or "/"
    except OSError, KeyError:
        return expand_home(path)
