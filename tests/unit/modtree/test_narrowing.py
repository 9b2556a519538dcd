"""The rights of a file that wins a conflict (decision 158)."""

from __future__ import annotations

import random
from functools import reduce
from itertools import permutations, product

import pytest
from msgspec.structs import replace

from l2sync.modtree import Entry, Kind, Observation, VersionVector, merge, to_entry, tree_path
from l2sync.modtree.acl import ACCESS_ACL, GROUP, GROUP_OBJ, acl_entries
from l2sync.modtree.acl import USER as NAMED_USER
from l2sync.modtree.merge import cleared, copy_of, is_copy, supersedes
from l2sync.modtree.opened_directory import owner_only
from l2sync.modtree.repeats import as_repeat
from l2sync.modtree.rights_version import CAPABILITY, with_reissued_change, with_rights_version
from tests.rig import packed_acl

WEB, USER = 33, 1000
BASE = Entry(path=tree_path(b"f"), kind=Kind.FILE, mode=0o644, version=VersionVector(((9 << 40, 1),)), author="a")


def unmarked(host, mode=0o644, uid=0, gid=0, over=BASE, **fields):
    """A write over a version, as 0.2.0 makes it. That of the host with the greater number wins."""
    dot = host << 40, over.version.counter(host << 40) + 1
    return replace(over, mode=mode, uid=uid, gid=gid, dot=dot, version=over.version.advance(*dot), **fields)


def written(*arguments, over=BASE, **fields):
    return with_rights_version(unmarked(*arguments, over=over, **fields), over)


def merged(one, other):
    assert merge(one, other) == merge(other, one)
    return merge(one, other).winner


def acl(mask, others):
    return ((ACCESS_ACL, packed_acl.acl(0o600 | mask << 3 | others, (NAMED_USER, 4, WEB), (GROUP_OBJ, 4, 0))),)


@pytest.mark.parametrize(
    ("before", "after", "touched", "edited"),
    [
        ((0o664, 0, WEB), (0o640, 0, WEB), (0o640, 0, WEB), (0o640, 0, WEB)),
        ((0o644, 0, 0), (0o640, 0, WEB), (0o640, 0, WEB), (0o640, 0, WEB)),
        ((0o2755, 0, 0), (0o2750, 0, WEB), (0o750, 0, WEB), (0o750, 0, WEB)),
        ((0o644, 0, 0), (0o600, WEB, WEB), (0o600, WEB, WEB), (0o600, WEB, WEB)),
        ((0o664, 0, USER), (0o664, WEB, WEB), (0o664, WEB, WEB), (0o644, 0, USER)),
        ((0o600, 0, 0), (0o600, WEB, WEB), (0o600, WEB, WEB), (0o600, 0, 0)),
        ((0o640, 0, USER), (0o640, 0, WEB), (0o640, 0, WEB), (0o600, 0, USER)),
        ((0o4755, 0, 0), (0o444, 0, 0), (0o444, 0, 0), (0o444, 0, 0)),
        ((0o600, 0, 0), (0o644, 0, 0), (0o600, 0, 0), (0o600, 0, 0)),
    ],
)
def test_a_write_with_the_former_rights(before, after, touched, edited):
    base = written(8, *before)
    for size, expected in enumerate((touched, edited)):
        result = merged(written(1, *after, over=base), written(2, *before, over=base, size=size))
        assert (result.mode, result.uid, result.gid, result.size) == (*expected, size)


@pytest.mark.parametrize("write", [written, unmarked])
@pytest.mark.parametrize(
    ("loser", "winner", "mode"),
    [
        ((0o640, 0, 0), (0o755, 0, 0), 0o750),
        ((0o4744, 0, 0), (0o4755, 0, 0), 0o4744),
        ((0o664, WEB, WEB), (0o664, USER, USER), 0o644),
        ((0o600, 0, 0), (0o644, USER, USER), 0o600),
    ],
)
def test_two_changes_leave_what_both_allow(write, loser, winner, mode):
    result = merged(write(1, *loser), write(2, *winner))
    assert (result.mode, result.uid, result.gid) == (mode, *winner[1:])


