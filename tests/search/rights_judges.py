"""The judges of owners, modes and ACLs. They look from both sides: nobody gains access, and nobody loses it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import reduce
from itertools import combinations, permutations, product
from operator import or_
from typing import TYPE_CHECKING

from .acls import GROUP, of_mode
from .disk import State, View, ancestors, is_copy, is_stashed
from .exemptions import Exemption
from .judges import HOLDING, MASS, SMALL, Case, Judge, lingers_for_a_file
from .kernel import MS, SECOND
from .permissions import (
    SEARCH,
    admitted,
    always_admitted,
    ever_admitted,
    grants,
    intersection,
    is_merge,
    is_withheld,
    permits,
    readers,
    union,
)
from .record import Act, Change, Record, same_content, same_file
from .releases import COMMITS, Release

if TYPE_CHECKING:
    from .host import Host
    from .world import World

_JOINING = 5 * SECOND


def _files_at(view: View, paths: Iterable[str]) -> list[str]:
    """The regular files and FIFOs at and below some paths."""
    tops = set(paths)
    files = (path for path, state in view.items() if state.secret and not is_stashed(path))
    return [path for path in files if path in tops or not tops.isdisjoint(ancestors(path))]


def _by_0_2_0(judge: Judge, host: Host, path: str) -> Exemption | None:
    """0.2.0 may give a file wrong rights on its own host, and pass on what it has made of it or a directory above."""
    world, places = judge.world, (path, *ancestors(path))
    origins = [act for place in places for act in judge.record.by_path[place] if act.time >= world.began]
    if not origins and not is_copy(path):
        return None
    doubts = (judge.by_0_2_0(act.time, act.host) for act in origins)
    merged = Exemption.OF_0_2_0 if world.merged_by_0_2_0.intersection(places) else None
    return judge.by_0_2_0(world.now, host.number) or merged or next(filter(None, doubts), None)


def _by_old_agent(judge: Judge, host: Host, path: str) -> Exemption | None:
    """Old agents are judged where users change no rights. What new hosts make of 0.3.0's work is always judged."""
    record, began = judge.record, judge.world.began
    doubt = Exemption.OF_0_3_0 if host.release is Release.V0_3_0 else _by_0_2_0(judge, host, path)
    if doubt is None or judge.world.now < began:
        return None
    acts = (act for place in (path, *ancestors(path)) for act in record.by_path[place] if act.time >= began)
    return doubt if is_copy(path) or any(_varies_rights(record, act) for act in acts) else None


def _varies_rights(record: Record, act: Act) -> bool:
    """Whether an act gives a path another kind or other rights than some other act does."""
    states = (other.after for other in record.by_path[act.path] if other.after is not None)
    return act.after is not None and any(
        (state.kind, state.rights) != (act.after.kind, act.after.rights) for state in states
    )


def _by_accident(judge: Judge, path: str, state: State) -> Exemption | None:
    """The exemption for rights that are no user's wish for a path, and no merge of such."""
    if any(state in host.disk.changed_while_staged for host in judge.world.hosts):
        return Exemption.CHANGED_IN_PRIVATE
    if lingers_for_a_file(judge.record, path, state):
        return Exemption.LINGERS
    return judge.by_restore(path, state)


def _precedes_rejoin(world: World, act: Act) -> bool:
    """Whether a host has just restarted with other exclusions, and has not joined since."""
    host = world.hosts[act.host]
    is_changed = any((op.do, op.host) == ("exclude", act.host) for op in world.scenario.operations)
    stops = (one for one in world.troubles if one.host is host and one.kind == "down")
    starts = [one.start for one in stops if one.start <= act.time and one.lasted_until(act.time - _JOINING)]
    return is_changed and any(not start < (host.joined_at or 0) < act.time for start in starts)


def _is_unsent_at_rejoin(world: World, act: Act) -> bool:
    """Whether a host has restarted with other exclusions before an act of its user had reached all hosts."""
    is_changed = any((op.do, op.host) == ("exclude", act.host) for op in world.scenario.operations)
    stops = (trouble.start for trouble in world.troubles if trouble.host.number == act.host and trouble.kind == "down")
    return is_changed and any(act.time <= stop and not world.was_everywhere(act, stop) for stop in stops)


def _may_be_unknown(world: World, host: Host, act: Act) -> bool:
    """Whether a host that opens a directory may be unable to know what an act has put below it on this host."""
    above = (world.hosts[one.host] for path in ancestors(act.path) for one in world.record.by_path[path])
    is_excluded = any(one.has_excluded(act.path) for one in (host, *above))
    is_rejoining = act.host == host.number and (_precedes_rejoin(world, act) or _is_unsent_at_rejoin(world, act))
    return is_excluded or is_rejoining or host.joining or host.in_doubt or act in world.record.void


