"""Reloading the configuration: which settings a running node can change (decision 67). Others need a new session."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from l2sync.base.values import parse_rate_limit

from .config.file import ClusterSection, Config, TreeSection
from .config.host_identity import options_on_host
from .config.tree_settings import limits

if TYPE_CHECKING:
    from .node_runtime import NodeRuntime
RESTART_KEYS = ("state_dir", "control_socket", "control_group")
"""The settings of [node] that a reload can't change."""
NOTHING_APPLIED = "nothing was applied"
"""The last line of the reply to a reload that is refused as a whole."""
_OF_TREES = (
    "ignore",
    "ignore_file",
    "devices",
    "privileged",
    "allow_identity",
    "settle_ms",
    "close_wait_s",
    "max_delete_percent",
    "brake_grace_s",
    "brake_ignore",
    "tombstone_days",
    "max_conflicts",
    "rescan_s",
    "keep_versions_days",
    "keep_versions_size",
)
_OF_THE_CLUSTER = ("max_rate", "key_file", "expect", "min_nodes")
_SEEN = ("ignore", "ignore_file", "devices", "privileged", "allow_identity")
"""Settings that change what a scan finds. After a change of one, the whole tree is scanned."""


def goes_on(old: Config, new: Config) -> bool:
    """Whether a running node can change from the old configuration to the new one without a new session."""
    return _fixed(old) == _fixed(new)


def _fixed(config: Config) -> tuple[object, ...]:
    any_tree, any_cluster = TreeSection("", ""), ClusterSection("", "", "")
    trees = [replace(tree, **{key: getattr(any_tree, key) for key in _OF_TREES}) for tree in config.trees]
    cluster = replace(config.cluster, **{key: getattr(any_cluster, key) for key in _OF_THE_CLUSTER})
    return cluster, config.node, trees, config.feeds


def apply_config(running: NodeRuntime, old: Config, new: Config) -> None:
    """Apply a new configuration to a running node. `goes_on` must have allowed it."""
    running.rate_limit.set_own(parse_rate_limit(new.cluster.max_rate))
    attendance = running.control_service.agent_status.attendance
    attendance.expect, attendance.min_nodes = frozenset(new.cluster.expect), new.cluster.min_nodes
    running.enrol(new)
    running.control_service.hook_reports.configure(len(new.hooks))
    running.gate_watch.configure(new)
    running.control_service.trees.configure(new)
    for before, tree in zip(old.trees, new.trees, strict=True):
        if tree == before and new.cluster.key_file == old.cluster.key_file:
            continue
        running.node.trees[tree.name].change_limits(**limits(tree))
        watch, tree_executor = running.watches[tree.name], running.driver.tree_executors[tree.name]
        watch.scheduler.rescan_ns = int(tree.rescan_s * 1e9)
        options = options_on_host(new, tree)
        watch.scheduler.pending.timers.change(options.settle_ns, options.settle_most_ns)
        tree_executor.reconfigure(options, look=any(getattr(tree, key) != getattr(before, key) for key in _SEEN))
