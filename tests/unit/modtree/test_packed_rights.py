"""Changes of rights on packed files get, and are read by, the same marks as those on entries."""

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from l2sync.modtree import pack_entry, to_entry
from l2sync.modtree.packed_rights import are_changed_in_place, with_rights_versions
from l2sync.modtree.rights_version import is_changed_in_place, rights, with_rights_version
from tests.unit.modtree.make import file, written

steps = st.tuples(
    st.sampled_from([1 << 40, 2 << 40]),
    st.sampled_from([0o644, 0o664, 0o600, 0o640]),
    st.sampled_from([0, 33]),
    st.sampled_from([0, 33]),
    st.sampled_from(["in place", "in place", "replaced", "written"]),
)


def history(changes):
    """Each version of a file with the one before, and whether only its rights were changed on the inode."""
    old = written(file(b"f", b"text"), 1 << 40)
    for counter, (replica, mode, uid, gid, how) in enumerate(changes, 2):
        seen = replace(file(b"f", b"%d" % counter) if how == "written" else old, mode=mode, uid=uid, gid=gid)
        new = with_rights_version(to_entry(seen, old, replica, counter, "web1"), old, how == "in place")
        yield new, old, how == "in place" and rights(old) != rights(new)
        old = new


@settings(max_examples=300, deadline=None)
@given(st.lists(steps, max_size=5))
def test_a_change_in_place_gets_the_vector_of_its_entry(changes):
    for new, old, is_in_place in history(changes):
        if is_in_place:
            bare = pack_entry(to_entry(new, None, *new.dot, new.author))
            assert with_rights_versions([bare], [pack_entry(old)], [old.chunks]) == [pack_entry(new)]


@settings(max_examples=300, deadline=None)
@given(st.lists(steps, max_size=5))
def test_the_marks_are_read_as_those_of_entries(changes):
    versions = list(history(changes))
    for at, (new, _, _) in enumerate(versions):
        for _, old, _ in versions[: at + 1]:
            if old.chunks == new.chunks and rights(old) != rights(new):
                found = are_changed_in_place([pack_entry(new)], [pack_entry(old)], [new.chunks])
                assert found == [is_changed_in_place(old, new)]
