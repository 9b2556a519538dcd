"""Gathers the facts for the planner from the mechanisms that know them."""

from __future__ import annotations

from collections.abc import Container, Sequence, Set

from l2sync.cluster import Peer
from l2sync.frames import Feature
from l2sync.modtree import Kind
from l2sync.modtree.renames import likeness
from l2sync.node.base.context import Context
from l2sync.node.deletions.held_paths import held_paths
from l2sync.node.joining.obsolete_entries import superseding_entries
from l2sync.node.rights.opening_checks import OpeningChecks
from l2sync.node.tree.pending_set import Record, Source
from l2sync.node.tree.shared_tree import SharedTree

from .partial_peers import relay_filter
from .planner import Facts


def incomplete_peer(ctx: Context, shared: SharedTree, session: int, batch: int | None) -> Peer | None:
    """The origin of a batch, if this node may have missed a change that its pointers follow (decision 121).

    One that can't help it to catch up counts as complete. ``batch``: as in `CaughtUp.with_peer`.
    """
    peer = ctx.cluster.cluster_state.sessions.get(session)
    if peer is None or shared.sends_only or shared.caught_up.with_peer(peer, batch):
        return None
    return peer if not peer.pinged or ctx.supports(peer, Feature.CATCH_UP) else None


def gather_facts(
    ctx: Context,
    shared: SharedTree,
    checks: OpeningChecks,
    candidates: Sequence[Record],
    sources: Set[Source],
    staged: Container[Record] | None,
) -> Facts:
    """The facts about the candidates of a commit, and about the ``sources`` of those and of its packed entries."""
    filters = {session: relay_filter(ctx, shared, session) for session in {source.session for source in sources}}
    tests = ((record, filters[record.source.session]) for record in candidates)
    relayed = {record for record, is_relayed in tests if is_relayed is not None and is_relayed(record.entry)}
    return Facts(
        incomplete={source for source in sources if incomplete_peer(ctx, shared, source.session, source.batch)},
        catching_up=shared.caught_up.deferred,
        held=held_paths(shared, [record.entry for record in candidates]),
        relayed=relayed,
        openings=checks.verdicts(shared, [record for record in candidates if record not in relayed], ctx.now),
        displacing=_displacing(shared, candidates),
        staged=staged,
    )


def needs_all_entries(ctx: Context, shared: SharedTree, checks: OpeningChecks, session: int) -> bool:
    """Whether the facts may concern the packed entries of a batch, so that those need records of their own."""
    return bool(shared.holds.deletions is not None or checks.of(shared) or relay_filter(ctx, shared, session))


def _displacing(shared: SharedTree, candidates: Sequence[Record]) -> dict[Record, set[int]]:
    superseding = set(map(id, superseding_entries(shared, [record.entry for record in candidates])))
    return {
        record: {
            likeness(old) for old in shared.tree.entries(record.path) if old.kind not in (Kind.DIR, Kind.TOMBSTONE)
        }
        for record in candidates
        if id(record.entry) in superseding
    }
