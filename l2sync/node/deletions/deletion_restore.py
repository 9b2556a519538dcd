"""Carries out `l2sync restore TREE`: brings back what a mass deletion took, and reports what could not be restored.

Deletions that were held have no version on the node that lost the files, so a comparison of trees brings them back.
Deletions that were sent have taken effect everywhere, but each node keeps what others deleted for a while. The nodes
are asked in turn to put back what they have.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerOffline
from l2sync.frames import Decision, Kind, Verdict
from l2sync.modtree import Entry, TreePath, ancestors
from l2sync.node.api import Answer, CancelRequest, Request
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.tree.shared_tree import SharedTree

from .deletion_times import DeletionSpans, deleted, last_mass_deletion
from .kept_deletions import KEPT_S, KeptDeletions

_LOOK_EACH = SECOND // 10
_CALM = 2 * SECOND
"""ns for which all trees must have been the same before a missing path counts as lost."""
COUNT_EACH = 10 * SECOND
PATIENCE = 120 * SECOND
"""ns without an arrival after which the wait ends. Trees may differ for ever in something else."""
_NAMED = 5


@dataclass(slots=True)
class _Expected:
    """Paths that should come back. ``back`` tells from a path's entry whether it has come back. Times in ns."""

    paths: set[TreePath]
    back: Callable[[Entry | None], bool]
    calm_since: int | None = None
    counted_at: int = 0
    moved_at: int = 0
    """When the number of missing paths last fell."""

    def arrived(self, shared: SharedTree) -> bool:
        """Whether all paths are back. Stops at the first that is missing."""
        while self.paths:
            path = self.paths.pop()  # `next(iter(…))` would search the emptied slots each time
            if not self.back(shared.tree.get(path)):
                self.paths.add(path)
                return False
        return True

    def missing(self, shared: SharedTree) -> list[TreePath]:
        """The paths that are missing."""
        return sorted(path for path in self.paths if not self.back(shared.tree.get(path)))


@dataclass(slots=True)
class _RestoreRequest:
    """A user's request to restore, and its progress."""

    request: int
    shared: SharedTree
    holders: dict[int, str]
    """Sessions that held deletions, and now fetch the files again; with the names of their nodes."""
    spans: DeletionSpans
    """The deletions to undo that were sent to all nodes."""
    count: int = 0
    lost: int = 0
    names: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """Why nodes have refused their kept versions, or restored them with fewer permissions."""
    expected: _Expected | None = None
    """The paths that these deletions took."""
    sources: list[tuple[int | None, int, int]] = field(default_factory=list)
    """The nodes still to be asked: node id (None: this node), session, and the replica that made the deletions."""
    asked: int = 0
    """The session that was asked last."""
    awaits_answer: bool = False
    """Whether that session has yet to answer."""


