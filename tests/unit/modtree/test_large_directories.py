"""A large directory has the digests that the protocol defines, and a change in it takes as many calls as elsewhere."""

from __future__ import annotations

from random import Random

import pytest
from blake3 import blake3

from l2sync.modtree import ROOT, Entry, ModTree, TreePath, pack_entry, paths_after, steps
from l2sync.modtree.compact import block
from tests.call_count import count_calls

from .make import file, folder, nothing, written


@pytest.fixture(autouse=True)
def divided_early(monkeypatch: pytest.MonkeyPatch) -> None:
    """Directories get sorted blocks at about 1,500 children instead of 3,600."""
    monkeypatch.setattr(block, "MAX_IN_PART", 100)


def defined_digest(entries: dict[bytes, Entry], path: bytes, below: list[list[bytes]]) -> bytes:
    """The digest of a subtree, computed from nothing. ``below``: the paths in it, as names from there on."""
    own = blake3(pack_entry(entries[path])).digest() if path in entries else bytes(32)
    children: dict[bytes, list[list[bytes]]] = {}
    for first, *rest in below:
        children.setdefault(first, []).extend([rest] if rest else [])
    buckets: dict[bytes, bytes] = {}
    for name, inside in sorted(children.items()):
        digest = defined_digest(entries, path + b"/" + name if path else name, inside)
        byte = blake3(name).digest(1)
        buckets[byte] = buckets.get(byte, b"") + len(name).to_bytes(2, "big") + name + digest
    parts = [byte + blake3(rows).digest() for byte, rows in sorted(buckets.items())]
    return blake3(own + b"".join(parts)).digest() if parts else own


@pytest.mark.system
@pytest.mark.slow
def test_digests_follow_their_definition_while_a_directory_grows_and_shrinks() -> None:
    rng, tree, entries = Random(1), ModTree(), dict[bytes, Entry]()
    for step in range(12_000):
        path = b"big/%d" % rng.randrange(3000) + rng.choice([b"", b"", b"/in", b"/in/deep"])
        if rng.random() < (0.1 if step < 7000 else 0.9):
            tree.remove(TreePath(path))
            entries.pop(path, None)
        else:
            entries[path] = written(folder(path, step))
            tree.put(entries[path])
        if step % 37 == 0:
            tree.subtree_digest(rng.choice([ROOT, TreePath(path), TreePath(b"big")]))
        if step % 1500 == 1499:
            assert tree.root_digest == defined_digest(entries, b"", [one.split(b"/") for one in entries])
    assert {entry.path: entry for entry in tree.entries()} == entries
    assert all(tree.entry_digest(one.path) == blake3(pack_entry(one)).digest() for one in entries.values())
    assert paths_after(tree, TreePath(b"big/2"), len(entries)) == sorted(
        (path for path in entries if steps(TreePath(path)) > [b"big", b"2"]), key=lambda path: path.split(b"/")
    )


def test_deleted_children_can_be_left_out() -> None:
    gone = [written(nothing(b"d/%d" % number)) for number in range(300)]
    many_authors = written(nothing(b"d/long"))
    for replica in range(2, 8):
        many_authors = written(nothing(b"d/long"), by=replica, over=many_authors)
    tree = ModTree([*gone, many_authors, written(file(b"d/file")), written(file(b"d/unknown/file"))])
    assert sorted(tree.undeleted_children(TreePath(b"d"))) == [b"file", b"unknown"]


def filled(count: int, below: bytes) -> ModTree:
    tree = ModTree(written(file(b"big/%06d%s" % (number, below))) for number in range(count))
    assert tree.root_digest
    return tree


@pytest.mark.slow
@pytest.mark.parametrize("below", [b"", b"/in"])
@pytest.mark.parametrize("count", [9000, pytest.param(100_000, marks=pytest.mark.deep)])
def test_a_change_a_piece_and_a_walk_take_no_more_calls_in_a_larger_directory(count: int, below: bytes) -> None:
    def calls(tree: ModTree) -> list[int]:
        big, new = TreePath(b"big"), written(file(b"big/new" + below))
        return [
            count_calls(lambda: (tree.put(new), tree.root_digest)),
            count_calls(lambda: tree.differences(tree.piece(big))),
            count_calls(lambda: tree.piece(big, b"a")),
            count_calls(lambda: paths_after(tree, TreePath(b"big/000100"), 10)),
        ]

    for few, many in zip(calls(filled(3000, below)), calls(filled(count, below)), strict=True):
        assert many <= 1.2 * few
