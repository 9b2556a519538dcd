"""The manual's rule for held deletions (docs/operations.md), applied to what stood on one disk. Times in ns.

An agent sees its disk late, and only at some moments. So the rule is read twice: generously for the holds that it
allows, and strictly for those that it demands.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Container, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

SECOND = 1_000_000_000
MINUTE = 60 * SECOND
REST = 4 * SECOND
"""Files that are back within this time need not have been held."""
RUN_GAP = SECOND // 2
"""An agent surely sees no pause of a second between removals that are this close."""
Entries = Mapping[Hashable, Hashable | None]
"""The content at each path but the root. None: it has none by which a rename would show, as a directory."""
Outage = tuple[int, int]
"""The start and end of a time in which the agent could not follow its disk."""


class Moment(NamedTuple):
    """A state of the disk. ``removed``: the names that a user has just taken away."""

    time: int
    entries: Entries
    removed: frozenset[Hashable]


class MassDeletion(NamedTuple):
    """``gone`` of ``of`` entries were deleted between two times."""

    begin: int
    end: int
    gone: int
    of: int


class DiskHistory:
    """All states of a disk. The first one is old. ``lag``: how long a healthy agent may take to see a change."""

    def __init__(self, least: int, percent: int, lag: int) -> None:
        self._least, self._percent, self._lag = least, percent, lag
        self._moments: list[Moment] = []

    def note(self, now: int, entries: Entries, removed: Iterable[Hashable] = ()) -> None:
        if not self._moments or entries != self._moments[-1].entries:
            self._moments.append(Moment(now, entries, frozenset(removed)))

    def allows_hold(self, knows_ages: bool, unseen: int = 0) -> bool:
        """Whether there has been a mass deletion. ``unseen``: entries that may be lost, and are in no state.

        ``knows_ages``: neither a restart nor a decision has made the agent take work files for old ones.
        """
        for last in reversed([at for at, moment in enumerate(self._moments) if moment.removed]):
            if knows_ages and self._keeps_old_names(last):
                continue
            after, removed = self._moments[last].entries, set[Hashable]()
            for first in reversed(range(last)):
                removed |= self._moments[first + 1].removed
                before = self._moments[first].entries
                missing = removed.intersection(before).difference(after)
                if self._is_mass(len(missing) + unseen, len(before)):
                    arrived = Counter(content for path, content in after.items() if before.get(path) != content)
                    renamed = arrived & Counter(before[path] for path in missing if before[path] is not None)
                    if self._is_mass(len(missing) - renamed.total() + unseen, len(before)):
                        return True
        return False

    def _keeps_old_names(self, last: int) -> bool:
        """Whether enough of the names of each state of about a minute ago have stood until the agent's judgement."""
        time, judged = self._moments[last].time - MINUTE, self._index(self._moments[last].time + 2 * self._lag)
        latest = max(time + REST, self._moments[0].time + self._lag)  # all that the first scan finds is old
        for first in range(self._index(time - self._lag), min(last, self._index(latest)) + 1):
            old, *later = (moment.entries for moment in self._moments[first : judged + 1])
            missing = len(old) - len(set(old).intersection(*later))
            if min(map(len, (old, *later))) < self._least or missing * 100 > self._percent * len(old):
                return False
        return True

    def demanded_holds(self, outages: Sequence[Outage], contested: Container[Hashable]) -> Iterator[MassDeletion]:
        """The deletions that are too large, however the agent's scans fall. One is left out if an outage cuts it.

        ``contested``: the paths that other hosts' users have deleted too.
        """
        removals = [at for at, moment in enumerate(self._moments) if moment.removed and at]
        covered = 0
        for first in removals:
            begin = self._moments[first].time
            for last in (at for at in removals if covered < first <= at):
                end = self._moments[last].time
                if end - begin > MINUTE - 2 * REST or any(begin <= start <= end + REST for start, _ in outages):
                    break
                if (found := self._surely_mass(first, last, outages, contested)) is not None:
                    covered = last
                    yield found

    def _surely_mass(
        self, first: int, last: int, outages: Sequence[Outage], contested: Container[Hashable]
    ) -> MassDeletion | None:
        removed = Counter(path for moment in self._moments[first : last + 1] for path in moment.removed)
        if len(removed) < self._least:
            return None
        begin, end = self._moments[first].time, self._moments[last].time
        known_at, seen_at = self._blurred(begin, outages)
        before = [moment.entries for moment in self._moments[min(self._index(known_at), first - 1) : first]]
        size = len(set[Hashable]().union(*before, *self._between(begin, seen_at)))
        settled_at = self._blurred(end, outages)[1] + REST
        if any(end < start <= settled_at for start, _ in outages):
            return None
        gone = {path for path, times in removed.items() if times == 1 and path not in contested and path in before[0]}
        gone = {path for path in gone if all(entries.get(path) == before[0][path] is not None for entries in before)}
        gone.difference_update(*(moment.entries for moment in self._moments[last : self._index(settled_at) + 1]))
        if not self._is_mass(len(gone), size):
            return None
        states = self._between(known_at - 3 * REST, settled_at)
        places = Counter(content for _, content in set().union(*(entries.items() for entries in states)))
        gone = {path for path in gone if places[before[0][path]] == 1}  # else it may have been renamed
        if not self._is_mass(len(gone), size) or len(gone & self._last_run(first, last)) < self._least:
            return None
        return MassDeletion(begin, end, len(gone), size) if self._takes_old_names(first, last, settled_at) else None

    def _last_run(self, first: int, last: int) -> set[Hashable]:
        """The names that were removed up to a state without a pause."""
        run, later = set[Hashable](), self._moments[last].time
        for moment in reversed(self._moments[first : last + 1]):
            if later - moment.time > RUN_GAP:
                break
            if moment.removed:
                run, later = run | moment.removed, moment.time
        return run

    def _takes_old_names(self, first: int, last: int, until: int) -> bool:
        """Whether the tree of a minute ago was too small to count, or the deletion begins in it and takes its share."""
        later = set[Hashable]().union(*(moment.entries for moment in self._moments[last : self._index(until) + 1]))
        return all(
            len(old) < self._least
            or (
                len(old.keys() - later) * 100 > self._percent * len(old)
                and not (self._moments[first].removed - later).isdisjoint(old)
            )
            for old in self._between(self._moments[first].time - MINUTE - self._lag, until - MINUTE)
        )

    def _blurred(self, time: int, outages: Sequence[Outage]) -> tuple[int, int]:
        """The last time whose state the agent knows before a change, and the time by which it has seen the change."""
        early, late = time - self._lag, time + self._lag
        for start, end in sorted(outages, key=lambda outage: -outage[1]):
            if start <= time and end + self._lag >= early:
                early = min(early, start - self._lag)
        for start, end in sorted(outages):
            if start <= late and end + self._lag >= time:
                late = max(late, end + self._lag)
        return early, late

    def _between(self, start: int, end: int) -> list[Entries]:
        return [moment.entries for moment in self._moments[self._index(start) : self._index(end) + 1]]

    def _index(self, time: int) -> int:
        """That of the state which stood at a time."""
        return max(0, bisect_right(self._moments, time, key=lambda moment: moment.time) - 1)

    def _is_mass(self, gone: int, of: int) -> bool:
        return gone >= self._least and gone * 100 > self._percent * of
