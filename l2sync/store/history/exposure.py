"""Whether a restore would open a file to a user whom the directories above it kept out. It does no I/O."""

from __future__ import annotations

import os
from collections.abc import Sequence

from l2sync.modtree import access
from l2sync.modtree.access import OPEN, Access


def agent_only() -> Access:
    """The permissions of a directory that only the agent's user may enter."""
    return Access(0o700, os.geteuid(), os.getegid())


def opened_level(before: Sequence[Access], now: Sequence[Access], file: Access) -> int | None:
    """As `access.opened_level`. The agent's user doesn't count."""
    return access.opened_level(before, now, file, (os.geteuid(),))


def lets_more_through(before: Access, now: Access) -> bool:
    """Whether a directory lets a user search or list it whom it kept out."""
    return before != now and opened_level([before], [now], OPEN) is not None


def stricter(one: Access, other: Access) -> Access:
    """Permissions of a directory that keep out all users whom either of these keeps out."""
    if not lets_more_through(other, one):
        return one
    return agent_only() if lets_more_through(one, other) else other


def grants_more(before: Access, now: Access) -> bool:
    """As `access.grants_more`. The agent's user doesn't count."""
    return access.grants_more(before, now, (os.geteuid(),))
