"""Deployments and restores as JSON, for the commands and the HTTP API."""

from __future__ import annotations

from collections import Counter

import msgspec
from msgspec.structs import asdict, astuple

from l2sync.base.display_path import display_path

from .history import Action, Deployment, DeploymentKind, RestorePlan, RestoreStep


class ShownDeployment(msgspec.Struct, frozen=True):
    """One writer's piece of work, from ``first_ms`` to ``last_ms`` since 1970. ``id`` is the same on all hosts.

    ``directory``: the deepest one that has them all. ``counts``: by kind of change. ``paths``: the first few.
    ``total``: all of its changes, also outside of the path that was asked for. ``undoes``: the id that an undo has
    reverted. ``unfinished``: it runs, or was interrupted. ``partial``: an undo or restore has left some paths.
    """

    tree: str
    author: str
    first_ms: int
    last_ms: int
    directory: str
    directory_base64: bytes
    counts: dict[str, int]
    paths: tuple[str, ...]
    id: str
    user: str
    kind: DeploymentKind
    label: str
    undoes: str
    unfinished: bool
    total: int
    partial: bool


class ShownStep(msgspec.Struct, frozen=True):
    """What a restore does at a path. ``source``: the node that has the content. ``error``: why it can't be done.

    ``changed_since``: that is a change after the deployment, which ``force`` overrides.
    """

    path: str
    path_base64: bytes
    action: Action
    kind: str
    size: int
    source: str
    error: str
    detail: str
    changed_since: bool


class ShownPlan(msgspec.Struct, frozen=True):
    """An undo or a restore, or its preview. ``deployment``: the id by which to undo it. ``undone``: what it reverts.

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
    deployment: str
    undone: ShownDeployment | None


def shown_deployment(one: Deployment) -> ShownDeployment:
    fields = asdict(one)
    fields.update(directory=display_path(one.directory), paths=tuple(map(display_path, one.paths)))
    del fields["node"]
    return ShownDeployment(**fields, directory_base64=one.directory)


def _shown_steps(steps: list[RestoreStep]) -> tuple[ShownStep, ...]:
    return tuple(ShownStep(display_path(step.path), *astuple(step)) for step in steps)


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
        deployment=plan.deployment,
        undone=None if plan.undone is None else shown_deployment(plan.undone),
    )
