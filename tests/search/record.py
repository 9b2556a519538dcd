"""The oracle's record: what each user did, and what he had seen. It is made from disks alone, and only grows."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass, field

from .disk import State, View, ancestors, is_copy, is_stashed, original_name
from .exemptions import Exemption
from .permissions import grants

Change = tuple[str, State | None, State | None]
"""A path, and what stood there before and after."""


@dataclass(frozen=True, slots=True, eq=False)
class Act:
    """A user's change of one path. A set of acts is an integer with one bit for each."""

    number: int
    time: int
    host: int
    path: str
    before: State | None
    after: State | None
    past: int
    """The acts that had reached this host's disk."""
    moved: bool
    """Whether the inode came from another path, or went to one."""
    in_place: bool = False
    """Whether a user has changed the inode at the path, and not replaced it."""
    new_names: set[str] = field(default_factory=set)
    """Where agents have moved the path, because a host that excludes it has renamed a directory above it."""

    def is_at(self, path: str) -> bool:
        """Whether a path is this act's file, or may be a copy of it."""
        return same_file(path, self.path) or path in self.new_names

    @property
    def bit(self) -> int:
        return 1 << self.number

    @property
    def is_pointer(self) -> bool:
        """Whether it made a symbolic link, or renamed a file."""
        if self.after is None or self.after.kind == "dir":
            return False
        return self.moved or (self.after.kind == "link" and not same_content(self.before, self.after))

    @property
    def is_of_rights(self) -> bool:
        """Whether it has changed nothing but owners, mode or ACLs."""
        if not self.in_place or not same_content(self.before, self.after):
            return False
        return self.before.mtime_ns == self.after.mtime_ns and self.before != self.after

    def follows(self, other: Act) -> bool:
        return bool(self.past & other.bit)

    def is_concurrent(self, other: Act) -> bool:
        return self is not other and not self.follows(other) and not other.follows(self)

    def __str__(self) -> str:
        return f"h{self.host}'s {self.path or '.'} = {self.after or 'nothing'} (act {self.number})"


@dataclass
class Knowledge:
    """What is on one disk, and what has been. It goes into a snapshot with the disk."""

    view: View = field(default_factory=dict)
    shown: dict[str, Act] = field(default_factory=dict)
    """By path: the act whose result stands there, also if that is a deletion."""
    arrived: int = 0
    """The acts that were made here, or whose result or successor has stood here."""

    def copy(self) -> Knowledge:
        return Knowledge(dict(self.view), dict(self.shown), self.arrived)

    def holds(self, act: Act) -> bool:
        """Whether the content that an act wrote is here: at its path, or as a conflict copy."""
        return any(same_content(state, act.after) and act.is_at(path) for path, state in self.view.items())


def same_content(one: State | None, other: State | None) -> bool:
    return one is not None and other is not None and one[:2] == other[:2]


def same_file(path: str, other: str) -> bool:
    """Whether two paths are equal, or one may be a copy of the other. Copies follow a renamed directory."""
    return path == other or ((is_copy(path) or is_copy(other)) and original_name(path) == original_name(other))


def changes(before: View, after: View) -> list[Change]:
    if before == after:
        return []
    paths = sorted(before.keys() | after.keys())
    return [(path, before.get(path), after.get(path)) for path in paths if before.get(path) != after.get(path)]


