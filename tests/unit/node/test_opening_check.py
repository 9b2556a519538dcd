"""Which pointers an `OpeningCheck` holds back while it withholds content."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, Kind, ModTree, TreePath, VersionVector
from l2sync.node.batches.opening_check import OpeningCheck
from l2sync.node.batches.probe import Probe

RENAMED = 256
"""The counter of a dot that marks a rename."""


def entry(path, kind, counter, mode=0o644, **content):
    return Entry(TreePath(path), kind, mode, version=VersionVector().advance(1, counter), dot=(1, counter), **content)


POINTERS = {
    "renamed file": entry(b"d/f", Kind.FILE, RENAMED, size=1, chunks=bytes(35) + b"\1"),
    "link": entry(b"d/f", Kind.LINK, RENAMED, 0o777, target=b"elsewhere"),
}


@pytest.fixture
def check():
    """The opening of `d` waits for `d/f`, and `d/new` is withheld."""
    tree, old = ModTree(), entry(b"d/f", Kind.FILE, 2)
    tree.put(entry(b"d", Kind.DIR, 1, 0o700))
    tree.put(old)
    openings = {b"d": entry(b"d", Kind.DIR, 4, 0o755)}
    shared = SimpleNamespace(tree=tree, joining=False, stale_rejoin=None)
    check = OpeningCheck(shared, Probe(1, 1, []), openings, 0, False, set(), set(), deferred=dict(openings))
    check.withheld[b"d/new"] = entry(b"d/new", Kind.FILE, 3)
    check._add(old, b"another digest")  # noqa: SLF001
    return check


@pytest.mark.parametrize("pointer", POINTERS.values(), ids=POINTERS)
def test_a_pointer_that_the_opening_waits_for_follows_the_withheld_content(check, pointer):
    assert check.followers([pointer], SECOND) == {b"d/f"}
    assert [(one.path, one.mode) for one in check.restrictions(SECOND)] == [(b"d/f", 0o600)]


@pytest.mark.parametrize("pointer", POINTERS.values(), ids=POINTERS)
def test_a_withheld_pointer_that_has_passed_after_the_timeout_stays(check, pointer):
    check.note_listed([pointer])
    check.followers([pointer], SECOND)
    assert not check.followers([pointer], 11 * SECOND)
    check.shared.tree.put(pointer)
    assert not list(check.restrictions(12 * SECOND))


def test_what_another_check_withholds_counts_only_where_this_one_waits(check):
    check.withheld.clear()
    check.note_withheld([entry(b"d/other", Kind.FILE, 3), POINTERS["renamed file"]])
    assert list(check.withheld) == [b"d/f"]
    assert [(one.path, one.mode) for one in check.restrictions(SECOND)] == [(b"d/f", 0o600)]
