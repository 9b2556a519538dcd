"""Translates a tree's configuration into settings for its node and its store."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypedDict

from l2sync.base.time_units import DAY, MS, SECOND
from l2sync.base.values import parse_size
from l2sync.frames import TreeOption
from l2sync.modtree import TreePath
from l2sync.node.deletions.kept_deletions import KEPT_S
from l2sync.store import TreeOptions, matcher
from l2sync.store.options import AgentTreeOptions

from .file import TreeSection


class Limits(TypedDict):
    """The settings of a tree that a running node can change."""

    max_delete_percent: int
    brake_grace: int
    spares: Callable[[TreePath, bool], bool] | None
    tombstone_days: int
    max_conflicts: int | None


def limits(tree: TreeSection) -> Limits:
    """The settings for the node."""
    return Limits(
        max_delete_percent=tree.max_delete_percent,
        brake_grace=tree.brake_grace_s * SECOND,
        spares=matcher(tree.brake_ignore) if tree.brake_ignore else None,
        tombstone_days=tree.tombstone_days,
        max_conflicts=tree.max_conflicts,
    )


def shared_options(tree: TreeSection) -> TreeOption:
    """The settings on which all hosts must agree."""
    chosen = {TreeOption.OWNERS_BY_NAME: tree.owners == "name", TreeOption.CONFLICTS_ASIDE: tree.conflicts == "aside"}
    return TreeOption(sum(option for option, is_set in chosen.items() if is_set))


def tree_options(tree: TreeSection) -> TreeOptions:
    """The settings for the store."""
    return AgentTreeOptions(
        ignore=tuple(tree.ignore),
        exclude=tuple(tree.exclude),
        ignore_file=tree.ignore_file,
        devices=tree.devices,
        privileged=tree.privileged,
        receive=tree.direction == "receive",
        owners_by_name=tree.owners == "name",
        cross_mounts=tree.cross_mounts,
        copies_aside=tree.conflicts == "aside",
        settle_ns=tree.settle_ms * MS,
        close_wait_ns=tree.close_wait_s * SECOND,
        keep_versions_ns=tree.keep_versions_days * DAY,
        keep_deleted_ns=0 if tree.max_delete_percent == 100 else KEPT_S * SECOND,
        keep_versions_bytes=parse_size(tree.keep_versions_size),
    )
