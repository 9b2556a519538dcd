"""The judges: one for each promise that a scenario can break. Each one's docstring states its promise."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import permutations
from typing import TYPE_CHECKING, ClassVar, NoReturn

from l2sync.frames import Kind
from l2sync.frames.header import MORE_FOLLOWS
from l2sync.schema.status import HeldInfo, Status
from tests.rig.deletion_rule import DiskHistory, Entries
from tests.rig.simulated_segment import Rules

from .disk import State, View, ancestors, is_copy, is_stashed
from .exemptions import Exemption
from .kernel import MS, SECOND, START
from .permissions import is_merge
from .record import Act, Change, Record, same_content
from .releases import Release

if TYPE_CHECKING:
    from .host import Host
    from .world import World

MARK = b" plain text "
"""It is in each file."""
SMALL = 10_000
"""A file of fewer bytes is small."""
_SMALL_CHANGE = 64
"""A change of so many entries still overtakes a transfer."""
MASS = 20
"""Fewer deletions are never a mass deletion."""
HOLDING = 5 * SECOND
"""How long deletions may wait before they are held."""
OUTAGES = "down", "cut", "pause", "stall", "full"
Case = tuple[bool, str, Exemption | None]
"""Whether a promise holds, the fault if it doesn't, and the exemption that covers it."""


class Judge:
    """Is told what happens, and ends the run at a fault. It counts each case as judged or as exempt."""

    name: ClassVar[str]

    def __init__(self, world: World) -> None:
        self.world, self.record = world, world.record

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        """A user has changed the tree by one system call, or by a few that nothing interrupts."""

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        """One job of an agent has changed the tree."""

    def disk_replaced(self, host: Host) -> None:
        """An administrator has given a host another tree and another state."""

    def status_told(self, host: Host, status: Status) -> None:
        """An agent has just answered."""

    def converged(self) -> None:
        """All is over, and the trees are equal."""

    def _mass_deleted(self, host: int, time: int) -> bool:
        """Whether a host's users have deleted many paths near a time, and it has held that since, or may still."""
        near = (act for act in self.record.acts if act.host == host and abs(act.time - time) < 60 * SECOND)
        times = [act.time for act in near if act.after is None and not act.moved]
        return len(times) >= MASS and (self.world.now - times[-1] < HOLDING or self.world.has_held(host, time))

    def by_restriction(self, path: str, state: State) -> Exemption | None:
        """The exemption for a file that 0.3.0 may have left to its owner, on all hosts (docs/upgrade.md)."""
        world = self.world
        if not any(host.ran(Release.V0_3_0, world.began) for host in world.hosts) or state.kind == "dir":
            return None
        acts = (act for place in (path, *ancestors(path)) for act in self.record.by_path[place])
        is_changed = any(act.is_of_rights and act.time >= world.began for act in acts)
        return Exemption.OF_0_3_0 if is_changed and not state.mode & 0o077 and not state.acl else None

    def by_restore(self, path: str, state: State) -> Exemption | None:
        """The exemption for what a restore narrows, as its rights had just changed (docs/limits.md, "Restores")."""
        acts = self.record.by_path[path]
        undone = [act.time for act in acts if act.after is None and self.record.void.get(act) == Exemption.UNDONE]
        changes = [act for act in acts if act.is_of_rights and act.time >= self.world.began]
        changes = [act for act in changes if any(self._is_unsettled(act, time) for time in undone)]
        if state == State("dir", "", 0o700, 0, 0, 0):
            is_narrowed = any(act.before.uid != act.after.uid for act in changes)
        else:
            files = (act.after for act in acts if act.after is not None and act.after.kind == "file")
            is_private = any(state == file._replace(mode=file.mode & 0o700, acl=()) for file in files)
            is_narrowed = is_private and any(act.before.acl != act.after.acl for act in changes)
        return Exemption.UNDONE if is_narrowed else None

    def _is_unsettled(self, act: Act, time: int) -> bool:
        """Whether an act was less than 5 s old at a time, or a host lacked it."""
        return time - act.time < 5 * SECOND or not self.world.was_everywhere(act, time)

    def by_lapsed_deletion(self, path: str, state: State) -> Exemption | None:
        """The exemption for a directory that is back as it was before a mass deletion, for a change in it."""
        inside = [act for act in self.record.acts if path in ancestors(act.path)]
        for deletion in (act for act in self.record.by_path[path] if act.after is None and act.before == state):
            if self._mass_deleted(deletion.host, deletion.time) and any(map(deletion.is_concurrent, inside)):
                return Exemption.LAPSED
        return None

    def holds_rights(self, host: int, file: Act) -> bool:
        """Whether a host may hold a mass deletion, and with it what its user has made of a directory above a file."""
        above = (act for path in ancestors(file.path) for act in self.record.by_path[path] if act.host == host)
        recent = (act for act in above if act.time >= self.world.began and abs(act.time - file.time) < 60 * SECOND)
        return any(map(self.record.changes_rights, recent)) and self._mass_deleted(host, file.time)

    def is_unrecognizable(self, rename: Act) -> bool:
        """Whether neither a watch nor a scan can tell a rename: a restore has made inodes that no agent has seen."""
        host = self.world.hosts[rename.host]
        started = max((time for time in host.started_at if time < rename.time - SECOND), default=self.world.began)
        return rename in self.world.unwatched and self.world.troubled(host, started + 1, "replaced")

    def is_in_bulk(self, act: Act) -> bool:
        """Whether a large file, or more paths than a small change has, were under way with an act."""
        world = self.world
        since_start = (other for other in self.record.acts if other.time >= world.began)
        unsent = [other for other in since_start if other.after and not world.was_everywhere(other, act.time)]
        is_large = any(other.after.size >= SMALL for other in unsent)
        near = {other.path for other in self.record.acts if other.time >= max(act.time - SECOND, world.began)}
        return is_large or len(near) > _SMALL_CHANGE

    def is_listed_as_failing(self, file: Act) -> bool:
        """Whether some status has named a file since its act, or a directory above it. Then others may pass it."""
        return any(self.world.last_failures.get(path, -1) >= file.time for path in (file.path, *ancestors(file.path)))

    def by_unseen_failure(self) -> Exemption | None:
        """The exemption for a file that may fail, if the run has old agents. Their lists are not followed."""
        return Exemption.FAILING_FILE if self.world.scenario.released else None

    def check(self, holds: bool, fault: str, exemption: Exemption | None = None) -> None:
        """Count one case. One that an exemption covers is not judged, even if it holds: it could not have failed."""
        if exemption is not None:
            assert isinstance(exemption, Exemption), exemption
            self.world.exempt[f"{self.name}: {exemption}"] += 1
            self.world.excused[f"{self.name}: {exemption}"] += not holds
            return
        self.world.judged[self.name] += 1
        if not holds:
            self.fail(fault)

    def check_all(self, parts: Iterable[Case]) -> None:
        """Count the parts as one case, which is exempt if any is. The other parts must hold all the same."""
        if ranked := sorted(parts, key=lambda part: (part[0], (part[2] is None) == part[0])):
            self.check(*ranked[0])

    def fail(self, fault: str) -> NoReturn:
        self.world.fail(self.name, fault)

    def by_0_2_0(self, since: int, *hosts: int) -> Exemption | None:
        """The exemption for a known fault of 0.2.0, if one of these hosts has run it since a time."""
        return (
            Exemption.OF_0_2_0 if any(self.world.hosts[number].ran(Release.V0_2_0, since) for number in hosts) else None
        )

    def by_0_2_0_at(self, since: int, *paths: str) -> Exemption | None:
        """That exemption, if 0.2.0 has had a change at or directly in one of these paths since a time."""
        return Exemption.OF_0_2_0 if any(self.world.changed_by_0_2_0.get(path, -1) >= since for path in paths) else None


