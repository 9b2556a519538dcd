"""Packed files of which only the version is new change the index alone."""

import pytest
from msgspec.structs import replace

from l2sync.modtree import packed_entries
from tests.rig.replica import as_on_the_wire, packed_targets

PEER = 1 << 40


def merged(entry):
    return replace(entry, version=entry.version.advance(PEER, 1))


def rewritten(entry):
    return replace(merged(entry), dot=(PEER, 1))


@pytest.fixture
def a(replica):
    a = replica("a")
    for name in ("f", "g"):
        (a.root / name).write_text(name)
    a.scan()
    return a


@pytest.mark.parametrize("renew", [merged, rewritten])
def test_they_are_never_unpacked(a, monkeypatch, renew):
    entries, before = [renew(a.entries[path]) for path in (b"f", b"g")], (a.root / "f").stat()
    batch, targets = as_on_the_wire(entries), packed_targets(list(map(a.target, entries)))
    with monkeypatch.context() as patch:
        patch.setattr(packed_entries, "unpack_entry", None)
        assert a.store.prepare((7, 1), batch, [one.chunk_list()[0] for one in entries]).missing == []
        result = a.store.commit((7, 1), targets)
    assert list(result.applied) == entries == [a.store.index.entry(one.path) for one in entries]
    assert (a.root / "f").stat() == before and not a.store.scan(None)


def test_a_rewrite_waits_for_the_scan_of_a_user_s_change(a):
    (a.root / "f").write_text("edited")
    result = a.commit(*a.prepare(rewritten(a.entries[path]) for path in (b"f", b"g")))
    assert (result.changed, [one.path for one in result.applied]) == ([b"f"], [b"g"])


def test_a_merge_leaves_a_user_s_change_to_the_next_scan(a):
    (a.root / "f").write_text("edited")
    a.commit(*a.prepare([merged(a.entries[b"f"])]))
    assert [one.path for one in a.scan()] == [b"f"]


def test_an_edit_replaces_the_chunk_in_the_index(a):
    old = a.entries[b"f"].only_hash
    (a.root / "f").write_text("edited")
    [new] = (one.only_hash for one in a.scan(b"f"))
    assert list(a.store.index.find_chunks([old, new])) == [new]
