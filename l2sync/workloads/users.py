"""The users as whom a host runs commands. The gate asks in order to place workloads; the launcher enforces it."""

from __future__ import annotations

import os
import pwd
from collections.abc import Collection
from typing import NamedTuple

GATE_USER = "l2sync-gate"


class UserRefused(Exception):
    """No command may run as this user here. The text says why, and what to do."""


class Account(NamedTuple):
    """A user's entry in the user database, with all its groups."""

    entry: pwd.struct_passwd
    groups: list[int]


def look_up(user: str, gate_uid: int | None = None) -> Account:
    """The account of a user as whom commands may run, if it is listed. It may block. Raises UserRefused."""
    try:
        entry = pwd.getpwnam(user)
    except KeyError, ValueError:
        raise UserRefused(f"there is no user {user}: create it") from None
    groups = os.getgrouplist(user, entry.pw_gid)
    if entry.pw_uid == 0 or 0 in groups:
        raise UserRefused(f"{user} has root's user or group id: choose another user")
    if entry.pw_uid == gate_uid or user == GATE_USER:
        raise UserRefused(f"{user} is the gate's user: choose another one")
    return Account(entry, groups)


def user_problems(users: Collection[str]) -> dict[str, str]:
    """For the gate: why each user is refused; empty if it is not. It may block."""
    problems = dict.fromkeys(users, "")
    for user in users:
        try:
            look_up(user, os.getuid())
        except UserRefused as error:
            problems[user] = str(error)
    return problems
