"""Search by part of a name."""

from __future__ import annotations

import pytest
import trio

from l2sync.agent.control.name_search import SLICE, search
from l2sync.modtree import Entry, Kind, ModTree, TreePath


def tree_of(*paths: bytes) -> ModTree:
    return ModTree(Entry(TreePath(path), Kind.TOMBSTONE if b"gone" in path else Kind.DIR) for path in paths)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("P2.", ["site/p2.php", "gone-p2.php"]),
        ("site", ["site"]),
        ("site/", ["site"]),
        ("te/p", ["site/p2.php"]),
        ("CAFÉ", ["cafe\u0301"]),
        ("odd", [r"odd\xff"]),
        (".*", []),
    ],
)
async def test_what_matches(text: str, expected: list[str]) -> None:
    tree = tree_of(b"site", b"site/p2.php", b"gone-p2.php", "cafe\u0301".encode(), b"odd\xff")
    result = await search({"www": tree}, text, 2)
    assert ([one.path for one in result.matches], result.complete) == (expected, True)


async def test_deleted_paths_do_not_crowd_out_existing_ones() -> None:
    trees = {"old": tree_of(*(b"gone%d.php" % number for number in range(2 * SLICE))), "new": tree_of(b"z.php")}
    result = await search(trees, "php", 2)
    assert ([one.tree for one in result.matches], result.complete) == (["new", "old"], False)


async def test_other_tasks_run_and_change_the_tree_meanwhile() -> None:
    paths = [TreePath(b"d%d/%d" % (number % 2, number)) for number in range(10 * SLICE)]
    tree = tree_of(*paths, b"wanted")

    async def remove_paths() -> None:
        for path in reversed(paths):
            tree.remove(path)
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(remove_paths)
        result = await search({"www": tree}, "want", 10)
        nursery.cancel_scope.cancel()
    assert [one.path for one in result.matches] == ["wanted"]
    assert len(tree) <= len(paths) - 7
