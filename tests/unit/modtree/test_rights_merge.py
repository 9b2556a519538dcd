"""Rights merge apart from content (decision 158): the outcomes of pairs of concurrent changes."""

from __future__ import annotations

from functools import reduce
from itertools import permutations

import pytest
from msgspec.structs import replace

from l2sync.modtree import Kind, VersionVector, merge
from l2sync.modtree.access import Access
from l2sync.modtree.acl import ACCESS_ACL, DEFAULT_ACL
from l2sync.modtree.merge import cleared, copy_of, is_copy, supersedes
from l2sync.modtree.owner_names import Account, name_id, names_in, with_names
from l2sync.modtree.repeats import as_repeat
from l2sync.modtree.restriction_marks import restriction_marks
from l2sync.modtree.rights_version import CAPABILITY, as_confined, is_changed_in_place, with_reissued_marks
from l2sync.modtree.version import MOST_DOTS
from tests.rig.packed_acl import acl

from .histories import changed, created, deleted, merged, replaced, resolved, touched
from .kernel_access import NAMED_USER, OWNING_GROUP, granted

WEB, BOB, ALICE = 33, 1000, 1001
BASE = created()
CAPABLE = ((CAPABILITY, b"x"),)
BOB_BY_DEFAULT = ((DEFAULT_ACL, acl(0o750, (NAMED_USER, 5, BOB), (OWNING_GROUP, 5, 0))),)
either_wins = pytest.mark.parametrize(("one", "other"), [(1, 2), (2, 1)], ids=["second wins", "first wins"])
either_kind = pytest.mark.parametrize("kind", [Kind.FILE, Kind.DIR], ids=["file", "directory"])


def readers(*users, mode=0o640):
    entries = (*((NAMED_USER, 4, user) for user in users), (OWNING_GROUP, 4, 0))
    return {"mode": mode, "xattrs": ((ACCESS_ACL, acl(mode, *entries)),)}


def rights(entry):
    return entry.mode, entry.uid, entry.gid


def unmarked(old, host, **fields):
    """A write as 0.2.0 makes it."""
    dot = host << 40, old.version.counter(host << 40) + 1
    return replace(old, dot=dot, version=old.version.advance(*dot), **fields)


CHANGES = {
    "grant": {"mode": 0o666},
    "revoke": {"mode": 0o600},
    "chown": {"uid": WEB},
    "chgrp": {"gid": WEB},
    "all three": {"mode": 0o660, "uid": WEB, "gid": WEB},
    "setfacl": readers(BOB),
}
each_change = pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)


@either_wins
@each_change
@pytest.mark.parametrize("data", [b"new", b"old"], ids=["edit", "touch"])
def test_a_change_of_rights_and_a_write_both_take_effect(one, other, change, data):
    chmod, write = changed(BASE, one, **change), changed(BASE, other, data)
    result, copies = resolved(chmod, write)
    assert (result.look(), copies) == (replace(write, **change).look(), ())
    assert supersedes(result, chmod) and supersedes(result, write)


@either_wins
@either_kind
def test_a_former_owners_grant_does_not_reach_what_root_has_reclaimed(one, other, kind):
    base = created(kind=kind, mode=0o700, uid=BOB)
    result, copies = resolved(changed(base, one, uid=0), changed(base, other, mode=0o777))
    assert ((result.uid, result.mode), copies) == ((0, 0o700), ())


@each_change
def test_an_edit_with_an_older_time_beats_a_change_of_rights(change):
    write = changed(BASE, 1, b"new", mtime_ns=0)
    assert resolved(changed(BASE, 2, **change), write).winner.look() == replace(write, **change).look()


@either_wins
@each_change
def test_a_deletion_beats_a_change_of_rights(one, other, change):
    chmod = changed(BASE, one, **change)
    for version in (chmod, changed(chmod, one, mode=0o400), changed(chmod, 3, gid=BOB)):
        result, copies = resolved(version, deleted(BASE, other))
        assert result.deleted and not copies


@pytest.mark.parametrize(
    "version",
    [
        touched(BASE, 1),
        changed(BASE, 1, link_group=b"g" * 16),
        changed(BASE, 1, mode=0o600, mtime_ns=2),
        changed(changed(BASE, 1, b"new"), 1, mode=0o600),
        changed(changed(BASE, 1, mode=0o600), 1, b"new"),
        replaced(BASE, 1, mode=0o600),
    ],
    ids=["touch", "hard link", "chmod with a touch", "edit, chmod", "chmod, edit", "replacement"],
)
def test_what_beats_a_deletion(version):
    assert merged(version, deleted(BASE, 2)).look() == version.look()


