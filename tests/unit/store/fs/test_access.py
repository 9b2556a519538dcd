"""The comparison of permissions agrees with the kernel, for every user with every set of groups."""

from __future__ import annotations

import itertools
import os
import random
import struct
from pathlib import Path

import pytest

from l2sync.modtree.access import Access, lets_in_more
from l2sync.modtree.acl import ACCESS_ACL
from l2sync.store.fs.access import read_access
from l2sync.store.fs.xattrs import Xattrs

USERS, GROUPS, NOBODY = (101, 102), (201, 202, 203), 999
CREDENTIALS = [
    (user, groups)
    for user in (*USERS, NOBODY)
    for count in range(len(GROUPS) + 1)
    for groups in itertools.combinations(GROUPS, count)
]


def random_directory(path: Path, draw: random.Random) -> Access:
    path.mkdir()
    os.chown(path, draw.choice((0, 0, *USERS)), draw.choice(GROUPS))
    path.chmod(draw.randrange(0o1000))
    if draw.random() < 0.7:
        users, groups = ([one for one in ids if draw.random() < 0.5] for ids in (USERS, GROUPS))
        rows = [(1, 0), *((2, one) for one in users), (4, 0), *((8, one) for one in groups), (0x10, 0), (0x20, 0)]
        packed = (struct.pack("<HHI", tag, draw.randrange(8), number) for tag, number in rows)
        os.setxattr(path, ACCESS_ACL, struct.pack("<I", 2) + b"".join(packed))
    fd = os.open(path, os.O_RDONLY)
    try:
        return read_access(fd, Xattrs.all_kept())
    finally:
        os.close(fd)


def admitted(place: int, child: str, bit: int) -> set[tuple[int, tuple[int, ...]]]:
    """The credentials to which the kernel grants a permission, and those of the owner."""
    found, own_groups, owner = set(), os.getgroups(), os.stat(child, dir_fd=place).st_uid
    for user, groups in CREDENTIALS:
        os.setgroups(groups)
        os.setegid(NOBODY)
        os.seteuid(user)
        try:
            if user == owner or os.access(child, bit, dir_fd=place, effective_ids=True):
                found.add((user, groups))
        finally:
            os.seteuid(0)
            os.setegid(0)
            os.setgroups(own_groups)
    return found


@pytest.mark.root
@pytest.mark.slow
@pytest.mark.seeds(quick=1, deep=20)
def test_it_finds_a_user_who_gains_exactly_if_the_kernel_knows_one(tmp_path: Path, seed: int) -> None:
    draw, conditions, answers = random.Random(seed), [], set()
    tmp_path.chmod(0o755)
    place = os.open(tmp_path, os.O_PATH)
    try:
        for child in map(str, range(60)):
            access, bit = random_directory(tmp_path / child, draw), draw.choice((os.R_OK, os.X_OK))
            conditions.append(((access, bit), admitted(place, child, bit)))
    finally:
        os.close(place)
    for _ in range(3000):
        (before, let_in), *now = draw.choices(conditions, k=draw.randint(2, 5))
        gains = bool(set.intersection(*(users for _, users in now)) - let_in)
        assert lets_in_more(frozenset(one for one, _ in now), before) == gains, (before, now)
        answers.add(gains)
    assert answers == {False, True}
