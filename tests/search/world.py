"""The hosts of one run, their segment, and the oracle that watches them."""

from __future__ import annotations

import hashlib
import os
import sys
import traceback
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import NoReturn

import trio

from l2sync.agent.host.key_file import write_key
from l2sync.frames import FRAME_KINDS, Kind
from l2sync.schema.status import Status
from tests.rig.simulated_segment import Rules, SimulatedSegment

from . import judges, resource_judges, rights_judges
from .disk import Image, View, ancestors
from .exemptions import Exemption
from .host import AgentProcess, Host
from .kernel import MS, SECOND, START, Timeline
from .record import Act, Knowledge, Record, changes, same_content
from .scenario import Outcome, Scenario
from .simulated_io import Switch
from .simulated_names import SimulatedNames
from .undo_judge import Undone

_RECOVERY = 30 * SECOND
"""For how long the end of a trouble may cause work or delays."""
_MISSED = 5 * SECOND
"""How long peers may take to miss a host."""
_OF_CHANGES = frozenset(kind for kind, row in FRAME_KINDS.items() if row.of_change) - {Kind.ACK}


@dataclass
class Trouble:
    """A time in which a host can't sync as usual."""

    host: Host
    kind: str
    start: int
    end: int | None = None

    def lasted_until(self, time: int) -> bool:
        return self.end is None or self.end >= time


@dataclass
class Snapshot:
    """A host's disk at one moment. ``unsettled``: the paths at which another host had something else."""

    tree: Image
    state: Image
    knowledge: Knowledge
    unsettled: list[str]
    replaced_unsent: list[Act]


