"""Runs in which some hosts exclude paths. Host 0 has the whole tree."""

from __future__ import annotations

import os
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import NamedTuple, NoReturn

from l2sync.modtree import TreePath
from l2sync.modtree.exclude_rules import ExcludeRules

from . import judges, rights_judges
from .disk import State, View, ancestors, is_stashed
from .exemptions import Exemption
from .host import Host
from .operations import act_at_once
from .record import Act, Change, changes, same_content
from .scenario import Operation, Outcome, Scenario
from .world import World


class Parts(judges.Judge):
    """No agent writes content to a path that its host excludes. `Given` judges a change of its rights."""

    name = "parts"

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        for path, before, after in changes:
            if after is not None and not is_stashed(path) and not self._is_withheld(path, before, after):
                self.check(not host.excludes(path), f"{host.name} has written {path}, which it excludes")

    def _is_withheld(self, path: str, before: State | None, after: State) -> bool:
        states = (state for act in self.record.by_path[path] for state in self.record.withheld.get(act, ()))
        return same_content(before, after) and after in states


class Rename(NamedTuple):
    """A user's rename of a directory on a partial host. Of its ``acts``, ``act`` is that of the old name."""

    act: Act
    acts: list[Act]
    new: str
    exclude: ExcludeRules

    def excludes(self, path: str) -> bool:
        return self.exclude(TreePath(os.fsencode(path)))


class Follows(judges.Judge):
    """What a host excludes keeps no old name if that host renames a directory above it, and nothing interferes."""

    name = "follows"
    world: PartialWorld

    def converged(self) -> None:
        for rename in filter(self._is_undisputed, self.world.renames):
            left = [path for path in self.record.disks[0].view if rename.act.path in ancestors(path)]
            self.check(not any(map(rename.excludes, left)), f"{left} have not followed to {rename.new}")

    def _is_undisputed(self, rename: Rename) -> bool:
        """Whether no host has rejoined, and its user had seen all else that happens at, above or below both names."""
        world, act, tops = self.world, rename.act, {rename.act.path, rename.new}
        has_rejoined = any(op.do == "exclude" for op in world.scenario.operations) or bool(self.record.void)
        if has_rejoined or world.commanded_at or any(one.kind == "replaced" for one in world.troubles):
            return False
        if rename.excludes(rename.new):  # for that host, it is a move out of the tree
            return False
        places = tops.union(*map(ancestors, tops))
        near = (one for one in self.record.acts if one.path in places or not tops.isdisjoint(ancestors(one.path)))
        others = (one for one in near if one not in rename.acts)
        return act.after is None and all(one.time < world.began or act.follows(one) for one in others)


class PartialWorld(World):
    """Each host must end with host 0's tree, less what it excludes. Only judges that allow for that take part."""

    def __init__(self, scenario: Scenario, home: Path, finish: Callable[[Outcome], NoReturn]) -> None:
        super().__init__(scenario, home, finish)
        kinds = judges.Intact, judges.Loss, rights_judges.Given, rights_judges.Access, rights_judges.Disclosure
        self.judges = [one for one in self.judges if isinstance(one, kinds)]
        self.judges += [self.cost, Parts(self), Follows(self)]
        self.progress = _NoProgress(self)
        self.renames: list[Rename] = []

    def user_acted(self, host: Host, by_command: bool = False) -> list[Act]:
        before = host.disk.inodes
        acts = super().user_acted(host, by_command)
        places = {inode: path for path, inode in host.disk.inodes.items()}
        restarts = (op for op in self.scenario.operations if (op.do, op.host) == ("exclude", host.number))
        # An agent that ends before its scan sees the rename with the patterns of a later start.
        patterns = [*host.exclude, *(pattern for op in restarts for pattern in op.other.split())]
        for act in acts if patterns else ():
            new = places.get(before.get(act.path), act.path)
            if new != act.path and act.before is not None and act.before.kind == "dir":
                self.renames.append(Rename(act, acts, new, ExcludeRules(patterns)))
        return acts

    def agent_worked(self, host: Host, commanded: bool) -> None:
        """The acts at an excluded path count for its new name too, once an agent has moved what it had there."""
        if self.renames:
            inodes, disk = host.disk.inodes, self.record.disks[host.number]
            for path, _, after in changes(disk.view, host.disk.view()):
                new = path.partition(".conflict-")[0]
                for old in set(self._old_names(new, len(self.renames))) - {new}:
                    had = (act.after for act in self.record.by_path[old] if disk.arrived & act.bit)
                    if any(same_content(state, after) for state in had) and not self._was_moved_elsewhere(new, after):
                        self._alias(old, new)
            host.disk.inodes = inodes
        super().agent_worked(host, commanded)

    def _was_moved_elsewhere(self, path: str, state: State) -> bool:
        """Whether a directory is one that has followed on another host. All directories have the same content."""
        others = (disk.view.get(path) for disk in self.record.disks)
        return state.kind == "dir" and state in others and any(act.new_names for act in self.record.by_path[path])

    def _old_names(self, path: str, count: int) -> Iterator[str]:
        """The excluded paths that the first ``count`` renames lead to a path, and the directories above those."""
        for at, rename in enumerate(self.renames[:count]):
            if rename.new in ancestors(path):
                old = rename.act.path + path.removeprefix(rename.new)
                has_followed = any(old in act.new_names for act in self.record.by_path[old])
                is_directory = any(act.after and act.after.kind == "dir" for act in self.record.by_path[old])
                if rename.excludes(old) or has_followed or is_directory:
                    yield old
                yield from self._old_names(old, at)

    def _alias(self, old: str, new: str) -> None:
        by_path = self.record.by_path
        for act in by_path[old]:
            act.new_names.add(new)
        by_path[new] = sorted({*by_path[new], *by_path[old]}, key=lambda act: act.number)

    def difference(self, ignored: Container[str] = ()) -> str | None:
        whole = self._comparable(self.hosts[0])
        for host in self.hosts[1:]:
            expected, found = _part(whole, host), _part(self._comparable(host), host)
            # A deleted directory lingers on host 0 for what the other excludes.
            above = {one for path in whole.keys() - expected.keys() for one in ancestors(path)}
            for path, one, two in changes(expected, found):
                if path not in ignored and (two is not None or path not in above):
                    return f"{path or '.'} is {one or 'missing'} on h0, and {two or 'missing'} on {host.name}"
        return None

    def attend(self, host: Host, path: str, reason: str) -> None:
        """Do what the status asks for at a path that fails."""
        if "that are not synced" in reason:
            for below in filter(host.excludes, list(self.record.disks[host.number].view)):
                if path in ancestors(below):
                    self.excuse_difference(Exemption.IN_THE_WAY)
                    act_at_once(host, Operation("remove", path=below))


class _NoProgress(judges.Progress):
    def trouble_ends(self, host: Host) -> None:
        """The other hosts need not have each other's changes."""


def _part(view: View, host: Host) -> View:
    """What a host does not exclude. The path of a copy that is stored aside doesn't tell whether it does."""
    return {
        path: state for path, state in view.items() if not (host.exclude and (is_stashed(path) or host.excludes(path)))
    }
