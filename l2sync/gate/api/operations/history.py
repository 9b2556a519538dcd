"""The operations on a tree's past: its deployments, all nodes' versions, and point-in-time restores."""

from __future__ import annotations

from collections import Counter
from typing import Annotated

import msgspec

from l2sync.base.display_path import display_path
from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.operation import operation
from l2sync.gate.http.roles import Role
from l2sync.schema.history import (
    Action,
    Deployment,
    DeploymentsQuery,
    RestoreBeforeQuery,
    RestorePlan,
    RestoreStep,
    Timestamp,
)
from l2sync.schema.requests import KeptVersion, VersionsQuery

from .places import Place
from .trees import VersionsAsked

MAX_STEPS = 20_000


class DeploymentsParameters(Place, frozen=True, forbid_unknown_fields=True):
    """A path (default: all trees), since when, and how many of the latest deployments."""

    since: Timestamp = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 100


class PointInTime(Place, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A tree, directory or file, as it was just ``before`` a time in seconds since 1970."""

    before: Timestamp


class ToRestoreBefore(PointInTime, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """``plan``: the ``id`` of a preview. If the steps would now be others, the error is ``changed``."""

    plan: str = ""


class ShownDeployment(msgspec.Struct, frozen=True):
    """Changes that one node made without a pause, from ``first_ms`` to ``last_ms`` since 1970.

    ``directory``: the deepest one that has them all. ``counts``: by kind of change. ``paths``: the first few.
    """

    tree: str
    author: str
    first_ms: int
    last_ms: int
    directory: str
    directory_base64: bytes
    counts: dict[str, int]
    paths: tuple[str, ...]


class ShownStep(msgspec.Struct, frozen=True):
    """What a restore does at a path. ``source``: the node that has the content. ``error``: why it can't be done."""

    path: str
    path_base64: bytes
    action: Action
    kind: str
    size: int
    source: str
    error: str


class ShownPlan(msgspec.Struct, frozen=True):
    """A restore, or its preview. To restore before ``started`` undoes it.

    ``steps`` and ``failed`` have the first 20,000 each. ``counts`` has all of them: by action, or as "failed".
    """

    tree: str
    path: str
    path_base64: bytes
    before: float
    id: str
    counts: dict[str, int]
    steps: tuple[ShownStep, ...]
    failed: tuple[ShownStep, ...]
    warnings: tuple[str, ...]
    applied: bool
    started: float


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
        query = DeploymentsQuery(given.named() if given.is_given else None, given.since, given.limit)
        return list(map(_shown_deployment, await self._agent.ask(query, list[Deployment])))

    @operation("GET", "/versions/cluster", Role.READ, large=True)
    async def cluster_versions(self, given: VersionsAsked) -> ClusterVersions:
        """List the replaced and deleted versions that any node keeps."""
        query = VersionsQuery(given.named() if given.is_given else None, given.since, everywhere=True)
        reply = await self._agent.request(query)
        return ClusterVersions(self._agent.decode(reply, list[KeptVersion]), reply.text.splitlines())

    @operation("GET", "/restore/before", Role.OPERATE)
    async def preview_restore(self, given: PointInTime) -> ShownPlan:
        """Tell what a restore to a point in time would do, and what it could not bring back."""
        query = RestoreBeforeQuery(given.named(), given.before, dry_run=True)
        return _shown_plan(await self._restores.ask(query, RestorePlan))

    @operation("POST", "/restore/before", Role.OPERATE)
    async def restore_before(self, given: ToRestoreBefore) -> ShownPlan:
        """Make a tree, directory or file what it was at a time, on all nodes. Newer paths are deleted."""
        query = RestoreBeforeQuery(given.named(), given.before, plan=given.plan)
        return _shown_plan(await self._restores.ask(query, RestorePlan))


def _shown_deployment(one: Deployment) -> ShownDeployment:
    directory, paths = (display_path(one.directory), one.directory), tuple(map(display_path, one.paths))
    return ShownDeployment(one.tree, one.author, one.first_ms, one.last_ms, *directory, one.counts, paths)


def _shown_steps(steps: list[RestoreStep]) -> tuple[ShownStep, ...]:
    return tuple(
        ShownStep(display_path(one.path), one.path, one.action, one.kind, one.size, one.source, one.error)
        for one in steps[:MAX_STEPS]
    )


def _shown_plan(plan: RestorePlan) -> ShownPlan:
    return ShownPlan(
        tree=plan.tree,
        path=display_path(plan.path),
        path_base64=plan.path,
        before=plan.before,
        id=plan.id,
        counts=dict(Counter("failed" if one.error else one.action for one in plan.steps)),
        steps=_shown_steps([one for one in plan.steps if not one.error]),
        failed=_shown_steps([one for one in plan.steps if one.error]),
        warnings=plan.warnings,
        applied=plan.applied,
        started=plan.started,
    )