def would_hand_over(world: World, host: Host, path: str) -> bool:
    """Whether a directory here would show a user's file to others if it took the rights of its replacement.

    A third user may write to a directory above, so he may have made the replacement for that purpose (decision 47).
    Old agents report a ``chown`` as they do a replacement, and so does a host whose disk has been replaced since.
    A host without its state can't tell the cluster's owner from that of a replacement.
    """
    record, view = world.record, world.record.disks[host.number].view
    if (here := view.get(path)) is None or here.kind != "dir":
        return False
    theirs = [act for act in record.by_path[path] if act.host != host.number and act.after is not None]
    unproven = {act for act in theirs if any(world.hosts[act.host].ran(old, act.time) for old in COMMITS)}
    takeovers = [act for act in theirs if act.after.uid != here.uid]
    takeovers = [act for act in takeovers if act in unproven or _needs_a_right(act.after, here)]
    unproven |= {act for act in theirs if world.troubled(world.hosts[act.host], act.time, "replaced")}
    made = [act for act in theirs if not act.in_place or act in unproven]
    made = [act for act in made if any(_leads_to(act, one) for one in takeovers)]
    writes = (act for below in _files_at(view, [path]) for act in record.by_path[below] if act.host == host.number)
    reclaims = (act for act in record.by_path[path] if act.host == host.number and act.is_of_rights)
    is_overruled = bool(takeovers) and host.in_doubt and any(act in record.void for act in reclaims)
    is_written = any(write.is_concurrent(act) for write in writes for act in made)
    return is_replaceable(record, path, here) and (is_overruled or is_written)


def is_replaceable(record: Record, path: str, directory: State) -> bool:
    """Whether a user other than root and a directory's owner could ever write to a directory above it."""
    above = (act.after for ancestor in ancestors(path) for act in record.by_path[ancestor] if act.after is not None)
    return any(state.uid not in (0, directory.uid) or state.mode & 0o022 for state in above)


def _repeats(act: Act, first: Act) -> bool:
    """Whether an act has put back what an earlier one wrote, after that was replaced."""
    return act.after == first.after and act.follows(first) and act.before != first.after


def _needs_a_right(replacement: State, directory: State) -> bool:
    """Whether a replacement admits a further user. No agent knows if a new owner is in the directory's group."""
    return bool(admitted(replacement) - admitted(directory)) or not directory.mode & 0o001


def _entrants(directory: State) -> set[int]:
    """The users whom a directory admits. 0 stands for the members of root's group."""
    return admitted(directory) | ({0} if permits(directory._replace(uid=-1), 0, SEARCH) else set())


class Given(Judge):
    """Each owner, mode and ACL that an agent sets is one that a user gave that path, or a merge of concurrent ones.

    There is one exception. What the other hosts could not know loses the access that a directory above it withheld
    on its host, when another host opens that.
    """

    name = "given"

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        for path, before, after in changes:
            if after is not None and not is_stashed(path):
                is_own = host.excludes(path)  # no version arrives there, and so no merge
                holds = self._note_withheld(host, path, before, after) or (not is_own and self._is_given(path, after))
                doubt = _by_old_agent(self, host, path) or (None if holds else _by_accident(self, path, after))
                self.check(holds, f"{host.name} has {path or '.'} = {after}, with rights that no user gave", doubt)
                is_own_merge = not holds or _has_conflict(act for act in self._acts_of(path) if act.is_of_rights)
                is_adopted = doubt in (Exemption.OF_0_3_0, Exemption.CHANGED_IN_PRIVATE)
                if is_own_merge and is_adopted:  # to the agents, it is a change like any other
                    for act in self._acts_of(path):
                        self.record.withheld[act].append(after)

    def _acts_of(self, path: str) -> list[Act]:
        """The acts at a path, and those of the file whose copy it is."""
        if is_copy(path):
            return [act for act in self.record.acts if same_file(path, act.path)]
        return self.record.by_path[path]

    def _is_given(self, path: str, state: State) -> bool:
        acts = [act for act in self._acts_of(path) if act.after is not None and act.after.kind == state.kind]
        if any(act.after.rights == state.rights for act in acts):
            return True
        return any(is_merge(state, self.record.rights_sources(act)) for act in acts)

    def _note_withheld(self, host: Host, path: str, before: State | None, after: State) -> bool:
        """Whether a change is that exception. If so, the record counts the result as given."""
        record, disk = self.record, self.record.disks[host.number]
        own = [act for act in self._acts_of(path) if disk.arrived & act.bit and same_content(act.after, after)]
        if not same_content(before, after):
            if not (own and (is_copy(path) or path in own[-1].new_names)):
                return False
            before = own[-1].after
        unknown = [act for act in own if _may_be_unknown(self.world, host, act)]
        left = {above for act in unknown if act.new_names for above in ancestors(act.path)}
        for directory in sorted({*ancestors(path), *left}) if unknown else ():
            acts = [act for act in record.by_path[directory] if act.after is not None and act.after.kind == "dir"]
            foreign = [
                act for act in acts if act.host != host.number or self.world.troubled(host, act.time, "replaced")
            ]
            opened = set().union(*(_entrants(act.after) for act in foreign))
            if directory not in ancestors(path):  # a rename has taken the file out of it
                opened = admitted(before) | {0}
            # No agent knows who is in a group, so a new owner counts as let in.
            owners, here = {act.after.uid for act in foreign}, (act.after for act in acts if disk.arrived & act.bit)
            closed = (state for state in here if opened - _entrants(state) or owners - {0, state.uid})
            if any(is_withheld(before, after, one) for one in closed):
                for act in unknown:
                    record.withheld[act].append(after)
                return True
        return False


