"""Runs in which hosts have ignore rules, which differ and change."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterable
from fnmatch import fnmatchcase
from itertools import chain, combinations
from pathlib import Path
from typing import NoReturn

from . import judges
from .disk import IGNORE_FILE, State, View, ancestors, is_copy, is_stashed
from .exemptions import Exemption
from .host import Host
from .kernel import SECOND
from .operations import act_at_once
from .record import Act, Change, changes, same_content
from .scenario import Operation, Outcome, Scenario
from .world import World

_READING = SECOND
"""How long an agent that is in no trouble may take to learn of a rule."""
_ARRIVING = 5 * SECOND
"""How long a path may then take to be compared anew."""


class Rules(dict[str, tuple[str, ...]]):
    """A host's patterns by the directory of their file. Those of the configuration are under ``CONFIGURATION``.

    It states gitignore(5) independently of the product, for patterns whose wildcards are single asterisks.
    """

    CONFIGURATION = "/"

    def ignores(self, path: str, is_directory: bool) -> bool:
        places = [(above, True) for above in ancestors(path)[1:]] + [(path, is_directory)] * bool(path)
        return not is_stashed(path) and any(self._matches(*place) for place in places)

    def hides(self, path: str, *states: State | None) -> bool:
        """Whether a path is ignored as any of these states."""
        return any(self.ignores(path, state.kind == "dir") for state in states if state is not None)

    def _matches(self, path: str, is_directory: bool) -> bool:
        verdict = False
        for place in (*ancestors(path), self.CONFIGURATION):
            names = path.removeprefix(f"{place}/").split("/")
            for pattern in self.get(place, ()):
                body = pattern.removeprefix("!").removesuffix("/")
                parts = body.removeprefix("/").split("/")
                compared = names if "/" in body else names[-1:]
                fits = len(parts) == len(compared) and all(map(fnmatchcase, compared, parts, strict=True))
                if fits and (is_directory or not pattern.endswith("/")):
                    verdict = not pattern.startswith("!")
        return verdict


class History:
    """The rules that each host has had, by its configuration and its disk."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rules = {host: [(0, self._read(host, Rules()))] for host in world.hosts}

    def _read(self, host: Host, before: Rules) -> Rules:
        rules = Rules({Rules.CONFIGURATION: tuple(host.ignore)})
        for path, state in self._world.record.disks[host.number].view.items():
            place, _, name = path.rpartition("/")
            if name == IGNORE_FILE and not is_stashed(path):
                text = (host.disk.root / path).read_bytes() if state.kind == "file" else None
                rules[place] = before.get(place, ()) if text is None else _patterns(text)
        return rules

    def update(self, host: Host) -> None:
        if (rules := self._read(host, before := self.now(host))) != before:
            self._rules[host].append((self._world.now, rules))

    def now(self, host: Host) -> Rules:
        return self._rules[host][-1][1]

    def with_kept(self, host: Host) -> Rules:
        """`now`, and the last patterns of each directory that is here although another host's user has removed it."""
        record, kept = self._world.record, Rules()
        for rules in self.since(host, 0):
            for place in rules.keys() & record.disks[host.number].view.keys() - {""}:
                others = (act.after for act in record.by_path[place] if act.host != host.number)
                if any(after is None or after.kind != "dir" for after in others):
                    kept[place] = rules[place]
        return Rules(kept | self.now(host))

    def since(self, host: Host, time: int) -> list[Rules]:
        """All rules that a host has had since a time."""
        changed = self._rules[host]
        first = max((at for at, (start, _) in enumerate(changed) if start <= time), default=0)
        return [rules for _, rules in changed[first:]]

    def possible(self, host: Host, time: int) -> list[Rules]:
        """All rules by which a host's agent may have acted since a time. One in trouble reads none."""
        time -= _READING
        own = [one for one in self._world.troubles if one.host is host and one.kind in judges.OUTAGES]
        for trouble in sorted(own, key=lambda one: -one.start):
            if trouble.kind != "cut" and trouble.lasted_until(time):
                time = min(time, trouble.start - _READING)
        return self.since(host, time)

    def is_unreported(self, act: Act) -> bool:
        """Whether a file may have been changed through a hard link that its host ignores, and so doesn't watch."""
        world, same = self._world, (act.host, act.time, act.after)
        links = (other for other in world.record.acts if (other.host, other.time, other.after) == same)
        names = [other.path for other in links if other is not act and other.in_place]
        if not act.in_place or act.after.kind == "dir" or not names:
            return False
        return any(
            rules.hides(path, act.after) for rules in self.possible(world.hosts[act.host], act.time) for path in names
        )

    def surely_ignores(self, host: Host, path: str, state: State, time: int) -> bool:
        return all(rules.hides(path, state) for rules in self.possible(host, time))


