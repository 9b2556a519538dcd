"""The results of scans, in which plain files stay packed (decision 144)."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence, Set
from itertools import compress
from typing import TypeAlias, overload

from .codec import unpack_scanned
from .entry import Observation
from .packed_sequence import PackedSequence
from .paths import TreePath

Seen: TypeAlias = bytes | Observation
"""An observation, or a plain file as `native.files_twin.scan_files` packs it."""


def as_observation(item: Seen) -> Observation:
    """The observation of an item."""
    return unpack_scanned(item) if isinstance(item, bytes) else item


class PackedObservations(PackedSequence[Observation]):
    """A sequence of observations. Iterating over it unpacks them, so the data path reads its columns instead.

    ``exceptions``: those that are not packed, among which are all but regular files.
    """

    __slots__ = ()

    def __init__(self, items: list[Seen], paths: list[TreePath]) -> None:
        self.items, self.paths = items, paths
        self.exceptions = [item for item in items if not isinstance(item, bytes)]

    @classmethod
    def of(cls, observations: Iterable[Observation]) -> PackedObservations:
        if isinstance(observations, PackedObservations):
            return observations
        listed = list(observations)
        return cls([*listed], [one.path for one in listed])

    def __iter__(self) -> Iterator[Observation]:
        return map(as_observation, self.items) if self.has_packed else iter(self.exceptions)

    @overload
    def __getitem__(self, at: int) -> Observation: ...
    @overload
    def __getitem__(self, at: slice) -> PackedObservations: ...
    def __getitem__(self, at: int | slice) -> Observation | PackedObservations:
        if isinstance(at, slice):
            return PackedObservations(self.items[at], self.paths[at])
        return as_observation(self.items[at])

    def select(self, mask: Sequence[object]) -> PackedObservations:
        """The observations for which ``mask`` is true."""
        if all(mask):
            return self
        return PackedObservations(list(compress(self.items, mask)), list(compress(self.paths, mask)))

    def unpacking(self, mask: Sequence[object]) -> PackedObservations:
        """The same observations, with those as exceptions for which ``mask`` is true."""
        if not (self.has_packed and any(mask)):
            return self
        pairs = zip(self.items, mask, strict=True)
        return PackedObservations([as_observation(item) if unpack else item for item, unpack in pairs], self.paths)


class ObservationQueue:
    """A FIFO queue of observations. Iterating over it unpacks them."""

    def __init__(self) -> None:
        self._items, self._paths = deque[Seen](), deque[TreePath]()

    def __len__(self) -> int:
        return len(self._items)

    def __iter__(self) -> Iterator[Observation]:
        return map(as_observation, self._items)

    def extend(self, observations: Iterable[Observation]) -> None:
        """Add observations at the end."""
        more = PackedObservations.of(observations)
        self._items += more.items
        self._paths += more.paths

    def discard(self, paths: Set[TreePath]) -> tuple[TreePath, ...]:
        """Remove the observations of these paths. Returns the paths that had any."""
        if found := paths and paths & set(self._paths):
            kept = [path not in found for path in self._paths]
            self._items, self._paths = deque(compress(self._items, kept)), deque(compress(self._paths, kept))
        return tuple(sorted(found))

    def take(self, most: int) -> PackedObservations:
        """Remove and return the first ones."""
        places = range(min(most, len(self)))
        return PackedObservations([self._items.popleft() for _ in places], [self._paths.popleft() for _ in places])
