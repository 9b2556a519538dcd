"""Deployments and restores as JSON, for the commands and the HTTP API."""

from __future__ import annotations

from collections import Counter

import msgspec

from l2sync.base.display_path import display_path

from .history import Action, Deployment, RestorePlan, RestoreStep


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
    detail: str


class ShownPlan(msgspec.Struct, frozen=True):
    """A restore, or its preview. To restore before ``started`` undoes it.

    ``steps`` and ``failed`` have the first 20,000 each in the HTTP API. ``counts`` has all: by action, or as "failed".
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


def shown_deployment(one: Deployment) -> ShownDeployment:
    directory, paths = (display_path(one.directory), one.directory), tuple(map(display_path, one.paths))
    return ShownDeployment(one.tree, one.author, one.first_ms, one.last_ms, *directory, one.counts, paths)


def _shown_steps(steps: list[RestoreStep]) -> tuple[ShownStep, ...]:
    return tuple(
        ShownStep(display_path(one.path), one.path, one.action, one.kind, one.size, one.source, one.error, one.detail)
        for one in steps
    )


def shown_plan(plan: RestorePlan, max_steps: int | None = None) -> ShownPlan:
    return ShownPlan(
        tree=plan.tree,
        path=display_path(plan.path),
        path_base64=plan.path,
        before=plan.before,
        id=plan.id,
        counts=dict(Counter("failed" if one.error else one.action for one in plan.steps)),
        steps=_shown_steps([one for one in plan.steps if not one.error][:max_steps]),
        failed=_shown_steps([one for one in plan.steps if one.error][:max_steps]),
        warnings=plan.warnings,
        applied=plan.applied,
        started=plan.started,
    )
