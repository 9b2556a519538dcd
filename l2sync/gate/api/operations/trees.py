"""The operations on trees: what is in conflict, held or kept, who changed what, and what is to become of it."""

from __future__ import annotations

from itertools import repeat
from typing import Annotated

import msgspec

from l2sync.base.display_path import display_path
from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.errors import Refused
from l2sync.gate.api.operation import operation
from l2sync.gate.http.roles import Role
from l2sync.schema.path_report import Explanation
from l2sync.schema.requests import (
    ChangesTold,
    ConflictCopy,
    ConflictsQuery,
    DecideQuery,
    FlushQuery,
    Keep,
    KeptVersion,
    LocalChange,
    LocalQuery,
    LogQuery,
    PauseQuery,
    PauseSeconds,
    Rescanned,
    RescanQuery,
    Resolved,
    ResolveQuery,
    Restored,
    RestoreQuery,
    ResumeQuery,
    VersionsQuery,
    WhyQuery,
)
from l2sync.schema.shown import (
    ShownChange,
    ShownConflict,
    ShownLocalChange,
    ShownResult,
    shown_change,
    shown_conflict,
    shown_local_change,
    shown_result,
)

from .places import ExactPath, PathText, Place, TreeName

_Since = Annotated[float, msgspec.Meta(ge=0, le=1e10, description="A time in seconds since 1970.")]
_WEEK_S = 7 * 86400


