"""POSIX permissions of an inode, and whether one set of them lets in a user whom another kept out. Pure.

The comparison holds for every user with every set of groups, so it needs no name service (decision 61).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple, TypeAlias

from .acl import (
    ACCESS_ACL,
    DEFAULT_ACL,
    GROUP,
    READ,
    SEARCH,
    USER,
    WRITE,
    acl_entries,
    effective_entries,
    mode_without_acl,
)
from .entry import Observation, Xattrs

_ANY_OTHER_USER = -1


class Access(NamedTuple):
    """Mode (twelve bits), owner, group and access control lists of an inode. An empty list stands for none."""

    mode: int
    uid: int
    gid: int
    acl: bytes = b""
    default_acl: bytes = b""

    @classmethod
    def of(cls, entry: Observation) -> Access:
        """The permissions that an entry describes."""
        lists = dict(entry.xattrs)
        return cls(entry.mode, entry.uid, entry.gid, lists.get(ACCESS_ACL, b""), lists.get(DEFAULT_ACL, b""))

    @property
    def xattrs(self) -> Xattrs:
        """The lists as extended attributes, sorted."""
        return tuple(xattr for xattr in ((ACCESS_ACL, self.acl), (DEFAULT_ACL, self.default_acl)) if xattr[1])

    def without_acl(self) -> Access:
        """What a file system that stores no lists enforces: see `Xattrs.shown`."""
        return Access(mode_without_acl(self.mode, self.acl), self.uid, self.gid)

    def __str__(self) -> str:
        return f"{self.mode:04o} {self.uid}:{self.gid}{' with an ACL' if self.acl else ''}"


OPEN = Access(0o777, 0, 0)
"""Permissions that keep nobody out."""
Condition: TypeAlias = tuple[Access, int]
"""A user meets it if the inode grants him one of the permission bits. Its owner always does: he can change the mode."""


class _Groups(NamedTuple):
    """A condition for one user: he meets it in a group of ``allowed``, or if ``others`` and in none of ``denied``."""

    allowed: frozenset[int]
    denied: frozenset[int]
    others: bool

    def admit(self, groups: set[int]) -> bool:
        return not groups.isdisjoint(self.allowed) or (self.others and groups.isdisjoint(self.denied))


@lru_cache(maxsize=256)
def lets_in_more(now: frozenset[Condition], before: Condition, ignored: tuple[int, ...] = ()) -> bool:
    """Whether a user can meet all conditions of ``now`` and not ``before``. Root and ``ignored`` users don't count."""
    if before in now:
        return False
    users = {_ANY_OTHER_USER}
    for access, _ in (*now, before):
        users.add(access.uid)
        users.update(number for tag, _, number in acl_entries(access.acl) if tag == USER)
    return any(
        _some_groups_gain([_for_user(condition, user) for condition in now], _for_user(before, user))
        for user in users - {0, *ignored}
    )


def opened_level(
    before: Sequence[Access], now: Sequence[Access], file: Access, ignored: tuple[int, ...] = ()
) -> int | None:
    """The first level that kept out a user who could use ``file`` now; None if there is none.

    ``before`` and ``now`` are the directories above the file, the root first. A user gains if he could not search one
    of them, or could not list one that he can list now: in a directory with mode 0711, a name is a secret.
    """
    reach = frozenset({*((access, SEARCH) for access in now), (file, READ | WRITE | SEARCH)})
    for level, (old, new) in enumerate(zip(before, now, strict=True)):
        if old != new and (
            lets_in_more(reach, (old, SEARCH), ignored) or lets_in_more(reach | {(new, READ)}, (old, READ), ignored)
        ):
            return level
    return None


def grants_more(before: Access, now: Access, ignored: tuple[int, ...] = ()) -> bool:
    """Whether an inode's own permissions give a user a right that they did not give."""
    return any(lets_in_more(frozenset({(now, bit)}), (before, bit), ignored) for bit in (READ, WRITE, SEARCH))


def _for_user(condition: Condition, user: int) -> _Groups:
    """The access check of acl(5) for one user."""
    access, wanted = condition
    entries = effective_entries(access.mode, access.acl)
    own = next((bits for tag, bits, number in entries if tag == USER and number == user), None)
    if user == access.uid or own is not None:
        return _Groups(frozenset(), frozenset(), user == access.uid or bool((own or 0) & wanted))
    groups = [(number if tag == GROUP else access.gid, bits & wanted) for tag, bits, number in entries if tag != USER]
    allowed = frozenset(group for group, bits in groups if bits)
    return _Groups(allowed, frozenset(group for group, _ in groups) - allowed, bool(access.mode & wanted))


def _some_groups_gain(now: list[_Groups], before: _Groups) -> bool:
    """Whether a set of groups meets all of ``now`` and not ``before``.

    The union of two sets that meet a condition meets it too. So it is enough to try the largest such set.
    """
    groups = {group for check in (*now, before) for group in check.allowed | check.denied} - before.allowed
    while (failed := next((check for check in now if not check.admit(groups)), None)) is not None:
        if not failed.others:
            return False
        groups -= failed.denied
    return not before.admit(groups)
