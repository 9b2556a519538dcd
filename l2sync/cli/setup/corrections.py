"""What a repeated `l2sync init` changes in an existing configuration (decision 153).

Only keys that the line names are set. Names and paths are fixed once the host has met another one or has a quorum.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
from msgspec.structs import asdict, replace

from l2sync.agent.config.file import Config, TreeSection
from l2sync.agent.host.node_ids import NODES
from l2sync.base.formats import LaterFormat
from l2sync.cli.base.exit_codes import Failure
from l2sync.quorum import log_store

from .config_edit import Edits
from .host_plan import HostPlan
from .invitation import initial_value
from .invite import running_status

_FLAGS = ("allow_identity", "privileged")
_EQUAL_EVERYWHERE = ("owners", "conflicts")


@dataclass(frozen=True, slots=True)
class Correction:
    """The corrected configuration, whose trees keep their order, and the edits that make it."""

    config: Config
    edits: Edits
    starts_anew: bool
    """Whether it corrects a host that has met nobody."""
    notes: list[str]


def has_met_others(config: Config) -> bool:
    """Whether the agent has ever met another host. If that is unknown, it may have."""
    try:
        return any(name != config.node.name for name in NODES.load(Path(config.node.state_dir)) or ())
    except OSError, ValueError, LaterFormat:
        return True


def has_company(config: Config) -> bool:
    """Whether other hosts are online, or if no agent answers, whether it has ever met one."""
    status = running_status(config)
    return has_met_others(config) if status is None else bool(status.attendance.here)


def correct(config: Config, plan: HostPlan) -> Correction:
    """Apply a plan to a configuration. It writes nothing. Raises Failure for a change that the host can't take."""
    in_company = has_company(config)
    has_synced = in_company or has_met_others(config)
    is_settled = has_synced or os.path.exists(Path(config.node.state_dir, log_store.NAME))
    matches, notes = _match_trees(config, plan)
    new = replace(
        config,
        cluster=replace(config.cluster, **_cluster_keys(config, plan, has_synced)),
        node=replace(config.node, name=plan.node or config.node.name),
        trees=tuple(
            replace(tree, **_tree_keys(config, tree, matches[tree.name], plan, is_settled))
            if tree.name in matches
            else tree
            for tree in config.trees
        ),
    )
    edits = dict(_edits(config, new))
    allowed = _FLAGS if in_company else (*_FLAGS, "interface")
    if is_settled and (refused := [key for key in edits if key.rpartition(".")[2] not in allowed]):
        raise Failure(
            [
                f"{config.file} exists already, and this host {'has synced with it' if has_synced else 'has a quorum'}",
                f"It differs in: {', '.join(refused)}",
                "Leave out these options. To change the host, use l2sync tree or l2sync config, or edit the file.",
            ]
        )
    return Correction(new, edits, bool(edits) and not is_settled, notes)


def _cluster_keys(config: Config, plan: HostPlan, has_synced: bool) -> dict[str, Any]:
    keys: dict[str, Any] = {"name": plan.cluster, "ethertype": plan.invitation and plan.invitation.ethertype}
    if plan.key_file not in (None, Path(config.cluster.key_file)):
        keys["key_file"] = str(plan.key_file)
    given, present = tuple(plan.interfaces), config.cluster.interfaces
    if given != present and not (has_synced and set(given) <= set(present)):  # others may have been added since
        keys["interface"] = given[0] if len(given) == 1 else given
    return {key: value for key, value in keys.items() if value}


def _match_trees(config: Config, plan: HostPlan) -> tuple[dict[str, str], list[str]]:
    """The plan's name for each configured tree with the same name, or else path; and notes on the rest of the plan."""
    planned = dict(plan.trees) or {tree.name: tree.path for tree in config.trees}
    if len(planned) < len(plan.trees):
        raise click.UsageError("--tree names a tree twice")
    matches = {tree.name: tree.name for tree in config.trees if tree.name in planned}
    for name, path in planned.items():
        for tree in config.trees:
            if tree.name not in matches and name not in matches.values() and Path(tree.path) == Path(path):
                matches[tree.name] = name
    missing = [name for name in planned if name not in matches.values()]
    notes = [
        f"To add the tree {name}: {shlex.join(['l2sync', 'tree', 'add', name, planned[name]])}" for name in missing
    ]
    # An invitation also has the trees that were added on the other host since.
    if missing and (not matches or not plan.typed_trees.isdisjoint(missing)):
        raise Failure([f"{config.file} exists already, with other trees", *notes])
    return matches, notes


def _tree_keys(config: Config, tree: TreeSection, name: str, plan: HostPlan, is_settled: bool) -> dict[str, Any]:
    keys: dict[str, Any] = {"name": name}
    if name in plan.typed_trees and Path(path := dict(plan.trees)[name]) != Path(tree.path):
        keys["path"] = path
    for flag in _FLAGS:
        # The line that has set up a host gives no rights to a tree that was added later.
        if getattr(plan, flag) and (name in plan.typed_trees or not any(getattr(one, flag) for one in config.trees)):
            keys[flag] = True
    if patterns := plan.excluded(name, dict(plan.trees) or [other.name for other in config.trees]):
        keys["exclude"] = patterns
    invited = plan.invitation.settings_of(name) if plan.invitation else {}
    taken = (key for key in invited if key in _EQUAL_EVERYWHERE or (not is_settled and _is_untouched(tree, key)))
    return keys | {key: invited[key] for key in taken}


def _is_untouched(tree: TreeSection, key: str) -> bool:
    """Whether a key has the value that `init` writes, or that it wrote before it had patterns."""
    return getattr(tree, key) in (initial_value(key), ())


def _edits(old: Config, new: Config) -> Iterator[tuple[str, Any]]:
    trees = [(f"tree.{tree.name}", tree, after) for tree, after in zip(old.trees, new.trees, strict=True)]
    for table, before, after in (("cluster", old.cluster, new.cluster), ("node", old.node, new.node), *trees):
        # The name comes last, since it addresses the other keys of a tree.
        for key, value in sorted(asdict(after).items(), key=lambda item: item[0] == "name"):
            if value != getattr(before, key):
                yield f"{table}.{key}", list(value) if isinstance(value, tuple) else value
