"""The judges of how an agent treats its host's resources: disk space, mounted inodes, and network cards."""

from __future__ import annotations

import os
from collections import Counter
from typing import TYPE_CHECKING

from l2sync.node.queries.status_builder import MAX_NAMED
from l2sync.schema.status import Status

from .disk import PRIVATE, is_stashed, original_name
from .exemptions import Exemption
from .judges import SMALL, Judge
from .kernel import SECOND
from .record import Act, Change

if TYPE_CHECKING:
    from .host import Host
    from .world import World


class Retention(Judge):
    """No path loses its last kept version while another has two, and the status says it if one does."""

    name = "retention"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._seen: dict[Host, tuple[int, Counter[str]]] = {}
        self._lost_at: dict[Host, int] = {}

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        if not self.world.scenario.versions_kib or host.runs_0_2_0:
            return
        disk, before = self._seen.get(host, (0, Counter()))
        now = host.disk.kept_paths()
        self._seen[host] = host.disks_replaced, now
        if disk == host.disks_replaced and before:
            lost, busiest = sorted(before.keys() - now.keys()), now.most_common(1)
            fault = f"{host.name} has dropped the last version of {lost}, and keeps {busiest}"
            self.check(not lost or not busiest or busiest[0][1] == 1, fault)
            if lost:
                self._lost_at[host] = self.world.now

    def status_told(self, host: Host, status: Status) -> None:
        if host in self._lost_at and not self.world.troubled(host, self.world.began, "down"):
            is_told = any(text.startswith("kept versions reach back") for text in status.trees[0].warnings)
            self.check(is_told, f"{host.name} doesn't say that it has dropped versions")


class Copies(Judge):
    """In the end, no path has more copies of one owner than `max_conflicts`, and the status names one with so many.

    A copy that a user has changed or moved is his own file.
    """

    name = "copies"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._told: dict[Host, Status] = {}

    def status_told(self, host: Host, status: Status) -> None:
        self._told[host] = status

    def converged(self) -> None:
        limit, host = self.world.scenario.max_conflicts, self.world.hosts[0]
        if not limit:
            return
        view = self.record.disks[0].view
        copies = {path: state for path, state in view.items() if ".conflict-" in path and not is_stashed(path)}
        made = {path: state for path, state in copies.items() if not self.record.by_path[path]}
        counts = Counter(state.uid for path, state in made.items() if original_name(path) == "duel")
        doubt = Exemption.OF_0_2_0 if host.runs_0_2_0 else None
        most = max(counts.values(), default=0)
        self.check(most <= limit, f"duel has {most} copies", doubt)
        is_named = any("duel has" in one.text for one in self._told[host].problems if one.code == "conflicts")
        named = [one.copies for one in self._told[host].trees[0].crowded] if doubt is None else []
        is_named |= len(named) == MAX_NAMED and min(named) >= sum(counts.values())
        self.check(most < limit or is_named, f"the status doesn't name duel, with {most} copies", doubt)


class Space(Judge):
    """No agent fills a disk that has some space left. Meanwhile, deletions and edits of small files arrive."""

    name = "space"
    _LIMIT = 15 * SECOND

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._free: dict[Host, int] = {}
        """The free bytes after each host's last job."""
        self._reserved: dict[Host, int] = {}
        """The bytes that each host may have reserved, and not allocated, when its space was taken."""

    def tightness_begins(self, host: Host) -> None:
        announced = (act for act in self._awaited(host) if act.time <= self.world.last_change_frame_at)
        staged = (path.lstat().st_blocks * 512 for path in (host.disk.root / PRIVATE / "staging").rglob("*"))
        self._reserved[host] = sum(act.after.size for act in announced) - sum(staged)
        self._free[host] = _free_bytes(host)

    def job_done(self, host: Host) -> None:
        if host.tight_since is not None and (free := _free_bytes(host)) != self._free[host]:
            self._check_room(host, free > 0)
            self._free[host] = free

    def ran_out(self, host: Host) -> None:
        """An agent has logged ENOSPC."""
        if host.tight_since is not None:
            self._check_room(host, False)

    def _check_room(self, host: Host, holds: bool) -> None:
        if not self._has_written(host):
            free = self._free[host]
            doubt = Exemption.SPACE_TAKEN if self._reserved[host] >= max(free, SMALL) else None
            if host.runs_0_2_0 and sum(act.after.size for act in self._awaited(host)) >= free:  # it reserves no space
                doubt = Exemption.OF_0_2_0
            self.check(holds, f"{host.name} has filled its disk", doubt)

    def _awaited(self, host: Host) -> list[Act]:
        """The other hosts' large files that a host lacked when its space was taken."""
        large = (act for act in self.record.acts if act.after and act.after.size >= SMALL and act.host != host.number)
        return [act for act in large if not self.world.had_before(host, act, host.tight_since or 0)]

    def _has_written(self, host: Host) -> bool:
        """Whether a user has taken space, on which the agent may have counted."""
        since = host.tight_since or 0
        return any(act.host == host.number and act.time >= since and act.after for act in self.record.acts)

    def tightness_ends(self, host: Host) -> None:
        world, since = self.world, host.tight_since or 0
        if self._has_written(host) or sum(one.lasted_until(since - 30 * SECOND) for one in world.troubles) > 1:
            return
        for act in self.record.acts:
            is_small = act.before and act.before.kind == "file" and (act.after is None or act.after.size < SMALL)
            if is_small and not act.moved and since < act.time < world.now - self._LIMIT and act.path == "config":
                doubt = self.by_0_2_0(since, host.number) or self.record.void.get(act)
                if any(world.has_held(one.number, since) for one in world.hosts):
                    doubt = Exemption.HELD
                self.check(not self.record.is_behind(host.number, act), f"{host.name} still lacks {act}", doubt)