def test_an_edit_that_was_followed_by_a_chmod_is_kept_as_a_copy():
    loser = changed(changed(BASE, 1, b"first"), 1, mode=0o640)
    result, (copy,) = resolved(loser, winner := changed(BASE, 2, b"second"))
    assert result.same_content(winner) and copy.same_content(loser) and result.mode == copy.mode == 0o640


@either_wins
@either_kind
@pytest.mark.parametrize(
    ("before", "first", "second", "expected"),
    [
        (0o700, {"uid": WEB}, {"gid": BOB}, (0o700, WEB, BOB)),
        (0o700, {"uid": WEB}, {"mode": 0o750}, (0o750, WEB, 0)),
        (0o755, {"gid": WEB}, {"mode": 0o750}, (0o750, 0, WEB)),
        (0o700, {"mode": 0o750}, {"mode": 0o705}, (0o755, 0, 0)),
        (0o777, {"mode": 0o757}, {"mode": 0o775}, (0o755, 0, 0)),
        (0o755, {"mode": 0o775}, {"mode": 0o750}, (0o750, 0, 0)),
        (0o750, {"mode": 0o755, "uid": WEB}, {"mode": 0o770, "gid": BOB}, (0o775, WEB, BOB)),
    ],
)
def test_owner_group_and_permissions_merge_separately(one, other, kind, before, first, second, expected):
    base = created(kind=kind, mode=before)
    result, copies = resolved(changed(base, one, **first), changed(base, other, **second))
    assert (rights(result), copies) == (expected, ())


@either_wins
@either_kind
def test_the_host_whose_chown_loses_takes_the_other_in_place(one, other, kind):
    base = created(kind=kind)
    sides = changed(base, one, uid=BOB), changed(base, other, uid=ALICE)
    result, _ = resolved(*sides)
    assert all(is_changed_in_place(side, result) for side in sides if side.uid != result.uid)


@either_wins
def test_a_removed_default_acl_does_not_return_with_a_concurrent_change(one, other):
    base = created(kind=Kind.DIR, mode=0o755, xattrs=BOB_BY_DEFAULT)
    result, _ = resolved(changed(base, one, xattrs=()), changed(base, other, mode=0o750))
    assert (result.mode, result.xattrs) == (0o750, ())


@either_wins
def test_a_default_acl_that_comes_with_a_revocation_outlasts_a_concurrent_grant(one, other):
    base = created(kind=Kind.DIR, mode=0o755)
    result, _ = resolved(changed(base, one, mode=0o750, xattrs=BOB_BY_DEFAULT), changed(base, other, mode=0o775))
    assert (result.mode, result.xattrs) == (0o750, BOB_BY_DEFAULT)


@either_kind
def test_of_two_chowns_one_stands_with_its_group(kind):
    base = created(kind=kind)
    result = merged(changed(base, 1, uid=BOB, gid=BOB), changed(base, 2, uid=ALICE, gid=ALICE))
    assert rights(result) in {(base.mode, BOB, BOB), (base.mode, ALICE, ALICE)}


@either_wins
@pytest.mark.parametrize(
    ("before", "first", "second", "expected"),
    [((WEB,), (WEB, BOB), (WEB, ALICE), [WEB, BOB, ALICE]), ((WEB, BOB, ALICE), (WEB, BOB), (WEB, ALICE), [WEB])],
    ids=["two grants", "two revocations"],
)
def test_two_changes_of_an_acl(one, other, before, first, second, expected):
    base = created(**readers(*before))
    result = Access.of(merged(changed(base, one, **readers(*first)), changed(base, other, **readers(*second))))
    assert [user for user in (WEB, BOB, ALICE) if granted(result, user, ())] == expected


@either_wins
def test_a_new_file_in_a_directory_undoes_no_change_of_its_rights(one, other):
    base = created(kind=Kind.DIR, mode=0o750)
    for change in ({"mode": 0o700}, {"mode": 0o755}, {"uid": WEB}):
        chmod = changed(base, one, **change)
        assert rights(merged(chmod, touched(base, other))) == rights(chmod)


@either_wins
@pytest.mark.parametrize(("closed", "wide"), [(0o700, 0o755), (0o750, 0o755), (0o700, 0o750)], ids=oct)
def test_of_two_new_directories_the_more_closed_stands(one, other, closed, wide):
    assert merged(created(one, Kind.DIR, mode=closed), created(other, Kind.DIR, mode=wide)).mode == closed


@either_wins
def test_a_replaced_file_passes_no_owner_and_no_grant(one, other):
    base = created(mode=0o640, gid=WEB)
    own, edit = replaced(base, one, b"own", mode=0o666, uid=BOB, gid=BOB), changed(base, other, b"secret")
    result, (copy,) = resolved(own, edit)
    assert rights(result if result.same_content(edit) else copy) == (0o640, 0, WEB)
    assert rights(copy if result.same_content(edit) else result) == (0o666, BOB, BOB)


