"""Exclude rules, and the projection of a tree by them."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.modtree import ROOT, Entry, Kind, ModTree, as_written, covers, lingering, name, pack_entry, parent
from l2sync.modtree.exclude_rules import ExcludeRules, exclude_faults
from l2sync.modtree.projection import Projection
from l2sync.modtree.tree import put_packed

COPY = b".conflict-web1-20260101-000000-0123abcd"


@pytest.mark.parametrize(
    ("patterns", "excluded", "kept"),
    [
        (["media/"], [b"media", b"media/a/b", b"site/media"], [b"media2", ROOT]),
        (["/media/"], [b"media", b"media/.l2syncignore"], [b"site/media"]),
        (["/*", "!/docs/"], [b"a", b"a/docs"], [b"docs", b"docs/a", b".l2syncignore", b"docs" + COPY]),
        (["a.iso"], [b"a" + COPY + b".iso"], [b"b.iso"]),
        (["*.conflict-*"], [], [b"a" + COPY]),
        (["a/**/[xy]", "bü?"], [b"a/x", b"a/b/y", "büx".encode()], [b"x"]),
    ],
)
def test_rules(patterns, excluded, kept) -> None:
    rules = ExcludeRules(patterns)
    assert not list(exclude_faults(patterns))
    assert list(filter(rules, excluded + kept)) == excluded
    for path in excluded + kept:
        assert rules(parent(path)) or bool(rules.among(parent(path), [name(path)])) == rules(path)


@pytest.mark.parametrize("pattern", ["", "# media", "./media", "../media", "a//b", "*/", "!docs", "a\tb"])
def test_a_misleading_pattern_is_a_fault(pattern: str) -> None:
    assert len(list(exclude_faults([pattern]))) == 1


def rebuilt(tree: ModTree, rules: ExcludeRules) -> ModTree:
    kept = [entry for entry in tree.entries() if not rules(entry.path)]
    living = [entry.path for entry in kept if not as_written(entry).deleted]
    return ModTree(one if any(covers(one.path, path) for path in living) else as_written(one) for one in kept)


@pytest.mark.parametrize("seed", range(10))
def test_a_projection_equals_a_tree_built_without_the_paths(seed: int) -> None:
    rng, rules = Random(seed), ExcludeRules(["a", "/b/c", "*7"])
    tree = ModTree(Entry(path=b"wide/%d" % number, kind=Kind.FILE) for number in range(300 * (seed == 0)))
    following = Projection(tree, rules)
    for _ in range(40):
        path = b"/".join(rng.choices([b"a", b"b", b"c"], k=rng.randint(1, 3)))
        entry = Entry(path=path, kind=rng.choice([Kind.FILE, Kind.TOMBSTONE]), mtime_ns=rng.randrange(9))
        if rng.random() < 0.2:
            tree.remove(path)
        elif entry.deleted and path.count(b"/") < 2:
            tree.put(lingering(entry))
        else:
            put_packed(tree, [pack_entry(entry)])
        expected, fresh = rebuilt(tree, rules), Projection(tree, rules)
        for one in (following, fresh):
            one.refresh()
            assert (one.root_digest, one.alive, len(one)) == (expected.root_digest, expected.alive, len(expected))
        fresh.close()
