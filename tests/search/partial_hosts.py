"""Runs in which some hosts exclude paths. Host 0 has the whole tree."""

from __future__ import annotations

from collections.abc import Callable, Container
from pathlib import Path
from typing import NoReturn

from . import judges, rights_judges
from .disk import State, View, ancestors, is_stashed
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


class PartialWorld(World):
    """Each host must end with host 0's tree, less what it excludes. Only judges that allow for that take part."""

    def __init__(self, scenario: Scenario, home: Path, finish: Callable[[Outcome], NoReturn]) -> None:
        super().__init__(scenario, home, finish)
        kinds = judges.Intact, judges.Loss, rights_judges.Given, rights_judges.Access, rights_judges.Disclosure
        self.judges = [one for one in self.judges if isinstance(one, kinds)]
        self.judges += [self.cost, Parts(self)]
        self.progress = _NoProgress(self)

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
        if reason.endswith("files that are not synced"):
            for below in filter(host.excludes, list(self.record.disks[host.number].view)):
                if path in ancestors(below):
                    for counts in (self.exempt, self.excused):
                        counts["convergence: the administrator removes an excluded file that is in the way"] += 1
                    act_at_once(host, Operation("remove", path=below))


class _NoProgress(judges.Progress):
    def trouble_ends(self, host: Host) -> None:
        """The other hosts need not have each other's changes."""


def _part(view: View, host: Host) -> View:
    """What a host does not exclude. The path of a copy that is stored aside doesn't tell whether it does."""
    return {
        path: state for path, state in view.items() if not (host.exclude and (is_stashed(path) or host.excludes(path)))
    }