class Access(Judge):
    """A user whom the old and the new rights of a path both admit is never refused by it, on any host.

    The old rights are those that the host had last, and the new ones all that have not reached it yet.
    """

    name = "access"

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        known = self.record.disks[host.number].arrived & ~sum(act.bit for act in arrived)
        for path, _, after in changes:
            if after is None or after.kind == "link" or is_copy(path):
                continue
            acts = [act for act in self.record.by_path[path] if act.after is not None and act.after.kind == after.kind]
            if all(act.after.rights == after.rights for act in acts):
                continue  # nobody can be refused, and comparing a log's hundreds of acts would take minutes
            firm = [act for act in acts if known & act.bit and act not in self.record.void]
            if current := [act for act in acts if not any(one.follows(act) and self._was_sent(one) for one in firm)]:
                sources = [state for act in current for state in self.record.rights_sources(act)]
                refused = always_admitted(sources) - admitted(after)
                doubt = _by_old_agent(self, host, path) or (_by_accident(self, path, after) if refused else None)
                if after.kind == "dir" and len({act.after.rights for act in acts}) > 1:
                    doubt = doubt or self.by_0_2_0_at(self.world.began, path)  # a new time beats new attributes
                    doubt = doubt or (self._by_lost_state(after, acts, current) if refused else None)
                    doubt = doubt or (self.by_lapsed_deletion(path, after) if refused else None)
                is_rejoining = refused and all(_precedes_rejoin(self.world, act) for act in current)
                doubt = doubt or (Exemption.NOT_JOINED if is_rejoining else None)
                if refused:
                    doubt = doubt or self._by_rollback(host, after, acts) or self.by_restriction(path, after)
                    doubt = doubt or self._by_seed(host, after, acts, [act for act in current if act in firm])
                self.check(not refused, f"{path or '.'} = {after} refuses {sorted(refused)} on {host.name}", doubt)
                for act in acts if refused and doubt == Exemption.OF_0_3_0 else ():
                    self.record.withheld[act].append(after)  # a new host repeats it

    def _by_rollback(self, host: Host, state: State, acts: list[Act]) -> Exemption | None:
        """The exemption for former rights that a joining host gets from one whose disk was just set back."""
        world, since = self.world, self.world.now - _JOINING
        is_joining = host.joining and (host.joined_at is None or host.joined_at >= since)
        targets = (world.hosts[op.host] for op in world.scenario.operations if op.do == "rollback")
        rolled_back = [other for other in targets if other is not host]
        is_former = any(act.after.rights == state.rights for act in acts)
        if is_joining and is_former and any(world.troubled(other, since, "replaced") for other in rolled_back):
            return Exemption.SET_BACK
        return None

    def _by_seed(self, host: Host, state: State, acts: list[Act], seeded: list[Act]) -> Exemption | None:
        """The exemption for the members' rights, if a joining host was copied from one with changes that they lack."""
        world, since = self.world, self.world.now - _JOINING
        if not host.joining or (host.joined_at is not None and host.joined_at < since):
            return None
        unsent = [act for act in seeded if act.host != host.number and not world.was_everywhere(act, since)]
        is_former = any(act.after.rights == state.rights and new.follows(act) for act in acts for new in unsent)
        return Exemption.NOT_JOINED if is_former else None

    def _by_lost_state(self, state: State, acts: list[Act], current: list[Act]) -> Exemption | None:
        """The exemption for former rights that a host had when its user wrote into the directory, without a history."""
        former = [act for act in acts if act.after.rights == state.rights]
        for write in (act for act in self.record.acts if former and ancestors(act.path)[-1:] == [former[0].path]):
            is_unrelated = self.world.hosts[write.host].in_doubt and all(map(write.is_concurrent, current))
            if is_unrelated and any(map(write.follows, former)):
                return Exemption.NO_HISTORY
        return None

    def _was_sent(self, act: Act) -> bool:
        """If not, a removal may have hidden it from all scans, and a directory that comes back lacks it."""
        removals = (other for other in self.record.replacers(act) if other.after is None or other.after.kind != "dir")
        inside = (other for other in self.record.acts if act.path in ancestors(other.path))
        is_beaten = any(map(act.is_concurrent, inside))
        times = (removal.time if is_beaten else self.world.now for removal in removals)
        return act.after.kind != "dir" or all(self.world.was_everywhere(act, time) for time in times)


