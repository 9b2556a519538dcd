"""What users took away for good: deleted by who knew all there was of it, and touched by nobody since, it stays gone.

A deletion counts if, at that moment, the deleter's agent knew every version that any host had.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from l2sync.modtree import ROOT, TreePath, ancestors, covers
from l2sync.modtree.merge import is_conflict_copy

from .store import look_of

if TYPE_CHECKING:
    from .host import Host
    from .world import World


class Farewells:
    """``gone``: the paths that must not stand anywhere in the end, each with who deleted it."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.gone: dict[TreePath, str] = {}
        self.touched: dict[int, set[TreePath]] = {host: {ROOT} for host in range(world.scenario.hosts)}
        """By host, what its users ever changed; each has made the root."""

    def changed(self, host: Host, paths: Iterable[TreePath]) -> None:
        """A user has changed these paths; some of them are gone."""
        live = host.store.volume.live
        self.touched[host.number].update(paths)
        for path in sorted(paths, reverse=True):
            if path in live:
                self._stays(path)
            elif is_conflict_copy(path):
                pass  # another conflict may leave one of the same name
            elif path not in self.gone and not host.receives and self._knew_all(host, path):
                self.gone[path] = f"a user of {host.name} at {self.world.now // 1_000_000} ms"

    def shaken(self, host: Host, paths: Iterable[TreePath]) -> None:
        """A power loss may have changed these."""
        self.touched[host.number].update(paths)
        for path in paths:
            self._stays(path)

    def _stays(self, path: TreePath) -> None:
        for one in (path, *ancestors(path)):
            self.gone.pop(one, None)

    def forget(self) -> None:
        """An index was lost, or somebody had deletions undone."""
        self.gone.clear()

    def _knew_all(self, host: Host, path: TreePath) -> bool:
        mine = host.store.index.get(path)
        for other in self.world.hosts:
            if other is host:
                continue
            theirs, live = other.store.index.get(path), other.store.volume.live
            if theirs is not None and (mine is None or not mine.version.covers(theirs.version)):
                return False
            if mine is None and any(path in batch.entries for batch in other.store.staged.values()):
                return False  # without an entry the deleter makes no tombstone, so this version will arrive
            if other.receives:
                if _has_news_below(other, host, path):
                    return False
                continue  # what its users do is told to nobody
            if other.store.observe(path).look() != look_of(theirs) or other.store.is_rename_target(path):
                return False
            if path in live and any(below != path and covers(path, below) and below not in self.gone for below in live):
                return False
        return True


def _has_news_below(other: Host, host: Host, path: TreePath) -> bool:
    """Whether ``other`` has a living version below a path that ``host`` doesn't know. That keeps the directory."""
    for below, theirs in other.store.index.entries.items():
        if below != path and covers(path, below) and not theirs.deleted and theirs.version.dots:
            mine = host.store.index.get(below)
            if mine is None or not mine.version.covers(theirs.version):
                return True
    return False
