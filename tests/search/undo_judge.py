"""Compares the result of an undo, or of a restore to a time, with what the disks showed in the past."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from l2sync.schema.history import RestorePlan

from .disk import State, View, ancestors, is_copy
from .judges import Judge
from .kernel import SECOND
from .record import Act, Change, same_content

if TYPE_CHECKING:
    from .host import Host
    from .world import World

_STEADY = SECOND // 5
"""For so long all hosts must have shown a state, for it to be the cluster's."""


@dataclass
class Locked:
    """A lock: when it was asked for, granted, given up, and released (ns)."""

    host: Host
    asked: int
    granted: int = 0
    given_up: int = 0
    released: int = 0
    open_paths: frozenset[str] = frozenset()
    """Files that were open for writing at its end. They are not the command's: the lock outlasts its processes."""


class Undone(Judge):
    """Each path that the reply doesn't name as failed is as it was, and an undo changes no other.

    A path is judged if all hosts agreed on it at the times that count, and no user touches it during the command.
    """

    name = "undone"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.locks: list[Locked] = []
        """Their labels are their positions."""
        self._views: list[list[tuple[int, View]]] = [[(0, {})] for _ in world.hosts]
        self._by_users: list[Act] = []
        self._running = self._started = 0

    @contextmanager
    def running(self) -> Iterator[Callable[[], bool]]:
        """A command that changes the tree. Yields a test of whether no other one has run beside it."""
        others, number = self._running, self._started + 1
        self._running, self._started = others + 1, number
        try:
            yield lambda: not others and self._started == number
        finally:
            self._running -= 1

    def note(self, host: Host) -> None:
        """A disk has changed."""
        self._views[host.number].append((self.world.now, dict(self.record.disks[host.number].view)))

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        self._by_users += acts

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        self.note(host)

    def has_shown_copy(self, host: int, act: Act) -> bool:
        """Whether a host has ever had a conflict copy of an act."""
        copies = ((path, state) for _, view in self._views[host] for path, state in view.items() if is_copy(path))
        return any(act.is_at(path) and same_content(state, act.after) for path, state in copies)

    def _states(self, path: str, start: int, end: int) -> set[State | None]:
        """All that any host has shown at a path between two times."""
        found = set()
        for views in self._views:
            first, last = (bisect_right(views, time, key=lambda item: item[0]) for time in (start, end))
            found |= {view.get(path) for _, view in views[max(first - 1, 0) : last]}
        return found

    def _agreed(self, path: str, time: int) -> set[State | None]:
        """The state of a path at a time, if all hosts agree on it and on the directories above it; else nothing."""
        found = [self._states(place, time - _STEADY, time) for place in (path, *ancestors(path))]
        return found[0] if all(len(states) == 1 for states in found) else set()

    def _paths(self, plan: RestorePlan, began: int) -> list[str]:
        """The paths to be judged after a command that began at a time."""
        world = self.world
        if any(trouble.kind in ("replaced", "untrusted") for trouble in world.troubles) or world.scenario.released:
            return []
        if any(host.joining or host.in_doubt for host in world.hosts):
            return []
        touched = {act.path for act in self._by_users if act.time >= began}
        left = touched | {place for path in touched for place in ancestors(path)}
        left |= {step.path.decode(errors="surrogateescape") for step in plan.steps if step.error}
        paths = {path for path in self._paths_ever() if not is_copy(path)}
        return sorted(
            path for path in paths - left if touched.isdisjoint(ancestors(path)) and self._agreed(path, began)
        )

    def _expect(self, host: Host, path: str, allowed: set[State | None], what: str) -> None:
        state = self.record.disks[host.number].view.get(path)
        expected = " or ".join(sorted(str(option or "nothing") for option in allowed))
        self.check(state in allowed, f"after {what}, {path or '.'} is {state or 'missing'}, and not {expected}")

    def restored(self, host: Host, top: str, time: int, began: int, plan: RestorePlan) -> None:
        """A restore of ``top`` to a time has ended."""
        for path in self._paths(plan, began):
            if top in (path, *ancestors(path)) and time >= self.world.began and (past := self._agreed(path, time)):
                self._expect(host, path, past, "a restore")

    def reverted(self, host: Host, lock: Locked, force: bool, began: int, plan: RestorePlan) -> None:
        """The undo of what was done under a lock has ended."""
        own = [act for act in self.record.acts if act.host == lock.host.number and act.time >= lock.asked - _STEADY]
        # A restore meanwhile is a deployment of its own.
        within = [act for act in own if lock.granted <= act.time <= lock.given_up and act in self._by_users]
        doubtful = {act.path for act in own if act.time <= lock.released and act not in within} | lock.open_paths
        for path in self._paths(plan, began):
            acts, now = [act for act in within if act.path == path], self._agreed(path, began)
            below = [act for act in within if path in ancestors(act.path)]
            if path in doubtful or (force and below and not acts):  # missing directories are made again
                continue
            if not acts:
                self._expect(host, path, now, "the undo of other paths")
            elif (past := self._agreed(path, lock.granted)) and self._is_synced(lock):
                self._expect(host, path, self._outcomes(host, path, acts[-1].after, past, now, force), "an undo")

    def _outcomes(
        self, host: Host, path: str, left: State | None, past: set[State | None], now: set[State | None], force: bool
    ) -> set[State | None]:
        """What may stand at a path after the undo of a deployment that has ``left`` something there."""
        is_directory = any(state is not None and state.kind == "dir" for state in now)
        has_copies = is_directory and any(map(is_copy, self._paths_ever()))
        is_temporary = left is None and past == {None}
        if (is_temporary or not force) and now != {left}:
            return now | past if left is None and has_copies else now  # a deleted directory stands for its copies
        is_occupied = has_copies or any(path in ancestors(other) for other in self.record.disks[host.number].view)
        is_of_a_user = any(state is not None and state.uid for state in now | past | {left})  # it may count as his
        return past | now if is_of_a_user or (past == {None} and is_occupied) else past

    def _paths_ever(self) -> set[str]:
        return {path for views in self._views for _, view in views for path in view}

    def _is_synced(self, lock: Locked) -> bool:
        """Whether all that was done under a lock got its version then. A held deletion gets one when it is approved."""
        return not self.world.has_held(lock.host.number, lock.asked) and not self.world.troubled(
            lock.host, lock.asked, "down", "pause", "full", "stall"
        )
