"""The access check of Linux, stated apart from the product, and strategies for permissions."""

from __future__ import annotations

import struct
from itertools import product

from hypothesis import strategies as st

from l2sync.modtree.access import Access
from tests.rig.packed_acl import acl

NAMED_USER, OWNING_GROUP, NAMED_GROUP = 0x02, 0x04, 0x08
USERS, GROUPS = (1, 2), (11, 12)
"""The ids that permissions may name."""
PEOPLE = list(product((*USERS, 3), ((), (11,), (12,), (11, 12))))
"""Each user, and one whom nothing names, with each set of groups."""


def granted(access: Access, user: int, groups: tuple[int, ...]) -> int:
    """The permission bits that a process gets, each asked for by itself: acl_permission_check() in fs/namei.c."""
    if user == access.uid:
        return access.mode >> 6 & 7
    mask = access.mode >> 3 & 7
    entries = list(struct.iter_unpack("<HHI", access.acl[4:])) if access.acl and mask else [(OWNING_GROUP, mask, 0)]
    matching = [bits for tag, bits, number in entries if (tag, number) == (NAMED_USER, user)] or [
        bits for tag, bits, number in entries if {OWNING_GROUP: access.gid, NAMED_GROUP: number}.get(tag) in groups
    ]
    if not matching:
        return access.mode & 7
    return sum(bit for bit in (1, 2, 4) if any(bits & mask & bit for bits in matching))


@st.composite
def permissions(draw, uid=0, gid=GROUPS[0], has_acl=None):
    """Any mode. ``has_acl``: None for either."""
    mode, bits = 0o600 | draw(st.integers(0, 0o77)), st.integers(0, 7)
    if not (draw(st.booleans()) if has_acl is None else has_acl):
        return Access(mode, uid, gid)
    names = [*product([NAMED_USER], USERS), *product([NAMED_GROUP], GROUPS)]
    named = draw(st.dictionaries(st.sampled_from(names), bits, min_size=1, max_size=3))
    entries = [(tag, value, number) for (tag, number), value in named.items()]
    return Access(mode, uid, gid, acl(mode, *entries, (OWNING_GROUP, draw(bits), 0)))
