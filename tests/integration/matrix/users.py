"""The users of a site, by number, so that the machine needs no accounts for them."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import NamedTuple


class User(NamedTuple):
    name: str
    uid: int
    gid: int


WWW = User("www-data", 33, 33)
WORKER = User("a member of the group www-data", 1400, WWW.gid)
DEPLOY = User("deploy", 1500, 1500)
GUEST = User("guest", 1600, 1600)
"""Jobs add him to ACLs."""
AUDITOR = User("auditor", 1601, 1601)
"""Sites with an ACL begin with him in it."""
STRANGER = User("a stranger", 1700, 1700)
USERS = (WWW, WORKER, DEPLOY, GUEST, AUDITOR, STRANGER)


@contextlib.contextmanager
def acting_as(user: User) -> Iterator[None]:
    """Give this process, which is root's, the user's effective ids and no supplementary group."""
    groups = os.getgroups()
    os.setgroups([])
    os.setegid(user.gid)
    os.seteuid(user.uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.setgroups(groups)
