"""Search by part of a name, in the trees that the node has in memory."""

from __future__ import annotations

import unicodedata
from collections.abc import Iterator, Mapping
from itertools import islice

import trio

from l2sync.base.display_path import display_path, display_paths
from l2sync.modtree import ROOT, Kind, ModTree, TreePath
from l2sync.modtree.walk import walk_after
from l2sync.schema.browse import SearchMatch, SearchResult

SLICE = 256
"""The number of paths between two turns of the event loop."""
TIMEOUT_S = 20.0


async def search(trees: Mapping[str, ModTree], text: str, limit: int) -> SearchResult:
    """Answer a `SearchQuery`. Paths that change meanwhile may be missed."""
    existing, deleted = list[SearchMatch](), list[SearchMatch]()
    with trio.move_on_after(TIMEOUT_S) as timeout:
        for matches in _matches_by_slice(trees, _folded(text.rstrip("/") or text)):
            for match in matches:
                (deleted if match.kind == "tombstone" else existing).append(match)
            del deleted[limit + 1 :]
            if len(existing) > limit:
                break
            await trio.lowlevel.checkpoint()
    found = existing + deleted
    return SearchResult(tuple(found[:limit]), len(found) <= limit and not timeout.cancelled_caught)


def _matches_by_slice(trees: Mapping[str, ModTree], text: str) -> Iterator[Iterator[SearchMatch]]:
    for name, tree in trees.items():
        walk = walk_after(tree, ROOT)
        while paths := list(islice(walk, SLICE)):
            yield _matches(name, tree, paths, text)


def _matches(name: str, tree: ModTree, paths: list[TreePath], text: str) -> Iterator[SearchMatch]:
    subjects = [b"/" + path for path in paths] if "/" in text else [path.rpartition(b"/")[2] for path in paths]
    for path, subject in zip(paths, display_paths(subjects), strict=True):
        if text in _folded(subject) and (entry := tree.get(path)) is not None:
            kind, size = entry.kind.name.lower(), entry.size if entry.kind is Kind.FILE else 0
            yield SearchMatch(name, display_path(path), path, kind, size, entry.mtime_ns, entry.host)


def _folded(text: str) -> str:
    # Names from macOS have decomposed accents, and keyboards type composed ones.
    return unicodedata.normalize("NFC", text.casefold())