@either_wins
def test_a_replacement_takes_no_concurrent_chown_or_grant(one, other):
    own = replaced(BASE, one, b"own", mode=0o640, uid=BOB)
    result, copies = resolved(own, changed(BASE, other, mode=0o4777, uid=WEB))
    assert (result.look(), copies) == (own.look(), ())


def test_a_narrower_replacement_narrows_the_edit_that_beats_it():
    assert rights(merged(replaced(BASE, 1, b"own", mode=0o600, uid=BOB), changed(BASE, 2, b"new"))) == (0o600, 0, 0)


@either_wins
@pytest.mark.parametrize("privilege", [{"mode": 0o4755}, {"mode": 0o2755}, {"xattrs": CAPABLE}], ids=str)
@pytest.mark.parametrize("change", [{"data": b"new"}, {"uid": WEB}, {"gid": WEB}], ids=str)
def test_privileges_pass_to_no_other_content_or_owner(one, other, privilege, change):
    base = created(mode=0o755, uid=BOB, gid=BOB)
    write = changed(base, other, **change)
    assert merged(changed(base, one, **privilege), write).look() == write.look()


@either_wins
@pytest.mark.parametrize("privilege", [{"mode": 0o4755}, {"xattrs": CAPABLE}], ids=str)
def test_a_touch_neither_removes_privileges_nor_brings_them_back(one, other, privilege):
    plain, privileged = created(mode=0o755), created(**{"mode": 0o755} | privilege)
    for base, wanted in (plain, privileged), (privileged, plain):
        result = merged(changed(base, one, mode=wanted.mode, xattrs=wanted.xattrs), touched(base, other))
        assert (result.mode, result.xattrs) == (wanted.mode, wanted.xattrs)


def test_a_file_that_beats_a_deletion_keeps_the_rights_that_it_was_deleted_with():
    edit = changed(BASE, 2, b"new")
    assert merged(deleted(changed(BASE, 1, mode=0o600), 1), edit).mode == 0o600
    assert merged(deleted(changed(BASE, 1, mode=0o666), 1), edit).mode == 0o644
    assert merged(deleted(BASE, 1), unmarked(BASE, 2, mode=0o666)).mode == 0o666


def test_two_changes_by_agents_without_marks_leave_what_both_allow():
    assert merged(unmarked(BASE, 1, mode=0o640), unmarked(BASE, 2, mode=0o705)).mode == 0o600


def restricted(file):
    """As 0.3.0 restricts a file to its owner."""
    return replace(file, mode=0o600, version=file.version.advance(restriction_marks(file)[0], 1))


@pytest.mark.parametrize(
    "loser",
    [
        replace(changed(BASE, 1, mode=0o600), author="?b"),
        created(1, mode=0o600),
        restricted(touched(BASE, 1)),
    ],
    ids=["found", "another file", "restricted"],
)
def test_what_narrows_nothing(loser):
    assert merged(loser, touched(BASE, 2)).mode == 0o644


def test_a_repeat_yields_to_a_change_of_rights():
    base = created(mode=0o600)
    assert merged(as_repeat(unmarked(base, 2)), changed(base, 1, mode=0o644)).mode == 0o644


def test_two_steps_beside_a_touch_end_as_one_does():
    first = changed(BASE, 1, mode=0o640)
    for order in permutations((first, changed(first, 1, gid=WEB), touched(BASE, 2))):
        assert rights(reduce(merged, order)) == (0o640, 0, WEB)


def test_each_edit_that_has_not_seen_a_chown_gets_it():
    result, log = changed(BASE, 1, uid=WEB), BASE
    for number in range(5):
        log = changed(log, 2, b"line %d" % number)
        result, copies = resolved(result, log)
        assert (result.look(), copies) == (replace(log, uid=WEB).look(), ())


def test_a_user_who_has_seen_the_result_can_widen_it():
    result = merged(changed(BASE, 1, mode=0o600), touched(BASE, 3))
    assert merged(merged(result, touched(BASE, 2)), changed(result, 3, mode=0o644)).mode == 0o644


def test_the_result_supersedes_that_of_an_earlier_release():
    loser, winner = changed(BASE, 1, mode=0o600), touched(BASE, 2)
    assert supersedes(merged(loser, winner), replace(winner, version=winner.version.join(loser.version)))


@either_wins
def test_an_owner_and_a_group_pass_with_their_names(one, other):
    bob, web = Account("user", b"bob"), Account("group", b"web")
    carol = Account("user", b"carol")
    base = created(uid=name_id(carol.name), xattrs=with_names(BASE, {carol}).xattrs)
    chown = changed(base, one, uid=name_id(bob.name), xattrs=with_names(BASE, {bob}).xattrs)
    chgrp = changed(base, other, b"new", gid=name_id(web.name), xattrs=with_names(BASE, {carol, web}).xattrs)
    result, copies = resolved(chown, chgrp)
    assert (result.uid, result.gid, copies) == (name_id(bob.name), name_id(web.name), ())
    assert sorted(names_in(result).values()) == [b"bob", b"web"]