class Prompt(Judge):
    """On a fast and faultless cluster, new rights are on all hosts within seconds, whatever files are open there."""

    name = "prompt"
    _LIMIT = 2 * SECOND

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._arrivals: dict[tuple[int, Act], int] = {}

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        for path, _, after in changes:
            for act in self.record.by_path[path]:
                results = (act.after, *self.record.withheld.get(act, ())) if act.is_of_rights else ()
                if after is not None and any(after.rights == result.rights for result in results):
                    self._arrivals.setdefault((host.number, act), self.world.now)

    def converged(self) -> None:
        world, scenario = self.world, self.world.scenario
        is_slow = scenario.loss or scenario.slow_jobs or scenario.rate_mbit or scenario.hashing_ms or scenario.has_0_2_0
        if is_slow or any(one.kind != "open" for one in world.troubles) or world.commanded_at:
            return
        for act in filter(self._is_undisputed, self.record.acts):
            self.check_all(self._case(host, act) for host in world.hosts if host.number != act.host)

    def _case(self, host: Host, act: Act) -> Case:
        took = self._arrivals.get((host.number, act), self.world.now) - act.time
        was_open = (path for path, time in host.last_open.items() if time >= act.time)
        waits = host.is_old and any(act.path in (path, *ancestors(path)) for path in was_open)
        is_contested = any(map(act.is_concurrent, self.record.by_path[act.path]))  # it makes a conflict copy then
        doubt = Exemption.OF_0_3_0 if waits or (is_contested and self.world.scenario.released) else None
        renames = (other for other in self.record.acts if other.moved and act.path in ancestors(other.path))
        new_names = (rename.path for rename in renames if not self.world.had_before(host, rename, act.time))
        is_opening = admitted(act.after) > admitted(act.before)
        if is_opening and any(host.last_open.get(path, -1) >= act.time for path in new_names):
            doubt = Exemption.OPEN_FILE  # the rename waits, and an opening waits for the old name's removal
        return took < self._LIMIT, f"{act} has taken {took / SECOND:.1f} s to {host.name}", doubt

    def _is_undisputed(self, act: Act) -> bool:
        """Whether an act changes rights, and since the start users have only written in place there and above it."""
        if not act.is_of_rights or act.time < self.world.began or is_copy(act.path):
            return False
        places = (act.path, *ancestors(act.path))
        others = [one for path in places for one in self.record.by_path[path] if one.time >= self.world.began]
        return all(one.in_place and (one is act or one.path != act.path or not one.is_of_rights) for one in others)


class Merge(Judge):
    """At the end, concurrent changes of a path's content, owner, group and permissions have all taken effect.

    Of two new owners or groups, either stands. Two changes of permissions give their union if both only grant. Else
    what either has revoked stays revoked, and a grant is lost only if the result has no more than both grant
    (docs/conflicts.md, "Rights"). A change of rights alone makes no conflict copy, and keeps no deleted file.
    `Outcome` judges the paths that were replaced meanwhile.
    """

    name = "merge"
    _FIRST_SCAN = 5 * SECOND

    def converged(self) -> None:
        view = self.record.disks[0].view
        for path, acts in list(self.record.by_path.items()):
            base, rivals = _last_conflict(acts)
            if base is None or base.after is None or is_copy(path) or not any(act.is_of_rights for act in rivals):
                continue
            others = [act for act in rivals if not act.is_of_rights]
            if base.after.kind == "file" and others and all(act.after is None for act in others):
                if all(map(self.record.is_destroyed, others)):
                    continue  # no host knows of them, so nothing is merged
                doubt = self._doubt(path, acts)
                if path in view and self._is_mass_deletion(others):
                    self._check_survivor(path, view[path], rivals, doubt)
                    continue
                if path in view and self._is_mixed(rivals):
                    # An old agent takes a change of rights for an edit.
                    doubt = doubt or (Exemption.OF_0_2_0 if self.world.scenario.has_0_2_0 else Exemption.OF_0_3_0)
                self.check(path not in view, f"a change of rights has beaten {others[0]}", doubt)
            elif all(act.in_place and act.before != act.after for act in rivals) and _has_kind(view, base):
                doubt = _by_accident(self, path, view[path])
                if any(map(self.record.void.get, acts)):
                    cases = (self._of_firm_changes(path, view[path]),)
                elif self._is_mixed(rivals) or not self.record.presumed.isdisjoint(acts) or any(self._unindexed(acts)):
                    cases = tuple(self._of_whole_versions(view[path], base, rivals))
                else:
                    cases = (*self._of_content(view, base, others), *_of_rights(view[path], base, rivals))
                self.check_all((holds, f"{path or '.'} {fault}", doubt or excuse) for holds, fault, excuse in cases)

    def _is_mixed(self, rivals: list[Act]) -> bool:
        """Whether an old agent has run since the first of these acts, or has left the index for its scan."""
        release, began = self.world.scenario.release, rivals[0].time
        stops = (trouble for trouble in self.world.troubles if trouble.kind == "down" and trouble.lasted_until(began))
        is_upgrading = any(stop.host.ran(release, stop.start) for stop in stops)
        return is_upgrading or any(host.ran(release, began) for host in self.world.hosts)

    def _of_whole_versions(self, state: State, base: Act, rivals: list[Act]) -> Iterator[Case]:
        """Beside an old agent, a presumed act or a new disk, one side's rights may win, and an edit be a copy."""
        sources = [source for act in _heads(rivals) for source in self.record.rights_sources(act)]
        holds = is_merge(state, sources)
        is_set_back = not holds and state.kind == "dir" and any(state == act.before for act in rivals)
        doubt = self.by_0_2_0_at(base.time, base.path) if is_set_back else None  # a new time beats new attributes
        yield holds, f"is {state}, which has the rights of neither side", doubt
        for edit in _heads([act for act in rivals if not act.is_of_rights]) if base.after.kind == "file" else ():
            is_resolved = any(is_copy(act.path) and same_content(act.before, edit.after) for act in self.record.acts)
            yield is_resolved or self.record.disks[0].holds(edit), f"has lost {edit}", None

    def _of_firm_changes(self, path: str, state: State) -> Case:
        """A change that is set back, or a joining host's, may be dropped. None returns that a firm one has replaced."""
        record = self.record
        acts = (act for act in record.by_path[path] if act.after is not None and act.after.kind == state.kind)
        standing = (act for act in acts if record.may_return(act) or set(record.replacers(act)) <= record.void.keys())
        sources = [source for act in standing for source in record.rights_sources(act)]
        doubt = self.by_0_2_0_at(self.world.began, path) if state.kind == "dir" else None
        return bool(sources) and is_merge(state, sources), f"is {state}, whose rights users have replaced", doubt

    def _is_mass_deletion(self, deletions: list[Act]) -> bool:
        """Whether deletions are so many that their host waits before it sends them."""
        gone = [act for act in self.record.acts if act.after is None and not act.moved]
        counts = (sum(act.host == one.host and abs(act.time - one.time) < HOLDING for act in gone) for one in deletions)
        return min(counts) >= MASS

    def _check_survivor(self, path: str, state: State, rivals: list[Act], doubt: Exemption | None) -> None:
        """A file that outlasts a mass deletion has the rights of the concurrent change."""
        changes = _heads([act for act in rivals if act.is_of_rights])
        holds = is_merge(state, [source for act in changes for source in self.record.rights_sources(act)])
        excuse = None if holds else doubt or _by_accident(self, path, state) or self.by_restriction(path, state)
        self.check(holds, f"{path} has outlasted its deletion as {state}, without {changes[0]}", excuse)

    def _of_content(self, view: View, base: Act, edits: list[Act]) -> Iterator[Case]:
        if edits and not _has_conflict(edits):
            state = view[base.path]
            yield same_content(state, edits[-1].after), f"is {state}, not {edits[-1]}", None
            contents = {act.after.content for act in (base, *edits)}
            is_first = not _has_conflict(act for act in self.record.by_path[base.path] if act.number < base.number)
            copies = [one for one in view if is_copy(one) and not one.startswith(".l2sync/aside/mounted-")]
            copies = [one for one in copies if same_file(one, base.path) and view[one].content in contents]
            new = [host for host in self.world.hosts if copies and self.world.troubled(host, 0, "replaced")]
            is_brought = copies and all(any(f".conflict-{host.name}-" in one for host in new) for one in copies)
            excuse = Exemption.NO_HISTORY if is_brought else None
            yield not (copies and is_first), f"has the copy {copies[:1]}, although no edits were concurrent", excuse

    def _doubt(self, path: str, acts: list[Act]) -> Exemption | None:
        inodes = (Exemption.NO_HISTORY for _ in self._unindexed(acts))
        return next(filter(None, (*map(self.record.void.get, acts), *inodes)), None)

    def _unindexed(self, acts: list[Act]) -> Iterator[Act]:
        """The changes of rights that may have come before the first scan of a new disk, or while the index was full."""
        for one in self.world.troubles:
            own = (act for act in acts if act.is_of_rights and act.host == one.host.number and one.kind == "replaced")
            yield from (act for act in own if 0 <= act.time - one.start < self._FIRST_SCAN)
        full = {op.host for op in self.world.scenario.operations if op.do == "fill" and op.other}
        for act in (act for act in acts if act.is_of_rights and act.host in full):
            outages = (trouble for trouble in self.world.troubles if trouble.host.number == act.host)
            if any(
                outage.kind == "full" and outage.start <= act.time <= (outage.end or act.time) for outage in outages
            ):
                yield act


