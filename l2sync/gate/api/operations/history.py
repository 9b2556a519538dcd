"""The operations on a tree's past: its deployments, their undoing, all nodes' versions, and point-in-time restores."""

from __future__ import annotations

from typing import Annotated

import msgspec

from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.operation import operation
from l2sync.gate.http.roles import Role
from l2sync.schema.history import (
    Deployment,
    DeploymentsQuery,
    RestoreBeforeQuery,
    RestorePlan,
    Timestamp,
    UndoQuery,
)
from l2sync.schema.requests import KeptVersion, VersionsQuery
from l2sync.schema.shown_history import ShownDeployment, ShownPlan, shown_deployment, shown_plan

from .places import Place
from .trees import VersionsAsked

MAX_STEPS = 20_000


class DeploymentsParameters(Place, frozen=True, forbid_unknown_fields=True):
    """A path (default: all trees), since when, and how many of the latest deployments, and of ``each`` writer."""

    since: Timestamp = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 100
    each: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 10_000


class PointInTime(Place, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A tree, directory or file, as it was just ``before`` a time in seconds since 1970."""

    before: Timestamp
    exclude: tuple[str, ...] = ()
    """gitignore patterns of paths that stay as they are."""


class ToRestoreBefore(PointInTime, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """``plan``: the ``id`` of a preview. If the steps would now be others, the error is ``changed``."""

    plan: str = ""


class DeploymentInTree(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A deployment's ``id`` and ``tree``. ``force``: also revert the paths that were changed since."""

    id: str
    tree: Annotated[str, msgspec.Meta(min_length=1)]
    force: bool = False


class ToUndo(DeploymentInTree, frozen=True, forbid_unknown_fields=True):
    """``plan``: the ``id`` of a preview. If the steps would now be others, the error is ``changed``."""

    plan: str = ""


class ClusterVersions(msgspec.Struct, frozen=True):
    """Kept versions, oldest first. ``warnings`` name the nodes that could not be asked."""

    versions: list[KeptVersion]
    warnings: list[str]


class History:
    """The operations. ``agent`` is asked, and ``restores`` for a restore or its preview."""

    def __init__(self, agent: TrioClient, restores: TrioClient) -> None:
        self._agent, self._restores = agent, restores

    @operation("GET", "/deployments", Role.READ, large=True)
    async def deployments(self, given: DeploymentsParameters) -> list[ShownDeployment]:
        """List the changes, grouped into deployments, oldest first."""
        query = DeploymentsQuery(given.named() if given.is_given else None, given.since, given.limit, given.each)
        return list(map(shown_deployment, await self._agent.ask(query, list[Deployment])))

    @operation("GET", "/versions/cluster", Role.READ, large=True)
    async def cluster_versions(self, given: VersionsAsked) -> ClusterVersions:
        """List the replaced and deleted versions that any node keeps."""
        query = VersionsQuery(given.named() if given.is_given else None, given.since, everywhere=True)
        reply = await self._agent.request(query)
        return ClusterVersions(self._agent.decode(reply, list[KeptVersion]), reply.text.splitlines())

    @operation("GET", "/undo", Role.OPERATE)
    async def preview_undo(self, given: DeploymentInTree) -> ShownPlan:
        """Tell what undoing a deployment would do, and which paths it would leave. Lists end after 20,000 steps."""
        query = UndoQuery(given.id, given.tree, given.force, dry_run=True)
        return shown_plan((await self._restores.ask(query, list[RestorePlan]))[0], MAX_STEPS)

    @operation("POST", "/undo", Role.OPERATE)
    async def undo(self, given: ToUndo) -> ShownPlan:
        """Revert the paths of one deployment on all nodes, and no others."""
        query = UndoQuery(given.id, given.tree, given.force, plans=(given.plan,) if given.plan else ())
        return shown_plan((await self._restores.ask(query, list[RestorePlan]))[0], MAX_STEPS)

    @operation("GET", "/restore/before", Role.OPERATE)
    async def preview_restore(self, given: PointInTime) -> ShownPlan:
        """Tell what a restore to a point in time would do, and what it could not. Lists end after 20,000 steps."""
        query = RestoreBeforeQuery(given.named(), given.before, dry_run=True, exclude=given.exclude)
        return shown_plan(await self._restores.ask(query, RestorePlan), MAX_STEPS)

    @operation("POST", "/restore/before", Role.OPERATE)
    async def restore_before(self, given: ToRestoreBefore) -> ShownPlan:
        """Make a tree, directory or file what it was at a time, on all nodes. Newer paths are deleted."""
        query = RestoreBeforeQuery(given.named(), given.before, plan=given.plan, exclude=given.exclude)
        return shown_plan(await self._restores.ask(query, RestorePlan), MAX_STEPS)
