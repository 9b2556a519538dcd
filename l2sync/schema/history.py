"""The requests about a tree's past: its deployments, their undoing, and point-in-time restores."""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec

from .named import Named

MAX_TIMESTAMP = 9e9
MAX_DEPLOYMENTS = 10_000
Timestamp = Annotated[float, msgspec.Meta(ge=0, le=MAX_TIMESTAMP)]
"""Seconds since 1970."""
DeploymentKind: TypeAlias = Literal["changes", "logs", "lock", "undo", "restore"]
MAX_LABEL = 200
Action: TypeAlias = Literal["create", "replace", "attributes", "delete"]


class DeploymentsQuery(msgspec.Struct, frozen=True, tag="deployments", tag_field="request"):
    """The answer is a list of :class:`Deployment`, oldest first: the last ``limit`` at and below a path, or of all.

    ``each``: the most of one user on one host, so that uploads don't hide the others. The reply's text names the hosts
    that could not be asked.
    """

    where: Named | None = None
    since: float = 0
    limit: Annotated[int, msgspec.Meta(ge=0, le=MAX_DEPLOYMENTS)] = 100
    each: Annotated[int, msgspec.Meta(ge=1, le=MAX_DEPLOYMENTS)] = MAX_DEPLOYMENTS


class Deployment(msgspec.Struct, frozen=True):
    """One writer's piece of work in one tree (decision 148). ``id`` is the same on all hosts.

    ``first_ms``, ``last_ms``: when this node learned of the first and the last change, in ms since 1970. ``counts``: by
    ``added``, ``changed``, ``deleted`` and ``moved``. ``paths``: the first few. ``directory``: the deepest one that has
    them all. These three cover only the path that was asked for; ``total`` counts all of its changes.

    ``user``: the writer, as far as owners tell. ``kind``: "logs" if it has only added lines to log files.
    ``undoes``: the id that an undo has reverted. ``unfinished``: a lock that is still held, or a restore that runs or
    was interrupted. ``partial``: an undo or restore that has left some of its paths.
    """

    tree: str
    author: str
    first_ms: int
    last_ms: int
    directory: bytes
    counts: dict[str, int]
    paths: tuple[bytes, ...]
    node: str = ""
    """This node."""
    id: str = ""
    user: str = ""
    kind: DeploymentKind = "changes"
    label: str = ""
    undoes: str = ""
    unfinished: bool = False
    total: int = 0
    partial: bool = False


class UndoQuery(msgspec.Struct, frozen=True, tag="undo", tag_field="request"):
    """Revert the paths of a deployment. The answer is a :class:`RestorePlan` for each tree that it has changed.

    ``tree``: only that one. ``force``: also the paths that were changed since. ``plans``: the ids of a dry run; see
    :class:`RestoreBeforeQuery`. Code ``unknown_deployment``: no host that could be asked knows the id.
    """

    id: str
    tree: str = ""
    force: bool = False
    dry_run: bool = False
    plans: tuple[str, ...] = ()


class RestoreBeforeQuery(msgspec.Struct, frozen=True, tag="restore_before", tag_field="request"):
    """Make a tree, directory or file what it was just before a time. The answer is a :class:`RestorePlan`.

    ``plan``: the ``id`` of a dry run. If the steps would now be others, nothing is done, and the code is ``changed``.
    Code ``failed``: the history doesn't reach back so far, or the tree can't be changed here now.
    """

    where: Named
    before: Timestamp
    dry_run: bool = False
    plan: str = ""
    log_of: str = ""
    """The node whose log has the time. By default it is this one, unless it was away."""
    exclude: tuple[str, ...] = ()
    """gitignore patterns of paths that stay as they are."""


class RestoreStep(msgspec.Struct, frozen=True):
    """What a restore does at one path. ``source``: the node that has the content, if any is needed.

    ``error``: why it can't be done, or has failed. The path then stays as it is.
    ``detail``: how its rights or its target change.
    ``changed_since``: the error is a change after the deployment, which ``force`` overrides.
    """

    path: bytes
    action: Action
    kind: str
    size: int = 0
    source: str = ""
    error: str = ""
    detail: str = ""
    changed_since: bool = False


class RestorePlan(msgspec.Struct, frozen=True):
    """The steps of a restore, by path, and whether they were ``applied``.

    ``warnings`` name the hosts that could not be asked. ``started``: to restore before this time undoes the restore.
    ``deployment``: the id of the restore itself, if it has changed anything. ``undone``: what an undo reverts.
    """

    tree: str
    path: bytes
    before: float
    id: str
    steps: tuple[RestoreStep, ...]
    warnings: tuple[str, ...] = ()
    applied: bool = False
    started: float = 0
    node: str = ""
    """This node."""
    deployment: str = ""
    undone: Deployment | None = None


HistoryQuery: TypeAlias = DeploymentsQuery | RestoreBeforeQuery | UndoQuery
