"""The oracle's own statement of who may read a file, and of the rights that a merge may give it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cache

from . import acls
from .acls import GROUP, MASK, OTHER, OWNER, Acl
from .disk import State, View, ancestors

USERS = (1001, 1002, 1003)
"""Each is alone in the group of his number."""
_JUDGED = (*USERS, 1004)
"""With a stranger, whom no operation names. Else a directory that admits those three would count as open."""
READ, SEARCH = 4, 1
Grants = frozenset[tuple[str, int]]
"""Effective permissions: each names an ACL entry, and one of its bits."""
_NAMED = [f"{kind}:{user}" for kind in "ug" for user in USERS]


def permits(state: State, user: int, bit: int) -> bool:
    """The access check of acl(5). An owner can give himself any right."""
    if state.uid == user:
        return True
    # Linux ignores an ACL whose mask is empty.
    acl = dict(state.acl if state.acl and state.mode & 0o070 else acls.of_mode(state.mode))
    groups = [name for name in (f"g:{user}", GROUP if state.gid == user else "") if name in acl]
    if matching := [f"u:{user}"] if f"u:{user}" in acl else groups:
        return any(acl[name] & acl.get(MASK, 7) & bit for name in matching)
    return bool(acl[OTHER] & bit)


def admitted(state: State) -> set[int]:
    """The users who may read a file, or search a directory."""
    return {user for user in _JUDGED if permits(state, user, SEARCH if state.kind == "dir" else READ)}


def readers(view: View, path: str) -> set[int]:
    """The users whom a path and all directories above it admit."""
    return set(_JUDGED).intersection(*(admitted(view[place]) for place in (*ancestors(path), path)))


def grants(state: State) -> Grants:
    """What mode and ACLs grant, whoever the owners are. An ACL that lacks a named entry grants it what others get."""
    return _grants(state.mode, state.acl, state.default_acl)


@cache
def _grants(mode: int, acl: Acl, default_acl: Acl) -> Grants:
    entries = _effective(acl or acls.of_mode(mode)) | {"special": mode >> 9}
    if default_acl:
        entries |= {f"d:{name}": bits for name, bits in _effective(default_acl).items()}
    return frozenset((name, bit) for name, bits in entries.items() for bit in (4, 2, 1) if bits & bit)


def _effective(acl: Acl) -> dict[str, int]:
    entries = dict(acl)
    mask = entries.pop(MASK, 7)
    masked = {name: bits if name in (OWNER, OTHER) else bits & mask for name, bits in entries.items()}
    return dict.fromkeys(_NAMED, entries[OTHER]) | masked


def intersection(states: Iterable[State]) -> Grants:
    return frozenset.intersection(*map(grants, states))


def union(states: Iterable[State]) -> Grants:
    return frozenset().union(*map(grants, states))


def is_merge(state: State, sources: Sequence[State]) -> bool:
    """Whether owner and group are each one source's, and the permissions between their intersection and union."""
    if len({source.rights for source in sources}) == 1:
        return state.rights == sources[0].rights
    has_owners = any(one.uid == state.uid for one in sources) and any(one.gid == state.gid for one in sources)
    return has_owners and intersection(sources) <= grants(state) <= union(sources)


def always_admitted(sources: Sequence[State]) -> set[int]:
    """The users whom each combination of these owners, groups and permissions admits."""
    return set(_JUDGED).intersection(*map(admitted, _combinations(sources)))


def ever_admitted(sources: Sequence[State]) -> set[int]:
    """The users whom some combination of these owners, groups and permissions admits."""
    return set().union(*map(admitted, _combinations(sources)))


def _combinations(sources: Sequence[State]) -> list[State]:
    distinct = {(state.kind, state.rights): state for state in sources}.values()
    uids, gids = {state.uid for state in distinct}, {state.gid for state in distinct}
    return [state._replace(uid=uid, gid=gid) for state in distinct for uid in uids for gid in gids]


def is_withheld(before: State, after: State, directory: State) -> bool:
    """Whether a file has only lost access that a directory had withheld, and has kept its owner."""
    has_owners = after.uid == before.uid and after.gid in (before.gid, directory.gid)
    has_owners &= after.mode & ~0o077 == before.mode & ~0o077
    is_closed = admitted(directory) != set(_JUDGED)
    return has_owners and is_closed and admitted(before) & admitted(directory) <= admitted(after) <= admitted(before)