def _last_conflict(acts: list[Act]) -> tuple[Act | None, list[Act]]:
    """The last act at a path that is concurrent with none, and those after it."""
    for at in reversed(range(len(acts))):
        if not any(map(acts[at].is_concurrent, acts)):
            return acts[at], acts[at + 1 :]
    return None, acts


def _has_kind(view: View, act: Act) -> bool:
    return act.path in view and view[act.path].kind == act.after.kind


def _replaces_rights(act: Act) -> bool:
    """Whether an act gives a path another inode, with other rights."""
    return not act.in_place and not (act.before and act.after and act.before.rights == act.after.rights)


def _is_exchange(act: Act, acts: list[Act]) -> bool:
    """Whether an act removes a file, or puts one with equal rights in its place, too quickly for a scan between."""
    removals = (other for other in acts if other.after is None and other.before is not None)
    pairs = ((old, new) for old in removals for new in acts if new.before is None and new.after and act in (old, new))
    return any(0 <= new.time - old.time < MS and old.before.rights == new.after.rights for old, new in pairs)


def _leads_to(act: Act, later: Act) -> bool:
    return act is later or later.follows(act)


def _has_conflict(acts: Iterable[Act]) -> bool:
    return any(one.is_concurrent(other) for one, other in combinations(acts, 2))


def _heads(acts: list[Act]) -> list[Act]:
    return [act for act in acts if not any(other.follows(act) for other in acts)]


def _denies(act: Act) -> bool:
    """Whether an act removes an ACL entry, or gives a user one with less than he had if he is in one of the groups."""
    before = dict(act.before.acl or of_mode(act.before.mode))
    if before.keys() - dict(act.after.acl or of_mode(act.after.mode)).keys():
        return True
    by_groups = reduce(or_, (bits for name, bits in before.items() if name.startswith(GROUP)))
    return any(name[:2] == "u:" and name not in before and by_groups & ~bits for name, bits in act.after.acl)


