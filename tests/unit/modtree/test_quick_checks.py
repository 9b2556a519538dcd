"""The quick tests for common paths and entries give the verdict of the full checks."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from l2sync.modtree import (
    MOST_CHUNK,
    Entry,
    InvalidPath,
    Kind,
    MalformedEntry,
    VersionVector,
    codec,
    fault,
    pack_entry,
    paths,
    tree_path,
    unfit,
    unpack_entry,
)

from .make import file, written

PARTS = [b"a", b"/", b".", b"..", b"\0", b"2", b"\n", b".l2sync", b"L2SYNC~1", b"\xef\xbb\xbf", b"n" * 254, b"d/" * 127]
raw_paths = st.lists(st.sampled_from(PARTS), max_size=5).map(b"".join)
lengths = st.sampled_from([0, 1, 4, MOST_CHUNK, MOST_CHUNK + 1])
dots = st.tuples(st.sampled_from([0, 1, 2]), st.sampled_from([0, 1, 2, 1 << 63]))
FIELDS = {
    "path": raw_paths,
    "kind": st.sampled_from(Kind),
    "mode": st.sampled_from([-1, 0, 0o7777, 0o10000]),
    "size": lengths,
    "chunks": st.lists(lengths.map(lambda length: bytes(32) + length.to_bytes(4)), max_size=2).map(b"".join),
    "target": st.just(b"t"),
    "rdev": st.just(1),
    "xattrs": st.sampled_from([((b"user.a", b""),), ((b"other.a", b""),)]),
    "dot": dots,
    "version": st.lists(dots, max_size=2).map(VersionVector),
}


@st.composite
def nearly_valid(draw: st.DrawFn) -> Entry:
    changed = draw(st.sets(st.sampled_from(sorted(FIELDS)), max_size=2))
    return replace(written(file(b"d/f", b"text")), **{field: draw(FIELDS[field]) for field in sorted(changed)})


def unpacked(data: bytes) -> tuple[Entry, int, bytes] | None:
    try:
        entry, end = unpack_entry(data)
    except MalformedEntry:
        return None
    return entry, end, pack_entry(entry)


def is_valid(raw: bytes) -> bool:
    try:
        tree_path(raw)
    except InvalidPath:
        return False
    return True


@settings(max_examples=300)
@given(raw_paths)
def test_an_ordinary_path_is_valid(raw: bytes) -> None:
    quick = is_valid(raw)
    with patch.object(paths, "is_ordinary", lambda raw: False):
        assert is_valid(raw) == quick


@pytest.mark.system
@settings(max_examples=300)
@given(nearly_valid())
def test_a_small_file_has_the_faults_that_the_full_checks_find(entry: Entry) -> None:
    quick = fault(entry), unfit(entry)
    with patch.object(codec, "_is_small_file", lambda seen: False):
        assert (fault(entry), unfit(entry)) == quick
    if quick[0] is None:
        codec._check_version(entry)  # noqa: SLF001 - the full check


@pytest.mark.system
@settings(max_examples=300)
@given(nearly_valid())
def test_a_small_file_is_unpacked_only_if_it_has_no_fault(entry: Entry) -> None:
    if entry.mode >= 0:
        assert (unpacked(pack_entry(entry)) is None) == (fault(entry) is not None)


def test_a_changed_copy_of_a_checked_entry_is_checked_again() -> None:
    entry, _ = unpack_entry(pack_entry(written(file(b"d/f", b"text"))))
    assert fault(entry) is None and fault(replace(entry, path=b"../f")) is not None