def test_former_rights_narrow_nothing():
    base = written(8, 0o600)
    assert merged(written(1, 0o600, over=base, size=1), written(2, over=base)).mode == 0o644


def test_a_removed_capability_stays_removed():
    base = written(8, xattrs=((CAPABILITY, b"x"),))
    assert merged(written(1, over=base, xattrs=()), written(2, over=base)).xattrs == ()


def test_nothing_that_a_former_owner_does_gives_him_the_file_back():
    his = written(8, 0o600, USER)
    result = taken = written(1, 0o600, WEB, over=his)
    for size, mode in enumerate((0o600, 0o666, 0o644), 1):
        his = written(2, mode, USER, over=his, size=size, mtime_ns=size)
        earlier_release = replace(his, version=his.version.join(result.version))
        result, (copy,) = merge(result, his)
        assert (result.look(), copy.look()) == (taken.look(), replace(his, mode=0o600).look())
        assert supersedes(result, earlier_release)
    assert merged(result, written(1, 0o600, USER, over=taken)).uid == USER


def deleted(file):
    return to_entry(Observation(path=file.path, kind=Kind.TOMBSTONE), file, file.dot[0], file.dot[1] + 1, "a")


def test_a_file_that_beats_a_deletion_keeps_the_rights_that_it_was_deleted_with():
    assert merged(deleted(written(1, 0o600)), written(2)).mode == 0o600
    assert merged(deleted(written(1, xattrs=acl(4, 4))), written(2)).mode == 0o600
    assert merged(deleted(written(1)), unmarked(2, 0o666)).mode == 0o666


def test_a_former_owner_gains_nothing_by_beating_a_deletion():
    base = written(8, 0o600, USER)
    gone = deleted(written(1, 0o600, WEB, over=base))
    again = written(1, 0o600, WEB, over=gone, kind=Kind.FILE, xattrs=(), size=1)
    for order in permutations((gone, again, written(2, 0o600, USER, over=base))):
        assert reduce(merged, order).look() == again.look()


@pytest.mark.parametrize(("mode", "owner"), [(0o644, WEB), (0o660, WEB), (0o640, USER)])
def test_saving_a_shared_file_by_rename_does_not_beat_a_later_edit(mode, owner):
    base = written(8, mode, WEB)
    assert merged(written(1, mode, USER, over=base, size=1), written(2, mode, WEB, over=base, size=2)).uid == owner


def test_two_steps_beside_a_touch_end_as_one_does():
    first = written(1, 0o640)
    for order in permutations((first, written(1, 0o640, 0, WEB, over=first), written(2))):
        result = reduce(merged, order)
        assert (result.mode, result.gid) == (0o640, WEB)


def test_the_later_write_wins_if_the_owner_is_the_same_again():
    base = written(8, uid=WEB)
    later = written(2, uid=WEB, over=base, size=1)
    assert merged(written(1, uid=WEB, over=written(1, over=base)), later).look() == later.look()


def test_a_reissued_change_is_not_taken_for_one_that_a_rollback_has_undone():
    lost, new, dot = written(1, 0o666, over=written(1, 0o664)), written(1, 0o600), (2 << 40, 2)
    new = replace(new, dot=dot, version=with_reissued_change(new.version.advance(*dot), 1 << 40, 0, dot))
    assert merged(new, written(3, 0o666, over=lost)).mode == 0o600


def access(file, user, groups):
    """The read and write bits that Linux gives a user who isn't the owner."""
    mask = file.mode >> 3 & 7
    entries = (mask and acl_entries(dict(file.xattrs).get(ACCESS_ACL, b""))) or [(GROUP_OBJ, mask, 0)]
    own = [bits for tag, bits, number in entries if (tag, number) == (NAMED_USER, user)]
    by_group = [bits for tag, bits, number in entries if {GROUP_OBJ: file.gid, GROUP: number}.get(tag) in groups]
    granted = [bits & mask for bits in own or by_group] or [file.mode]
    return {bit for bit in (2, 4) for bits in granted if bits & bit}