def reissued(entry, host, new_host):
    """A host's provisional writes, under a new replica id."""
    dot = new_host << 40, 1
    renewed = replace(entry, dot=dot, version=entry.version.cut(host << 40, 0).advance(*dot))
    return with_reissued_marks(renewed, entry, host << 40, 0, dot)


@each_change
def test_a_reissued_change_of_rights_merges_as_the_original(change):
    chmod = changed(BASE, 1, **change)
    for other in (changed(BASE, 2, b"new"), deleted(BASE, 2)):
        result, copies = resolved(reissued(chmod, 1, 3), other)
        assert (result.look(), copies) == (merged(chmod, other).look(), ())


def test_a_reissued_edit_is_not_taken_for_the_chmod_that_followed_it():
    version = reissued(changed(changed(BASE, 1, b"new"), 1, mode=0o600), 1, 3)
    assert merged(version, deleted(BASE, 2)).look() == version.look()


def test_a_reissued_change_is_not_taken_for_one_that_a_rollback_has_undone():
    forgotten = changed(changed(BASE, 1, mode=0o640), 1, mode=0o666)
    assert merged(reissued(changed(BASE, 1, mode=0o600), 1, 2), touched(forgotten, 3)).mode == 0o600


@pytest.mark.parametrize("dots", [MOST_DOTS // 2 - 2, MOST_DOTS // 2, MOST_DOTS - 1, MOST_DOTS])
@pytest.mark.parametrize("change", [{"mode": 0o600}, {"uid": WEB}], ids=str)
def test_a_full_vector_loses_neither_an_edit_nor_new_rights(dots, change):
    others = (((100 + number) << 40, 1) for number in range(dots - 1))
    base = replace(BASE, version=VersionVector((*BASE.version.dots, *others)))
    edit = changed(base, 2, b"new")
    assert merged(changed(base, 1, **change), edit).look() == replace(edit, **change).look()


@pytest.mark.parametrize(
    ("before", "after", "mode"), [(0o644, 0o600, 0o600), (0o4755, 0o755, 0o755), (0o600, 0o644, 0o600)], ids=oct
)
def test_a_conflict_copy_loses_the_rights_that_the_winner_has_revoked(before, after, mode):
    base = created(mode=before)
    loser = changed(base, 1, b"first")
    (copy,) = resolved(loser, changed(base, 2, b"second", mode=after)).copies
    assert is_copy(copy) and copy.mode == mode
    assert merged(copy, copy_of(loser)) == copy  # an earlier release makes that
    assert merged(copy, cleared(copy_of(loser))).deleted


def test_a_copy_keeps_the_rights_that_only_its_writer_has_given():
    base = created(mode=0o600)
    (copy,) = resolved(changed(base, 1, b"first", mode=0o644), changed(base, 2, b"second")).copies
    assert copy.mode == 0o644


def test_copies_that_nodes_make_in_any_order_end_with_the_narrowest_rights():
    loser, earlier = changed(BASE, 2, b"first"), changed(BASE, 1, mode=0o640)
    winners = changed(BASE, 3, b"second", mode=0o604), changed(BASE, 3, b"second")
    copies = [merge(one, other).copies[0] for one in (loser, merged(loser, earlier)) for other in winners]
    assert {reduce(merged, order).mode for order in permutations(copies)} == {0o600}


CLOSED = created(kind=Kind.DIR, mode=0o750)


def test_a_confinement_replaces_its_file_and_yields_to_a_later_chmod():
    narrower = as_confined(BASE, CLOSED)
    assert narrower.mode == 0o640 and resolved(BASE, narrower) == (narrower, ())
    assert as_confined(narrower, CLOSED) is narrower
    assert merged(narrower, changed(narrower, 1, mode=0o644)).mode == 0o644


def test_a_confinement_holds_for_a_concurrent_edit_and_undoes_no_deletion():
    narrower, edit = as_confined(BASE, CLOSED), changed(BASE, 1, b"new")
    result, copies = resolved(narrower, edit)
    assert (result.look(), copies) == (replace(edit, mode=0o640).look(), ())
    assert merged(narrower, deleted(BASE, 1)).deleted


def test_the_copy_of_a_confined_file_is_not_widened_by_that_of_its_former_version():
    loser, winner = created(1), created(2, mtime_ns=2, size=0, chunks=b"")
    copies = [resolved(version, winner).copies[0] for version in (loser, as_confined(loser, CLOSED))]
    assert merged(*copies).mode == 0o640
