"""Answers the requests that look into a tree: search by name, and the content of files."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path

import trio

from l2sync.agent.runtime.driver import Driver
from l2sync.base.display_path import named_path
from l2sync.base.error_text import reason_of
from l2sync.modtree import TreePath
from l2sync.node.tree.conflict_copies import standing_beside
from l2sync.schema.browse import (
    BrowseQuery,
    ConflictContentQuery,
    FileContent,
    PreviewContentQuery,
    SearchQuery,
    SearchResult,
)
from l2sync.schema.named import Named
from l2sync.store.ignore.ignore_file import FILE as IGNORE_FILE

from .name_search import search
from .path_names import PathNames, Refusal
from .preview_content import PreviewContent
from .public_content import read_public
from .request_threads import RequestThreads


class BrowseRequests:
    """The handler of `BrowseQuery`. ``find_conflict``: the tree and the path of a conflict copy, wherever it lies."""

    def __init__(
        self,
        driver: Driver,
        roots: Mapping[str, Path],
        naming: PathNames,
        threads: RequestThreads,
        find_conflict: Callable[[Named], Awaitable[tuple[str, TreePath]]],
        previews: PreviewContent,
    ) -> None:
        self._driver, self._roots, self._naming, self._threads = driver, roots, naming, threads
        self._find_conflict, self._previews = find_conflict, previews
        self._searching = trio.Lock()

    async def answer(self, query: BrowseQuery) -> object:
        """The data of the reply. Raises Refusal."""
        if isinstance(query, SearchQuery):
            return await self._search(query)
        if isinstance(query, ConflictContentQuery):
            return await self._conflict(query.copy)
        if isinstance(query, PreviewContentQuery):
            return await self._previews.answer(query)
        (name,) = self._naming.trees(query.tree)
        return await self._read(name, TreePath(IGNORE_FILE))

    async def _search(self, query: SearchQuery) -> SearchResult:
        names = self._naming.trees(query.tree)
        async with self._searching:  # each further search would add a slice to every turn of the event loop
            return await search({name: self._driver.node.trees[name].tree for name in names}, query.text, query.limit)

    async def _conflict(self, where: Named) -> tuple[FileContent, FileContent]:
        name, copy = await self._find_conflict(where)
        tree = self._driver.node.trees[name].tree
        if copy not in tree.conflicts:
            raise Refusal("failed", f"{named_path(copy)} is not a conflict copy: see l2sync conflicts")
        current = standing_beside(tree, copy)
        return FileContent() if current is None else await self._read(name, current.path), await self._read(name, copy)

    async def _read(self, name: str, path: TreePath) -> FileContent:
        mounts = self._driver.tree_executors[name].store.mounts
        try:
            return await self._threads.run(partial(read_public, self._roots[name], mounts, path))
        except OSError as error:
            raise Refusal("failed", f"{named_path(path)} in {name} cannot be read: {reason_of(error)}") from None
