"""POSIX access control lists as extended attributes, in the format of linux/posix_acl_xattr.h. Pure."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from functools import reduce
from operator import and_
from typing import NamedTuple, TypeAlias

ACCESS_ACL = b"system.posix_acl_access"
DEFAULT_ACL = b"system.posix_acl_default"
ACLS = (ACCESS_ACL, DEFAULT_ACL)
USER, GROUP_OBJ, GROUP = 0x02, 0x04, 0x08
"""The tags of a named user, the owning group, and a named group."""
_USER_OBJ, _MASK, _OTHER = 0x01, 0x10, 0x20
_HEADER = 4
_ENTRY = struct.Struct("<HHI")

AclEntry: TypeAlias = tuple[int, int, int]
"""Tag, permissions and id."""


class Permissions(NamedTuple):
    """All that decides a user's access to a file that he doesn't own. ``acl`` is empty if there is none."""

    mode: int
    gid: int
    acl: bytes


def acl_entries(acl: bytes) -> list[AclEntry]:
    """The entries of a list. A malformed list, which no kernel accepts, has none."""
    return list(_ENTRY.iter_unpack(acl[_HEADER:])) if len(acl) % _ENTRY.size == _HEADER else []


def with_entries(acl: bytes, entries: Iterable[AclEntry]) -> bytes:
    """A list with other entries. A malformed one stays as it is."""
    return acl[:_HEADER] + b"".join(_ENTRY.pack(*one) for one in entries) if len(acl) % _ENTRY.size == _HEADER else acl


def for_owner_only(acl: bytes) -> bytes:
    """A list as ``chmod go=`` leaves it."""
    return with_entries(acl, ((tag, 0 if tag in (_MASK, _OTHER) else bits, id_) for tag, bits, id_ in acl_entries(acl)))


def with_mode(acl: bytes, mode: int) -> bytes:
    """A list as ``chmod`` to this mode leaves it."""
    new = {_USER_OBJ: mode >> 6 & 0o7, _MASK: mode >> 3 & 0o7, _OTHER: mode & 0o7}
    return with_entries(acl, ((tag, new.get(tag, bits), id_) for tag, bits, id_ in acl_entries(acl)))


def effective_entries(mode: int, acl: bytes) -> list[AclEntry]:
    """The entries for named users and for groups, within the mask. As in Linux, an empty mask turns a list off."""
    mask = mode >> 3 & 0o7
    entries = (acl_entries(acl) if mask else []) or [(GROUP_OBJ, mask, 0)]
    return [(tag, bits & mask, number) for tag, bits, number in entries if tag in (USER, GROUP_OBJ, GROUP)]


def keeping_denials(narrower: int, mode: int, acl: bytes) -> int:
    """A narrower mode for an inode with this mode and list, by which no named user or group gains a right.

    If the mask is empty, they count as others. So those keep only the rights that all of them have.
    """
    for tag, bits, _ in () if narrower & 0o070 else effective_entries(mode, acl):
        if tag != GROUP_OBJ:
            narrower &= ~0o007 | bits
    return narrower


def without_mask(narrower: int, mode: int, acl: bytes) -> int:
    """As `keeping_denials`, with an empty mask: the list grants nothing."""
    return keeping_denials(narrower & ~0o070, mode, acl)


def intersection(file: Permissions, limit: Permissions, max_mode: int) -> Permissions:
    """A file's permissions within a mode, less all that ``limit`` may deny a user, whichever groups he is in."""
    mode = keeping_denials(file.mode & max_mode, file.mode, file.acl)
    own, granted = _grants(file._replace(mode=mode)), _grants(limit)
    to_anybody = reduce(and_, (bits for (tag, _), bits in granted.items() if tag == GROUP), limit.mode & 0o7)
    # Whom only the limit names counts among the file's others, and a user may be in any of its groups.
    unnamed = [(tag, bits) for (tag, number), bits in granted.items() if (tag, number) not in own]
    to_members = reduce(and_, (bits for tag, bits in unnamed if tag == USER), 0o7)
    mode &= ~0o7 | reduce(and_, (bits for _, bits in unnamed), limit.mode & 0o7)

    def denied(tag: int, number: int) -> int:
        if tag not in (USER, GROUP_OBJ, GROUP):
            return 0
        bits = granted.get((GROUP, file.gid) if tag == GROUP_OBJ else (tag, number), to_anybody)
        return mode >> 3 & 0o7 & ~(bits if tag == USER else bits & to_members)

    entries = [(tag, bits & ~denied(tag, number), number) for tag, bits, number in acl_entries(file.acl)]
    if not entries:
        mode &= ~(denied(GROUP_OBJ, 0) << 3)
    return Permissions(mode, file.gid, with_mode(with_entries(file.acl, entries), mode))


def _grants(file: Permissions) -> dict[tuple[int, int], int]:
    """The effective permissions by tag and id. The owning group counts as a named one. The first duplicate wins."""
    entries = reversed(effective_entries(file.mode, file.acl))
    return {(GROUP, file.gid) if tag == GROUP_OBJ else (tag, number): bits for tag, bits, number in entries}
