"""Paths that wait because a local process has a file open for writing (decision 125)."""

from __future__ import annotations

from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerOffline
from l2sync.frames import Feature, Waiting
from l2sync.modtree import directories_above, tree_path
from l2sync.node.api import CheckWriters, Committed, DiskEvent, WritersChecked
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.tree.path_failures import MAX_NAMED, WaitingPaths
from l2sync.node.tree.shared_tree import SharedTree

CHECK_INTERVAL = SECOND // 2
"""How often the disk tests the files that paths wait for (ns). No event reports that the last writer is gone."""


class FilesInUse(Component):
    """Tells peers which paths wait here, and ends their wait when the files are closed."""

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._due: dict[str, int] = {}
        """By tree with waiting paths: when they are checked next (ns)."""
        self._checking: set[str] = set()
        """Trees whose disk has yet to answer."""
        self._announced: dict[tuple[str, int], WaitingPaths] = {}
        """By tree and session: what a peer was told last, unless it was that nothing waits."""

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """A commit may have left paths waiting, or their files have been closed."""
        if isinstance(event, WritersChecked):
            self._checking.discard(shared.name)
            # The replacement of a directory above has waited with them.
            paths = directories_above(event.closed).union(event.closed)
            shared.pending.retry([record for path in sorted(paths) for record in shared.pending.at(path)], now)
        elif isinstance(event, Committed) and event.failed and shared.path_failures.waiting():
            self._due.setdefault(shared.name, now + CHECK_INTERVAL)
        else:
            return
        self._announce(shared, now)

    def handle_timer(self, now: int) -> None:
        """Have the waiting paths checked."""
        for name in [name for name, due in self._due.items() if due <= now]:
            shared = self.ctx.trees[name]
            self._announce(shared, now)
            if not (paths := shared.path_failures.waiting()):
                del self._due[name]
                continue
            self._due[name] = now + CHECK_INTERVAL
            if shared.paused is None and name not in self._checking:
                self._checking.add(name)
                self.ctx.emit(CheckWriters(name, tuple(paths)))

    def next_deadline(self) -> int | None:
        """When the next check is due (ns); None if no path waits."""
        return min(self._due.values()) if self._due else None

    def forget(self, shared: SharedTree, now: int) -> None:
        """The disk's answer will be dropped."""
        self._checking.discard(shared.name)

    def _announce(self, shared: SharedTree, now: int) -> None:
        waiting = shared.path_failures.waiting_here()
        for peer, _ in self.ctx.sharing(shared):
            key = shared.name, peer.session
            if waiting == self._announced.get(key) or not self.ctx.supports(peer, Feature.WAITING_PATHS):
                continue
            message = Waiting(0, ()) if waiting is None else Waiting(waiting.total, waiting.first)
            self.ctx.send_about(shared, message, now, peer.id)
            if waiting is None:
                del self._announced[key]
            else:
                self._announced[key] = waiting

    def take(self, session: int, shared: SharedTree, message: Waiting) -> None:
        """A peer says which paths wait there. Raises InvalidPath."""
        if first := tuple(map(tree_path, message.paths[:MAX_NAMED])):
            shared.path_failures.waiting_elsewhere[session] = WaitingPaths(first, message.total)
        else:
            shared.path_failures.waiting_elsewhere.pop(session, None)

    def cluster_reported(self, event: Event, now: int) -> None:
        """Forget a peer that is offline."""
        if isinstance(event, PeerOffline):
            for shared in self.ctx.trees.values():
                shared.path_failures.waiting_elsewhere.pop(event.session, None)
                self._announced.pop((shared.name, event.session), None)
