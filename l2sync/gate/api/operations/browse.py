"""The operations that look into a tree. Those with a file's content need the role admin (decision 152)."""

from __future__ import annotations

from typing import Annotated

import msgspec

from l2sync.base.display_path import display_path
from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.errors import Refused
from l2sync.gate.api.file_diff import FileDiff, as_text, compare
from l2sync.gate.api.operation import operation
from l2sync.gate.http.roles import Role
from l2sync.schema.browse import (
    ConflictContentQuery,
    FileContent,
    IgnoreFileQuery,
    PreviewContentQuery,
    SearchLimit,
    SearchQuery,
    SearchResult,
    SearchText,
)
from l2sync.schema.diff import DiffReport
from l2sync.schema.history import Timestamp
from l2sync.schema.requests import DiffQuery

from .places import Place, TreeName


class SearchParameters(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``text``: part of a name, in any case. With a slash, part of a path."""

    text: SearchText
    tree: TreeName | None = None
    limit: SearchLimit = 100


class DiffParameters(Place, frozen=True, forbid_unknown_fields=True):
    """A path (default: all trees), another host (default: all), and the seconds that the comparison may take."""

    host: str | None = None
    timeout_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 30.0


class PathInUndo(Place, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A path, and the ``id`` of a deployment that has changed it."""

    id: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]


class PathInRestore(Place, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A path that has changed since the time ``before``, in seconds since 1970."""

    before: Timestamp


class OneTree(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One tree."""

    tree: TreeName


class Browse:
    """The operations. ``agent`` is asked, and ``searches`` for a search, or what needs other hosts."""

    def __init__(self, agent: TrioClient, searches: TrioClient) -> None:
        self._agent, self._searches = agent, searches

    @operation("GET", "/search", Role.READ)
    async def search(self, given: SearchParameters) -> SearchResult:
        """Find existing and deleted paths by part of their name."""
        return await self._searches.ask(SearchQuery(given.text, given.tree, given.limit), SearchResult)

    @operation("GET", "/diff", Role.READ, large=True)
    async def diff(self, given: DiffParameters) -> DiffReport:
        """List the paths that differ between this host and the others, how, and why."""
        query = DiffQuery(given.named() if given.is_given else None, given.host, given.timeout_s)
        return await self._searches.ask(query, DiffReport)

    @operation("GET", "/conflicts/diff", Role.ADMIN, large=True)
    async def conflict_diff(self, given: Place) -> FileDiff:
        """Compare a conflict copy with its file. Content is shown only if every user of this host may read it."""
        current, copy = await self._agent.ask(ConflictContentQuery(given.named()), tuple[FileContent, FileContent])
        return await compare(current, copy)

    @operation("GET", "/undo/diff", Role.ADMIN, large=True)
    async def undo_diff(self, given: PathInUndo) -> FileDiff:
        """Compare a file with what an undo would make it. Content is shown only if every user may read both."""
        return await self._preview_diff(PreviewContentQuery(given.named(), undo=given.id))

    @operation("GET", "/restore/before/diff", Role.ADMIN, large=True)
    async def restore_diff(self, given: PathInRestore) -> FileDiff:
        """Compare a file with what it was at a time. Content is shown only if every user may read both."""
        return await self._preview_diff(PreviewContentQuery(given.named(), before=given.before))

    async def _preview_diff(self, query: PreviewContentQuery) -> FileDiff:
        return await compare(*await self._searches.ask(query, tuple[FileContent, FileContent]))

    @operation("GET", "/ignore", Role.ADMIN, large=True)
    async def ignore_file(self, given: OneTree) -> list[str]:
        """List the lines of the .l2syncignore in a tree's root, if every user of this host may read it."""
        file = await self._agent.ask(IgnoreFileQuery(given.tree), FileContent)
        if file.withheld:
            reason = "it is too large" if file.withheld == "large" else "not every user of this host may read it"
            raise Refused(409, file.withheld, f"the .l2syncignore of {given.tree} is not shown: {reason}")
        return list(map(display_path, (as_text(file.content) or file.content).splitlines()))