def _free_bytes(host: Host) -> int:
    status = os.statvfs(host.disk.root)
    return status.f_bavail * status.f_frsize


class Mounts(Judge):
    """No agent removes the inode of a bind-mounted file or makes it a version, and the status names a replaced one."""

    name = "mounts"

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        for inode in host.mounted_inodes.copy():
            is_there = inode in host.disk.inodes.values()
            fault = f"writes through a mount on {host.name} would be lost"
            self.check(is_there, fault, Exemption.OF_0_2_0 if host.runs_0_2_0 else None)
            if not is_there:
                host.mounted_inodes.discard(inode)

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        host.mounted_inodes &= set(host.disk.inodes.values())

    def replaced_for_long(self, host: Host, status: Status) -> None:
        is_named = any(problem.code == "mounted" for problem in status.problems)
        self.check(is_named, f"{host.name} doesn't name a replaced file that is mounted")


class Cards(Judge):
    """The status names a card that sends nothing. If there is another, changes arrive by that within 10 s."""

    name = "cards"
    _TAKEOVER, _NOTICE = 10 * SECOND, 15 * SECOND

    def is_due(self, since: int) -> bool:
        """Whether a jam has lasted long enough, and is the only trouble."""
        troubles = sum(one.lasted_until(since - 30 * SECOND) for one in self.world.troubles)
        return self.world.now - since >= self._NOTICE and troubles == 2 and not self.world.scenario.has_0_2_0

    def jammed(self, host: Host, since: int, status: Status) -> None:
        has_standby = host.standby_port is not None
        told = [one.text for one in status.problems if one.code == ("interface" if has_standby else "link")]
        name = "UDP port" if self.world.scenario.udp else "sim0"
        self.check(any(name in text for text in told), f"{host.name} doesn't name its card: {status.verdict}")
        online = len(self.world.hosts) - 1 if has_standby else 0
        self.check(status.attendance.here == online, f"{host.name} says {status.verdict}")
        for act in self.record.acts if has_standby else ():
            if self.world.began <= act.time < (deadline := max(since, act.time) + self._TAKEOVER) < self.world.now:
                others = (one for one in self.world.hosts if one.number != act.host)
                self.check(all(self._had(one, act, deadline) for one in others), f"{act} came too late")

    def _had(self, host: Host, act: Act, deadline: int) -> bool:
        """A restore repeats an earlier state, or absence. If a host has that, no disk shows what arrived in between."""
        if any(map(act.is_concurrent, self.record.by_path[act.path])) and self.record.disks[host.number].holds(act):
            return True  # it may have come as a conflict copy, whose time is not recorded
        states = [one.after for one in (act, *self.record.replacers(act)) if one.time < deadline]
        if None in states and not any(self.world.had_before(host, one, self.world.now) for one in self._writes(act)):
            return True
        states = [state for state in states if state is not None]
        twins = (one for one in self.record.by_path[act.path] if act.follows(one) and one.after in states)
        return any(self.world.had_before(host, one, deadline) for one in (act, *twins))

    def _writes(self, act: Act) -> list[Act]:
        """The acts up to this one that have put something at its path."""
        return [one for one in self.record.by_path[act.path] if one.after and (one is act or act.follows(one))]