def test_no_user_keeps_a_revoked_right_or_gets_to_read_new_content():
    rng = random.Random(0)

    def any_rights():
        mode = 0o600 | rng.randrange(64)
        named = [(tag, rng.randrange(8), id_) for tag in (NAMED_USER, GROUP) for id_ in (1, 2) if rng.random() < 0.3]
        xattrs = ((ACCESS_ACL, packed_acl.acl(mode, *named, (GROUP_OBJ, rng.randrange(8), 0))),) if named else ()
        return {"mode": mode, "gid": rng.choice((1, 2)), "xattrs": xattrs}

    for _ in range(3000):
        first, second = any_rights(), any_rights()
        base = rng.choice((BASE, written(8, **second)))
        loser, winner = written(1, over=base, **first), written(2, over=base, size=rng.randrange(2), **second)
        result = merged(loser, winner)
        for who in product((1, 2, 3), ((), (1,), (2,), (1, 2))):
            assert access(result, *who) <= access(loser, *who)
            assert not winner.size or access(result, *who) - {2} <= access(winner, *who)


@pytest.mark.parametrize("xattrs", [(), acl(6, 4)])
def test_the_acl_fits_the_mode(xattrs):
    base = written(8, 0o664, xattrs=xattrs)
    result = merged(written(1, 0o640, over=base, xattrs=acl(4, 0)), written(2, 0o664, over=base, size=1))
    assert (result.mode, result.xattrs) == (0o640, acl(4, 0))


@pytest.mark.parametrize(
    "loser",
    [
        written(1, 0o600, author="?b"),
        written(1, 0o600, over=replace(BASE, version=VersionVector())),
        owner_only(written(1)),
        as_repeat(unmarked(1, 0o600)),
    ],
    ids=["found", "another file", "restricted", "repeat"],
)
def test_what_narrows_nothing(loser):
    assert merged(loser, written(2)).mode == 0o644


def test_all_orders_give_the_same_rights():
    versions = written(1, 0o660), written(2, 0o646), written(3, 0o666), written(3, 0o666, over=written(3))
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


@pytest.mark.parametrize(
    ("before", "after", "mode"),
    [
        ((0o644, 0, 0), (0o600, 0, 0), 0o600),
        ((0o4755, 0, 0), (0o755, 0, 0), 0o755),
        ((0o640, 0, USER), (0o640, 0, WEB), 0o600),
        ((0o600, 0, 0), (0o644, 0, 0), 0o600),
    ],
)
def test_a_conflict_copy_loses_the_rights_that_the_winner_has_revoked(before, after, mode):
    base = written(8, *before)
    loser, winner = written(1, *before, over=base, size=1), written(2, *after, over=base, size=2)
    (copy,) = merge(loser, winner).copies
    assert is_copy(copy) and (copy.mode, copy.uid, copy.gid) == (mode, *before[1:])
    assert merged(copy, copy_of(loser)) == copy  # an earlier release makes that
    assert merged(copy, cleared(copy_of(loser))).deleted


def test_a_copy_keeps_the_rights_that_only_its_writer_has_given():
    base = written(8, 0o600)
    (copy,) = merge(written(1, 0o644, over=base, size=1), written(2, 0o600, over=base, size=2)).copies
    assert copy.mode == 0o644


def test_copies_that_nodes_make_in_any_order_end_with_the_narrowest_rights():
    loser, earlier, winner = written(2, size=1), written(1, 0o640), written(3, 0o604, size=2)
    copies = [merge(one, other).copies[0] for one in (loser, merged(loser, earlier)) for other in (winner, written(3))]
    assert {reduce(merged, order).mode for order in permutations(copies)} == {0o600}
    assert merged(copies[1], copies[3]).mode == 0o640
