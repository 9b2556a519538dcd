"""The requests that look into a tree: search by name, and the content of conflicts, ignore files and previews."""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec

from .history import Timestamp
from .named import Named

MAX_CONTENT = 1 << 20
"""The largest file whose content is in a reply, in bytes."""
SearchText = Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
SearchLimit = Annotated[int, msgspec.Meta(ge=1, le=1000)]


class SearchQuery(msgspec.Struct, frozen=True, tag="search", tag_field="request"):
    """Find names that contain a text, in any case; with a slash, paths. The answer is a :class:`SearchResult`."""

    text: SearchText
    tree: str | None = None
    limit: SearchLimit = 100


class SearchMatch(msgspec.Struct, frozen=True):
    """A path relative to its tree's root: for people, and exactly. A deleted one has the ``kind`` "tombstone"."""

    tree: str
    path: str
    path_base64: bytes
    kind: str
    size: int
    mtime_ns: int
    author: str


class SearchResult(msgspec.Struct, frozen=True):
    """Existing paths, then deleted ones. ``complete``: neither the limit nor the time-out has left any out."""

    matches: tuple[SearchMatch, ...]
    complete: bool


class ConflictContentQuery(msgspec.Struct, frozen=True, tag="conflict_content", tag_field="request"):
    """The answer is two :class:`FileContent`: of the file in conflict, and of this copy of it."""

    copy: Named


class IgnoreFileQuery(msgspec.Struct, frozen=True, tag="ignore_file", tag_field="request"):
    """The answer is the :class:`FileContent` of the ignore file in a tree's root."""

    tree: str


class PreviewContentQuery(msgspec.Struct, frozen=True, tag="preview_content", tag_field="request"):
    """The answer is two :class:`FileContent`: of a path now, and after an undo or a restore.

    ``undo``: a deployment's id. Without it, the restore is to the state ``before`` a time.
    """

    where: Named
    undo: str = ""
    before: Timestamp = 0


class FileContent(msgspec.Struct, frozen=True):
    """A file's attributes, as texts by name, and its content. A missing file has neither.

    ``withheld``: why the content is left out. "private": not every user of this host may read it.
    """

    attributes: dict[str, str] = {}
    content: bytes = b""
    withheld: Literal["", "private", "large"] = ""


BrowseQuery: TypeAlias = SearchQuery | ConflictContentQuery | IgnoreFileQuery | PreviewContentQuery
