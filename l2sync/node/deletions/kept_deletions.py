"""Restores what others have deleted and this node keeps for a while, for its own users and for peers."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from l2sync.base.deadlines import earliest
from l2sync.cluster import Event, PeerOffline
from l2sync.frames import Decision, Kind, Verdict
from l2sync.modtree import TreePath
from l2sync.node.api import DiskEvent, GaveBack, GiveBack, KeepDeleted
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.peers.excluded_peers import excluded
from l2sync.node.tree.shared_tree import SharedTree

from .deletion_times import TOGETHER_S, DeletionSpans, deleted

KEPT_S = 600
"""Seconds for which each node keeps what others have deleted, at least (decision 66)."""
_REST = 4
"""After restoring files for a peer, a node pauses for this multiple of the time that it took."""
Answered = Callable[[SharedTree, Decision, int], None]
"""Called with the tree, how much of what was asked for is restored, and the time (ns)."""


@dataclass(slots=True)
class _RestoreQueue:
    """One tree: requests of peers to restore files that are kept here.

    They are served one at a time, and each session has one.
    """

    wanted: dict[int, tuple[int, Decision]] = field(default_factory=dict)
    """By session: the peer and its request. The first one is being served if ``begun`` is set."""
    begun: int | None = None
    free_at: int = 0
    """When the next request may be served (ns)."""
    kept_from: int = 0
    """Since when this node has kept files for longer on behalf of its peers, in seconds since 1970."""
    kept_until: int = 0


class KeptDeletions(Component):
    """Has the disk restore the deleted files that it keeps.

    Invariant: no peer gets back what was deleted earlier than nodes promise to keep, and one peer is served at a time.
    """

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._jobs: dict[int, tuple[str, int, Answered]] = {}
        """What the disk is restoring, by token: the tree, the number of paths, and what to call at the end."""
        self._token = 0
        self._queues = PerTree(lambda _: _RestoreQueue())
        self._restored: dict[str, set[TreePath]] = {name: set() for name in context.trees}
        """By tree: deleted paths that are being restored on purpose. They are no sign of an old snapshot.

        An error that stops the tree does not end this: the disk may have restored them by then.
        """

    def restored(self, shared: SharedTree) -> set[TreePath]:
        """The paths that are being restored on purpose, until a scan has found them."""
        return self._restored[shared.name]

    def restore(self, shared: SharedTree, spans: DeletionSpans, answered: Answered) -> None:
        """Restore what these deletions took, as far as it is kept here."""
        paths = deleted(shared, spans)
        self._restored[shared.name] |= paths
        self._token += 1
        self._jobs[self._token] = shared.name, len(paths), answered
        self.ctx.emit(GiveBack(shared.name, self._token, tuple(sorted(paths)), self._absent(shared)))

    def _absent(self, shared: SharedTree) -> tuple[tuple[str, int], ...]:
        """The peers that are offline or don't sync the tree, each with the time since it was last heard (ns)."""
        online = {peer.name for peer in self.ctx.online()}
        peers = self.ctx.cluster.peers.values()
        silent = {peer.name: self.ctx.now - peer.last_seen for peer in peers if peer.name not in online}
        return (*silent.items(), *((peer.node, 0) for peer in excluded(self.ctx, shared)))

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The disk has restored what it had."""
        if isinstance(event, GaveBack) and (job := self._jobs.pop(event.token, None)) is not None:
            _, count, answered = job
            answered(shared, Decision(shared.tag, Verdict.DONE, len(event.missing), count, text=event.note), now)

    def forget(self, shared: SharedTree, now: int) -> None:
        """The disk's answers about this tree are dropped from now on, so no peer may wait for them."""
        for peer, _ in self._queues[shared].wanted.values():
            self._give_nothing(shared, peer, now)
        self._jobs = {token: job for token, job in self._jobs.items() if job[0] != shared.name}

    def keep(self, shared: SharedTree, on: bool) -> None:
        """Keep what others delete for longer than usual, as long as a peer holds deletions."""
        queue, day = self._queues[shared], self.ctx.day(self.ctx.timed_at) or 0
        if not on:
            queue.kept_until = day
        elif day - queue.kept_until > KEPT_S:
            queue.kept_from = day
        self.ctx.emit(KeepDeleted(shared.name, on))

    # --- peers ------------------------------------------------------------------------------------

    def asked(self, peer: int, session: int, message: Decision, now: int) -> None:
        """A peer wants back files that are kept here."""
        shared = self.ctx.by_tag[message.tree]
        if shared.outage is not None:
            self._give_nothing(shared, peer, now)
            return
        known = self._queues[shared].wanted.setdefault(session, (peer, message))[1]
        if known != message:
            self.ctx.cluster.report_violation(session, "another restore request before the answer")
        self._serve(shared, now)

    def cluster_reported(self, event: Event, now: int) -> None:
        """Drop the requests of a peer that is offline, but for the one that is being served."""
        if not isinstance(event, PeerOffline):
            return
        for shared in self.ctx.trees.values():
            queue = self._queues[shared]
            if event.session in queue.wanted and (queue.begun is None or event.session != next(iter(queue.wanted))):
                del queue.wanted[event.session]

    def _give_nothing(self, shared: SharedTree, peer: int, now: int) -> None:
        """Tell a peer that nothing more is restored for it here, so that it asks another node."""
        self.ctx.cluster.send(Kind.DECISION, Decision(shared.tag, Verdict.DONE).pack(), now, peer)

    def _serve(self, shared: SharedTree, now: int) -> None:
        """Restore files for the next peer that asked, as far back as nodes keep them, whatever the peer asks for."""
        queue, day = self._queues[shared], self.ctx.day(now)
        if not queue.wanted or queue.begun is not None or now < queue.free_at:
            return
        queue.begun = now
        peer, message = next(iter(queue.wanted.values()))
        since = message.since if day is None else max(message.since, self._kept_since(shared, day))
        spans = {message.replica: (since, message.since + message.seconds)}
        self.restore(shared, spans, partial(self._served, peer))

    def _kept_since(self, shared: SharedTree, day: int) -> int:
        """The earliest deletion that may be undone for a peer, in seconds since 1970."""
        queue = self._queues[shared]
        longer = shared.holds.deletions_elsewhere or day - queue.kept_until <= KEPT_S
        return (queue.kept_from if longer else day) - KEPT_S - TOGETHER_S

    def _served(self, peer: int, shared: SharedTree, done: Decision, now: int) -> None:
        queue = self._queues[shared]
        if queue.begun is not None:
            queue.free_at = now + _REST * (now - queue.begun)
            queue.begun = None
            del queue.wanted[next(iter(queue.wanted))]
        if peer in self.ctx.cluster.peers:
            self.ctx.cluster.send(Kind.DECISION, done.pack(), now, peer)
        self._serve(shared, now)

    def handle_timer(self, now: int) -> None:
        """Serve the peers whose turn has come."""
        for shared in self.ctx.trees.values():
            self._serve(shared, now)

    def next_deadline(self) -> int | None:
        """When the next peer may be served (ns); None if none waits."""
        times = []
        for shared in self.ctx.trees.values():
            queue = self._queues[shared]
            if queue.wanted and queue.begun is None:
                times.append(queue.free_at)
        return earliest(times) if times else None
