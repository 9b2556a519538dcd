"""What the other hosts have of a tree that this host is about to add."""

from __future__ import annotations

import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from l2sync.agent.config.file import Config, TreeSection
from l2sync.agent.config.template import written_settings
from l2sync.agent.host.attendance import Attendance
from l2sync.agent.host.join_marks import is_joining
from l2sync.schema.trees import ADOPTED_KEYS, GUARD_KEYS, PeerTree, TreeSettings

from .local_agent import POLL_S, LocalAgent

AGREED_KEYS = ("owners", "conflicts")
"""Hosts that differ in one of these don't sync the tree."""
AWAY_WAIT_S = 3.0
"""A host that has just added the tree is away for a moment, while it begins a new session."""
_DEFAULTS = TreeSection("", "")


@dataclass(frozen=True, slots=True)
class ClusterTree:
    """``holders``: the online hosts that have the tree. ``away``: those that may have it, and can't be asked."""

    holders: tuple[PeerTree, ...] = ()
    away: tuple[str, ...] = ()
    failures: dict[str, str] = field(default_factory=dict)
    """By host, why it has not told its settings."""

    @property
    def source(self) -> PeerTree | None:
        """The holder whose settings count: a member that agrees with most others, and if possible tells all."""
        members = [tree for tree in self.holders if not tree.joining] or self.holders
        votes = Counter(map(_agreed, members))
        alike = Counter(map(_adopted, members))
        return min(
            members,
            key=lambda one: (-votes[_agreed(one)], one.root is None, not one.path, -alike[_adopted(one)]),
            default=None,
        )

    @property
    def may_exist(self) -> bool:
        """Whether this host has to join, since it is not known to be the first with the tree."""
        return bool(self.holders or self.away)

    def settings(self) -> TreeSettings:
        """The values that override those of a new tree. None: the default."""
        known = self.source.settings if self.source else {}
        taken = written_settings({key: known[key] for key in ADOPTED_KEYS if key in known})
        if self.source is not None:  # a tree that exists gets no patterns that its hosts are not known to have
            taken.setdefault("ignore", None)
        if self.may_exist:  # the lowest limit of any host removes conflict copies on all
            taken.setdefault("max_conflicts", None)
        return taken

    def withheld(self, tree: TreeSection) -> TreeSettings:
        """The source's settings that give rights, and that ``tree`` lacks."""
        known = self.source.settings if self.source else {}
        keys = (key for key in GUARD_KEYS if key in known and getattr(tree, key) == getattr(_DEFAULTS, key))
        return {key: known[key] for key in keys if known[key] != getattr(tree, key)}


def find_tree(agent: LocalAgent, config: Config, name: str) -> ClusterTree:
    """Ask the other hosts for a tree. Raises Failure, OSError, ConfigError."""
    deadline = time.monotonic() + AWAY_WAIT_S
    while before := agent.status():
        found = agent.peer_trees(name)
        after = agent.status() or before  # a host may come or go during the call
        away = {one.name for status in (before, after) for one in status.attendance.away}.union(found.unannounced)
        if not away and not before.attendance.here:
            away = _unmet(config)
        holders = tuple(tree for tree in found.trees if tree.name == name)
        if holders or not away or time.monotonic() >= deadline:
            return ClusterTree(holders, tuple(sorted(away)), found.failures)
        time.sleep(3 * POLL_S)
    known = Attendance(Path(config.node.state_dir), config.cluster.expect).take(config.node.name, (), ())
    return ClusterTree(away=tuple([one.name for one in known.away] or _unmet(config)))


def _unmet(config: Config) -> set[str]:
    """A name for the hosts that an invited host has yet to meet; empty if it is not waiting for any."""
    file, state_dir = Path(config.file), Path(config.node.state_dir)
    return {"the inviting host"} if all(is_joining(file, state_dir, tree.name) for tree in config.trees) else set()


def _adopted(tree: PeerTree) -> tuple[object, ...]:
    return tuple(tree.settings.get(key) for key in ADOPTED_KEYS)


def _agreed(tree: PeerTree) -> tuple[object, ...]:
    return tuple(tree.settings.get(key) for key in AGREED_KEYS)
