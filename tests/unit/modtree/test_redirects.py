"""The record of a partial host's rename, and the entries that follow from it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from l2sync.modtree import (
    CONTENT_NAME,
    Entry,
    Kind,
    Observation,
    Order,
    TreePath,
    lingering,
    merge,
    pack_entry,
    to_entry,
    unpack_entry,
)
from l2sync.modtree.entry import deleted_content
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.modtree.redirects import followed, redirect_of, vacated, with_redirect

WRITER = 1 << 40
TOMBSTONE = to_entry(Observation(path=TreePath(b"shop"), kind=Kind.TOMBSTONE), None, 2 << 40, 7, "partial")


def renamed_to(new: bytes) -> Entry:
    return with_redirect(TOMBSTONE, TreePath(new), ExcludeRules(["*.iso"]), 1_700_000_000)


def write(path: bytes, number: int, old: Entry | None = None) -> Entry:
    seen = Observation(path=TreePath(path), kind=Kind.LINK, target=b"%d" % number)
    return to_entry(seen, old, WRITER, number, "whole")


def test_a_redirect_survives_the_wire_and_shows_nowhere_else() -> None:
    entry = unpack_entry(pack_entry(renamed_to(b"a/store")))[0]
    redirect = redirect_of(lingering(entry))
    assert (redirect.old, redirect.new, redirect.exclude.patterns) == (b"shop", b"a/store", ("*.iso",))
    assert lingering(entry).same_state(lingering(TOMBSTONE)) and deleted_content(entry) is None


@pytest.mark.parametrize("new", [b"", b"../store", b"/store", b".l2sync/store", b"shop", b"shop/store", b"x" * 256])
def test_a_redirect_to_an_invalid_name_is_ignored(new: bytes) -> None:
    assert redirect_of(renamed_to(new)) is None


def test_a_redirect_that_is_cut_off_is_ignored() -> None:
    value = dict(renamed_to(b"store").xattrs)[CONTENT_NAME]
    for end in range(value.index(b"store") + 1):
        assert redirect_of(replace(TOMBSTONE, xattrs=((CONTENT_NAME, value[:end]),))) is None


def test_versions_keep_their_order_and_replace_nothing_else() -> None:
    redirect = redirect_of(renamed_to(b"store"))
    second = write(b"shop/a.iso", 6, first := write(b"shop/a.iso", 5))
    assert followed(second, redirect).version.compare(followed(first, redirect).version) is Order.AFTER
    for number in (4, 9):
        assert merge(write(b"store/a.iso", number), followed(first, redirect)).copies
    assert merge(first, vacated(first, redirect)).winner.moved
    assert merge(second, vacated(first, redirect)).winner.same_state(second)
