"""The rights of a file that wins a conflict (decision 16)."""

from __future__ import annotations

import struct
from functools import reduce
from itertools import permutations

import pytest
from msgspec.structs import replace

from l2sync.modtree import Entry, Kind, VersionVector, merge, tree_path
from l2sync.modtree.acl import ACCESS_ACL
from l2sync.modtree.merge import supersedes
from l2sync.modtree.opened_directory import owner_only
from l2sync.modtree.repeats import as_repeat

WEB, USER = 33, 1000
BASE = Entry(path=tree_path(b"f"), kind=Kind.FILE, mode=0o644, version=VersionVector(((9 << 40, 1),)), author="a")


def written(host, mode=0o644, uid=0, gid=0, over=BASE, **fields):
    """A write over a version. That of the host with the greater number wins."""
    dot = host << 40, over.version.counter(host << 40) + 1
    return replace(over, mode=mode, uid=uid, gid=gid, dot=dot, version=over.version.advance(*dot), **fields)


def merged(one, other):
    assert merge(one, other) == merge(other, one)
    return merge(one, other).winner


def acl(mask, others):
    entries = (1, 6, 0), (2, 4, WEB), (4, 4, 0), (0x10, mask, 0), (0x20, others, 0)
    return ((ACCESS_ACL, b"\2\0\0\0" + b"".join(struct.pack("<HHI", *one) for one in entries)),)


@pytest.mark.parametrize(
    ("loser", "winner", "touched", "edited"),
    [
        ((0o640, 0, WEB), (0o664, 0, WEB), (0o640, 0, WEB), (0o640, 0, WEB)),
        ((0o640, 0, WEB), (0o644, 0, 0), (0o640, 0, WEB), (0o640, 0, WEB)),
        ((0o750, 0, WEB), (0o2755, 0, 0), (0o750, 0, WEB), (0o750, 0, WEB)),
        ((0o600, WEB, WEB), (0o644, 0, 0), (0o600, WEB, WEB), (0o644, 0, 0)),
        ((0o600, 0, 0), (0o644, USER, USER), (0o600, USER, USER), (0o600, USER, USER)),
        ((0o600, WEB, WEB), (0o640, 0, WEB), (0o640, 0, WEB), (0o640, 0, WEB)),
        ((0o644, 0, 0), (0o755, 0, 0), (0o755, 0, 0), (0o755, 0, 0)),
    ],
)
def test_whoever_could_read_both_versions_can_read_the_result(loser, winner, touched, edited):
    for size, expected in enumerate((touched, edited)):
        result = merged(written(1, *loser), written(2, *winner, size=size))
        assert (result.mode, result.uid, result.gid, result.size) == (*expected, size)


@pytest.mark.parametrize("xattrs", [(), acl(6, 4)])
def test_the_acl_fits_the_mode(xattrs):
    result = merged(written(1, 0o640, xattrs=acl(4, 0)), written(2, 0o664, xattrs=xattrs))
    assert (result.mode, result.xattrs) == (0o640, acl(4, 0))


@pytest.mark.parametrize(
    "loser",
    [
        written(1, 0o600, author="?b"),
        written(1, 0o600, over=replace(BASE, version=VersionVector())),
        owner_only(written(1)),
        as_repeat(written(1, 0o600)),
    ],
    ids=["found", "another file", "restricted", "repeat"],
)
def test_what_narrows_nothing(loser):
    assert merged(loser, written(2)).mode == 0o644


def test_all_orders_give_the_same_rights():
    versions = written(1, 0o660), written(2, 0o644), written(3, 0o666), written(3, 0o666, over=written(3))
    results = {reduce(merged, order) for order in permutations(versions)}
    results.add(merged(merged(versions[0], versions[3]), merged(versions[1], versions[3])))
    assert {(one.mode, one.dot) for one in (*results, reduce(merged, results))} == {(0o640, versions[3].dot)}


def test_the_result_supersedes_that_of_an_earlier_release():
    loser, winner = written(1, 0o600), written(2)
    earlier = replace(winner, version=winner.version.join(loser.version))
    assert supersedes(merged(loser, winner), earlier)


def test_a_user_who_has_seen_the_result_can_widen_it():
    result = merged(written(1, 0o600), written(3))
    assert merged(merged(result, written(2)), written(3, over=result)).mode == 0o644
