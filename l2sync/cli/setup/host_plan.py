"""The configuration that `l2sync init` is asked for, by its options and an invitation."""

from __future__ import annotations

import grp
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from l2sync.agent.config.file import DEFAULT_ETHERTYPE
from l2sync.agent.config.template import Value, configuration_text, written_settings
from l2sync.schema.trees import TreeSettings

from .invitation import Invitation
from .tree_roots import versions_limit

CONTROL_GROUP = "l2sync"
"""The group of the gate's user. Setting it now saves a restart of the agent when the gate is enabled."""


@dataclass(frozen=True, slots=True)
class HostPlan:
    """The values for a configuration. Empty ones were not given. ``trees`` are names and paths."""

    key_file: Path | None
    cluster: str | None
    interfaces: Sequence[str]
    node: str | None
    trees: Sequence[tuple[str, str]]
    allow_identity: bool
    privileged: bool
    invitation: Invitation | None
    udp_keys: Mapping[str, Value]
    """Empty for raw Ethernet."""
    typed_trees: frozenset[str]
    """The trees that --tree names. The others are the invitation's."""
    exclude: Sequence[str] = ()
    """The values of --exclude."""

    def excluded(self, name: str, names: Collection[str]) -> tuple[str, ...]:
        """The patterns of --exclude for one of the trees ``names``. Raises UsageError if one fits no tree."""
        patterns = []
        for value in self.exclude:
            tree, found, pattern = value.partition("=")
            if not (found and tree in names):
                if len(names) > 1:
                    trees = ", ".join(names)
                    raise click.UsageError(f"--exclude {value} names no tree; write TREE=PATTERN, with one of {trees}")
                tree, pattern = name, value
            if tree == name:
                patterns.append(pattern)
        return tuple(patterns)

    def text(self) -> str:
        """The configuration file, once all required values are there."""
        assert self.cluster and self.key_file
        settings: dict[str, dict[str, Value]] = {}
        if self.invitation is not None and self.invitation.ethertype != DEFAULT_ETHERTYPE:
            settings["cluster"] = {"ethertype": self.invitation.ethertype}
        settings.setdefault("cluster", {}).update(self.udp_keys)
        if _has_group(CONTROL_GROUP):
            settings["node"] = {"control_group": CONTROL_GROUP}
        tree_settings = {name: self._tree_settings(name) for name, _ in self.trees}
        for name, path in self.trees:
            if limit := versions_limit(path):  # kept versions don't give way when the disk is full
                tree_settings[name]["keep_versions_size"] = limit
        return configuration_text(
            self.cluster,
            str(self.key_file),
            self.interfaces[0] if len(self.interfaces) == 1 else self.interfaces,
            self.node,
            self.trees,
            settings=settings,
            tree_settings=tree_settings,
        )

    def _tree_settings(self, name: str) -> TreeSettings:
        settings = written_settings(self.invitation.settings_of(name)) if self.invitation else {}
        if patterns := self.excluded(name, dict(self.trees)):
            settings["exclude"] = patterns
        flags = {"allow_identity": self.allow_identity, "privileged": self.privileged}
        return settings | {key: True for key, is_set in flags.items() if is_set}


def invited_trees(invitation: Invitation, overrides: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
    """Names and paths of an invitation's trees, with the paths of --tree. Raises UsageError."""
    names, paths = [tree.name for tree in invitation.trees], dict[str, str]()
    for name, path in overrides:
        if name not in names:
            raise click.UsageError(f"the invitation has no tree named {name!r}; its trees: {', '.join(names)}")
        if paths.setdefault(name, path) != path:
            raise click.UsageError(f"--tree gives two paths for {name}")
    return [(tree.name, paths.get(tree.name, tree.path)) for tree in invitation.trees]


def _has_group(name: str) -> bool:
    try:
        grp.getgrnam(name)
    except KeyError:
        return False
    return True
