"""The union and the intersection of two versions' modes and ACLs, and the confinement of a file. Pure.

Entries don't tell a user's groups, so all of it works entry by entry, as ``chmod`` and ``setfacl`` do.
"""

from __future__ import annotations

import stat
from collections.abc import Callable
from functools import reduce
from operator import and_, or_
from typing import TypeVar

from msgspec.structs import replace

from .access import Access
from .acl import (
    ACLS,
    GROUP,
    OTHERS,
    OWNER,
    OWNING_GROUP,
    SEARCH,
    USER,
    Grants,
    grants_of,
    is_extended,
    keeping_denials,
    mode_of,
    pack_grants,
    with_mode,
)
from .entry import Observation
from .owner_names import Account, AccountKind, map_ids, names_in, with_names

T = TypeVar("T", bound=Observation)
SET_ID = stat.S_ISUID | stat.S_ISGID
_STICKY = stat.S_ISVTX
_BITS = 0o777


def with_access(entry: T, access: Access, *sources: Observation) -> T:
    """The entry with these permissions. ``sources``: other entries that may have the names of their accounts."""
    xattrs = sorted([*(pair for pair in entry.xattrs if pair[0] not in ACLS), *access.xattrs])
    changed = replace(entry, mode=access.mode, uid=access.uid, gid=access.gid, xattrs=tuple(xattrs))
    names = names_in(entry) | {key: name for source in sources for key, name in names_in(source).items()}
    used = set[Account]()

    def note(kind: AccountKind, number: int) -> int:
        if (kind, number) in names:
            used.add(Account(kind, names[kind, number]))
        return number

    return with_names(map_ids(changed, note), used) if names else changed


def revokes(old: Access, new: Access) -> bool:
    """Whether a change of mode or ACLs may take a right from somebody. Owner and group are not compared."""
    if old.mode & ~new.mode & SET_ID or new.mode & ~old.mode & _STICKY or (old.default_acl and not new.default_acl):
        return True
    pairs = [(grants_of(old.mode, old.acl), grants_of(new.mode, new.acl))]
    pairs += [(_of_default(old), _of_default(new))] if old.default_acl else []
    return any(_common(before, after) != before for before, after in pairs)


def union(first: Access, second: Access) -> Access:
    """The first permissions with all that the second grant."""
    return _combined(first, second, first.mode | second.mode, _either)


def intersection(first: Access, second: Access) -> Access:
    """The first permissions without all that the second deny. A default ACL counts as a grant."""
    mode = first.mode & second.mode | (first.mode | second.mode) & _STICKY
    common = _combined(first, second, mode, _common)
    return common if first.default_acl and second.default_acl else common._replace(default_acl=b"")


def _combined(first: Access, second: Access, mode: int, combine: Callable[[Grants, Grants], Grants]) -> Access:
    default = first.default_acl or second.default_acl
    if second.default_acl not in (b"", default):
        default = pack_grants(combine(_of_default(first), _of_default(second)))
    if with_mode(first.acl, mode) == with_mode(second.acl, mode):  # entries that the mask hides stay, as with chmod
        mode = keeping_denials(keeping_denials(mode, first.mode, first.acl), second.mode, second.acl)
        return first._replace(mode=mode, acl=with_mode(first.acl, mode), default_acl=default)
    grants = combine(grants_of(first.mode, first.acl), grants_of(second.mode, second.acl))
    return _granting(first._replace(mode=mode, default_acl=default), grants)


def _of_default(access: Access) -> Grants:
    return grants_of(mode_of(access.default_acl), access.default_acl)


def _either(first: Grants, second: Grants) -> Grants:
    return {key: first.get(key, 0) | second.get(key, 0) for key in first.keys() | second.keys()}


def _common(first: Grants, second: Grants) -> Grants:
    """An entry of only one side keeps what the other gives to everybody. It goes unless it denies or adds."""
    common = {key: first[key] & second[key] for key in first.keys() & second.keys()}
    others = common[OTHERS]
    for key in sorted(first.keys() ^ second.keys(), reverse=True):  # groups first: a user may fall back on them
        named, unnamed = (first, second) if key in first else (second, first)
        without_entry = reduce(or_, _of_groups(common), others) if key[0] == USER else others
        if without_entry & ~named[key] or named[key] & _of_everybody(unnamed) & ~others:
            common[key] = named[key] & _of_everybody(unnamed)
    return common


def _of_groups(grants: Grants) -> list[int]:
    return [bits for key, bits in grants.items() if key == OWNING_GROUP or key[0] == GROUP]


def _of_everybody(grants: Grants) -> int:
    """The rights of a user without an entry, whichever groups he is in."""
    return reduce(and_, _of_groups(grants), grants[OTHERS])


def _granting(access: Access, grants: Grants) -> Access:
    acl = pack_grants(grants)
    return access._replace(mode=access.mode & ~_BITS | mode_of(acl), acl=acl if is_extended(grants) else b"")


def confined(file: Access, directory: Access) -> Access:
    """A file's permissions without the access that a directory above it withholds (decision 157).

    Whom the directory admits keeps his rights, by the file's group or by an ACL entry. So do the file's owner, and a
    user or group that the file prefers to others, if they may get in as the members of some group.
    """
    own, entrance = _by_id(file), _by_id(directory) | {(USER, directory.uid): SEARCH}
    for key in (OWNER, (USER, 0), (USER, file.uid)):
        entrance.pop(key, None)
    admitted = {key for key, bits in entrance.items() if bits & SEARCH}
    users, groups = ({number for tag, number in admitted if tag == kind} for kind in (USER, GROUP))
    denied = dict.fromkeys(entrance.keys() - admitted, 0)
    if OTHERS in admitted:
        grants = own | denied
        unnamed = users if any(tag == GROUP for tag, _ in denied) else set()
    else:
        preferred = {key: bits for key, bits in own.items() if bits != own[OTHERS] or (key[0] == USER and not bits)}
        # A user is taken for a member of the group that has his id, as www-data is.
        grants = {key: bits for key, bits in preferred.items() if groups or (key[0] == GROUP and key[1] in users)}
        grants |= {key: own[key] for key in admitted & own.keys()}
        if shared := _of_everybody(own):
            grants |= {(GROUP, group): shared for group in groups if (GROUP, group) not in own}
        grants |= {key: 0 for key in denied if key[0] == USER and groups} | {OWNER: own[OWNER], OTHERS: 0}
        unnamed = {user for user in users if not grants.get((GROUP, user))}
    for user in unnamed if _of_everybody(own) else ():
        grants.setdefault((USER, user), _of_everybody(own))
    # A group of its own needs no ACL, which a file system may lack. A set-id bit would pass to that group.
    is_regrouped = (GROUP, file.gid) not in grants and grants.get((GROUP, directory.gid)) and not file.mode & SET_ID
    gid = directory.gid if is_regrouped else file.gid
    grants[OWNING_GROUP] = grants.pop((GROUP, gid), 0)
    return _granting(file._replace(gid=gid), grants)


def _by_id(access: Access) -> Grants:
    """Grants in which the owning group counts as a named one."""
    grants = grants_of(access.mode, access.acl)
    grants[GROUP, access.gid] = grants.pop(OWNING_GROUP) | grants.get((GROUP, access.gid), 0)
    return grants