def _without_denials(state: State, act: Act) -> State:
    """A state without the entries of no rights that an act has removed. The other side may have added them."""
    denials = {(name, 0) for name, bits in act.before.acl if name[2:] and not bits and name not in dict(act.after.acl)}
    return state._replace(acl=tuple(entry for entry in state.acl if entry not in denials))


def _names_others(act: Act) -> bool:
    """Whether an act adds or removes an ACL entry. That is a change of permissions, whatever the entry grants."""
    return dict(act.before.acl).keys() != dict(act.after.acl).keys()


def _of_rights(state: State, base: Act, rivals: list[Act]) -> Iterator[Case]:
    for field in ("uid", "gid"):
        setters = [act for act in rivals if getattr(act.before, field) != getattr(act.after, field)]
        wanted = {getattr(act.after, field) for act in _heads(setters) or [base]}
        yield getattr(state, field) in wanted, f"is {state}, and users have given it the {field} {wanted}", None
    setters = [act for act in rivals if grants(act.before) != grants(act.after) or _names_others(act)] or [base]
    heads, found = _heads(setters), grants(state)
    reclaims = [act for act in rivals if act.after.uid == 0 != act.before.uid]
    if any(act.is_concurrent(head) for act in reclaims for head in heads) and found != grants(heads[0].after):
        states = [act.after for act in (*reclaims, *setters)]
        yield intersection(states) <= found <= union(states), f"is {state}, which is no merge of {heads[0]}", None
        kept = union(act.after for act in rivals if any(_leads_to(reclaim, act) for reclaim in reclaims))
        yield found <= kept, f"is {state}, with a grant beside {reclaims[-1]}", None
        return
    if not _has_conflict(setters):
        yield found == grants(heads[0].after), f"is {state}, without the permissions of {heads[0]}", None
        return
    states = [act.after for act in setters]
    yield intersection(states) <= found <= union(states), f"is {state}, which is no merge of {heads[0]}", None
    revoked = {act: grants(act.before) - grants(act.after) for act in setters}
    granted = {act: grants(act.after) - grants(act.before) for act in setters}
    for act in heads:
        # A host whose own change has revoked the same shows no arrival, and may have granted it again on purpose.
        equal = [other for other in setters if other.host != act.host and other.after == act.after]
        equal = [other for other in equal if abs(other.time - act.time) < SECOND]
        later = (other for other in setters if other.number > act.number or any(map(other.follows, equal)))
        again = frozenset().union(*(granted[other] for other in later))
        yield not found & revoked[act] & grants(base.after) - again, f"is {state}, against {act}", None
        if not any(revoked.values()) and not any(map(_denies, setters)):
            yield granted[act] <= found, f"is {state}, without the grant of {act}", None
        elif not granted[act].difference(*revoked.values()) <= found | grants(_without_denials(state, act)):
            common = intersection(head.after for head in heads)
            # A merge with a host's own revocation leaves no trace there. Its user's next change may have followed it.
            hiding = [other for other in setters if revoked[other] and other.is_concurrent(act)]
            successors = (head for head in heads if head.number > act.number and any(map(head.follows, hiding)))
            holds = found <= common or any(found == grants(head.after) for head in successors)
            yield holds, f"is {state}, which has neither the grant of {act} nor only what all grant", None


def could_read(record: Record, user: int, path: str, file: State) -> bool:
    """Whether the users' acts have an order on one shared file system in which a user can read a file at some moment.

    That takes an act for the file and one for each directory above it. All must admit him, and none may have been
    replaced before another was made. A directory outlasts a removal that meets a write of the file, a conflict
    copy outlasts later writes of its original, and what a new host brings along replaces nothing (docs/conflicts.md).
    """
    writes = [act for act in record.acts if act.after and act.after.secret == file.secret and act.is_at(path)]
    above = (
        [act for act in record.by_path[place] if act.after and act.after.kind == "dir"] for place in ancestors(path)
    )
    choices = [[act for act in acts if user in ever_admitted(record.rights_sources(act))] for acts in (writes, *above)]
    removals = (act for place in ancestors(path) for act in record.by_path[place] if act.after is None)
    beaten = sum(act.bit for act in removals if any(map(act.is_concurrent, writes)))
    beaten |= sum(act.bit for act in record.found)
    ends = {act: sum(later.bit for later in record.replacers(act)) & ~beaten for acts in choices for act in acts}
    ends |= {act: 0 for act in writes if is_copy(path) and act.path != path}
    return any(not any(act.past & ends[other] for act, other in permutations(acts, 2)) for acts in product(*choices))


