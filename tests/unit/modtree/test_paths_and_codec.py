"""Paths that only validation makes, and entries as bytes."""

from __future__ import annotations

import contextlib
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from l2sync.modtree import (
    ENTRY,
    MAX_DEPTH,
    MAX_NAME,
    MAX_PATH,
    MOVED,
    Chunk,
    Entry,
    InvalidPath,
    MalformedEntry,
    ModTree,
    ancestors,
    child_path,
    cleared,
    compact,
    conflict_path,
    copy_of,
    covers,
    directories_above,
    expand,
    is_private,
    is_too_long,
    join_path,
    leads_to_private,
    lingering,
    name,
    pack_chunks,
    pack_entry,
    parent,
    split_path,
    tree_path,
    unpack_entry,
)
from tests.adversarial.sizes import held

from .make import entries, file, nothing, written


@pytest.mark.parametrize(
    "raw",
    [b"/a", b"a/", b"a//b", b".", b"..", b"a/../b", b"a/./b", b"a\0b", b".l2sync", b".l2sync/x", b"n" * 256],
)
def test_bytes_that_lead_out_of_the_tree_or_into_the_agent_s_own_place_are_no_path(raw: bytes) -> None:
    with pytest.raises(InvalidPath):
        tree_path(raw)


_PRIVATE_SPELLED = [
    b".L2SYNC",
    b".L2sYnC/x",
    ".l2\u017fync".encode(),
    ".l2\u200bsync/id".encode(),
    "\ufeff.L2\u00ad\u200dSYNC\ufe0f".encode(),
    "\U000e0001.l2sync".encode(),
    b".l2sync.",
    b".L2SYNC. ./x",
    b".l2sync::$INDEX_ALLOCATION/x",
    b"L2SYNC~1/id",
    b"l2sync~9",
    b"l20F3a~1",
]


@pytest.mark.parametrize("raw", _PRIVATE_SPELLED)
def test_no_spelling_that_leads_there_where_case_does_not_count_is_a_path(raw: bytes) -> None:
    """As ext4 and f2fs fold case, as vfat, exFAT and NTFS cut names short and make short ones."""
    with pytest.raises(InvalidPath):
        tree_path(raw)
    with pytest.raises(InvalidPath):
        join_path(tree_path(b""), raw)
    assert leads_to_private(raw) and is_private(raw.partition(b"/")[0])
    assert tree_path(b"a/" + raw) == b"a/" + raw, "only at the top"


@pytest.mark.parametrize(
    "raw", [b".l2sync2", b"l2sync", b".l2syncignore", b".l2\xffsync", b"L2SYNC~", b".l\xc2\xb2sync"]
)
def test_names_that_are_only_like_it_are_paths(raw: bytes) -> None:
    assert tree_path(raw) == raw and not leads_to_private(raw)


@pytest.mark.parametrize("raw", [b"", b"a", b"a/b", b"\xff\xfe/\n", b"..a/b..", b"a/.l2sync", b"n" * 255])
def test_any_other_bytes_are(raw: bytes) -> None:
    assert tree_path(raw) == raw


def test_a_directory_covers_what_is_below_it_and_not_its_neighbours() -> None:
    assert covers(tree_path(b"a"), tree_path(b"a/b")) and covers(tree_path(b""), tree_path(b"z"))
    assert not covers(tree_path(b"a"), tree_path(b"ab")) and parent(tree_path(b"a")) == b""


@pytest.mark.parametrize("raw", [b"a", b"a/b", b"a/b/c"])
def test_a_path_comes_apart_into_its_directory_and_its_name_and_together_again(raw: bytes) -> None:
    path = tree_path(raw)
    above, child = split_path(path)
    assert (above, child) == (parent(path), name(path))
    assert child_path(above, child) == join_path(above, child) == path


def test_nothing_is_held_beside_an_entry() -> None:
    made = written(file(b"a", b"data"))
    assert not (unpack_entry(pack_entry(made))[0].__dict__ or made.__dict__)


@pytest.mark.system
@given(entries(), st.integers(0, 10_000), st.integers(0, 255))
def test_what_can_be_read_can_be_packed_in_no_other_way(entry: Entry, at: int, byte: int) -> None:
    packed = bytearray(pack_entry(entry))
    packed[at % len(packed)] = byte
    with contextlib.suppress(MalformedEntry):
        read, end = unpack_entry(bytes(packed))
        assert pack_entry(replace(read)) == packed[:end], "a copy is packed anew"


@given(entries())
def test_an_entry_survives_packing(entry: Entry) -> None:
    packed = pack_entry(entry)
    assert unpack_entry(b"??" + packed, 2) == (entry, 2 + len(packed))