def _patterns(text: bytes) -> tuple[str, ...]:
    """Other operations may append binary data, in which a line can be a pattern only by chance."""
    return tuple(line.decode() for line in text.split(b"\n") if line and line.isascii() and b" " not in line)


class Ignored(judges.Judge):
    """No agent replaces, removes or creates what its host ignores, and content that is written there stays there.

    An agent may move it aside with its directory. A synced file may be replaced by an ignored one, or leave one as its
    conflict copy. A file that came with a copied disk counts as written on that host, too.
    """

    name = "ignored"

    def __init__(self, world: IgnoringWorld) -> None:
        super().__init__(world)
        self._history = world.rules
        self._writes: dict[str, list[Act]] = {}
        """By content: the acts that have put it at a path."""
        self._seeds = defaultdict[str, list[tuple[Host, str, State, int]]](list)
        """By content: where and when an administrator has put it with a whole disk."""

    def disk_replaced(self, host: Host) -> None:
        self._history.update(host)
        for path, state in self.record.disks[host.number].view.items():
            self._seeds[state.content].append((host, path, state, self.world.now))

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        for act in acts:
            if act.after is not None and act.after.kind == "file":
                self._writes.setdefault(act.after.content, []).append(act)

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        self._history.update(host)
        stashed = [after for path, _, after in changes if is_stashed(path)]
        for path, before, after in changes:
            if before is not None and before.kind != "dir" and not same_content(before, after):
                is_own = self._history.surely_ignores(host, path, before, self.world.now)
                is_kept = any(same_content(before, one) for one in stashed)
                self.check(not is_own or is_kept, f"{host.name} has lost {path} = {before}, which it ignores")
            if after is not None and after.kind == "file" and not same_content(before, after):
                self._check_arrival(host, path, before, after)

    def _check_arrival(self, host: Host, path: str, before: State | None, after: State) -> None:
        writes = self._writes.get(after.content, [])
        if not writes or any(act.host == host.number for act in writes):
            return
        writers = ((self.world.hosts[act.host], act) for act in writes)
        is_private = all(self._history.surely_ignores(one, act.path, act.after, act.time) for one, act in writers)
        is_private &= all(self._history.surely_ignores(*seed) for seed in self._seeds[after.content])
        self.check(not is_private, f"{host.name} has got {path} = {after}, which its writer ignores")
        if before is None and not is_copy(path):
            is_unwanted = self._history.surely_ignores(host, path, after, writes[0].time)
            self.check(not is_unwanted, f"{host.name} has got {path} = {after}, which it ignores")


class _TrueWords(judges.TrueWords):
    """A peer need not have what either host ignores, nor a deletion of what a host has ever ignored.

    Nor need it have a deleted directory, which may stay for that.
    """

    def __init__(self, world: IgnoringWorld) -> None:
        super().__init__(world)
        self._history = world.rules

    def _lacking(self, other: Host, host: Host, acts: list[Act]) -> Act | None:
        return super()._lacking(other, host, [act for act in acts if not self._is_ignored(act, host, other)])

    def _doubt(self, other: Host, act: Act | None) -> Exemption | None:
        return (
            Exemption.UNWATCHED if act is not None and self._history.is_unreported(act) else super()._doubt(other, act)
        )

    def _is_ignored(self, act: Act, *hosts: Host) -> bool:
        is_removed = any(one.after is None for one in self.record.by_path[act.path])
        if act.after is not None and not (act.after.kind == "dir" and is_removed):
            since = self.world.now - _ARRIVING
            possible = ([*self._history.possible(host, since), self._history.with_kept(host)] for host in hosts)
            return any(rules.hides(act.path, act.after) for rules in chain.from_iterable(possible))
        below = [one for one in self.record.acts if act.path in (one.path, *ancestors(one.path))]
        ever = (rules for host in self.world.hosts for rules in self._history.since(host, 0))
        return any(rules.hides(one.path, one.after) for rules in ever for one in below)


class _Restores(judges.Restores):
    def held(self, host: Host) -> list[Act]:
        """Only what no host has ever ignored is sure to have a source."""
        ever = [rules for one in self.world.hosts for rules in self.world.rules.since(one, 0)]
        return [act for act in super().held(host) if not any(rules.hides(act.path, act.before) for rules in ever)]