class Intact(Judge):
    """Each file that an agent puts in a tree is whole: it has bytes that a user's file once had."""

    name = "intact"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._written: set[str] = set()

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        self._written.update(act.after.content for act in acts if act.after is not None)

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        for path, _, after in changes:
            if after is not None and after.kind != "dir":
                self.check(after.content in self._written, f"{host.name} has {path} = {after}, which nobody wrote")


class Loss(Judge):
    """What a user wrote exists at the end, at its path or as a copy, unless a user removed that very content, or
    an administrator has erased or set back all disks that had it.

    A removal on another host counts even if it came first: the same content may be written to a path twice, and no
    scan need fall between. What a new host does before it joins removes nothing from the cluster.
    """

    name = "loss"

    def converged(self) -> None:
        removals = [
            act
            for act in self.record.acts
            if act.before is not None and not same_content(act.before, act.after) and act not in self.record.found
            if act not in self.record.wiped
        ]
        for act in self.record.acts:
            if act.after is None or act.after.kind == "dir" or same_content(act.before, act.after):
                continue
            if act in self.record.presumed or self._is_of_a_synced_link(act):
                continue
            is_destroyed = self.record.perished.get(act) == Exemption.DESTROYED
            removers = [] if is_destroyed else [other for other in removals if self._removes(other, act)]
            if removers and all(map(self._is_destroyed_rename, removers)):
                self._check_unmoved(act, removals)
            if not is_destroyed and not removers:
                survives = any(disk.holds(act) for disk in self.record.disks)
                if not survives and (self._is_crowded_out(act) or self._is_wiped_unsent(act)):
                    survives = any(act.after.content in host.disk.kept_contents() for host in self.world.hosts)
                if not survives and self.record.void.get(act) == Exemption.UNDONE:
                    survives = any(act.after.content in host.disk.kept_contents() for host in self.world.hosts)
                if not survives and self.record.void.get(act) in (Exemption.UNDONE, Exemption.DESTROYED):
                    survives = act.moved and act.after in self.record.disks[0].view.values()  # at its old path
                doubt = self.record.perished.get(act) or self._swept(act)
                if self.world.scenario.versions_kib and self.record.void.get(act) == Exemption.UNDONE:
                    doubt = Exemption.UNDONE  # `keep_versions_size` may have dropped its kept version
                self.check(survives, f"{act} is lost", doubt)

    def _is_of_a_synced_link(self, act: Act) -> bool:
        """Whether a write through a replaced file's mount has also reached a name in the tree. It is judged there."""
        return act.path.startswith(".l2sync/aside/mounted-") and any(
            (other.host, other.time, other.after) == (act.host, act.time, act.after)
            for other in self.record.acts
            if not other.path.startswith(".l2sync/")
        )

    def _is_destroyed_rename(self, act: Act) -> bool:
        """A rename onto a file is not destroyed if a peer had staged it or its successor, and commits that later."""
        has_overwritten = act.after is not None and any(disk.arrived & act.bit for disk in self.record.disks)
        return act.moved and self.record.is_destroyed(act) and not has_overwritten

    def _check_unmoved(self, act: Act, removals: list[Act]) -> None:
        """A rename that was destroyed with its disk leaves the content under one of its names, if a peer had it."""
        if act not in self.record.void and all(
            other.moved for other in removals if same_content(other.before, act.after)
        ):
            survives = any(same_content(state, act.after) for state in self.record.disks[0].view.values())
            survives = survives or any(disk.holds(act) for disk in self.record.disks)  # a host may ignore the path
            self.check(survives, f"{act} is lost after its rename was destroyed", self.record.perished.get(act))

    def _is_wiped_unsent(self, act: Act) -> bool:
        """Whether a user has removed its conflict copy with `.l2sync` before the act's host had got that copy."""
        wiped = (
            other for other in self.record.wiped if same_content(other.before, act.after) and act.is_at(other.path)
        )
        return any(other.host != act.host and not self.world.undone.has_shown_copy(act.host, act) for other in wiped)

    def _is_crowded_out(self, act: Act) -> bool:
        """Whether its path has had so many writes that `max_conflicts` may have made its copy a kept version."""
        return len(self.record.by_path[act.path]) > (self.world.scenario.max_conflicts or 10) + 1

    def _removes(self, other: Act, act: Act) -> bool:
        later = not act.follows(other) or other.host != act.host
        return later and other is not act and same_content(other.before, act.after) and act.is_at(other.path)

    def _swept(self, act: Act) -> Exemption | None:
        """0.2.0 removes small copies after their file. The search's files are too large for that."""
        assert act.after is not None
        deleted = any(other.after is None and not act.follows(other) for other in self.record.by_path[act.path])
        if act.after.kind == "link" and deleted and act.path not in self.record.disks[0].view:
            return self.by_0_2_0(act.time, *self.world.scenario.released)
        return None


