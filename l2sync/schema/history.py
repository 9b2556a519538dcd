"""The requests about a tree's past: its deployments, and point-in-time restores."""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec

from .named import Named

MAX_TIMESTAMP = 9e9
MAX_DEPLOYMENTS = 10_000
Timestamp = Annotated[float, msgspec.Meta(ge=0, le=MAX_TIMESTAMP)]
"""Seconds since 1970."""
Action: TypeAlias = Literal["create", "replace", "attributes", "delete"]


class DeploymentsQuery(msgspec.Struct, frozen=True, tag="deployments", tag_field="request"):
    """The answer is a list of :class:`Deployment`, oldest first: the last ``limit`` at and below a path, or of all."""

    where: Named | None = None
    since: float = 0
    limit: Annotated[int, msgspec.Meta(ge=0, le=MAX_DEPLOYMENTS)] = 100


class Deployment(msgspec.Struct, frozen=True):
    """Changes that one node made in one tree without a pause.

    ``first_ms``, ``last_ms``: when this node learned of the first and the last, in ms since 1970. ``directory``: the
    deepest one that has them all. To restore it before ``first_ms`` undoes this deployment, and later changes there.
    ``counts``: by ``added``, ``changed``, ``deleted`` and ``moved``. ``paths``: the first few.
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


class RestoreStep(msgspec.Struct, frozen=True):
    """What a restore does at one path. ``source``: the node that has the content, if any is needed.

    ``error``: why it can't be done, or has failed. The path then stays as it is. ``detail``: how its rights change.
    """

    path: bytes
    action: Action
    kind: str
    size: int = 0
    source: str = ""
    error: str = ""
    detail: str = ""


class RestorePlan(msgspec.Struct, frozen=True):
    """The steps of a restore, by path, and whether they were ``applied``.

    ``warnings`` name the hosts that could not be asked. ``started``: to restore before this time undoes the restore.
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


HistoryQuery: TypeAlias = DeploymentsQuery | RestoreBeforeQuery
