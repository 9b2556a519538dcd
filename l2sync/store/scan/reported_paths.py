"""What scans have reported, until the index has it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, KeysView, Mapping

from l2sync.modtree import Observation, TreePath
from l2sync.modtree.packed_observations import Seen, as_observation


class ReportedPaths(Mapping[TreePath, tuple[bytes, Observation]]):
    """The signature and the observation of each path. ``packed`` has the same without unpacking the plain files."""

    def __init__(self) -> None:
        self.packed: dict[TreePath, tuple[bytes, Seen]] = {}

    def __getitem__(self, path: TreePath) -> tuple[bytes, Observation]:
        sig, item = self.packed[path]
        return sig, as_observation(item)

    def __contains__(self, path: object) -> bool:
        return path in self.packed

    def __iter__(self) -> Iterator[TreePath]:
        return iter(self.packed)

    def __len__(self) -> int:
        return len(self.packed)

    def keys(self) -> KeysView[TreePath]:
        return self.packed.keys()

    def alive(self) -> Iterator[TreePath]:
        """The paths that were not reported as deleted."""
        return (path for path, (_, item) in self.packed.items() if isinstance(item, bytes) or not item.deleted)

    def discard(self, paths: Iterable[TreePath]) -> None:
        """Forget these paths."""
        for path in paths:
            self.packed.pop(path, None)
