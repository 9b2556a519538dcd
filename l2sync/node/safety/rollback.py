"""Keeps a rollback of this host from losing an update: no peer commits a provisional write (decision 37).

`WriteCounter` says which writes are provisional. This module finds their confirmers, and reissues them under a new
replica id when none is left.
"""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.cluster import Event, Outworn, Peer, PeerOffline
from l2sync.modtree import Entry
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replicas import lineage
from l2sync.native.batch_loops import highest_counters
from l2sync.node.api import Persist, ReplaceReplicaId
from l2sync.node.api.effects import RecordLastFinal
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree


def reissue(ctx: Context, shared: SharedTree) -> None:
    """Replace a tree's provisional versions by final ones. Batches that have the former must be withdrawn."""
    if entries := shared.reissue(ctx.now):
        ctx.counters["writes_reissued"] += len(entries)
        ctx.emit(Persist(shared.name, tuple(entries), shared.counter, silent=True))


def require_confirmer(ctx: Context, shared: SharedTree, peers: Iterable[Peer]) -> None:
    """Reissue the provisional writes, unless one of the peers that are about to get them can confirm them."""
    counter = shared.write_counter
    if counter.final < counter.counter and not any(peer.session in counter.confirmers for peer in peers):
        reissue(ctx, shared)


def note_reply(ctx: Context, shared: SharedTree, peer: Peer, last_write: int, confirmed: bool) -> bool:
    """A peer has replied to a batch that began after the write with this number. Returns whether it is a confirmer now.

    ``confirmed``: a confirmer has replied to the same batch. That rules out a rollback before this peer connected.
    """
    counter, epoch = shared.write_counter, peer.unicast_in.epoch
    if counter.confirmers.get(peer.session) == epoch:
        counter.confirm(last_write)
        _record_last_final(ctx, shared)
        return True
    _lose_confirmer(ctx, shared, peer.session)  # if it was one, it has dropped this node meanwhile
    counter.end_scan()
    if counter.retired or confirmed:
        counter.confirmers[peer.session] = epoch
    return peer.session in counter.confirmers


def check_incoming(ctx: Context, shared: SharedTree, entries: Iterable[Entry]) -> None:
    """Make sure that a peer's entries are compared with no version whose dot may name another write."""
    counter, rolled_back, own = shared.write_counter, False, lineage(shared.write_counter.replica)
    entries = PackedEntries.of(entries)

    def check(dots: Iterable[tuple[int, int]]) -> None:
        nonlocal rolled_back
        for replica, count in dots:
            rolled_back = rolled_back or (lineage(replica) == own and counter.was_rolled_back(replica, count))
            if replica == counter.replica and count > counter.final and not counter.retired:
                reissue(ctx, shared)

    for entry in entries.exceptions:  # only these can have long vectors
        counter.pass_version(entry.version)
        check(entry.version.dots)
    check(highest_counters(entries.items).items())
    # A running copy of this host writes in the same lineage. `DuplicateIdentities` reports that.
    if rolled_back and not shared.rollback_logged and ctx.acquainted() and not _has_twin(ctx, shared):
        shared.rollback_logged = True
        reason = "other hosts have changes from this host that its index lacks: was a snapshot or a backup restored?"
        ctx.notify("index_rolled_back", "warning", tree=shared.name, reason=reason)


def _record_last_final(ctx: Context, shared: SharedTree) -> None:
    """This precedes each commit of a batch, so that the next run reissues no write that a peer has."""
    counter = shared.write_counter
    if counter.recorded != (dot := counter.last_final):
        counter.recorded = dot
        ctx.emit(RecordLastFinal(shared.name, dot))


def _has_twin(ctx: Context, shared: SharedTree) -> bool:
    return any(shared.write_counter.is_own(state.replica) for _, state in ctx.sharing(shared))


def _lose_confirmer(ctx: Context, shared: SharedTree, session: int) -> None:
    confirmers = shared.write_counter.confirmers
    if session in confirmers and len(confirmers) == 1:
        reissue(ctx, shared)
    else:
        confirmers.pop(session, None)


class RollbackGuard(Component):
    """Reissues provisional writes that no confirmer will confirm, and has the disk record what the next run needs."""

    def __init__(self, context: Context) -> None:
        self.ctx = context

    def cluster_reported(self, event: Event, now: int) -> None:
        """A confirmer may be gone, or the session ends."""
        if isinstance(event, PeerOffline):
            for shared in self.ctx.trees.values():
                _lose_confirmer(self.ctx, shared, event.session)
        elif isinstance(event, Outworn):
            self.end_session()

    def end_session(self) -> None:
        """Reissue all provisional writes now: the next session would have to search the tree for them."""
        for shared in self.ctx.trees.values():
            reissue(self.ctx, shared)

    def settle(self, now: int) -> None:
        """Reissue what the last run has left provisional. Record the replica id, so that later ids are greater."""
        for shared in self.ctx.trees.values():
            if shared.outage is not None:
                continue  # the index has writes that the node doesn't know now
            counter = shared.write_counter
            counter.end_scan()
            if counter.inherited:
                reissue(self.ctx, shared)
            _record_last_final(self.ctx, shared)
            if counter.stored_replica != counter.replica:
                counter.stored_replica = counter.replica
                self.ctx.emit(ReplaceReplicaId(shared.name, counter.replica, counter.counter))
