"""POSIX access control lists as extended attributes, in the format of linux/posix_acl_xattr.h. Pure."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import TypeAlias

ACCESS_ACL = b"system.posix_acl_access"
DEFAULT_ACL = b"system.posix_acl_default"
ACLS = (ACCESS_ACL, DEFAULT_ACL)
USER, GROUP_OBJ, GROUP = 0x02, 0x04, 0x08
"""The tags of a named user, the owning group, and a named group."""
_USER_OBJ, _MASK, _OTHER = 0x01, 0x10, 0x20
READ, WRITE, SEARCH = 4, 2, 1
_NO_ID = 0xFFFFFFFF
OWNER, OWNING_GROUP, OTHERS = (_USER_OBJ, _NO_ID), (GROUP_OBJ, _NO_ID), (_OTHER, _NO_ID)
"""The keys that all `Grants` have."""
_VERSION = struct.pack("<I", 2)
_HEADER = 4
_ENTRY = struct.Struct("<HHI")

AclEntry: TypeAlias = tuple[int, int, int]
"""Tag, permissions and id."""
Grants: TypeAlias = dict[tuple[int, int], int]
"""The effective permissions of a mode with its list, by tag and id."""


def acl_entries(acl: bytes) -> list[AclEntry]:
    """The entries of a list. A malformed list, which no kernel accepts, has none."""
    return list(_ENTRY.iter_unpack(acl[_HEADER:])) if len(acl) % _ENTRY.size == _HEADER else []


def with_entries(acl: bytes, entries: Iterable[AclEntry]) -> bytes:
    """A list with other entries. A malformed one stays as it is."""
    return acl[:_HEADER] + b"".join(_ENTRY.pack(*one) for one in entries) if len(acl) % _ENTRY.size == _HEADER else acl


def with_mode(acl: bytes, mode: int) -> bytes:
    """A list as ``chmod`` to this mode leaves it."""
    new = {_USER_OBJ: mode >> 6 & 0o7, _MASK: mode >> 3 & 0o7, _OTHER: mode & 0o7}
    return with_entries(acl, ((tag, new.get(tag, bits), id_) for tag, bits, id_ in acl_entries(acl)))


def effective_entries(mode: int, acl: bytes) -> list[AclEntry]:
    """The entries for named users and for groups, within the mask. As in Linux, an empty mask turns a list off."""
    mask = mode >> 3 & 0o7
    entries = (acl_entries(acl) if mask else []) or [(GROUP_OBJ, mask, _NO_ID)]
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


def mode_without_acl(mode: int, acl: bytes) -> int:
    """A mode that gives the owning group no more than the access list does."""
    group = next((bits for tag, bits, _ in acl_entries(acl) if tag == GROUP_OBJ), 7)
    return mode & ~((~group & 7) << 3)


def mode_of(acl: bytes) -> int:
    """The permission bits that a list implies."""
    bits = {tag: bits for tag, bits, _ in acl_entries(acl)}
    return bits.get(_USER_OBJ, 0) << 6 | bits.get(_MASK, bits.get(GROUP_OBJ, 0)) << 3 | bits.get(_OTHER, 0)


def grants_of(mode: int, acl: bytes) -> Grants:
    """What a mode and its list grant. Of duplicate entries, the first counts."""
    grants = {OWNER: mode >> 6 & 0o7, OWNING_GROUP: 0, OTHERS: mode & 0o7}
    for tag, bits, number in reversed(effective_entries(mode, acl)):
        grants[OWNING_GROUP if tag == GROUP_OBJ else (tag, number)] = bits
    return grants


def pack_grants(grants: Grants) -> bytes:
    """The list for these grants. It has a mask if it names anybody."""
    entries = dict(grants)
    if is_extended(grants):
        mask = 0
        for key in grants.keys() - {OWNER, OTHERS}:
            mask |= grants[key]
        entries[_MASK, _NO_ID] = mask or grants[OTHERS]  # an empty mask would turn denials off
    return with_entries(_VERSION, ((tag, bits, number) for (tag, number), bits in sorted(entries.items())))


def is_extended(grants: Grants) -> bool:
    """Whether they name a user or a group, so that a mode can't express them."""
    return any(tag in (USER, GROUP) for tag, _ in grants)