class Record:
    """All acts, and what has become of them."""

    def __init__(self, hosts: int) -> None:
        self.acts: list[Act] = []
        self.by_path = defaultdict[str, list[Act]](list)
        self.disks = [Knowledge() for _ in range(hosts)]
        self.presumed: set[Act] = set()
        """The acts that no user made, but that an agent may presume. They write no content, and replace nothing."""
        self.void: dict[Act, Exemption | None] = {}
        """The acts that may not have replaced what stood there, each with the exemption. A presumed one has none."""
        self.perished: dict[Act, Exemption] = {}
        """The acts whose content need not survive, each with the reason."""
        self.unconfirmed: dict[Act, int] = {}
        """The writes that were `replaced_unsent` in a restored snapshot, each with the time of the rollback."""
        self.restored: set[Act] = set()
        """The held deletions that a restore had to undo, and has undone."""
        self.wiped: set[Act] = set()
        """The removals of copies with a whole private directory, which must not spread to other hosts."""
        self.found: set[Act] = set()
        """The acts that a host made before it first joined."""
        self.withheld = defaultdict[Act, list[State]](list)
        """What agents have made of an act's result, because another host has opened a directory above it.

        0.3.0 restricts files for further reasons.
        """

    def add(self, host: int, now: int, change: Change, moved: bool = False, in_place: bool = False) -> Act:
        disk = self.disks[host]
        act = Act(len(self.acts), now, host, *change, disk.arrived, moved, in_place)
        self.acts.append(act)
        self.by_path[act.path].append(act)
        disk.shown[act.path] = act
        disk.arrived |= act.bit
        return act

    def user_changed(
        self, host: int, now: int, view: View, moved: set[str], relinked: set[str], kept: Container[str] = ()
    ) -> list[Act]:
        """``moved``: the old and new paths of renames. A rename onto an equal file is an act, too.

        ``relinked``: the paths whose inodes have gained or lost another name. That changes their metadata.
        ``kept``: the paths that have the same inode as before.
        """
        disk, touched = self.disks[host], sorted(moved | relinked)
        twins = [(path, view[path], view[path]) for path in touched if disk.view.get(path) == view.get(path)]
        acts = [self.add(host, now, one, one[0] in moved, one[0] in kept) for one in changes(disk.view, view) + twins]
        disk.view = view
        return acts

    def agent_changed(self, host: int, view: View) -> tuple[list[Change], list[Act]]:
        """Returns the changes, and the acts whose results have appeared for the first time."""
        disk, news = self.disks[host], []
        found, disk.view = changes(disk.view, view), view
        for path, before, after in found:
            if (act := self._source(disk, path, before, after)) is None:
                disk.shown.pop(path, None)
                continue
            if not disk.arrived & act.bit:
                news.append(act)
            disk.shown[path] = act
            disk.arrived |= act.bit | sum(one.bit for one in self.by_path[path] if act.follows(one))
        return found, news

    def _source(self, disk: Knowledge, path: str, before: State | None, after: State | None) -> Act | None:
        """The act that explains an agent's change. Of equal ones it is the earliest that is new: that claims least."""
        acts = self.by_path.get(path, [])
        equal = [act for act in acts if act.after == after]
        if after is None:
            shown = disk.shown.get(path)
            equal = [act for act in equal if shown is None or act.follows(shown)]
        elif not equal and after.kind != "dir":  # the agent has merged its rights
            equal = [act for act in acts if same_content(act.after, after) and act.after.mtime_ns == after.mtime_ns]
            equal = [act for act in equal if act.after.uid == after.uid] or equal
        return next((act for act in equal if not disk.arrived & act.bit), equal[-1] if equal else None)

    def disk_replaced(self, host: int, new: Knowledge) -> None:
        """What only this disk had is gone without anybody's fault."""
        reason = Exemption.DESTROYED
        old, self.disks[host] = self.disks[host], new
        for act in self.acts:
            if old.arrived & act.bit and not any(disk.arrived & act.bit for disk in self.disks):
                self.void.setdefault(act, reason)
                if any(act.follows(one) and same_content(one.after, act.after) for one in self.by_path[act.path]):
                    self.perished.setdefault(act, reason)  # what other disks hold is the earlier write
            holders = [disk for disk in self.disks if disk.holds(act)]
            is_only_here = all(disk is new for disk in holders)
            if old.holds(act) and is_only_here and (not holders or self._is_orphaned(act, host, old)):
                self.perished.setdefault(act, reason)

    def _is_orphaned(self, act: Act, host: int, old: Knowledge) -> bool:
        """Whether a replaced disk had an act's content only as a copy that the removal of its directory left behind.

        The new disk may have that copy from before the removal, which then reaches it as the copy's deletion.
        """
        forgotten = old.arrived & ~self.disks[host].arrived
        above = (one for path in ancestors(act.path) for one in self.by_path[path] if one.host == host)
        is_removed = any(one.after is None and forgotten & one.bit for one in above)
        return is_removed and all(
            is_stashed(path) for path, state in old.view.items() if same_content(state, act.after)
        )

    def tree_set_back(self, host: int, acts: list[Act]) -> None:
        """A rollback of a tree alone has made these acts. It may be undone, but not what no other disk has."""
        reason, others = Exemption.SET_BACK, [disk for disk in self.disks if disk is not self.disks[host]]
        for act in acts:
            self.void[act] = self.perished[act] = reason
            for one in self.by_path[act.path]:
                was_here = one.host == host or same_content(one.after, act.before)
                if was_here and not any(disk.arrived & one.bit for disk in others):
                    self.void.setdefault(one, reason)

    def state_lost(self, hosts: list[int]) -> None:
        """What only these hosts have can no longer be told from what the others have replaced."""
        others = [disk for number, disk in enumerate(self.disks) if number not in hosts]
        for act in self.acts:
            if not any(disk.arrived & act.bit for disk in others):
                self.void.setdefault(act, Exemption.NO_HISTORY)

    def may_count_as_new(self, host: int, now: int, paths: Iterable[str]) -> None:
        """The agent may take what stands at these paths for a new change: concurrent with the one that others have."""
        disk = self.disks[host]
        for path in paths:
            if not is_stashed(path):
                disk.arrived &= ~disk.shown[path].bit if path in disk.shown else -1
                act = self.add(host, now, (path, None, disk.view.get(path)))
                self.presumed.add(act)
                self.void[act] = None

    def hold_lapsed(self, host: int, arrivals: set[Act]) -> None:
        """A held deletion has ended unapproved. Where it gave way to what arrived meanwhile, it may be dropped."""
        for act in self.acts:
            rivals = (one for one in self.by_path[act.path] if one.after is not None and one.is_concurrent(act))
            if act.host == host and act.after is None and not arrivals.isdisjoint(rivals):
                self.void.setdefault(act, Exemption.LAPSED)

    def replaced_unsent(self, host: int) -> list[Act]:
        """A host's writes that its users have replaced or deleted, and that no other host has yet."""
        others = [disk for number, disk in enumerate(self.disks) if number != host]
        unsent = (act for act in self.acts if act.host == host and not any(disk.arrived & act.bit for disk in others))
        return [act for act in unsent if act.after is not None and any(self.replacers(act))]

    def may_return(self, act: Act) -> bool:
        """Whether a write is `unconfirmed`, so a peer's copy counts as concurrent, and no user has removed that."""
        since = self.unconfirmed.get(act)
        return since is not None and not any(
            one.time > since and one.before == act.after for one in self.replacers(act)
        )

    def is_older(self, act: Act) -> bool:
        """Whether an act gives a path a file with an earlier time than it has had."""
        if act.after is None or act.after.kind != "file":
            return False
        earlier = (one.after for one in self.by_path[act.path] if one.after is not None and one.number < act.number)
        return any(one.mtime_ns > act.after.mtime_ns for one in earlier)

    def changes_rights(self, act: Act) -> bool:
        """Whether an act gives a path another kind or other rights than some other act does."""
        states = (one.after for one in self.by_path[act.path] if one.after is not None)
        return act.after is not None and any(one._replace(mtime_ns=act.after.mtime_ns) != act.after for one in states)

    def rights_sources(self, act: Act) -> list[State]:
        """An act's result, and those with which agents may have merged it: in conflicts that its user had not seen."""
        alike = [one for one in self.by_path[act.path] if one.after is not None and one.after.kind == act.after.kind]
        unseen = [one for one in alike if not act.follows(one)]
        merged = [act, *(one for one in alike if any(map(one.is_concurrent, unseen)))]
        rivals = (other for other in self.by_path[act.path] if other.after and other.is_concurrent(act))
        only_grants = act.before is not None and grants(act.before) <= grants(act.after)
        if (act.is_of_rights or only_grants) and any(other.after.kind != act.after.kind for other in rivals):
            merged += (other for other in alike if other.after == act.before)  # a grant beside a replacement is lost
        return [*(one.after for one in merged), *(state for one in alike for state in self.withheld.get(one, ()))]

    def is_destroyed(self, act: Act) -> bool:
        """Whether the only disks that an act had reached were erased or set back."""
        return self.void.get(act) == Exemption.DESTROYED

    def replacers(self, act: Act) -> Iterator[Act]:
        """The later acts at the same path whose users had seen this one."""
        return (other for other in self.by_path[act.path] if other.follows(act))

    def is_behind(self, host: int, act: Act) -> bool:
        """Whether a host has neither an act's result, nor anything that could have beaten it."""
        return self.lacks(self.disks[host], act)

    def lacks(self, disk: Knowledge, act: Act) -> bool:
        """`is_behind` for any disk, also a former one."""
        standing = disk.view.get(act.path)
        if disk.arrived & act.bit or standing == act.after:
            return False
        if act.after is not None and act.after.kind != "dir" and disk.holds(act):
            # A rival that has made the same state anew shows no arrival, but can win all the same.
            twins = (rival for rival in self.by_path[act.path] if rival.is_concurrent(act) and rival.after == standing)
            copies = (state for path, state in disk.view.items() if path != act.path and same_file(path, act.path))
            if standing != act.before or (any(twins) and any(same_content(state, act.after) for state in copies)):
                return False
        return not any(disk.arrived & rival.bit for rival in self.rivals(act))

    def rivals(self, act: Act) -> Iterator[Act]:
        """The acts that are concurrent or later, and concern the path, remove a directory above it, or lie below it."""
        above, inside = ancestors(act.path), act.path + "/"
        is_dir = act.after is not None and act.after.kind == "dir"
        for other in self.acts:
            if other is not act and not act.follows(other):
                removes = other.path in above and (other.after is None or other.after.kind != "dir")
                if other.path == act.path or removes or (not is_dir and other.path.startswith(inside)):
                    yield other
