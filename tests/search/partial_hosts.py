"""Runs in which some hosts exclude paths. Host 0 has the whole tree."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from l2sync.modtree import TreePath
from l2sync.modtree.exclude_rules import ExcludeRules

from . import judges
from .disk import State, View, ancestors, is_stashed
from .host import Host
from .operations import act_at_once
from .record import Act, Change, changes
from .scenario import Operation, Outcome, Scenario
from .world import World


def _excluded_on(host: Host) -> Callable[[str], bool]:
    rules = ExcludeRules(host.exclude)
    return lambda path: rules(TreePath(os.fsencode(path)))


class Parts(judges.Judge):
    """No agent writes content to a path that its host excludes. It may take mode bits away (decision 157)."""

    name = "parts"

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        is_excluded = _excluded_on(host)
        for path, before, after in changes:
            if after is not None and not is_stashed(path) and not self._is_restricted(path, before, after):
                self.check(not is_excluded(path), f"{host.name} has written {path}, which it excludes")

    def _is_restricted(self, path: str, before: State | None, after: State) -> bool:
        """Whether only the group or others have lost mode bits, below a directory whose attributes have differed."""
        if before is None or after != before._replace(mode=before.mode & (after.mode | ~0o077)):
            return False
        above = (self.record.by_path.get(one, ()) for one in ("", *ancestors(path)))
        return any(len({state for act in acts for state in (act.before, act.after) if state}) > 1 for acts in above)


class PartialWorld(World):
    """Each host must end with host 0's tree, less what it excludes. Only judges that allow for that take part."""

    def __init__(self, scenario: Scenario, home: Path, finish: Callable[[Outcome], NoReturn]) -> None:
        super().__init__(scenario, home, finish)
        self.judges = [one for one in self.judges if isinstance(one, judges.Intact | judges.Loss | judges.Rights)]
        self.judges += [self.cost, Parts(self)]
        self.progress = _NoProgress(self)

    def difference(self) -> str | None:
        whole = self._comparable(self.hosts[0])
        for host in self.hosts[1:]:
            expected, found = _part(whole, host), _part(self._comparable(host), host)
            # A deleted directory lingers on host 0 for what the other excludes.
            above = {one for path in whole.keys() - expected.keys() for one in ancestors(path)}
            for path, one, two in changes(expected, found):
                if two is not None or path not in above:
                    return f"{path or '.'} is {one or 'missing'} on h0, and {two or 'missing'} on {host.name}"
        return None

    def attend(self, host: Host, path: str, reason: str) -> None:
        """Do what the status asks for at a path that fails."""
        if reason.endswith("files that are not synced"):
            for below in filter(_excluded_on(host), list(self.record.disks[host.number].view)):
                if path in ancestors(below):
                    act_at_once(host, Operation("remove", path=below))
        elif reason.endswith("set owner and mode by hand"):
            own, states = (
                self.record.disks[host.number].view.get(path),
                (one.view.get(path) for one in self.record.disks),
            )
            if wanted := next((one for one in states if one and one.kind == "dir" and one != own), None):
                act_at_once(host, Operation("chown", path=path, n=wanted.uid))
                act_at_once(host, Operation("chmod", path=path, n=wanted.mode))


class _NoProgress(judges.Progress):
    def trouble_ends(self, host: Host) -> None:
        """The other hosts need not have each other's changes."""


def _part(view: View, host: Host) -> View:
    """What a host does not exclude. The path of a copy that is stored aside doesn't tell whether it does."""
    is_excluded = _excluded_on(host)
    return {
        path: state for path, state in view.items() if not (host.exclude and (is_stashed(path) or is_excluded(path)))
    }