class DeletionRestore(Component):
    """Restores deleted files, and follows their return.

    ``calm`` tells whether a tree is the same on all online nodes, with no change on its way.
    """

    def __init__(self, context: Context, calm: Callable[[SharedTree], bool], kept_deletions: KeptDeletions) -> None:
        self.ctx = context
        self._calm = calm
        self._kept_deletions = kept_deletions
        self._fetched: dict[str, tuple[int, _Expected]] = {}
        """By tree: how many paths had been held here and are fetched from other nodes, and which are still missing."""
        self._requests: dict[int, _RestoreRequest] = {}

    # --- users ------------------------------------------------------------------------------------

    def request_restore(
        self, request: int, shared: SharedTree, holders: dict[int, str], spans: DeletionSpans, now: int
    ) -> bool:
        """A user wants back what is held, or else the last mass deletion. Returns False if there is neither."""
        if not holders:
            day = self.ctx.day(now)
            if day is None or not (spans := last_mass_deletion(shared, day - KEPT_S)):
                return False
        self._requests[request] = _RestoreRequest(request, shared, dict(holders), spans)
        return True

    def submit(self, request: Request, now: int) -> None:
        """If the user no longer waits, drop the request. What has begun goes on."""
        if isinstance(request, CancelRequest):
            self._requests.pop(request.request, None)

    # --- held deletions of this node --------------------------------------------------------------

    def fetch(self, shared: SharedTree, paths: Iterable[TreePath], now: int) -> None:
        """These paths have no version here now: fetch them from a peer, and report when they are back."""
        known = self._fetched.get(shared.name)
        wanted = set(paths) | (known[1].paths if known is not None else set())
        self._fetched[shared.name] = len(wanted), _Expected(wanted, lambda entry: bool(entry and entry.version.dots))
        self._ask_for(shared, [path for path in wanted if wanted.isdisjoint(ancestors(path))], True, now)

    def _ask_for(self, shared: SharedTree, paths: Iterable[TreePath], below: bool, now: int) -> None:
        """Ask a peer that has the tree to send these paths again; with ``below``, also everything below them."""
        if (source := next((peer for peer, _ in self._ready(shared)), None)) is not None:
            self.ctx.ask_for(shared, ((path, below) for path in paths), now, source)

    def _ready(self, shared: SharedTree) -> list[tuple[int, int]]:
        """Peers that can give the tree's content, as (node id, session). Those without local changes come first."""
        ready = [(peer, state) for peer, state in self.ctx.sharing(shared) if readiness(state) == TreeReadiness.READY]
        ready.sort(key=lambda member: (bool(member[1].state & TreeFlag.APART), member[0].id))
        ready.sort(key=lambda member: not shared.parts.is_covered_by(member[0]))
        return [(peer.id, peer.session) for peer, state in ready if not state.state & TreeFlag.RECEIVES]

    # --- other nodes ------------------------------------------------------------------------------

    def cluster_reported(self, event: Event, now: int) -> None:
        """Don't wait for a peer that is offline."""
        if isinstance(event, PeerOffline):
            self._peer_offline(event.session)

    def _peer_offline(self, session: int) -> None:
        for pending in self._requests.values():
            if (name := pending.holders.pop(session, None)) is not None:
                pending.lost += 1
                pending.names.append(f"the files held on {name}, which went offline")
            if pending.asked == session:
                pending.awaits_answer = False

    def done(self, shared: SharedTree, session: int, message: Decision) -> None:
        """A session, which may be this node's, reports the end of what it was asked for."""
        for pending in self._requests.values():
            if pending.shared is not shared:
                continue
            if pending.holders.pop(session, None) is not None:
                pending.count += message.of
                pending.lost += message.gone
                pending.names.append(message.text)
            elif pending.asked == session:
                if pending.awaits_answer and message.text:
                    pending.notes.append(message.text)
                pending.awaits_answer = False

    def forget(self, shared: SharedTree, now: int) -> None:
        """The disk's answers about this tree are dropped from now on, so nobody may wait for them."""
        for pending in [request for request in self._requests.values() if request.shared is shared]:
            del self._requests[pending.request]
            why = "an internal error stopped the restore: see the agent's log, and try again in a few seconds"
            self.ctx.emit(Answer(pending.request, False, f"{shared.name}: {why}"))

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Check what has come back, and answer users."""
        for name, (count, expected) in list(self._fetched.items()):
            shared = self.ctx.trees[name]
            if self._ended(shared, expected, now):
                del self._fetched[name]
                missing = expected.missing(shared)
                done = Decision(shared.tag, Verdict.DONE, len(missing), count, text=_listed(missing))
                self.ctx.cluster.send(Kind.DECISION, done.pack(), now)
                self.done(shared, self.ctx.cluster.session, done)
        for pending in list(self._requests.values()):
            if not pending.holders and not pending.awaits_answer:
                self._go_on(pending, now)

    def next_deadline(self) -> int | None:
        """When to check again (ns); None if nothing is expected."""
        return self.ctx.timed_at + _LOOK_EACH if self._fetched or self._requests else None

    def _ended(self, shared: SharedTree, expected: _Expected, now: int) -> bool:
        """Whether everything is back, or nothing more will come."""
        if expected.arrived(shared):
            return True
        if now - expected.counted_at >= COUNT_EACH:
            before, expected.paths = len(expected.paths), set(expected.missing(shared))
            if len(expected.paths) < before or not expected.moved_at:
                expected.moved_at = now
            expected.counted_at = now
        if now - expected.moved_at >= PATIENCE:
            return True
        if not self._calm(shared):
            expected.calm_since = None
        elif expected.calm_since is None:
            expected.calm_since = now
        return expected.calm_since is not None and now - expected.calm_since >= _CALM

    def _go_on(self, pending: _RestoreRequest, now: int) -> None:
        """Ask one node after the other to restore the deletions that were sent, until everything is back."""
        shared = pending.shared
        if pending.expected is None:
            pending.expected = _Expected(deleted(shared, pending.spans), _alive)
            pending.count += len(pending.expected.paths)
            sources: list[tuple[int | None, int]] = [] if shared.receives_only else [(None, self.ctx.cluster.session)]
            sources += self._ready(shared)
            pending.sources = [(*source, replica) for source in sources for replica in pending.spans]
        elif not self._ended(shared, pending.expected, now):
            return
        pending.expected.paths = set(pending.expected.missing(shared))
        pending.expected.calm_since, pending.expected.moved_at, pending.expected.counted_at = None, 0, 0
        # A partial node can't tell whether the paths that it excludes are back, so it asks all.
        if (pending.expected.paths or shared.setup.exclude) and pending.sources:
            self._ask(pending, *pending.sources.pop(0), now)
        else:
            self._answer(pending)

    def _ask(self, pending: _RestoreRequest, peer: int | None, session: int, replica: int, now: int) -> None:
        known = self.ctx.cluster.peers.get(peer) if peer is not None else None
        if peer is not None and (known is None or known.session != session):
            return
        pending.asked, pending.awaits_answer = session, True
        since, until = pending.spans[replica]
        if peer is None:
            self._kept_deletions.restore(pending.shared, {replica: (since, until)}, self._restored_here)
        else:
            span = until - since
            body = Decision(pending.shared.tag, Verdict.GIVE, since=since, seconds=span, replica=replica).pack()
            self.ctx.cluster.send(Kind.DECISION, body, now, peer)

    def _restored_here(self, shared: SharedTree, done: Decision, now: int) -> None:
        self.done(shared, self.ctx.cluster.session, done)

    def _answer(self, pending: _RestoreRequest) -> None:
        del self._requests[pending.request]
        assert pending.expected is not None
        lost = pending.lost + len(pending.expected.paths)
        names = ", ".join(filter(None, (*pending.names, _listed(sorted(pending.expected.paths)))))
        back = f"{pending.shared.name}: {pending.count - lost:,} of {pending.count:,} entries are back"
        detail = f"{back}; no online host {'may restore' if pending.notes else 'has'} the others: {names}"
        parts = [detail if lost else back, *dict.fromkeys(pending.notes)]
        if pending.shared.setup.exclude:
            parts.append("paths that this host excludes may not be counted: check them on a host that has them")
        self.ctx.emit(Answer(pending.request, not lost, "; ".join(parts)))


def _alive(entry: Entry | None) -> bool:
    return entry is not None and not entry.deleted


def _listed(paths: list[TreePath]) -> str:
    more = f" and {len(paths) - _NAMED:,} more" if len(paths) > _NAMED else ""
    return ", ".join(map(display_path, paths[:_NAMED])) + more
