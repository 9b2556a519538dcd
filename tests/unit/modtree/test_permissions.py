"""Union, intersection and confinement of permissions, judged by the kernel's access check."""

from __future__ import annotations

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from l2sync.modtree.access import Access
from l2sync.modtree.acl import acl_entries
from l2sync.modtree.permissions import confined, intersection, revokes, union
from tests.rig.packed_acl import acl

from .kernel_access import GROUPS, NAMED_GROUP, NAMED_USER, OWNING_GROUP, PEOPLE, USERS, granted, permissions

pytestmark = pytest.mark.slow
many = settings(max_examples=200)
WEB = 33
SEARCH = 1
owned = st.tuples(st.sampled_from((0, *USERS)), st.sampled_from(GROUPS)).flatmap(lambda ids: permissions(*ids))
modes = permissions(has_acl=False)


def table(access):
    return [granted(access, *who) for who in PEOPLE]


@many
@given(permissions(), permissions())
@example(
    Access(0o660, 0, 11, acl(0o660, (OWNING_GROUP, 4, 0), (NAMED_GROUP, 6, 12))),
    Access(0o666, 0, 11, acl(0o666, (NAMED_USER, 4, 2), (OWNING_GROUP, 6, 0))),
)
def test_an_intersection_admits_nobody_whom_either_keeps_out(first, second):
    for who in PEOPLE:
        assert not granted(intersection(first, second), *who) & ~(granted(first, *who) & granted(second, *who))


@many
@given(permissions(), permissions())
def test_union_and_intersection_are_commutative(first, second):
    for combine in (union, intersection):
        assert table(combine(first, second)) == table(combine(second, first))


@given(permissions())
def test_union_and_intersection_are_idempotent(access):
    assert union(access, access) == intersection(access, access) == access


@given(modes, modes)
def test_without_acls_they_are_those_of_the_bits(first, second):
    assert union(first, second) == first._replace(mode=first.mode | second.mode)
    assert intersection(first, second) == first._replace(mode=first.mode & second.mode)


@many
@given(permissions(), permissions())
def test_a_change_that_takes_a_right_from_anybody_revokes(old, new):
    assert revokes(old, new) or not any(granted(old, *who) & ~granted(new, *who) for who in PEOPLE)


def test_an_entry_that_grants_what_others_have_revokes_nothing():
    old = Access(0o755, 0, 11, acl(0o755, (NAMED_USER, 5, 2), (OWNING_GROUP, 0, 0)))
    new = old._replace(acl=acl(0o755, (NAMED_USER, 5, 2), (OWNING_GROUP, 0, 0), (NAMED_GROUP, 5, 12)))
    assert not revokes(old, new)
    assert table(intersection(old, new)) == table(old)


@st.composite
def with_reader(draw, base):
    """The result of ``chmod +`` or of ``setfacl -m`` that takes nothing away."""
    mode = base.mode | draw(st.sampled_from([0, 0o040, 0o060, 0o044, 0o055]))
    if draw(st.booleans()):
        return base._replace(mode=mode)
    bits = draw(st.sampled_from([4, 5, 6])) | mode & 7 | mode >> 3 & 7
    entries = (NAMED_USER, bits, draw(st.sampled_from(USERS))), (OWNING_GROUP, mode >> 3 & 7, 0)
    return base._replace(mode=mode | bits << 3, acl=acl(mode | bits << 3, *entries))


@many
@given(st.sampled_from([0o600, 0o640, 0o644, 0o750]), st.data())
def test_the_union_of_two_grants_adds_no_right_of_its_own_and_keeps_each_entry(mode, data):
    base = Access(mode, 0, GROUPS[0])
    first, second = data.draw(with_reader(base)), data.draw(with_reader(base))
    assert not revokes(base, first) and not revokes(base, second)
    for who in PEOPLE:
        both, either = granted(first, *who) & granted(second, *who), granted(first, *who) | granted(second, *who)
        result = granted(union(first, second), *who)
        assert not result & ~either and not both & ~result
        assert result & 4 == either & 4


@pytest.mark.parametrize(
    ("first", "second", "common", "either"),
    [(0o4755, 0o755, 0o755, 0o4755), (0o2770, 0o2750, 0o2750, 0o2770), (0o1777, 0o775, 0o1775, 0o1777)],
    ids=oct,
)
def test_set_id_bits_grant_and_the_sticky_bit_denies(first, second, common, either):
    pair = Access(first, 0, 0), Access(second, 0, 0)
    assert (intersection(*pair).mode, union(*pair).mode) == (common, either)


