"""The node's snapshot of the ignore rules agrees with the scans, and a padded tree with the peer that it stands for."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest

from l2sync.modtree import Entry, Kind, ModTree, TreePath, VersionVector, lingering
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.padded_tree import PaddedTree
from l2sync.store.ignore.matcher import IgnoreMatcher

NAMES = (b"a", b"a.o", b"cache", b"[x]", b"\xff\n*")
PATHS = [TreePath(b"/".join(names)) for depth in (1, 2, 3) for names in product(NAMES, repeat=depth)]
PATTERNS = (
    "*.o",
    "cache/",
    "/a",
    "a/**",
    "**/a.o",
    "!a.o",
    "*",
    "!*/",
    "/*",
    "*.[oa]",
    "\\[x]",
    "[!a]*\\*",
    "a/*/cache",
)


@pytest.mark.parametrize("seed", range(40))
def test_the_candidates_include_all_that_a_scan_ignores(seed: int) -> None:
    matcher = IgnoreMatcher(Random(seed).sample(PATTERNS, 1 + seed % 3))
    rules = matcher.in_force()
    candidates = rules.candidates(PATHS)
    for path, kind in product(PATHS, (Kind.FILE, Kind.DIR)):
        is_ignored = matcher(path, kind is Kind.DIR) or matcher.any_above(path)
        assert rules.covers(path, kind) == is_ignored and (path in candidates or not is_ignored), path


def test_paths_without_a_part_of_any_pattern_are_no_candidates() -> None:
    rules = IgnoreMatcher(["*.o", "cache/", ".*.sw[a-p]", "!a"]).in_force()
    assert rules.candidates([b"a", b"b/x.o", b"c", b"cache/cache", b"d"]) == {b"b/x.o", b"cache/cache"}


def test_a_deletion_is_ignored_only_if_a_file_and_a_directory_would_be() -> None:
    rules = IgnoreMatcher(["cache/", "*.o", "!*.o/", "/a"]).in_force()
    ignored = [path for path in (b"cache", b"cache/x", b"x.o", b"a") if rules.covers(path, Kind.TOMBSTONE)]
    assert ignored == [b"cache/x", b"a"]


def entry(path: bytes, kind: Kind, counter: int = 1) -> Entry:
    return Entry(TreePath(path), kind, 0o755, version=VersionVector(((1, counter),)), dot=(1, counter), author="a")


def test_a_deleted_directory_lingers_for_a_placeholder_and_only_while_that_lasts() -> None:
    root, gone, file = entry(b"", Kind.DIR), entry(b"d", Kind.TOMBSTONE), entry(b"d/f", Kind.FIFO)
    padded = PaddedTree(own := ModTree([root, gone]))
    padded.add(PackedEntries.of([file]))
    assert padded.root_digest == ModTree([root, lingering(gone), file]).root_digest
    assert (own.alive, padded.alive) == (1, 3)
    padded.discard([file.path])
    assert padded.root_digest == own.root_digest and padded.alive == 1


def test_a_lingering_directory_is_a_tombstone_only_by_the_word_of_the_disk() -> None:
    root, outer, inner = entry(b"", Kind.DIR), entry(b"d", Kind.TOMBSTONE), entry(b"d/s", Kind.TOMBSTONE)
    padded = PaddedTree(own := ModTree([root, lingering(outer), lingering(inner)]))
    padded.refresh()
    assert padded.root_digest == own.root_digest and not padded.leftovers
    padded.add_leftovers([inner.path])
    assert padded.root_digest == ModTree([root, outer, inner]).root_digest and padded.leftovers == {b"d", b"d/s"}
    own.put(entry(b"d/s/f", Kind.FIFO))
    padded.refresh()
    assert padded.root_digest == own.root_digest and not padded.leftovers


@pytest.mark.parametrize("path", [b"d", b"d/f"])
def test_a_file_at_or_above_its_path_ends_a_placeholder(path: bytes) -> None:
    padded = PaddedTree(own := ModTree([entry(b"", Kind.DIR), entry(b"d", Kind.DIR)]))
    padded.add(PackedEntries.of([entry(b"d/f", Kind.FIFO)]))
    own.put(entry(path, Kind.FIFO, 2))
    padded.refresh()
    assert padded.root_digest == own.root_digest and not padded.placeholders