class Disclosure(Judge):
    """No user can read a file by an agent's work that he could not read by a user's, or by concurrent ones together.

    To remove a directory and make it again may look like a chmod to any scan. A conflict copy that the opener of a
    directory did not have, and a joining host's write of the last instant, are concurrent with the opening
    (docs/security.md, "Local users").
    """

    name = "disclosure"
    _SETTLING = SECOND // 10

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._readers = defaultdict[str | None, set[int]](set)
        """By `State.secret`: who could read it somewhere, after a user's act."""
        self._copied: dict[tuple[int, str | None], int] = {}
        """By host and `State.secret`: when it first had a conflict copy."""

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        view = self.record.disks[host.number].view
        for path in _files_at(view, (act.path for act in acts)):
            self._readers[view[path].secret] |= readers(view, path)

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        view = self.record.disks[host.number].view
        # `resolve` puts a copy that was aside into its directory, which users may have opened on purpose meanwhile.
        resolved = {old.secret for path, old, new in changes if host.commands and is_stashed(path) and old and not new}
        changed = {path for path, _, _ in changes}
        # A FIFO has no content. To put an equal one in its place is no more than `touch`.
        fifos = ((path, old, new) for path, old, new in changes if old and new and old.kind == new.kind == "fifo")
        touched = {path for path, old, new in fifos if old.rights == new.rights}
        for path in filter(is_copy, changed.intersection(view)):
            self._copied.setdefault((host.number, view[path].secret), self.world.now)
        for path in _files_at(view, changed):
            if path in touched and changed.isdisjoint(ancestors(path)):
                self._readers[view[path].secret] |= readers(view, path)
            gained = readers(view, path) - self._readers[view[path].secret]
            safe = not gained or view[path].secret in resolved or self._comes_of_a_merge(host, path, gained)
            doubt = _by_old_agent(self, host, path) or (None if safe else self._excuse(host, path, gained))
            self.check(safe, f"users {sorted(gained)} can read {path} = {view[path]} on {host.name}", doubt)
            self._readers[view[path].secret] |= gained

    def _comes_of_a_merge(self, host: Host, path: str, gained: set[int]) -> bool:
        """Whether concurrent changes take effect together here, and would let these users in on one file system."""
        is_merged = (
            self._has_rival_owners(path, gained)
            or self._has_concurrent_grant(host, path, gained)
            or (not host.excludes(path) and self._both_take_effect(host, path))
            or (host.joining and any(self._is_unscanned(host, act) for act in self.record.by_path[path]))
            or (is_copy(path) and self._was_unknown_to_opener(host, path, gained))
        )
        state = self.record.disks[host.number].view[path]
        return is_merged and all(could_read(self.record, user, path, state) for user in gained)

    def _excuse(self, host: Host, path: str, gained: set[int]) -> Exemption | None:
        state = self.record.disks[host.number].view[path]
        writes = (act for act in self.record.acts if same_content(act.after, state) and act.is_at(path))
        view = self.record.disks[host.number].view
        confined = [one for one in ancestors(path) if any(map(self.record.withheld.get, self.record.by_path[one]))]
        if host.joining and any(map(self.record.withheld.get, self.record.by_path[path])):
            confined.append(path.rpartition("/")[0])  # the file was confined to what its directory admitted
        excluded = filter(host.excludes, ancestors(path))
        preferred = {state.gid} if state.mode >> 3 & ~state.mode & 0o7 else set()
        if gained <= {state.uid, *preferred, *(view[one].uid for one in (*confined, *excluded))} and any(
            _may_be_unknown(self.world, host, act) for act in writes
        ):
            return Exemption.OWNER_LET_IN
        if self._follows_forgotten_closing(host, path, gained):
            return Exemption.NO_HISTORY
        if path in host.open_paths() and state not in self._heads_at(path):
            return Exemption.OPEN_FILE
        if self._is_handed_over(host, path, gained) or self._is_taken_back_by_a_join(host, path, gained):
            return Exemption.HANDED_OVER
        return None

    def _follows_forgotten_closing(self, host: Host, path: str, gained: set[int]) -> bool:
        """Whether a new disk was copied with a closing that is still on its way here, and a file was written in it."""
        world, arrived, acts = self.world, self.record.disks[host.number].arrived, self.record.by_path
        writes = [act for act in acts[path] if world.troubled(world.hosts[act.host], act.time - _JOINING, "replaced")]
        above = [act for directory in ancestors(path) for act in acts[directory] if act.after is not None]
        coming = {(act.path, act.after) for act in above if act.is_of_rights and not arrived & act.bit}
        copied = (act for act in above if act in self.record.void and (act.path, act.after) in coming)
        return any(write.follows(act) and gained.isdisjoint(admitted(act.after)) for act in copied for write in writes)

    def _is_unscanned(self, host: Host, act: Act) -> bool:
        """Whether an act is a host's own, from the last moments, and after its agent's first scan."""
        hashing = self.world.scenario.hashing_ms * MS if act.after is not None and act.after.size >= SMALL else 0
        is_recent = act.host == host.number and self.world.now - act.time < self._SETTLING + hashing
        return is_recent and not self.world.troubled(host, act.time, "down")

    def _heads_at(self, path: str) -> list[State | None]:
        return [act.after for act in _heads(self.record.by_path[path])]

    def _is_handed_over(self, host: Host, path: str, gained: set[int]) -> bool:
        """Whether a file arrives before a change above it that shuts these users out, but also admits others.

        It must replace a file, or the change must wait for a rename or a link.
        """
        disk, acts = self.record.disks[host.number], self.record.by_path[path]
        writes = [act for act in acts if act.after and act.after.secret == disk.view[path].secret]
        for directory in ancestors(path):
            old = admitted(disk.view[directory])
            for change in self.record.by_path[directory]:
                if disk.arrived & change.bit or change.after is None or change.after.kind != "dir":
                    continue
                new = admitted(change.after)
                if new - old and gained <= old - new and any(write.follows(change) for write in writes):
                    below = (act for act in self.record.acts if directory in ancestors(act.path))
                    waits = any((act.is_pointer or act.moved) and not disk.arrived & act.bit for act in below)
                    if waits or any(write.follows(act) and act.after for write in writes for act in acts):
                        return True
        return False

    def _is_taken_back_by_a_join(self, host: Host, path: str, gained: set[int]) -> bool:
        """Whether a file replaces a joining host's own, in a directory that root has given to these users there."""
        own = (act for one in ancestors(path) for act in self.record.by_path[one] if act.host == host.number)
        gifts = [act for act in own if act.is_of_rights and act.before.uid != act.after.uid]
        has_own = any(act.host == host.number and act.after for act in self.record.by_path[path])
        return host.joining and has_own and any(gained <= {act.after.uid} for act in gifts)

    def _was_unknown_to_opener(self, host: Host, copy: str, gained: set[int]) -> bool:
        """Whether these users were let into a directory above before that host had this copy of a member's file."""
        state = self.record.disks[host.number].view[copy]
        if any(act in self.record.void for act in self.record.acts if same_content(act.after, state)):
            return False
        acts = (act for path in ancestors(copy) for act in self.record.by_path[path] if act.is_of_rights)
        openings = (act for act in acts if gained <= admitted(act.after) - admitted(act.before))
        return any(self._copied.get((act.host, state.secret), self.world.now) > act.time for act in openings)

    def _has_rival_owners(self, path: str, gained: set[int]) -> bool:
        """Whether two hosts have concurrently given a directory above different owners, of whom these users are."""
        for directory in ancestors(path):
            acts = (act for act in self.record.by_path[directory] if act.after and act.after.kind == "dir")
            acts = (act for act in acts if act not in self.record.found)
            for one, other in combinations(acts, 2):
                owners = {one.after.uid, one.after.gid} ^ {other.after.uid, other.after.gid}
                if one.is_concurrent(other) and gained <= owners:
                    return True
        return False

    def _has_concurrent_grant(self, host: Host, path: str, gained: set[int]) -> bool:
        """Whether the users come in by a change of the file's rights, and neither side has replaced it with others."""
        state, acts = self.record.disks[host.number].view[path], self.record.by_path[path]
        writes = [act for act in acts if act.after and act.after.secret == state.secret]
        for write in (act for act in writes if not gained <= admitted(act.after)):
            for grant in (act for act in acts if act.is_of_rights and act.is_concurrent(write)):
                apart = [one for one in acts if _leads_to(one, write) != _leads_to(one, grant)]
                if not any(_replaces_rights(act) and not _is_exchange(act, apart) for act in apart):
                    return True
        return False

    def _comes_after_join(self, act: Act, host: Host) -> bool:
        """Whether a host had joined before it got an act. Until then, no other host could know its files."""
        return host.joined_at is not None and not self.world.had_before(host, act, host.joined_at + 1)

    def _edits_after(self, write: Act, change: Act) -> bool:
        """Whether a joiner has edited a file that a member wrote after a change, made since the joiner is new."""
        is_recent = not self.world.troubled(self.world.hosts[write.host], change.time, "replaced")
        return is_recent and any(write.follows(act) and act.follows(change) for act in self.record.by_path[write.path])

    def _both_take_effect(self, host: Host, path: str) -> bool:
        """That doesn't hold for a directory that two hosts have made."""
        disk = self.record.disks[host.number]
        above = [disk.shown[one] for one in ancestors(path) if one in disk.shown]
        writes = [disk.shown[path]] if path in disk.shown else []
        # `resolve` writes a version again with its time, so the record may show the first write.
        writes += [act for act in self.record.by_path[path] for first in writes if _repeats(act, first)]
        writes = writes or [act for act in self.record.acts if act.after and act.after.secret == disk.view[path].secret]
        acts = (act for one in ancestors(path) for act in self.record.by_path[one])
        changed = [act for act in acts if any(map(act.follows, self.record.by_path[act.path]))]
        changed = [act for act in changed if self.record.void.get(act) != Exemption.NOT_JOINED]
        is_joiners = all(self.record.void.get(act) == Exemption.NOT_JOINED for act in writes)
        is_published = any(
            self.world.had_before(host, act, self.world.now) and act.host != host.number for act in writes
        )
        for write in writes if is_joiners and not is_published else ():
            joiner = self.world.hosts[write.host]
            changed = [act for act in changed if self._comes_after_join(act, joiner) or self._edits_after(write, act)]
        for write in writes:  # what a partial host excludes never reaches it, however old it is
            blind = (act for act in changed if self.world.hosts[act.host].excludes(path))
            late = [act for act in blind if self.world.had_before(host, write, act.time)]
            changed = [act for act in changed if act not in late]
        # Of equal acts, the record takes the earliest for the one that has arrived. It may have been a later one.
        shown = {act: disk.shown[act.path] for act in changed if act.path in disk.shown}
        equal = [
            act
            for act, first in shown.items()
            if act.follows(first) or self.record.void.get(first) == Exemption.NOT_JOINED
        ]
        equal = [act for act in equal if act.after == disk.view.get(act.path)]
        if any(one.is_concurrent(write) for one in equal for write in writes):
            return True
        # A directory with merged rights shows no act.
        applied = [act for act in changed if disk.arrived & act.bit or act.path not in disk.shown]
        return any(one.is_concurrent(other) for one in applied for other in (*above, *writes))