class OfTree(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One tree, or all trees."""

    tree: TreeName | None = None


class WhyAsked(Place, frozen=True, forbid_unknown_fields=True):
    """A path, and how many seconds other nodes have for their answers."""

    timeout_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 5.0


class VersionsAsked(Place, frozen=True, forbid_unknown_fields=True):
    """A path (default: all trees), and since when."""

    since: _Since = 0


class LogAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Which changes to tell: of one tree or path, since a time, or after the ``last`` one of an earlier answer.

    ``fold``: only the latest change of each path, with a ``count``.
    """

    tree: TreeName | None = None
    since: _Since = 0
    after: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0
    fold: bool = False
    path: PathText = ""
    path_base64: ExactPath = b""


class Log(msgspec.Struct, frozen=True):
    """Changes, oldest first: at most the latest 10,000. ``last`` is for the next question."""

    changes: tuple[ShownChange, ...]
    last: int


class ToFlush(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``everybody``: also wait for nodes that are away."""

    tree: TreeName | None = None
    timeout_s: Annotated[float, msgspec.Meta(ge=0, le=3600)] = 60
    everybody: bool = False


class ToResolve(Place, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The version to keep: of a path and of all below it, or of all files in conflict.

    ``ours`` was written on this node, ``theirs`` on another one, ``newest`` last, and ``this`` is at the very path that
    is named. ``both`` gives all versions ordinary names.
    """

    keep: Keep
    all: Annotated[bool, msgspec.Meta(description="Needed to resolve all conflicts in all trees.")] = False


class ToApprove(Place, frozen=True, forbid_unknown_fields=True):
    """What is held: of a tree, or at a path where a mount has changed.

    ``for_s``: seconds for which all further mass deletions in the tree are approved in advance.
    """

    for_s: Annotated[int, msgspec.Meta(ge=0, le=_WEEK_S)] = 0


class ToPause(Place, frozen=True, forbid_unknown_fields=True):
    """A tree. ``for_s``: seconds after which the pause ends; 0: when the tree is resumed."""

    for_s: PauseSeconds = 0


class ToRestore(Place, frozen=True, forbid_unknown_fields=True):
    """A file, a directory, or a tree. ``version``: the ``id`` of a kept version; default: the newest."""

    version: str | None = None


class Done(msgspec.Struct, frozen=True):
    """The request is done. The text is for people."""

    text: str = ""


class ShownPath(msgspec.Struct, frozen=True):
    """A path relative to its tree's root: for people, and exactly. ``failed``: why it could not be restored."""

    path: str
    path_base64: bytes
    failed: str | msgspec.UnsetType = msgspec.UNSET
    narrowed: str | msgspec.UnsetType = msgspec.UNSET
    """Why it came back for its owner only."""


class ShownRestored(msgspec.Struct, frozen=True):
    """What was restored. For a mass deletion, there is only a text."""

    text: str = ""
    tree: str = ""
    paths: tuple[ShownPath, ...] = ()
    failed: tuple[ShownPath, ...] = ()


class Trees:
    """The operations. ``agent`` is asked, and ``flushes`` for a flush."""

    def __init__(self, agent: TrioClient, flushes: TrioClient) -> None:
        self._agent, self._flushes = agent, flushes

    @operation("GET", "/conflicts", Role.READ, large=True)
    async def conflicts(self, given: OfTree) -> list[ShownConflict]:
        """List the conflict copies."""
        return list(map(shown_conflict, await self._agent.ask(ConflictsQuery(given.tree), list[ConflictCopy])))

    @operation("POST", "/conflicts/resolve", Role.OPERATE, large=True)
    async def resolve(self, given: ToResolve) -> list[ShownResult]:
        """Resolve conflicts, on all nodes."""
        if given.all and given.is_given:
            raise Refused(409, "ambiguous", "name a path, or set all to true, but not both")
        query = ResolveQuery(given.keep, None if given.all else given.named())
        return list(map(shown_result, await self._agent.ask(query, list[Resolved])))

    @operation("GET", "/local", Role.READ, large=True)
    async def local(self, given: OfTree) -> list[ShownLocalChange]:
        """List what was changed on this node in trees that only receive changes."""
        return list(map(shown_local_change, await self._agent.ask(LocalQuery(given.tree), list[LocalChange])))

    @operation("GET", "/why", Role.READ)
    async def why(self, given: WhyAsked) -> Explanation:
        """Tell what each node has at a path, and what stops it from being the same."""
        return await self._agent.ask(WhyQuery(given.named(), given.timeout_s), Explanation)

    @operation("GET", "/versions", Role.READ, large=True)
    async def versions(self, given: VersionsAsked) -> list[KeptVersion]:
        """List the versions that other nodes have replaced or deleted, and that are kept here."""
        query = VersionsQuery(given.named() if given.is_given else None, given.since)
        return await self._agent.ask(query, list[KeptVersion])

    @operation("POST", "/restore", Role.OPERATE)
    async def restore(self, given: ToRestore) -> ShownRestored:
        """Restore a kept version, all deleted files of a directory, or a tree's mass deletion."""
        reply = await self._agent.request(RestoreQuery(given.named(), given.version))
        if reply.text:
            return ShownRestored(reply.text)
        done = self._agent.decode(reply, Restored)
        why = dict(done.narrowed)
        paths = tuple(ShownPath(display_path(path), path, narrowed=why.get(path, msgspec.UNSET)) for path in done.paths)
        failed = tuple(ShownPath(display_path(path), path, reason) for path, reason in done.failed)
        return ShownRestored("", done.tree, paths, failed)

    @operation("POST", "/approve", Role.OPERATE)
    async def approve(self, given: ToApprove) -> Done:
        """Apply what is held on all nodes: usually a mass deletion."""
        return Done((await self._agent.request(DecideQuery(given.named(), given.for_s))).text)

    @operation("POST", "/pause", Role.OPERATE)
    async def pause(self, given: ToPause) -> Done:
        """Stop syncing a tree on this node, for maintenance."""
        return Done((await self._agent.request(PauseQuery(given.named(), given.for_s))).text)

    @operation("POST", "/resume", Role.OPERATE)
    async def resume(self, given: Place) -> Done:
        """End the pause of a tree on this node."""
        return Done((await self._agent.request(ResumeQuery(given.named()))).text)

    @operation("GET", "/log", Role.READ, large=True)
    async def log(self, given: LogAsked) -> Log:
        """Tell who changed what, and when."""
        place = Place(given.path, given.path_base64, given.tree or "")
        where = place.named() if given.path or given.path_base64 else None
        query = LogQuery(given.tree, given.since, given.after or None, where, given.fold)
        reply = await self._agent.ask(query, ChangesTold)
        changes = map(shown_change, reply.changes, reply.counts or repeat(msgspec.UNSET), strict=False)
        return Log(tuple(changes), reply.last)

    @operation("POST", "/rescan", Role.OPERATE)
    async def rescan(self, given: OfTree) -> Rescanned:
        """Scan one tree or all trees for changes that were not noticed."""
        return await self._agent.ask(RescanQuery(given.tree), Rescanned)

    @operation("POST", "/flush", Role.OPERATE)
    async def flush(self, given: ToFlush) -> Done:
        """Wait until all online nodes have everything that is on disk here now."""
        return Done((await self._flushes.request(FlushQuery(given.tree, given.timeout_s, given.everybody))).text)
