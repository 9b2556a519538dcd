"""The retention policy of kept versions: which go first when space is short (decision 140). It does no I/O.

A *series* is all versions of one file, all of its conflict copies, or all deletions of one directory. Its newest is the
*last* version, and the others are *earlier* ones. No last version goes while any series has an earlier one.
"""

from __future__ import annotations

import heapq
from collections import OrderedDict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import TypeAlias

from l2sync.base.time_units import SECOND
from l2sync.modtree import Kind, TreePath, original_path

from .kept import Kept

_Key: TypeAlias = tuple[TreePath, bool, bool]
"""The path, whether the versions are directories, and whether they are conflict copies."""
_THINNED_SHARE = 32
"""A long series loses this part of its versions at once, so that choosing them costs little for each."""


@dataclass(slots=True)
class _Series:
    """``protected``: how many of the newest versions count as last."""

    protected: int
    versions: OrderedDict[Kept, None] = field(default_factory=OrderedDict)
    cost: int = 0

    @property
    def earlier_cost(self) -> int:
        newest = reversed(self.versions)
        return self.cost - sum(kept.cost for _, kept in zip(range(self.protected), newest, strict=False))


class Retention:
    """The kept versions of one tree in the order of their age, and by series. Costs are in bytes."""

    def __init__(self, versions: Iterable[Kept]) -> None:
        self.cost = 0
        self.earlier_cost = 0
        """The part of `cost` that isn't of last versions."""
        self._by_age = OrderedDict[Kept, None]()
        self._series: dict[_Key, _Series] = {}
        self._heaviest: list[tuple[int, _Key]] = []
        """A heap of series by their negated earlier cost. An item is stale unless that is still their cost."""
        for kept in sorted(versions, key=lambda one: one.kept_ns):
            self.add(kept)

    @property
    def oldest(self) -> Kept | None:
        return next(iter(self._by_age), None)

    def __iter__(self) -> Iterator[Kept]:
        return iter(self._by_age)

    def of_path(self, path: TreePath) -> Iterable[Kept]:
        """The series of a file."""
        series = self._series.get((path, False, False)) or self._series.get((original_path(path), False, True))
        return () if series is None else series.versions

    def add(self, kept: Kept) -> None:
        """Add the newest version."""
        if (series := self._series.get(key := _key(kept))) is None:
            # A restore tells by two deletions that a directory is not the one that protected a file (decision 131).
            series = self._series[key] = _Series(2 if kept.kind is Kind.DIR else 1)
        before = series.earlier_cost if series.cost else 0
        self._by_age[kept] = series.versions[kept] = None
        self._count(key, before, kept.cost)

    def remove(self, kept: Kept) -> None:
        series = self._series[key := _key(kept)]
        before = series.earlier_cost
        del self._by_age[kept], series.versions[kept]
        self._count(key, before, -kept.cost)
        if not series.versions:
            del self._series[key]

    def _count(self, key: _Key, earlier_before: int, change: int) -> None:
        series = self._series[key]
        series.cost += change
        self.cost += change
        earlier = series.earlier_cost if len(series.versions) > series.protected else 0
        self.earlier_cost += earlier - earlier_before
        if len(self._heaviest) > 2 * len(self._series):
            self._heaviest = sorted(item for item in set(self._heaviest) if self._is_current(item))
        if earlier:
            heapq.heappush(self._heaviest, (-earlier, key))

    def _is_current(self, item: tuple[int, _Key]) -> bool:
        series = self._series.get(item[1])
        return series is not None and series.earlier_cost == -item[0]

    def expendable(self, now_ns: int) -> list[Kept]:
        """The earlier versions to remove next; empty if there are none. They are of the series with the most of them.

        They leave the smallest gaps for their age, so a busy file's versions become sparser the older they are.
        """
        while self._heaviest and not self._is_current(self._heaviest[0]):
            heapq.heappop(self._heaviest)
        if not self._heaviest:
            return []
        series = self._series[self._heaviest[0][1]]
        versions = list(series.versions)

        def gap(at: int) -> float:
            return (versions[at + 1].kept_ns - versions[at - 1].kept_ns) / max(SECOND, now_ns - versions[at].kept_ns)

        count = max(1, len(versions) // _THINNED_SHARE)
        inner = range(1, len(versions) - series.protected, min(count, 2))  # several must not be neighbours
        return [versions[at] for at in heapq.nsmallest(count, inner, key=gap) or [0]]


def _key(kept: Kept) -> _Key:
    original = kept.path if kept.kind is Kind.DIR else original_path(kept.path)
    return original, kept.kind is Kind.DIR, original != kept.path