def test_a_user_whom_one_side_names_and_the_other_admits_as_other_still_reads():
    named = Access(0o640, 0, 0, acl(0o640, (NAMED_USER, 4, 1), (OWNING_GROUP, 4, 0)))
    result = intersection(Access(0o644, 0, 0), named)
    assert (granted(result, 1, ()), granted(result, 2, ())) == (4, 0)


@pytest.mark.parametrize(
    ("file", "directory", "expected"),
    [
        ((0o644, 0, WEB), (0o750, 0, WEB), (0o640, 0, WEB)),
        ((0o644, 0, 0), (0o750, 0, WEB), (0o640, 0, WEB)),
        ((0o644, WEB, WEB), (0o750, WEB, WEB), (0o640, WEB, WEB)),
        ((0o644, 0, 0), (0o700, 0, 0), (0o600, 0, 0)),
        ((0o755, 0, 0), (0o750, 0, 0), (0o750, 0, 0)),
        ((0o644, 1000, 1000), (0o700, 0, 0), (0o600, 1000, 1000)),
        ((0o640, 0, 1000), (0o750, 0, WEB), (0o640, 0, 1000)),
        ((0o644, 0, 0), (0o755, 0, 0), (0o644, 0, 0)),
    ],
)
def test_usual_confinements_need_no_acl(file, directory, expected):
    assert confined(Access(*file), Access(*directory)) == Access(*expected)


def enters(directory, who):
    """Its owner can give himself the right."""
    return who[0] == directory.uid or bool(granted(directory, *who) & SEARCH)


@many
@given(owned, owned)
def test_a_confined_file_keeps_its_owner_and_his_bits(file, directory):
    result = confined(file, directory)
    assert (result.uid, result.mode & 0o700) == (file.uid, file.mode & 0o700)


@many
@given(owned, owned)
def test_a_confined_file_admits_no_stranger_whom_the_directory_kept_out(file, directory):
    """A stranger is in one group at most. The file doesn't name him, and treats that group as others."""
    result = confined(file, directory)
    named = {file.uid, *(number for tag, _, number in acl_entries(file.acl) if tag == NAMED_USER)}
    for user, groups in PEOPLE:
        is_stranger = len(groups) < 2 and user not in named and granted(file, user, groups) == file.mode & 7
        if is_stranger and not enters(directory, (user, groups)):
            assert not granted(result, user, groups)


@many
@given(st.sampled_from([0o644, 0o664, 0o666, 0o755]), st.sampled_from(GROUPS), owned)
def test_whom_the_directory_admitted_still_reads_a_file_that_all_could_read(mode, gid, directory):
    """Unless the directory admits others, and shuts out one of his two groups."""
    result = confined(Access(mode, 0, gid), directory)
    admitted = (who for who in PEOPLE if enters(directory, who) and (len(who[1]) < 2 or not directory.mode & SEARCH))
    assert all(granted(result, *who) & 4 for who in admitted)


def test_a_user_whom_the_directory_names_still_reads_by_the_file_s_group():
    directory = Access(0o750, 0, 0, acl(0o750, (NAMED_USER, 5, WEB), (OWNING_GROUP, 5, 0)))
    assert granted(confined(Access(0o640, 0, WEB), directory), WEB, (WEB,)) == 4


def test_the_owner_of_a_directory_that_shuts_out_his_group_still_reads():
    result = confined(Access(0o644, 0, 0), Access(0o705, 1, 11))
    assert (granted(result, 1, (11,)), granted(result, 2, (11,))) == (4, 0)


@many
@given(st.sampled_from([0o600, 0o640, 0o644, 0o664, 0o755]), st.sampled_from(GROUPS), st.booleans(), owned)
def test_a_confinement_gives_nobody_a_right(mode, gid, has_denial, directory):
    denial = acl(mode, (NAMED_USER, 0, USERS[0]), (OWNING_GROUP, mode >> 3 & 7, 0))
    result = confined(file := Access(mode, 0, gid, denial if has_denial else b""), directory)
    for who in PEOPLE:
        assert not granted(result, *who) & ~granted(file, *who)


@many
@given(owned, owned)
def test_a_second_confinement_changes_nobody_s_rights(file, directory):
    once = confined(file, directory)
    assert table(confined(once, directory)) == table(once)