class World:
    """All that a run consists of."""

    agents: trio.Nursery
    """Where agents run."""

    def __init__(self, scenario: Scenario, home: Path, finish: Callable[[Outcome], NoReturn]) -> None:
        self.scenario, self._finish = scenario, finish
        self.timeline = Timeline(scenario.seed, self._crashed)
        self.history: list[str] = []
        self.judged, self.exempt, self.excused = Counter[str](), Counter[str](), Counter[str]()
        self.transitions: set[str] = set()
        self.troubles: list[Trouble] = []
        self.began = sys.maxsize
        """When the cluster was first in sync, and the operations began."""
        self.commanded_at = 0
        """When a command last began, or a hold ended."""
        self.changed_by_0_2_0: dict[str, int] = {}
        """By path: when it, or a name in it, last changed on a host with 0.2.0."""
        self.merged_by_0_2_0: set[str] = set()
        """The paths at which 0.2.0 has put something else than the next act of a user."""
        self.snapshots: dict[int, Snapshot] = {}
        self._last_heard: list[tuple[Host, int, Knowledge]] = []
        """Each end of an agent, with its time and with what was on its disk."""
        self.frames = deque[bytes](maxlen=200)
        """The last frames that were sent."""
        self.ended: list[AgentProcess] = []
        """Agents that have ended. They are kept, so that no finalizer runs their code."""
        self.unwatched: set[Act] = set()
        """The renames that no watch may have seen."""
        self._watching = (500 if scenario.slow_jobs else 150) * MS
        """How long an agent may take to watch a directory, or to scan a rename."""
        self._appeared: dict[tuple[Host, str, int], int] = {}
        """By host, path and inode number: since when that inode has that path."""
        self.held_since: dict[Host, int] = {}
        self.last_failures: dict[str, int] = {}
        """When an agent of the current release last listed each path as failing."""
        self.whole_holds: list[Trouble] = []
        """The times for which a host has held the whole tree, which pauses it."""
        self.in_grace: set[Host] = set()
        """The hosts that hold a mass deletion, from the start of its grace period."""
        self._hold_ended_at: dict[Host, int] = {}
        self.index_refused: dict[int, int] = {}
        """By number of a host with 0.2.0: when its full index first refused a scan's entries."""
        self.working: AgentProcess
        """The agent whose disk job runs, or has run last."""
        self.serials = count(1)
        self.key_file = home / "cluster.key"
        write_key(self.key_file)
        self.last_change_frame_at = 0
        self._change_frames, self._waiting = 0, trio.lowlevel.ParkingLot()
        self._trace = hashlib.sha256()
        self._arrivals: dict[tuple[Host, Act], int] = {}
        self.is_online: dict[tuple[Host, str], bool] = {}
        """By host and peer's name: what its agent has logged last."""
        self.first_arrivals: dict[tuple[Host, Act], int] = {}
        """After a rollback, an act arrives a second time."""
        rate = scenario.rate_mbit * 1_000_000
        rules = Rules(
            loss=scenario.loss, jitter=scenario.jitter_us * 1000, rate=rate, mtu=scenario.mtu, pad=not scenario.udp
        )
        self.switch = Switch(SimulatedSegment(Random(scenario.seed), rules), self.timeline, self._frame_sent)
        self.hosts = [Host(self, number, home / f"h{number}") for number in range(scenario.hosts)]
        self.names = SimulatedNames(self)
        self.record = Record(scenario.hosts)
        self.true_words, self.locks = judges.TrueWords(self), judges.Locks(self)
        self.progress, self._wire = judges.Progress(self), judges.Wire(self)
        self._disclosure = rights_judges.Disclosure(self)
        self.restores = judges.Restores(self)
        self.cost = judges.Cost(self)
        self.undone = Undone(self)
        others = judges.Intact, judges.Order, judges.Joining, judges.Holds, judges.Loss, judges.Outcome, judges.Together
        self.judges = [*(judge(self) for judge in others), self.true_words, self._wire, self.cost]
        of_rights = rights_judges.Given, rights_judges.Access, rights_judges.Prompt, rights_judges.Merge
        self.judges += [*(judge(self) for judge in of_rights), self._disclosure]
        self.space, self.mounts = resource_judges.Space(self), resource_judges.Mounts(self)
        self.cards = resource_judges.Cards(self)
        self.judges += [resource_judges.Retention(self), resource_judges.Copies(self), self.mounts, self.undone]

    @property
    def now(self) -> int:
        return self.timeline.now

    def note(self, who: str, text: str) -> None:
        text = text.replace(f"process {os.getpid()} ", "process PID ")  # the only thing that differs between two runs
        self.history.append(f"{(self.now - START) / SECOND:9.4f} {who:3} {text}")

    def must_refuse(self, host: Host, path: str) -> bool:
        """See `would_hand_over`."""
        return rights_judges.would_hand_over(self, host, path)

    def excuse_difference(self, exemption: Exemption) -> None:
        """Count this run's convergence as exempt."""
        self.exempt[f"convergence: {exemption}"] = self.excused[f"convergence: {exemption}"] = 1

    def fail(self, judge: str, fault: str) -> NoReturn:
        self.finish(judge, fault)

    def finish(self, judge: str = "", fault: str = "") -> NoReturn:
        fault, *history = (text.encode(errors="backslashreplace").decode() for text in (fault, *self.history))
        self._trace.update("".join(history).encode())
        counts = dict(self.judged), dict(self.exempt), dict(self.excused)
        self._finish(Outcome(judge, fault, history, self._trace.hexdigest(), *counts, sorted(self.transitions)))

    async def guarded(self, task: Callable[[], Awaitable[object]]) -> None:
        """Run a task, and end the run if it fails. Its nursery would wait for ever for the tasks of killed agents."""
        try:
            await task()
        except Exception:
            self._crashed()

    def _crashed(self) -> NoReturn:
        self.fail("errors", traceback.format_exc())

    def _frame_sent(self, payload: bytes) -> None:
        self._trace.update(b"%d %b" % (self.now, payload))
        self.frames.append(payload)
        self._wire.frame_sent(payload)
        if payload[3] in _OF_CHANGES:
            self._change_frames, self.last_change_frame_at = self._change_frames + 1, self.now
            self._waiting.unpark_all()

    async def wait_for_frames(self, count: int) -> None:
        """Return when so many further frames of changes were sent."""
        wanted = self._change_frames + count
        while self._change_frames < wanted:
            await self._waiting.park()

    # --- what the oracle is told ------------------------------------------------------------------

    def user_acted(self, host: Host, by_command: bool = False) -> list[Act]:
        """Record a user's changes. ``by_command``: the agent has made them for him, so they may add no right."""
        before = host.disk.inodes
        view, after = host.disk.view(), host.disk.inodes
        left = {inode for path, inode in before.items() if after.get(path) != inode}
        came = {inode for path, inode in after.items() if before.get(path) != inode}
        moved = {path for path, inode in after.items() if inode in left and before.get(path) != inode}
        moved |= {path for path, inode in before.items() if inode in came and path not in after}
        kept = {path for path, inode in after.items() if before.get(path) == inode}
        relinked = {path for path in kept if after[path] in left or after[path] in came}
        in_place = set() if by_command else kept  # a restore sets all attributes, as a replacement does
        acts = self.record.user_changed(host.number, self.now, view, set() if by_command else moved, relinked, in_place)
        if moved and not self._is_watched(host, acts, before):
            self.unwatched.update(act for act in acts if act.moved)
        self._note_inodes(host, before)
        self.undone.note(host)
        self._note_0_2_0(host, (act.path for act in acts))
        for act in acts:
            host.note(f"    act {act.number}: {act.path or '.'} = {act.after or 'nothing'}")
            if host.joining:
                self.record.void[act] = Exemption.NOT_JOINED
        for judge in self.judges:
            if not by_command:
                judge.user_acted(host, acts)
            elif judge is self._disclosure:
                judge.agent_changed(host, [(act.path, act.before, act.after) for act in acts], [])
        return acts

    def _note_0_2_0(self, host: Host, paths: Iterable[str]) -> None:
        for path in paths if host.runs_0_2_0 else ():
            self.changed_by_0_2_0.update(dict.fromkeys((path, *ancestors(path)[-1:]), self.now))

    def _note_inodes(self, host: Host, before: dict[str, int]) -> None:
        new = ((host, path, inode) for path, inode in host.disk.inodes.items() if before.get(path) != inode)
        self._appeared.update(dict.fromkeys(new, self.now))

    def _is_watched(self, host: Host, acts: list[Act], before: dict[str, int]) -> bool:
        """Whether an agent has had the time to watch the directories above these acts. ``before``: the old inodes."""
        since, renamed = self._read_events_until(host), {act.path for act in acts if act.moved}
        above = {path for act in acts for path in ancestors(act.path)} - renamed
        is_new = any(path not in before or self._appeared.get((host, path, before[path]), 0) > since for path in above)
        is_waiting = host.agent is not None and host.agent.is_waiting
        return not is_new and not is_waiting and not self.troubled(host, since, "down", "pause")

    def _read_events_until(self, host: Host) -> int:
        """Up to when an agent has surely dealt with the kernel's events. A pause, a hung or full disk delay it."""
        time = self.now - self._watching
        for trouble in reversed(self.troubles):
            if trouble.host is host and trouble.kind in ("stall", "full", "pause") and trouble.lasted_until(time):
                time = min(time, trouble.start - self._watching)
        return time

    def agent_worked(self, host: Host, commanded: bool) -> None:
        """Call it after each job of an agent."""
        if commanded and host.commands:
            self.user_acted(host, by_command=True)
            return
        before = host.disk.inodes
        found, arrived = self.record.agent_changed(host.number, host.disk.view())
        self._note_inodes(host, before)
        for path, _, after in found:
            host.note(f"    the agent: {path or '.'} = {after or 'nothing'}")
        self._note_0_2_0(host, (path for path, _, _ in found))
        if host.runs_0_2_0 and self.now >= self.began:
            rivals = (act.path for act in arrived if any(map(act.is_concurrent, self.record.rivals(act))))
            self.merged_by_0_2_0.update({path for path, _, _ in found} - {act.path for act in arrived}, rivals)
        for act in arrived:
            self._arrivals[host, act] = self.now
            self.first_arrivals.setdefault((host, act), self.now)
        for judge in self.judges if found else ():
            judge.agent_changed(host, found, arrived)

    def hold_ended(self, host: Host, has_lapsed: bool) -> None:
        self.in_grace.discard(host)
        for hold in self.whole_holds:
            if hold.host is host and hold.end is None:
                hold.end = self.now
        self._hold_ended_at[host] = self.now
        since, self.commanded_at = self.held_since.pop(host, self.now) - judges.HOLDING, self.now
        if has_lapsed:
            arrivals = {act for (one, act), time in self._arrivals.items() if one is host and time >= since}
            self.record.hold_lapsed(host.number, arrivals)

    async def status(self, host: Host) -> Status | None:
        """Ask an agent, and judge its answer."""
        if (status := await host.status()) is not None:
            if status.in_sync and status.attendance.here:
                host.joining = False
                host.in_doubt &= status.attendance.here < len(self.hosts) - 1 or bool(self.unsettled(host))
            for judge in self.judges:
                judge.status_told(host, status)
        return status

    @contextmanager
    def trouble(self, host: Host, kind: str) -> Iterator[None]:
        self.troubles.append(trouble := Trouble(host, kind, self.now))
        if kind == "down":
            self._last_heard.append((host, self.now, self.record.disks[host.number].copy()))
            # The events of renames that are not scanned yet end with the process.
            since = self._read_events_until(host)
            recent = (act for act in self.record.acts if act.time > since and act.host == host.number)
            others = [other for other in self.hosts if other is not host]
            unsent = (act for act in recent if not any(self.had_before(other, act, self.now) for other in others))
            self.unwatched.update(act for act in unsent if act.moved)
        try:
            yield
            self.progress.trouble_ends(host)
        finally:
            trouble.end = self.now

    # --- what it is asked -------------------------------------------------------------------------

    def is_calm(self, start: int, end: int) -> bool:
        """Whether no host is in trouble between two times, or is still recovering from it."""
        return not any(one.start <= end and one.lasted_until(start - _RECOVERY) for one in self.troubles)

    @property
    def may_scan_all(self) -> bool:
        """Whether agents have a reason to scan more than what has changed: a trouble, a command or a hold."""
        is_asked = self.held_since or self.now < self.commanded_at + _RECOVERY
        return bool(self.now < self.began or is_asked or not self.is_calm(self.now, self.now))

    def unwatching(self) -> set[Host]:
        """The hosts whose agent is down, or whose tree is paused."""
        return {one.host for one in self.troubles if one.end is None and one.kind in ("down", "pause")}

    def has_held(self, number: int, since: int) -> bool:
        """Whether a host has held a deletion since a time, or waited for it to be undone."""
        host = self.hosts[number]
        return host in self.in_grace or host in self.held_since or self._hold_ended_at.get(host, -1) >= since

    def needing_full_scan(self) -> dict[Host, Exemption]:
        """The hosts that may know of a change only after a full scan, each with the reason."""
        filled = (self.hosts[op.host] for op in self.scenario.operations if op.do == "fill" and op.other)
        return {host: Exemption.OF_0_2_0 for host in filled if host.runs_0_2_0}

    def troubled(self, host: Host, since: int, *kinds: str) -> bool:
        """Whether a host has had trouble since a time: of one of these kinds, or of any."""
        own = (one for one in self.troubles if one.host is host and one.lasted_until(since))
        return any(not kinds or one.kind in kinds for one in own)

    def disks_known_of(self, host: Host) -> list[Knowledge]:
        """A host's disk, and those that it has had so recently that its peers can't have missed it yet."""
        since = self.now - _MISSED
        former = [disk for ended, time, disk in self._last_heard if ended is host and time >= since]
        return [self.record.disks[host.number], *(former if self.troubled(host, since, "replaced") else ())]

    def arrival(self, host: Host, act: Act) -> int:
        """When the result of an act appeared on a host that has it."""
        return self._arrivals.get((host, act), act.time)

    def had_before(self, host: Host, act: Act, time: int) -> bool:
        """Whether the result of an act was on a host before a time."""
        return bool(self.record.disks[host.number].arrived & act.bit) and self.arrival(host, act) < time

    def was_everywhere(self, act: Act, time: int) -> bool:
        others = (host for host in self.hosts if host.number != act.host)
        return all(self._arrivals.get((host, act), time + 1) <= time for host in others)

    def unsettled(self, host: Host) -> list[str]:
        """The paths at which another host has something else."""
        view = self.record.disks[host.number].view
        return sorted({path for disk in self.record.disks for path, _, _ in changes(view, disk.view)})

    def difference(self, ignored: Container[str] = ()) -> str | None:
        """How the trees differ at other paths than the ``ignored``, in words; None if they don't."""
        first, *others = (self._comparable(host) for host in self.hosts)
        for host, other in zip(self.hosts[1:], others, strict=True):
            for path, one, two in (change for change in changes(first, other) if change[0] not in ignored):
                if (
                    one
                    and two
                    and one._replace(mtime_ns=two.mtime_ns) == two
                    and self._has_stale_time(path, 0, host.number)
                ):
                    self.excuse_difference(Exemption.OF_0_2_0)
                    continue
                if one and two and self._is_misindexed(path, 0, host.number):
                    self.excuse_difference(Exemption.OF_0_2_0)
                    continue
                return f"{path or '.'} is {one or 'missing'} on h0, and {two or 'missing'} on {host.name}"
        return None

    def _is_misindexed(self, path: str, *hosts: int) -> bool:
        """Whether one of these hosts had 0.2.0, and has committed a peer's write at a path that its user had removed.

        If the scan of its user's own write was late, its index has that one, and its disk the peer's.
        """
        acts = self.record.by_path[path]
        for host in set(hosts).intersection(self.scenario.released) if self.scenario.has_0_2_0 else ():
            own = [act for act in acts if act.host == host and act.time >= self.began]
            removals = [act for act in own if act.after is None and any(map(act.follows, own))]
            if any(act.after and act.is_concurrent(removal) for act in acts for removal in removals):
                return True
        return False

    def _has_stale_time(self, directory: str, *hosts: int) -> bool:
        """Whether one of these hosts had 0.2.0, and has put back into a directory what a mass deletion removed.

        0.2.0 may also miss the time that its own commit gives a directory whose entry its full index has refused.
        """
        for host in set(hosts).intersection(self.scenario.released) if self.scenario.has_0_2_0 else ():
            if self.changed_by_0_2_0.get(directory, -1) >= self.index_refused.get(host, sys.maxsize) - judges.HOLDING:
                return True
            gone = {act.path for act in self.record.acts if act.host == host and act.after is None}
            back = gone.intersection(self.record.disks[host].view)
            if len(gone) >= judges.MASS and any(path.rpartition("/")[0] == directory for path in back):
                return True
        return False

    def _comparable(self, host: Host) -> View:
        """The copies of a removed directory stay in its folder until a full scan. They are no part of the tree.

        Only a full scan finds what a user has done to a copy's attributes there, too.
        """
        touched = {act.path.rpartition("/")[2] for act in self.record.acts if same_content(act.before, act.after)}
        view = View()
        for path, state in self.record.disks[host.number].view.items():
            if path.startswith(".l2sync/conflicts/"):
                name = path.rpartition("/")[2]
                if not host.disk.is_orphan(path):
                    view[f".l2sync/conflicts/*/{name}"] = (
                        state._replace(mode=0, uid=0, gid=0, acl=()) if name in touched else state
                    )
            elif state.kind == "dir":
                view[path] = state._replace(mtime_ns=os.lstat(host.disk.root / path).st_mtime_ns)
            elif not path.startswith(".l2sync/"):
                view[path] = state
        return view