class Outcome(Judge):
    """At the end, each path has what a user put there and no user replaced: nothing old or deleted is back.

    Concurrent rights may be merged. A directory stays, with any of its attributes, for the sake of a concurrent change
    in it (docs/conflicts.md). Even a removal in it changes its time, which beats a deletion. What a new host brings
    along is concurrent with all. An act that was destroyed with its disk has replaced nothing.
    """

    name = "outcome"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._contested: set[Act] = set()
        """The removals of directories that had a time elsewhere which had not reached the removing host."""
        self._seen_times: dict[Act, set[tuple[str, int]]] = {}
        """For each removal of a directory, the times that its host had seen by then. A rollback may undo it there."""

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        for act in acts:
            if act.after is None and act.before is not None and act.before.kind == "dir":
                self._seen_times[act] = set(host.disk.past_times)
                having = (one for one in self.world.hosts if act.path in one.disk.inodes)
                if any((act.path, one.disk.times.get(act.path)) not in host.disk.past_times for one in having):
                    self._contested.add(act)
        disk = self.record.disks[host.number]
        for path, time in host.disk.times.items() if not acts else ():  # a temporary file has come and gone
            missed = (act for act in self.record.by_path[path] if act.after is None and not disk.arrived & act.bit)
            for act in missed:
                seen = self.world.hosts[act.host].disk.past_times
                if (path, time) not in (self._seen_times.get(act, seen) if act.host == host.number else seen):
                    self._contested.add(act)

    def converged(self) -> None:
        view = self.record.disks[0].view
        for path, state in view.items():
            if is_copy(path):
                continue
            acts = [act for act in self.record.by_path[path] if act.after and self._explains(act, state)]
            replacers = [list(filter(self._stands, self.record.replacers(act))) for act in acts]
            if is_kept := state.kind == "dir" and self._kept_for_content(path):
                replacers = [[]] * len(acts)
            if all(replacers) and any(map(self._beats_its_replacement, acts)):  # the later time wins
                replacers = [[]] * len(acts)
            doubts = [self._doubt(others) for others in replacers]
            if is_kept and not acts and lingers_for_a_file(self.record, path, state):
                doubts.append(Exemption.LINGERS)
            if state.kind == "dir":  # 0.2.0 lets a new time beat new attributes (decision 16)
                later = (act for act in self.record.by_path[path] if act.time >= self.world.began and act.before)
                doubts += (self.by_0_2_0_at(self.world.began, path) for _ in later)
            else:  # it commits a file over its own report of that path, and then takes it for its user's write
                rivals = (one for act in acts for one in self.record.by_path[path] if one.is_concurrent(act))
                doubts += (self.by_0_2_0(one.time, one.host) for one in rivals if one.after is None)
            twins = permutations(acts, 2) if all(replacers) else ()
            if any(self._may_be_mistaken(act, twin) or self._is_deleted_twice(act, twin) for act, twin in twins):
                doubts.append(Exemption.AMBIGUOUS)
            if all(replacers):
                doubts.append(self.by_restriction(path, state) or self.by_restore(path, state))
            if all(replacers) and any(map(self._met_a_reissue, acts)):
                doubts.append(Exemption.UNINDEXED)
            if any(map(self.record.may_return, acts)):
                doubts.append(Exemption.SET_BACK)
            if self._was_changed_while_kept(path, state):
                doubts.append(Exemption.CHANGED_IN_PRIVATE)
            is_as_written = any(act.after == state for act in acts)
            if not is_as_written and any(state in host.disk.changed_while_staged for host in self.world.hosts):
                doubts.append(Exemption.CHANGED_IN_PRIVATE)
            replaced = f", which {replacers[-1][0]} has replaced" if acts and replacers[-1] else ", which nobody made"
            self.check(not all(replacers), f"{path or '.'} is {state}{replaced}", next(filter(None, doubts), None))

    def _beats_its_replacement(self, act: Act) -> bool:
        """Whether two concurrent writes were each replaced by a file that is older than the other, and is kept."""
        copies = [state for path, state in self.record.disks[0].view.items() if is_copy(path)]

        def has_lost(write: Act, rival: Act) -> bool:
            later = (other.after for other in self.record.replacers(write) if other.after is not None)
            return any(
                new.mtime_ns < rival.after.mtime_ns and same_content(new, copy) for new in later for copy in copies
            )

        rivals = (rival for rival in self.record.by_path[act.path] if rival.after and rival.is_concurrent(act))
        return any(has_lost(act, rival) and has_lost(rival, act) for rival in rivals)

    def _met_a_reissue(self, act: Act) -> bool:
        """Whether a write has replaced a host's unsent change just as that host lost a peer, or stopped."""
        for rival in filter(act.is_concurrent, self.record.by_path[act.path]):
            arrival = self.world.first_arrivals.get((self.world.hosts[rival.host], act))
            stops = (trouble.start for trouble in self.world.troubles if trouble.kind == "down")
            is_unsent = arrival is not None and not self.world.was_everywhere(rival, arrival)
            if is_unsent and any(abs(stop - arrival) < SECOND // 4 for stop in stops):
                return True
        return False

    def _stands(self, act: Act) -> bool:
        return not (act in self.record.restored or act in self.record.presumed or self.record.is_destroyed(act))

    def _may_be_mistaken(self, act: Act, twin: Act) -> bool:
        """Whether all who replaced an act may have seen only an equal, concurrent one."""
        others = self.record.replacers(act)
        return act.is_concurrent(twin) and all(one.host != act.host and not one.follows(twin) for one in others)

    def _is_deleted_twice(self, act: Act, twin: Act) -> bool:
        """Whether two hosts have made equal files, and each has deleted its own, all concurrently.

        A host that applies the other's deletion just after its user's can't tell that its user was first.
        """
        own, theirs = (list(self.record.replacers(write)) for write in (act, twin))
        rivals = [deletion for deletion in theirs if deletion.after is None and deletion.host == twin.host]
        are_repeats = all(deletion.after is None and any(map(deletion.is_concurrent, rivals)) for deletion in own)
        return act.is_concurrent(twin) and are_repeats

    def _explains(self, act: Act, state: State) -> bool:
        """Whether a state is an act's, or has its content and merged rights."""
        is_same = same_content(state, act.after) and state.mtime_ns == act.after.mtime_ns
        return state == act.after or (is_same and is_merge(state, self.record.rights_sources(act)))

    def _doubt(self, replacers: list[Act]) -> Exemption | None:
        reasons = [
            self.record.void.get(act) or self._has_no_source(act) or self._has_unindexed(act) for act in replacers
        ]
        return reasons[0] if reasons and all(reasons) else None

    def _has_unindexed(self, act: Act) -> Exemption | None:
        """`_is_unindexed` for a deletion, or for that of a file below it, which brings the directory back."""
        same = (other for other in self.record.acts if other.host == act.host and abs(other.time - act.time) < SECOND)
        below = (other for other in same if act.after is None and act.path in ancestors(other.path))
        return next(filter(None, map(self._is_unindexed, (act, *below))), None)

    def _is_unindexed(self, act: Act) -> Exemption | None:
        """The exemption for the deletion of a new file that arrived while the host's index could not be written."""
        host, acts = self.world.hosts[act.host], self.record.by_path[act.path]
        is_index_full = any(
            (op.do, op.host) == ("fill", act.host) and op.other for op in self.world.scenario.operations
        )
        earlier = [one for one in acts if act.follows(one)]
        if act.after is None and is_index_full and earlier and all(one.host != act.host for one in earlier):
            arrival = min(self.world.arrival(host, one) for one in earlier)
            full = (one for one in self.world.troubles if one.host is host and one.kind == "full")
            if any(one.start <= arrival and one.lasted_until(arrival) for one in full):
                return Exemption.UNINDEXED
        return None

    def _has_no_source(self, act: Act) -> Exemption | None:
        """A restore can't bring back a write if users have deleted it on each disk that is known to have had it."""
        undone = (one for one in self.record.replacers(act) if self.record.void.get(one) == Exemption.UNDONE)
        having = {host for host, disk in enumerate(self.record.disks) if disk.arrived & act.bit}
        return Exemption.UNDONE if having and having <= {one.host for one in undone if one.after is None} else None

    def _was_changed_while_kept(self, path: str, state: State) -> bool:
        of_root = [op for op in self.world.scenario.operations if not op.path]
        owners = {op.n for op in of_root if op.do == "chown_all"}
        modes = {op.n & 0o666 for op in of_root if op.do == "chmod_all"}
        undone = (
            act
            for act in self.record.by_path[path]
            if act.after is None and self.record.void.get(act) == Exemption.UNDONE
        )
        deleted = (act.before for act in undone if same_content(act.before, state) and act.before != state)
        return any(state.uid in {old.uid, *owners} and state.mode in {old.mode, *modes} for old in deleted)

    def _is_in(self, copy: str, directory: str) -> bool:
        """Whether a conflict copy belongs below a directory, wherever it is stored."""
        inodes = self.world.hosts[0].disk.inodes
        below = (path for path in inodes if directory in (path, *ancestors(path)))
        return any(copy == path or copy.startswith(f".l2sync/conflicts/{inodes[path]}-") for path in below)

    def _kept_for_content(self, path: str) -> bool:
        removals = [act for act in self.record.by_path[path] if act.after is None or act.after.kind != "dir"]
        inside = [act for act in self.record.acts if act.path.startswith(f"{path}/")]
        brought = any(self.record.void.get(act) == Exemption.NOT_JOINED for act in inside)
        has_copy = any(is_copy(one) and self._is_in(one, path) for one in self.record.disks[0].view)
        if not self._contested.isdisjoint(removals):
            return True
        return any(brought or has_copy or removal.is_concurrent(act) for removal in removals for act in inside)


def lingers_for_a_file(record: Record, path: str, state: State) -> bool:
    """Whether a directory has the rights of a file that has replaced it, or is left to its owner since then."""
    states = {act.after for act in record.by_path[path] if act.after}
    directories = [one for one in states if one.kind == "dir"]
    if state.kind != "dir" or len(directories) == len(states):
        return False
    was_closed = any(one.mode & 0o055 != 0o055 or one.acl for one in directories)
    is_private = any(state == State("dir", "", 0o700, one.uid, one.gid, 0) for one in states)
    return (is_private and was_closed) or state in map(_as_directory, states)


def _as_directory(state: State | None) -> State | None:
    """The directory that takes the place of a file or link: whoever could read that may enter it."""
    if state is None or state.kind == "dir":
        return None
    mode = 0o755 if state.kind == "link" else state.mode | (state.mode & 0o444) >> 2
    return State("dir", "", mode, state.uid, state.gid, 0)


class Joining(Judge):
    """What a new host brought along never replaces the cluster's version on a member.

    It may take a path whose version a user has removed, or that no member had when the host was set up.
    """

    name = "joining"

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        before = {path: state for path, state, _ in changes}
        for act in arrived:
            if act in self.record.found and act.after is not None and not self._was_made_again(act):
                old = before[act.path]
                others = [other for other in self.record.by_path[act.path] if other.after == old]
                settled = [one for one in others if one.number < act.number and one not in self.record.found]
                standing = [one for one in settled if set(self.record.replacers(one)) <= self.record.found]
                standing = [one for one in standing if old is not None and self.world.was_everywhere(one, act.time)]
                doubt = next(filter(None, map(self.record.void.get, standing)), self.by_0_2_0(act.time, host.number))
                self.check(not standing, f"{act}, of a new host, has replaced {old} on {host.name}", doubt)

    def _was_made_again(self, act: Act) -> bool:
        """Whether a user of that host has removed the cluster's version, and then made the same state anew."""
        later = [one for one in self.record.by_path[act.path] if one.host == act.host and one.number > act.number]
        removals = [one.number for one in later if one.after is None and one.before != act.after]
        return bool(removals) and any(one.after == act.after and one.number > removals[0] for one in later)


class Order(Judge):
    """A link or a renamed file appears only after all files that were complete on its host when it was made.

    Nothing is promised for a file that is open, or has changed since, nor among pointers of different hosts. A rename
    while the agent is down or the tree is paused is an ordinary write (docs/limits.md, "Order of changes").
    """

    name = "order"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._older: dict[Act, list[Act]] = {}

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        pointers = [act for act in acts if act.is_pointer and not is_copy(act.path)]
        if pointers := [act for act in pointers if act.after.kind == "link" or host not in self.world.unwatching()]:
            unclosed = host.open_paths()
            older = [
                act
                for act in self.record.disks[host.number].shown.values()
                if act.after is not None and act.after.kind == "file" and act not in acts and act.path not in unclosed
                if not is_copy(act.path) and (act.host == host.number or not act.is_pointer)
            ]
            self._older.update(dict.fromkeys(pointers, older))

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        self.check_all(case for pointer in arrived for case in self._cases(host, pointer))

    def _cases(self, host: Host, pointer: Act) -> Iterator[Case]:
        shown, unclosed = self.record.disks[pointer.host].shown, self.world.hosts[pointer.host].open_paths()
        for file in self._older.get(pointer, ()):
            if shown.get(file.path) is file and file.path not in unclosed:
                is_gone = file.path not in self.record.disks[host.number].view  # its deletion leaves no trace there
                is_deleted = is_gone and any(one.after is None for one in self.record.replacers(file))
                holds = is_deleted or not self.record.is_behind(host.number, file)
                was_here = holds and self.world.had_before(host, file, pointer.time)
                holds |= self._may_pass(host, pointer, file) and self.is_listed_as_failing(file)
                doubt = None if was_here else self._doubt(host, pointer, file)
                yield holds, f"{host.name} has {pointer} before {file}", doubt

    def _may_pass(self, host: Host, pointer: Act, file: Act) -> bool:
        """Whether a full disk or the name service may make a file fail, and the pointer is no link to that new file."""
        is_full = self.world.troubled(host, max(file.time, pointer.time - 60 * SECOND), "full")
        target = posixpath.join(posixpath.dirname(pointer.path), pointer.after.content)
        is_link = pointer.after.kind == "link" and posixpath.normpath(target) == file.path
        is_new_target = is_link and len(self.record.by_path[file.path]) == 1
        return bool(is_full or self.world.names.excuse(file)) and not is_new_target

    def _may_lag(self, file: Act, pointer: Act) -> bool:
        """Whether an ordinary write may overtake a file. Small ones go in the order of their scans, unless missed.

        One that was renamed is a pointer, and waits for older batches. A small change is missed whole, or not at all.
        """
        world = self.world
        if file.after.size >= SMALL or (
            self.is_in_bulk(file) and (file.moved or not world.is_calm(file.time, world.now))
        ):
            return True
        is_same_change = file.host == pointer.host and pointer.time - file.time < MS
        is_same_change &= not file.moved or file in world.unwatched
        is_same_change &= not (file.moved and world.troubled(world.hosts[file.host], file.time, "down"))
        return not is_same_change and (file.moved or not world.is_calm(file.time, world.now))

    def _is_in_later_pointer(self, act: Act, file: Act) -> bool:
        """Whether an act is in a directory that a watched rename has put there since the file. No write passes that."""
        above = (other for path in ancestors(act.path) for other in self.record.by_path[path] if other.after)
        renames = (other for other in above if other.moved and other.host == act.host)
        return any(file.time <= other.time <= act.time and other not in self.world.unwatched for other in renames)

    def _doubt(self, host: Host, pointer: Act, file: Act) -> Exemption | None:
        acts = self.record.by_path[pointer.path]
        twins = (act for act in acts if act.after == pointer.after)
        # An earlier one comes again only with merged rights, or if what replaced it on this host doesn't count.
        may_return = any(act.host == host.number and act in self.record.void for act in acts)
        may_return |= self.record.disks[host.number].view[pointer.path] != pointer.after
        if any((may_return or not pointer.follows(twin)) and file not in self._older.get(twin, ()) for twin in twins):
            return Exemption.AMBIGUOUS
        is_ordinary = pointer in self.world.unwatched and pointer.after.kind != "link"
        if is_ordinary and self._may_lag(file, pointer) and not self._is_in_later_pointer(pointer, file):
            return Exemption.UNWATCHED
        if self.record.is_older(file) and self._mass_deleted(file.host, file.time):
            return Exemption.HELD
        target = pointer.after.content if pointer.after is not None and pointer.after.kind == "link" else None
        leads_to_it = target in (file.path, *ancestors(file.path))
        if self.holds_rights(host.number, file) or (self.holds_rights(file.host, file) and not leads_to_it):
            return Exemption.HELD
        # A change that has met an open file arrives about a second after the closing (docs/attributes.md).
        was_open = host.last_open.get(file.path, 0) > max(file.time, self.world.now - 2 * SECOND)
        if was_open or file.path in host.open_paths():
            return Exemption.OPEN_FILE
        if self._may_pass(host, pointer, file) and (unseen := self.by_unseen_failure()):
            return unseen
        relays = [one for one in self.world.hosts if self.record.disks[one.number].arrived & pointer.bit]
        rivals = {act.host for act in acts if act.is_concurrent(pointer)} - {host.number, pointer.host}
        if self.by_0_2_0(pointer.time, *rivals.intersection(one.number for one in relays)):
            return Exemption.OF_0_2_0  # it relays a peer's pointer in place of its own queued one
        if any(one is not host and self.record.is_behind(one.number, file) for one in relays):
            return Exemption.FAILING_FILE  # it was judged there
        own = (act for act in self.record.acts if act.host == host.number and act.time >= self.world.began)
        replaced = (act.before for act in own if not same_content(act.before, act.after))
        if self.by_0_2_0(file.time, host.number) and any(same_content(old, file.after) for old in replaced):
            return Exemption.OF_0_2_0  # it doesn't wait for a file whose local source has changed
        above = (act for path in ancestors(file.path) for act in self.record.by_path[path] if act.host == host.number)
        if self.by_0_2_0(file.time, host.number) and any(map(file.is_concurrent, above)):
            return Exemption.OF_0_2_0  # it confirms a file that it has left out for a change above
        return self.record.void.get(file) or self.record.void.get(pointer)


class TrueWords(Judge):
    """When `flush` returns, as many hosts as it says have all that was on this disk when it began.

    When the status says "in sync", each online peer has all that is on this disk. For a peer whose disk was replaced
    a moment ago, both may speak of the former disk.
    """

    name = "true words"

    def status_told(self, host: Host, status: Status) -> None:
        if status.in_sync:
            for peer in status.peers:
                if peer.trees_in_sync:
                    other = self.world.hosts[int(peer.name[1:])]
                    lacking = self._lacking(other, host, self.on_disk(host))
                    fault = f"{host.name} says {status.verdict!r}, and {other.name} lacks {lacking}"
                    self.check(lacking is None, fault, self._doubt(other, lacking))

    def on_disk(self, host: Host) -> list[Act]:
        return [act for act in self.record.disks[host.number].shown.values() if not is_copy(act.path)]

    def flushed(self, host: Host, acts: list[Act], text: str) -> None:
        """``acts``: what `on_disk` returned when the flush began."""
        said = re.match(r"(\d+) of \d+ hosts ha(s|ve) all changes", text)
        lacking = {other: self._lacking(other, host, acts) for other in self.world.hosts if other is not host}
        behind = {other: act for other, act in lacking.items() if act is not None}
        doubt = next(filter(None, (self._doubt(other, act) for other, act in behind.items())), None)
        fault = f"flush on {host.name} says {text!r}, and " + ", ".join(
            f"{h.name} lacks {a}" for h, a in behind.items()
        )
        self.check(said is None or int(said[1]) <= len(self.world.hosts) - len(behind), fault, doubt)

    def _lacking(self, other: Host, host: Host, acts: list[Act]) -> Act | None:
        shown = self.record.disks[host.number].shown
        standing = (act for act in acts if shown.get(act.path) is act)
        disks = self.world.disks_known_of(other)
        return next((act for act in standing if all(self.record.lacks(disk, act) for disk in disks)), None)

    def _doubt(self, other: Host, act: Act | None) -> Exemption | None:
        if act is None:
            return None
        writer = self.world.hosts[act.host]
        had_full_index = writer.runs_0_2_0 and writer in self.world.needing_full_scan()
        if had_full_index and self.world.troubled(writer, act.time, "full"):
            return Exemption.OF_0_2_0  # it overlooks a change while its index is full
        standing = self.record.disks[other.number].view.get(act.path)
        twins = (one for one in self.record.by_path[act.path] if one.is_concurrent(act) and one.after == standing)
        if act.after is None and standing is not None and standing.kind == "dir" and any(twins):
            return Exemption.AMBIGUOUS
        if act.is_of_rights and standing is not None and (restricted := self.by_restriction(act.path, standing)):
            return restricted
        inside = (one for one in self.record.acts if one.host == other.number and act.path in ancestors(one.path))
        if act.after is not None and act.after.kind == "dir" and any(map(act.is_concurrent, inside)):
            # 0.2.0 confirms a batch although it has left out a directory that was changed meanwhile.
            return self.by_0_2_0(act.time, other.number) or self.record.void.get(act)
        return self.record.void.get(act)


class Holds(Judge):
    """A deletion is held if the manual's rule says so, and only then. Else only a tree in doubt is held.

    A hold counts no more than users have deleted. Once the deletion has come to rest, it counts all that the other
    hosts still have of it, unless they have changed that meanwhile, or something in it. A tree is also in doubt if many
    files were replaced by older ones, as from a backup (docs/protocol.md, "Whole trees").
    """

    name = "holds"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._disks = {host: self._history({}) for host in world.hosts}
        self._noted = dict.fromkeys(world.hosts, 0)
        """How many acts there were when a host's disk was last noted."""
        self._judged: set[Host] = set()
        """The hosts whose present hold is judged."""

    def _history(self, view: View) -> DiskHistory:
        history = DiskHistory(MASS, 50, SECOND + self.world.scenario.hashing_ms * MS)
        history.note(0, _entries(view))
        return history

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        view = self.record.disks[host.number].view
        if host.agent is None and self.world.now < self.world.began:
            self._disks[host] = self._history(view)
            return
        undone = view | {act.path: act.before for act in acts}  # a command or a fault may have changed the disk before
        self._note(host, {path: state for path, state in undone.items() if state}, len(self.record.acts) - len(acts))
        self._note(host, view, len(self.record.acts))

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        self._note(host, self.record.disks[host.number].view, len(self.record.acts))

    def _note(self, host: Host, view: View, acts: int) -> None:
        own = (act for act in self.record.acts[self._noted[host] : acts] if act.host == host.number)
        self._disks[host].note(self.world.now, _entries(view), [act.path for act in own if act.after is None])
        self._noted[host] = acts
        self._judged &= self.world.in_grace
        if host in self.world.in_grace and host not in self._judged:
            self._judged.add(host)
            self._check_reason(host)

    def _check_reason(self, host: Host) -> None:
        knows_ages = not self.world.commanded_at and not self.world.troubled(host, 0)
        copies = sum(map(is_stashed, self.record.disks[host.number].view))  # they go with their directories
        doubt = self._by_lost_history(host) or self.by_0_2_0(self.world.began, host.number)
        is_allowed = self._disks[host].allows_hold(knows_ages, copies)
        if not is_allowed and host.release is Release.V0_3_0:  # it counts a deletion by another rule
            doubt = doubt or Exemption.OF_0_3_0
        self.check(is_allowed, f"{host.name} holds a deletion, but no large share of its tree is gone", doubt)

    def converged(self) -> None:
        world = self.world
        for host, disk in self._disks.items():
            decides = any(op.do in ("decide", "undo") and op.host == host.number for op in world.scenario.operations)
            if decides or world.troubled(host, 0, "replaced"):
                continue  # its user has allowed the deletion, or its agent does not know the tree
            own = [one for one in world.troubles if one.host is host and one.kind not in ("cut", "deaf", "lock")]
            outages = [(one.start, one.end or world.now) for one in (*own, *world.whole_holds)]
            contested = {act.path for act in self.record.acts if act.host != host.number and act.after is None}
            for found in disk.demanded_holds(outages, contested):
                fault = f"{host.name} has not held the deletion of {found.gone} of {found.of} entries"
                self.check(world.has_held(host.number, found.begin), fault, self.by_0_2_0(found.begin, host.number))

    def status_told(self, host: Host, status: Status) -> None:
        self._note(host, self.record.disks[host.number].view, len(self.record.acts))
        for held in status.trees[0].held:
            if held.by == host.name:
                if held.whole or not held.gone:
                    own = (act for act in self.record.acts if act.host == host.number)
                    host.in_doubt |= len({act.path for act in own if self.record.is_older(act)}) >= MASS
                    fault = f"{host.name} holds an ordinary tree: {held.text}"
                    self.check(host.in_doubt, fault, None if host.in_doubt else self._misread_swap(host))
                else:
                    self._check_deletion(host, held, self._by_lost_history(host))

    def _by_lost_history(self, host: Host) -> Exemption | None:
        """The exemption for a host in doubt, or one whose new inodes no scan could index. Those show its renames."""
        own = [trouble for trouble in self.world.troubles if trouble.host is host]
        replaced = [trouble.start for trouble in own if trouble.kind == "replaced"]
        outages = (trouble for trouble in own if trouble.kind == "names")
        is_unindexed = any(
            outage.start <= time and outage.lasted_until(time) for outage in outages for time in replaced
        )
        return Exemption.NO_HISTORY if host.in_doubt or is_unindexed else None

    def _misread_swap(self, host: Host) -> Exemption | None:
        """The exemption for 0.2.0 if it holds many renamed files. A restore then takes them back to their old paths."""
        since = self.world.held_since.get(host, self.world.now) - 10 * SECOND
        recent = (act for act in self.record.acts if act.time > since)
        renames = [act for act in recent if act.host == host.number and act.moved]
        if not host.runs_0_2_0 or len(renames) < MASS:
            return None
        reason, host.in_doubt = Exemption.OF_0_2_0, True
        for act in renames:
            self.record.void[act] = self.record.perished[act] = reason
        return reason

    def _check_deletion(self, host: Host, held: HeldInfo, doubt: Exemption | None) -> None:
        disk = self.record.disks[host.number]
        own = [act for act in self.record.acts if act.host == host.number]
        deletions = [act for act in own if act.after is None and not is_stashed(act.path)]
        present = set(disk.view.values())
        # A file that is edited and moved at once looks like a deletion and a new file.
        unscanned = {act.after for act in own if act.before and not self.world.was_everywhere(act, self.world.now)}
        real = {act.path for act in deletions if not (act.moved and act.before in present - unscanned)}
        copies = {path for path in disk.view if is_stashed(path) and host.disk.is_orphan(path)}
        told = f"{host.name} holds {held.text!r}, with {held.told} sent"
        by_0_2_0 = self.by_0_2_0(self.world.held_since.get(host, self.world.began), host.number)
        miscounted = by_0_2_0 if any(act.moved for act in own) else None  # it takes a rename for a deletion
        self.check(len(real | copies) >= MASS, f"{told}, but users have deleted {len(real)}", doubt or miscounted)
        resolved = {act.path for act in own if act.after is None and is_stashed(act.path)}
        missing = len({act.path for act in deletions} | copies) + len(resolved)
        faults = {op.do for op in self.world.scenario.operations if op.host == host.number}
        if "rollback_tree" in faults and faults.isdisjoint(("clone", "reinstall", "rollback")) and not by_0_2_0:
            doubt = None  # it has its index, and the record has what went with the tree
        self.check(held.gone <= min(missing, held.of), f"{told}, but users have deleted {missing}", doubt)
        if self.world.now - max(act.time for act in self.record.acts) > 5 * SECOND:
            others = [other.view for other in self.record.disks if other is not disk]
            kept = {path for path in real if path not in disk.view and all(path in view for view in others)}
            kept -= {act.path for act in deletions if any(map(act.is_concurrent, self.record.rivals(act)))}
            moves = (act for act in deletions if act.moved and disk.shown.get(act.path) is act)
            kept -= {act.path for act in moves if any(same_content(act.before, state) for state in present)}
            scanned = self._scanned_until(host)
            kept -= {act.path for act in deletions if act.time > scanned}
            self.check(held.gone >= len(kept), f"{told}, but the others have {len(kept)} that it lacks", doubt)

    def _scanned_until(self, host: Host) -> int:
        """The time up to which a host has had `HOLDING` to scan its users' changes."""
        time = self.world.now - HOLDING
        for trouble in reversed(self.world.troubles):
            if trouble.host is host and trouble.kind in ("pause", "stall", "full") and trouble.lasted_until(time):
                time = min(time, trouble.start - HOLDING)
        return time


def _entries(view: View) -> Entries:
    """The entries that the guard counts. A conflict copy is one wherever it is stored."""
    paths = (path for path in view if path and (not is_stashed(path) or path.startswith(".l2sync/conflicts/")))
    return {path: view[path].content if view[path].kind == "link" or view[path].size else None for path in paths}


class Restores(Judge):
    """If a restore of a held deletion succeeds, each path is back that all other hosts had, and that no user touched.
    So are the files that were deleted everywhere before the hold began, and those of a directory that was made anew.

    Such a deletion has replaced nothing, so `Outcome` judges the path as if it had never been made.
    """

    name = "restores"

    def held(self, host: Host) -> list[Act]:
        """A host's deletions that have reached no other host, and without a fault, the first of them that have."""
        disk = self.record.disks[host.number]
        others = [other for other in self.record.disks if other is not disk]
        own = (act for act in disk.shown.values() if act.host == host.number and act.after is None and not act.moved)
        own = [act for act in own if not is_copy(act.path)]
        unsent = [act for act in own if all(act.path in other.view and not other.arrived & act.bit for other in others)]
        return unsent + [act for act in own if act not in unsent and self._is_kept(act, unsent)]

    def _is_kept(self, deletion: Act, unsent: list[Act]) -> bool:
        """Whether a file went just before the held ones, and all other hosts have a kept version of it."""
        is_near = any(0 <= act.time - deletion.time < SECOND // 2 for act in unsent)
        if not is_near or deletion.before.kind != "file" or self.world.troubles or self.world.scenario.released:
            return False
        others = (host for host in self.world.hosts if host.number != deletion.host)
        was_sent = self.world.was_everywhere(deletion, self.world.now)
        return was_sent and all(deletion.before.content in host.disk.kept_contents() for host in others)

    def succeeded(self, host: Host, held: list[Act]) -> None:
        """``held``: as it was before the restore."""
        for act in held:
            rivals = (rival for rival in self.record.rivals(act) if rival not in held)
            if all(rival.host == act.host and rival.path in ancestors(act.path) for rival in rivals):
                is_back = act.path in self.record.disks[host.number].view
                self.check(is_back, f"a restore has succeeded, but not undone {act}")
                if is_back:
                    self.record.restored.add(act)


@dataclass
class Grant:
    """A user's lock."""

    host: Host
    path: str
    since: int
    is_recorded: bool
    """Whether its agent keeps a record of its locks. 0.2.0 does not."""
    released: bool = False
    lost_at: int | None = None
    """When its agent ended."""


class Locks(Judge):
    """Overlapping locks have one holder. If he vanishes, nobody gets the lock for 10 s, as his command may still run.

    That holds among hosts that reached each other when the first lock was granted (docs/limits.md, "By design").
    """

    name = "locks"
    GRACE = 10 * SECOND

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._grants: list[Grant] = []

    def granted(self, host: Host, path: str) -> Grant:
        for old in self._grants:
            if not old.released and (old.path in (*ancestors(path), path) or path in ancestors(old.path)):
                self._check(old, host)
        self._grants.append(Grant(host, path, self.world.now, not host.runs_0_2_0))
        return self._grants[-1]

    def _was_alone(self, host: Host) -> bool:
        """Whether the host, or each other current agent, was cut off or down too recently for them to have met."""
        world = self.world
        restarts = (one.end or 0 for one in world.troubles if one.host is host and one.kind == "down")
        since = max(world.now - 3 * SECOND, *restarts)
        current = (one for one in world.hosts if not one.runs_0_2_0 and one is not host)
        return world.troubled(host, since, "cut") or all(world.troubled(one, since, "cut", "down") for one in current)

    def _check(self, old: Grant, host: Host) -> None:
        pair, met = (old.host, host), old.since - 3 * SECOND
        troubles = [one for one in self.world.troubles if one.host in pair and one.kind in ("down", "cut")]
        if old.host is not host and any(one.start <= old.since and one.lasted_until(met) for one in troubles):
            return
        vanished = [one.start for one in troubles if one.start > old.since] + [old.lost_at] * bool(old.lost_at)
        ago = self.world.now - min(vanished, default=self.world.now)
        has_record = host is old.host and not self.world.troubled(host, old.since, "replaced")
        has_forgotten = not has_record and self.world.troubled(host, old.since, "down")
        doubt = Exemption.LOCK_FORGOTTEN if has_forgotten else None
        has_restarted = has_record and self.world.troubled(host, old.since, "down")
        if not old.is_recorded and has_restarted and self._was_alone(host):
            doubt = Exemption.OF_0_2_0  # it records no locks, and has heard no stand-in
        fault = f"{host.name} gets a lock {ago / SECOND:.1f} s after the vanishing of {old.host.name}, which holds it"
        self.check(ago >= self.GRACE, fault if vanished else f"{host.name} and {old.host.name} hold one lock", doubt)


class Progress(Judge):
    """While one host is in trouble, the others sync with each other."""

    name = "progress"
    LIMIT, _INDEX_TIMEOUT, _VIEW_TIMEOUT = 20 * SECOND, 25 * SECOND, 40 * SECOND
    _CATCHING_UP = 5 * SECOND

    def trouble_ends(self, host: Host) -> None:
        self.check_all(self._cases(host))

    def _cases(self, host: Host) -> Iterator[Case]:
        since = self.world.now - self.LIMIT
        others = [one for one in self.world.hosts if one is not host and not self.world.troubled(one, since)]
        for origin, other in permutations(others, 2):
            for act in self.record.disks[origin.number].shown.values():
                if act.time < since and act.host == origin.number and not is_copy(act.path):
                    fault = f"{other.name} still lacks {act}, while only {host.name} is in trouble"
                    excuse = self._awaits_index(host, act, other) or self._awaits_view(host, act, other)
                    was_there = self.world.had_before(other, act, self.world.began)
                    doubt = None if was_there else self._doubt(act, other) or excuse
                    yield not self.record.is_behind(other.number, act), fault, doubt

    def _awaits_view(self, host: Host, act: Act, other: Host) -> Exemption | None:
        """The exemption while only one of two hosts has a third one online, which is cut off one way."""
        views = {self.world.is_online.get((one, host.name)) for one in (self.world.hosts[act.host], other)}
        is_young = act.time > self.world.now - self._VIEW_TIMEOUT
        if is_young and len(views) > 1 and self.world.troubled(host, self.world.now, "deaf"):
            return Exemption.TIMEOUT
        return None

    def _awaits_index(self, host: Host, act: Act, other: Host) -> Exemption | None:
        """The exemption while a disk may have stalled in the index write for an unsent change (docs/limits.md)."""
        own = (one for one in self.record.disks[host.number].shown.values() if one.host == host.number)
        unsent = [one for one in own if self.record.is_behind(other.number, one)]
        is_young = act.time > self.world.now - self._INDEX_TIMEOUT
        stalls = (one for one in self.world.troubles if one.host is host and one.kind == "stall")
        if is_young and any(one.time < stall.start for stall in stalls for one in unsent):
            return Exemption.TIMEOUT
        return None

    def _doubt(self, act: Act, other: Host) -> Exemption | None:
        pair = self.world.hosts[act.host], other
        since = self.world.now - self._CATCHING_UP
        if all(host.joining and (host.joined_at is None or host.joined_at > since) for host in pair):
            return Exemption.NOT_JOINED  # neither has a member to join
        deletions = sum(one.host == act.host and one.after is None for one in self.record.acts)
        is_waiting = pair[0] in self.world.in_grace and deletions >= MASS
        was_held = any(one.in_doubt and self.world.has_held(one.number, since) for one in pair)
        is_suspect = pair[0].in_doubt and self.world.troubled(pair[0], act.time, "replaced")  # until a user decides
        if is_waiting or was_held or is_suspect or any(one in self.world.held_since for one in pair):
            return Exemption.HELD
        if self.is_listed_as_failing(act) and self.world.must_refuse(other, act.path):
            return Exemption.PRIVATE_DIRECTORY
        return self.record.void.get(act)


class Together(Judge):
    """A directory that is renamed to a new name appears in one step, with all closed files that are unchanged since.
    As for `Order`, its agent must be watching, unless the directory is a small change.

    While no host is in trouble, a small write reaches all hosts at once, and overtakes any transfer. Slow disks and
    lost frames may delay it by seconds. A receiver that has just lost its own copy of the content has to fetch it: it
    may be later than the others, but has the same deadline.
    """

    name = "together"
    _PROMPT, _SPREAD, _SLOW = SECOND // 2, SECOND // 10, 10 * SECOND

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._content: dict[Act, list[Act]] = {}

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        for act in acts if host not in self.world.unwatching() else ():
            is_new = len(self.record.by_path[act.path]) == 1
            if act.moved and is_new and act.after is not None and act.after.kind == "dir":
                inside = (one for one in acts if act.path in ancestors(one.path) and not is_copy(one.path))
                self._content[act] = [one for one in inside if one.path not in host.open_paths()]

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        self.check_all(case for directory in arrived for case in self._cases(host, directory))

    def _cases(self, host: Host, directory: Act) -> Iterator[Case]:
        for act in self._content.get(directory, ()):
            if not any(self.record.rivals(act)):
                having = (one for one, disk in enumerate(self.record.disks) if disk.arrived & directory.bit)
                relays = (one for one in having if self.record.is_behind(one, act))
                doubt = self.record.void.get(act) or self.by_0_2_0(act.time, *relays)
                lacking = (one for one in self.world.hosts if self.record.is_behind(one.number, act))
                relaying = (one for one in lacking if self.record.disks[one.number].arrived & directory.bit)
                is_full = any(self.world.troubled(one, act.time, "full") for one in (host, *relaying))
                if may_fail := is_full or bool(self.world.names.excuse(act)):
                    doubt = doubt or self.by_unseen_failure()
                if self._changed_while_missed(host, directory):
                    doubt = Exemption.MISSED_RENAME
                if (directory in self.world.unwatched and self.is_in_bulk(directory)) or self.is_unrecognizable(act):
                    doubt = Exemption.UNWATCHED
                if directory in self.world.unwatched and self._has_lost_its_old_name(directory):
                    doubt = Exemption.UNWATCHED
                if self._is_made_elsewhere(directory) or self._has_another(host, directory):
                    doubt = Exemption.MADE_ELSEWHERE
                fault = f"{host.name} has the renamed {directory.path} without {act}"
                is_passed = may_fail and self.is_listed_as_failing(act)
                is_passed = is_passed or self._leads_to_a_failure(act, self._content[directory])
                yield is_passed or not self.record.is_behind(host.number, act), fault, doubt

    def _leads_to_a_failure(self, act: Act, others: list[Act]) -> bool:
        """Whether it is a link to a file whose owner can't be looked up (docs/limits.md, "Stuck files")."""
        if act.after is None or act.after.kind != "link":
            return False
        target = posixpath.normpath(posixpath.join(posixpath.dirname(act.path), act.after.content))
        files = (one for one in others if one.path == target and self.world.names.excuse(one))
        return any(map(self.is_listed_as_failing, files))

    def _has_lost_its_old_name(self, directory: Act) -> bool:
        """Whether a user has put something else at a renamed directory's old name. Then a scan sees no rename.

        After several unwatched renames, that may be its first name.
        """
        own = (act for act in self.record.acts if act.host == directory.host and act.time <= directory.time)
        same = (act for act in own if act.time == directory.time or act in self.world.unwatched)
        old_names = (act for act in same if act.after is None and act.before == directory.after)
        return any(later.host == directory.host for act in old_names for later in self.record.replacers(act))

    def _is_made_elsewhere(self, act: Act) -> bool:
        """Whether another host has made an equal directory, or any in place of a renamed one above."""
        above = (one for path in ancestors(act.path) for one in self.record.by_path[path])
        renamed = [one for one in above if one.moved and one.after and (one.host, one.time) == (act.host, act.time)]
        rivals = (one for top in renamed for one in self.record.by_path[top.path] if one.is_concurrent(top))
        is_equal = any(one.host != act.host and one.after == act.after for one in self.record.by_path[act.path])
        return is_equal or any(one.after is not None and one.after.kind == "dir" for one in rivals)

    def _has_another(self, host: Host, directory: Act) -> bool:
        """Whether a host has another directory of that name (docs/limits.md, "Catching up")."""
        rivals = (act for act in self.record.by_path[directory.path] if act.is_concurrent(directory))
        made = (act for act in rivals if act.after is not None and act.after.kind == "dir")
        return any(act.host == host.number or self.record.disks[host.number].arrived & act.bit for act in made)

    def _changed_while_missed(self, host: Host, directory: Act) -> bool:
        later = (act for act in self.record.acts if act.time > directory.time)
        changed = any(directory.path in (act.path, *ancestors(act.path)) for act in later)
        pair = host, self.world.hosts[directory.host]
        were_apart = any(self.world.troubled(one, directory.time - 3 * SECOND, *OUTAGES) for one in pair)
        return changed and (were_apart or host.has_deferred.get(directory.path, False))

    def converged(self) -> None:
        world, scenario = self.world, self.world.scenario
        is_slow = scenario.loss or scenario.jitter_us or scenario.slow_jobs
        for act in filter(self._is_small_write, self.record.acts):
            deadline = (self._SLOW if is_slow else self._PROMPT) + self._queueing_delay(act)
            if act.time > START and world.is_calm(act.time, act.time + deadline):
                others = (host for host in world.hosts if host.number != act.host)
                times = [world.first_arrivals.get((host, act), act.time) for host in others]
                took = ", ".join(f"{(time - act.time) / SECOND:.3f} s" for time in times)
                is_at_once = is_slow or max(times) - min(times) < self._SPREAD or self._lost_its_source(act)
                is_prompt = max(times) - act.time < deadline and is_at_once
                self.check(bool(is_prompt), f"{act} has reached the others after {took}", self._doubt(act))

    def _lost_its_source(self, act: Act) -> bool:
        """Whether a receiver's user has replaced a file of this content just before the act's commit was due there."""
        during = (one for one in self.record.acts if one.host != act.host and 0 <= one.time - act.time < self._SPREAD)
        return any(same_content(one.before, act.after) and not same_content(one.before, one.after) for one in during)

    def _doubt(self, act: Act) -> Exemption | None:
        if any(one.start <= act.time + self._PROMPT and one.lasted_until(act.time) for one in self.world.whole_holds):
            return Exemption.HELD
        if any(self.holds_rights(host.number, act) for host in self.world.hosts):
            return Exemption.HELD
        return self.record.void.get(act)

    def _queueing_delay(self, act: Act) -> int:
        """For how long (ns) an act waits in the FIFOs that large files fill. Its batch and its unlock pass each one."""
        rate, queue = self.world.scenario.rate_mbit, Rules().send_queue
        near = (one for one in self.record.acts if abs(one.time - act.time) < self._SLOW)
        senders = {one.host for one in near if one.after is not None and one.after.size >= queue}
        return 2 * len(senders) * queue * 8000 // rate if rate else 0

    def _is_small_write(self, act: Act) -> bool:
        """Whether an act writes a small file, and is the only one since the start at its path and above it."""
        if act.after is None or act.after.kind != "file" or act.moved or same_content(act.before, act.after):
            return False
        if any(is_copy(one.path) and one.time == act.time and one.before == act.after for one in self.record.acts):
            return False  # `resolve` has renamed a copy, which is a pointer
        others = (one for path in (act.path, *ancestors(act.path)) for one in self.record.by_path[path])
        return act.after.size < SMALL and all(one is act or one.time <= START for one in others)


class Wire(Judge):
    """No frame shows a file's bytes. While no host is in trouble, a file is sent once, however many hosts receive it.

    Parity and repairs add to that where frames are lost or reordered. Content that was pushed is sent once more to each
    receiver that has lost its list (docs/protocol.md), and up to 1 MiB to one that was catching up.
    """

    name = "wire"
    _REPEATS = 20
    """How often comparisons may bring a file again that a host can't take yet."""
    _RETRANSMISSION = 100 * MS
    """An earlier request after a lost list may be another receiver's."""
    _MEETING, _MAX_PUSHED = 3 * SECOND, 1 << 20

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._sent = self._lost = self._unlisted = 0
        self._awaits_list = False
        """Whether a receiver has lost a lock or an updtree, and may not have asked for content since."""
        self._list_lost_at = 0
        self._datagrams: set[int] = set()
        """The hashes of the data frames that were sent over UDP."""

    def _is_copy(self, payload: bytes) -> bool:
        """Whether this very frame was sent before. By unicast, each receiver needs a copy, which no switch makes."""
        is_copy = hash(payload) in self._datagrams
        if self.world.scenario.udp:
            self._datagrams.add(hash(payload))
        return is_copy

    def frame_sent(self, payload: bytes) -> None:
        kind, lost = payload[3] & ~MORE_FOLLOWS, self.world.switch.segment.counters["lost"]
        if kind in (Kind.LOCK, Kind.UPDTREE) and lost > self._lost:
            self._awaits_list, self._list_lost_at = True, self.world.now
        elif kind == Kind.WANT and self.world.now - self._list_lost_at > self._RETRANSMISSION:
            self._awaits_list = False
        self._lost = lost
        if (
            payload[3] == Kind.DATA
            and not self._is_copy(payload)
            and self.world.is_calm(self.world.now, self.world.now)
        ):
            self._sent += len(payload)
            self._unlisted += len(payload) * self._awaits_list
        if MARK in payload:
            self.fail("a frame has a file's bytes in plain text")

    def converged(self) -> None:
        writes = [act for act in self.record.acts if act.after is not None]
        # A host that loses a conflict sends its version, and may send it again as the copy.
        rivals = [act for act in writes if any(other.is_concurrent(act) for other in self.record.rivals(act))]
        size = sum(act.after.size for act in writes + rivals if act.after is not None)
        factor = 2 if self.world.scenario.loss or self.world.scenario.jitter_us else 1.4
        pairs = ((host.number, act) for host in self.world.hosts for act in writes if act.host != host.number)
        refused = sum(act.after.size for host, act in pairs if act.after is not None and self.holds_rights(host, act))
        unlisted = min(self._unlisted, size) * (len(self.world.hosts) - 1)
        early = sum(act.after.size for act in writes if act.after is not None and self._may_be_deferred(act))
        excess = self._sent - factor * size - 50_000
        doubt = Exemption.HELD if excess <= self._REPEATS * refused else None
        excess -= max(unlisted, min(early, self._MAX_PUSHED))
        # The allowance for a hold has a limit. Beyond it the case fails, so it is judged unless it needs that.
        self.check(excess <= 0, f"{self._sent} bytes were sent for {size}", doubt if excess > 0 else None)

    def _may_be_deferred(self, act: Act) -> bool:
        """Whether a write goes with a rename, so soon after the hosts have met that they may not be caught up yet."""
        above = (one for path in (act.path, *ancestors(act.path)) for one in self.record.by_path[path])
        is_renamed = any(one.moved and one.host == act.host for one in above)
        return is_renamed and 0 <= act.time - self.world.began < self._MEETING


class Cost(Judge):
    """Without a trouble, a command or a hold, no agent calls stat on a file that users have left alone.

    A change of a directory's name or attributes concerns all that is in it. A file may be the source of a copy.
    """

    name = "cost"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._touched: set[str] = set()
        self._written: set[str] = set()

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        if self.world.now >= self.world.began:
            self._touched.update((act.path for act in acts), host.disk.stamped)
            self._written.update(act.after.content for act in acts if act.after is not None)

    def mounted(self, path: str) -> None:
        self._touched.add(path)

    def job_done(self, host: Host, files: set[tuple[int, int]]) -> None:
        """``files``: device and inode of those of which one job has asked the status."""
        world, view = self.world, self.record.disks[host.number].view
        if files and not world.may_scan_all:
            device = host.disk.root.stat().st_dev  # the state directory has inodes of the same numbers
            inodes = {inode for on, inode in files if on == device}
            paths = (path for path, inode in host.disk.inodes.items() if inode in inodes and view[path].kind == "file")
            for path in paths:
                is_touched = is_copy(path) or not self._touched.isdisjoint((path, *ancestors(path)))
                fault = f"{host.name} has examined {path}, which nobody has changed"
                holds = is_touched or view[path].content in self._written
                self.check(holds, fault, None if holds else self.by_0_2_0(world.now, host.number))