@pytest.mark.system
@given(entries())
def test_the_hand_packed_bytes_are_those_of_the_declaration(entry: Entry) -> None:
    told = ENTRY.parse(pack_entry(entry))
    assert ENTRY.build(told) == pack_entry(entry)
    assert told.path == entry.path and told.size == entry.size and told.mode == entry.mode
    assert told.mtime * 10**9 + told.mtime_ns == entry.mtime_ns
    assert [(d.replica, d.counter) for d in told.version] == list(entry.version.dots)


def test_only_content_of_one_chunk_has_an_only_hash() -> None:
    one, two = Chunk(b"1" * 32, 7), Chunk(b"2" * 32, 5)
    expected = {(): None, (one,): one.hash, (one, two): None}
    for chunks, only in expected.items():
        assert replace(file(b"f"), chunks=pack_chunks(list(chunks))).only_hash == only


def test_garbage_is_malformed_and_never_anything_else() -> None:
    rng = Random(4)
    good = pack_entry(written(file(b"a/b", b"data")))
    refused = 0
    for _ in range(5000):
        blob = bytearray(good if rng.random() < 0.8 else rng.randbytes(rng.randrange(200)))
        for _ in range(rng.randrange(1, 4)):
            if blob:
                blob[rng.randrange(len(blob))] = rng.randrange(256)
        del blob[rng.randrange(len(blob) + 1) if rng.random() < 0.2 else len(blob) :]
        try:
            entry, _ = unpack_entry(bytes(blob))
        except MalformedEntry:
            refused += 1
        else:
            assert unpack_entry(pack_entry(entry))[0] == entry, "what is taken can be passed on"
    assert 1000 < refused < 5000


def test_an_entry_whose_chunks_do_not_add_up_is_malformed() -> None:
    good = bytearray(pack_entry(written(file(b"a", b"data"))))
    good[-1] += 1
    with pytest.raises(MalformedEntry):
        unpack_entry(bytes(good))


def test_a_path_has_so_many_names_and_a_copy_beside_it_is_a_path_too() -> None:
    longest = b"/".join([b"n" * MAX_NAME] * MAX_DEPTH)
    assert len(longest) == MAX_PATH and tree_path(longest) == longest
    assert tree_path(conflict_path(written(file(longest))))
    for bad in (b"/".join([b"n"] * (MAX_DEPTH + 1)), b"d/" + b"n" * (MAX_NAME + 1)):
        assert is_too_long(bad)
        with pytest.raises(InvalidPath):
            tree_path(bad)


def test_the_directories_above_many_paths_are_those_above_each() -> None:
    paths = [tree_path(path) for path in (b"", b"a", b"a/b/c", b"a/b/d/e", b"x/y")]
    assert directories_above(paths) == {above for path in paths for above in ancestors(path)}


def test_what_repeats_in_an_entry_takes_little_room() -> None:
    hole = pack_chunks([Chunk(b"h" * 32, 1 << 27)])
    one = replace(written(file(b"a")), size=100_000 << 27, chunks=hole * 100_000)
    packed = pack_entry(one)
    assert expand(compact(packed)) == packed and len(compact(packed)) < 4096
    tree = ModTree([one])
    assert tree.get(one.path) == one and held(tree) < 10_000
    assert list(one.chunk_runs()) == [(Chunk(b"h" * 32, 1 << 27), 100_000)]


def test_what_does_not_repeat_is_kept_as_it_is() -> None:
    chunks = [Chunk(Random(number).randbytes(32), 1 << 20) for number in range(1000)]
    one = replace(written(file(b"a")), size=1000 << 20, chunks=pack_chunks(chunks))
    packed = pack_entry(one)
    assert compact(packed) is packed and expand(packed) is packed
    assert ModTree([one]).get(one.path) == one
    with pytest.raises(MalformedEntry):
        expand(compact(bytes(10_000))[:-3])


@pytest.mark.parametrize("at", [0, 1_800_000_000, MOVED - 1])
def test_whatever_deletion_is_taken_may_become_a_directory_that_lingers(at: int) -> None:
    """Else one message would have every later comparison fail, and blamed on who asks for it."""
    grave = written(replace(nothing(b"d"), size=at | MOVED))
    for entry in (grave, lingering(grave)):
        assert unpack_entry(pack_entry(entry))[0] == entry
    for beyond in (2 * MOVED, (1 << 64) - 1):
        with pytest.raises(MalformedEntry, match="time of deletion"):
            unpack_entry(pack_entry(replace(grave, size=beyond)))


def test_a_copy_from_a_far_future_goes_as_any_other() -> None:
    copy = copy_of(written(replace(file(b"f"), mtime_ns=((1 << 62) | MOVED) * 1_000_000_000)))
    grave = cleared(copy)
    assert not grave.moved and unpack_entry(pack_entry(grave))[0] == grave