class _NoProgress(judges.Progress):
    def trouble_ends(self, host: Host) -> None:
        """The other hosts need not have each other's changes."""


class IgnoringWorld(World):
    """Each two hosts must end with the same at all paths that neither ignores. Only judges that allow for that run."""

    may_scan_all = True

    def __init__(self, scenario: Scenario, home: Path, finish: Callable[[Outcome], NoReturn]) -> None:
        super().__init__(scenario, home, finish)
        self.rules = History(self)
        self.true_words, self.restores, self.progress = _TrueWords(self), _Restores(self), _NoProgress(self)
        self._ignored = Ignored(self)
        self.judges = [one for one in self.judges if isinstance(one, judges.Intact | judges.Loss)]
        self.judges += [self.true_words, self._ignored]

    def user_acted(self, host: Host, by_command: bool = False) -> list[Act]:
        acts = super().user_acted(host, by_command)
        if by_command:
            self._ignored.user_acted(host, acts)
        self.rules.update(host)
        return acts

    def needing_full_scan(self) -> dict[Host, Exemption]:
        unreported = filter(self.rules.is_unreported, self.record.acts)
        return super().needing_full_scan() | {self.hosts[act.host]: Exemption.UNWATCHED for act in unreported}

    def difference(self, ignored: Container[str] = ()) -> Exemption | None:
        views = {host: self._comparable(host) for host in self.hosts}
        for pair in combinations(self.hosts, 2):
            rules, both = [self.rules.with_kept(host) for host in pair], [views[host] for host in pair]
            parts = ({path: one for path, one in view.items() if not _is_hidden(rules, path, one)} for view in both)
            for path, one, two in changes(*parts):
                if one and two and one._replace(mtime_ns=two.mtime_ns) == two and self._has_own_time(path, pair, both):
                    continue
                if path not in ignored and not self._stays_for_ignored(path, rules, both):
                    first, second = (host.name for host in pair)
                    return f"{path or '.'} is {one or 'missing'} on {first}, and {two or 'missing'} on {second}"
        return None

    def _has_own_time(self, path: str, pair: tuple[Host, Host], views: list[View]) -> bool:
        """Whether a user has removed a directory, and one of two hosts has last changed an ignored file in it."""
        if not any(act.after is None for act in self.record.by_path[path]):
            return False
        for host, view in zip(pair, views, strict=True):
            acts = [act for act in self.record.acts if act.host == host.number and ancestors(act.path)[-1:] == [path]]
            last, rules = acts[-1] if acts else None, self.rules.with_kept(host)
            if last and view[path].kind == "dir" and rules.hides(last.path, last.after or last.before):
                return True
        return False

    def _stays_for_ignored(self, path: str, rules: list[Rules], views: list[View]) -> bool:
        """Whether a user has removed a directory, and it is still there only for what one of two hosts ignores."""
        if not any(act.after is None or act.after.kind != "dir" for act in self.record.by_path[path]):
            return False
        if any(view[path].kind != "dir" for view in views if path in view):
            return False
        below = [(one, state) for view in views for one, state in view.items() if path in ancestors(one)]
        synced = [state for one, state in below if not _is_hidden(rules, one, state)]
        return len(synced) < len(below) and all(state.kind == "dir" for state in synced)

    def attend(self, host: Host, path: str, reason: str) -> None:
        """Remove what is ignored, if the status says that it is in the way of another host's file or directory."""
        rules, view = self.rules.with_kept(host), self.record.disks[host.number].view
        others = (disk.view.get(path) for disk in self.record.disks)
        is_wanted = any(state is not None and not rules.hides(path, state) and state.kind != "dir" for state in others)
        is_wanted |= path in view and view[path].kind != "dir" and rules.hides(path, view[path])
        if (is_wanted or reason.startswith("its new owner or permissions")) and "not synced" in reason:
            for below, state in list(view.items()):
                if path in (below, *ancestors(below)) and rules.hides(below, state):
                    self.excuse_difference(Exemption.IN_THE_WAY)
                    act_at_once(host, Operation("remove", path=below))


def _is_hidden(rules: Iterable[Rules], path: str, state: State) -> bool:
    """The path of a copy that is stored aside doesn't tell whether a rule covers it."""
    return any(any(one.values()) if is_stashed(path) else one.hides(path, state) for one in rules)
