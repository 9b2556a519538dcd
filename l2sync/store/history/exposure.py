"""Whether a restore would open a file to a user whom the directories above it kept out. It does no I/O."""

from __future__ import annotations

import os
from collections.abc import Sequence

from l2sync.store.fs.access import ANY, Access, lets_in_more

OPEN = Access(0o777, 0, 0)
"""Permissions that keep nobody out."""


def agent_only() -> Access:
    """The permissions of a directory that only the agent's user may enter."""
    return Access(0o700, os.geteuid(), os.getegid())


def opened_level(before: Sequence[Access], now: Sequence[Access], file: Access) -> int | None:
    """The first level that kept out a user who could use ``file`` now; None if there is none.

    ``before`` and ``now`` are the directories above the file, the root first. A user gains if he could not search one
    of them, or could not list one that he can list now: in a directory with mode 0711, a name is a secret.
    """
    reach = frozenset({*((one, os.X_OK) for one in now), (file, ANY)})
    for level, (old, new) in enumerate(zip(before, now, strict=True)):
        if old != new and (
            lets_in_more(reach, (old, os.X_OK)) or lets_in_more(reach | {(new, os.R_OK)}, (old, os.R_OK))
        ):
            return level
    return None


def lets_more_through(before: Access, now: Access) -> bool:
    """Whether a directory lets a user search or list it whom it kept out."""
    return before != now and opened_level([before], [now], OPEN) is not None


def stricter(one: Access, other: Access) -> Access:
    """Permissions of a directory that keep out all users whom either of these keeps out."""
    if not lets_more_through(other, one):
        return one
    return agent_only() if lets_more_through(one, other) else other


def grants_more(before: Access, now: Access) -> bool:
    """Whether a file's own permissions give a user a right that they did not give."""
    return any(lets_in_more(frozenset({(now, bit)}), (before, bit)) for bit in (os.R_OK, os.W_OK, os.X_OK))
