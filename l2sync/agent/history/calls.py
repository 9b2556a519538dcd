"""The calls by which agents ask each other about the past. Each names its tree by name and by tag."""

from __future__ import annotations

import msgspec

from l2sync.schema.history import Deployment
from l2sync.store.history.kept_content import WantedChunk
from l2sync.store.index.deployment_marks import Mark

from .past import Past

MAX_PAGE_SIZE = 4 << 20
"""The bytes after which a reply ends. The caller asks for the rest."""
TIMEOUT_S = 60.0


class TreeCall(msgspec.Struct, frozen=True):
    """``tag`` depends on the tree's options, so a host whose entries mean something else refuses."""

    tree: str
    tag: int


class PastCall(TreeCall, frozen=True, tag="past"):
    """The reply is a `PastPage` of the paths from ``start`` on. ``at_ms``: None for the path's `last_loss`."""

    path: bytes
    at_ms: int | None
    start: bytes = b""


class PastPage(msgspec.Struct, frozen=True):
    """``rest``: where the next page starts; None after the last. ``deployment``: the one of an `UndoCall`.

    ``unasked``: why it is not from its author's log. Only the caller sets that.
    """

    past: Past
    rest: bytes | None = None
    deployment: Deployment | None = None
    unasked: str = ""


class UndoCall(TreeCall, frozen=True, tag="undo"):
    """The reply is a `PastPage` of one of the callee's own deployments; None if it has none with this id."""

    id: str
    is_marked: bool = False
    start: bytes = b""


class DeploymentsCall(TreeCall, frozen=True, tag="deployments"):
    """The reply is a `DeploymentsPage` of the callee's own deployments. See `DeploymentLog.latest`."""

    path: bytes
    since_ms: float
    limit: int
    each: int


class DeploymentsPage(msgspec.Struct, frozen=True):
    """Deployments, newest first. ``now_ms``: the clock by which they are dated."""

    deployments: list[Deployment]
    now_ms: int


class MarkCall(TreeCall, frozen=True, tag="mark"):
    """The callee stores the caller's mark, for the times when that is away. The reply is None."""

    mark: Mark


class VersionsCall(TreeCall, frozen=True, tag="versions"):
    """The reply is a `VersionsPage` of the versions at and below a path that were kept at ``since_ns`` or later."""

    path: bytes
    since_ns: int


class VersionsPage(msgspec.Struct, frozen=True):
    """Path, ID, kind, size, modification time and time of keeping, oldest first. ``rest``: the next ``since_ns``."""

    versions: list[tuple[bytes, str, str, int, int, int]]
    rest: int | None = None


class ChunksCall(TreeCall, frozen=True, tag="chunks"):
    """The reply lists ``count`` bytes from ``skip`` on of each chunk; None for one that isn't kept."""

    chunks: list[WantedChunk]
    search: bool = False
    """Whether the versions of other paths are read, too."""
    skip: int = 0
    count: int = MAX_PAGE_SIZE


class UnindexedCall(TreeCall, frozen=True, tag="unindexed"):
    """The reply lists the `unindexed_file` below a directory, if there is one."""

    path: bytes
    since_ns: int
