"""Puts a batch's entries into the pending set, has the planner choose, and merges what is ready with the tree."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from l2sync.base.commit_outcome import Outcome
from l2sync.frames.ping_extensions import CLOSED_ANCESTORS
from l2sync.modtree import Entry
from l2sync.modtree.moves import MoveTargets
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries
from l2sync.modtree.packed_merge import Comparison, compare_with
from l2sync.node.base.context import Context
from l2sync.node.deletions.local_undo import make_way
from l2sync.node.joining.obsolete_entries import merge_rule, set_obsolete_aside
from l2sync.node.rights.closed_ancestors import keep_closed
from l2sync.node.rights.confinement import confine
from l2sync.node.rights.opening_checks import OpeningChecks
from l2sync.node.tree.merge_plan import MergePlan, is_news, make_plan
from l2sync.node.tree.pending_set import Reason, Record, Source, Wait
from l2sync.node.tree.shared_tree import SharedTree

from .commit_stages import CommitStages
from .entry_filter import adopt_standing
from .followed_renames import keep_old_names, with_followed_renames
from .incoming_batch import IncomingBatch
from .local_facts import gather_facts, needs_all_entries
from .moved_directory import planned_move, split_move
from .partial_peers import blind_replacements
from .planner import PackedRecord, Plan, plan_commit
from .retries import candidates_of, failure, make_wait, note_outcomes


@dataclass(slots=True)
class NextCommit:
    """One commit of a tree: its stages, and the records that those apply."""

    stages: CommitStages
    records: list[Record]
    packed: PackedRecord | None = None
    received: Sequence[Record] = ()
    """All records of the batch whose turn it is, also those that wait."""
    late: list[Record] = field(init=False)
    """Those of ``records`` that earlier batches have brought."""

    def __post_init__(self) -> None:
        self.late = [record for record in self.records if record.wait is not None]

    @property
    def has_targets(self) -> bool:
        """Whether the disk has anything to do."""
        return any(self.stages.waiting) or bool(self.stages.files or self.stages.move)


def plan_pending(ctx: Context, shared: SharedTree, checks: OpeningChecks) -> NextCommit | None:
    """The commit of the pending entries that have become ready; None if none has."""
    candidates = candidates_of(ctx, shared, with_faults=True)
    facts = gather_facts(ctx, shared, checks, candidates, {record.source for record in candidates}, None)
    plan = plan_commit(shared.tree, shared.pending, candidates, facts)
    make_wait(ctx, shared, plan.waits)
    if not plan.ready:
        return None
    merged, records = _merge(ctx, shared, checks, plan, PackedEntries.of([record.entry for record in plan.ready]))
    return NextCommit(CommitStages.of(merged), records)


def plan_batch(ctx: Context, batch: IncomingBatch, checks: OpeningChecks) -> NextCommit:
    """The commit of a batch, and of the pending entries that are ready with it and need no content."""
    shared, source = batch.shared, _source_of(ctx, batch)
    adopt_standing(ctx, batch, ctx.now)
    checks.note_entries(shared, batch.key, batch.entries)
    entries = batch.relevant.unpacking_at(shared.pending.by_path).unpacking_at(batch.failed)
    if needs_all_entries(ctx, shared, checks, source.session):
        entries = entries.unpacking()
    # Another batch may have brought more meanwhile. No local change gives way to what was replaced since.
    compared = compare_with(shared.tree, entries).without_stale()
    news = compared.entries.filter_exceptions(lambda entry: is_news(shared.tree.get(entry.path), entry))
    if shared.pending.drop_unprotected(entry for entry in news.exceptions if shared.pending.find(entry) is None):
        shared.caught_up.missed(ctx.now)
    staged = [shared.pending.add(entry, source, is_staged=True) for entry in news.exceptions]
    unstaged = _add_unstaged(ctx, batch, source)
    note_outcomes(
        ctx, shared, {record: Outcome.FAILED for record in staged if record.path in batch.failed}, batch.failed
    )
    packed = PackedRecord(news.packed(), source)
    plan = _plan(ctx, shared, checks, staged, unstaged, packed)
    if batch.move_digest is not None:
        is_usual = not (packed.entries or unstaged or needs_all_entries(ctx, shared, checks, source.session))
        if (move := planned_move(shared, plan, staged, batch.move_digest) if is_usual else None) is not None:
            return NextCommit(CommitStages([[]], {}, move=MoveTargets(move)), staged, received=staged)
        split_move(ctx, shared, staged + unstaged)
        return NextCommit(CommitStages([], {}), [], received=staged + unstaged)
    if packed.entries and not plan.admits(packed):
        staged += [shared.pending.add(entry, source, is_staged=True) for entry in packed.entries]
        plan = _plan(ctx, shared, checks, staged, unstaged, packed := PackedRecord(NO_ENTRIES, source))
    make_wait(ctx, shared, plan.waits)
    if len(staged) != len(news.exceptions) or plan.ready.keys() != set(staged):
        news = packed.entries + [record.entry for record in plan.ready]
    merged, records = _merge(ctx, shared, checks, plan, news, source, compared)
    return NextCommit(CommitStages.of(merged), records, packed, staged + unstaged)


def _source_of(ctx: Context, batch: IncomingBatch) -> Source:
    pending, peer = batch.shared.pending, ctx.cluster.cluster_state.sessions.get(batch.key[0])
    pending.arrivals += 1
    closed = {entry.path: entry for entry in batch.closed}
    carries_closed = peer is not None and ctx.supports(peer, CLOSED_ANCESTORS)
    return Source(batch.key[0], batch.last_part or batch.number, pending.arrivals, ctx.now, closed, carries_closed)


def _add_unstaged(ctx: Context, batch: IncomingBatch, source: Source) -> list[Record]:
    """Record the entries of a batch whose content was not fetched. A local change that one equalled may be gone."""
    shared, records = batch.shared, list[Record]()
    for entry, wait in (*batch.unstaged.values(), *((entry, None) for entry in batch.standing)):
        if not is_news(shared.tree.get(entry.path), entry):
            continue
        records.append(record := shared.pending.add(entry, source, is_staged=False))
        if wait is None:
            continue
        if wait.reason is Reason.REFUSED and (record.wait is None or record.wait.is_due(ctx.now)):
            shared.pending.set_wait(record, failure(ctx, record, wait))
        elif record.wait is None:
            make_wait(ctx, shared, {record: wait})
    return records


def _plan(
    ctx: Context,
    shared: SharedTree,
    checks: OpeningChecks,
    staged: Sequence[Record],
    unstaged: Sequence[Record],
    packed: PackedRecord,
) -> Plan:
    """Plan a batch's records. Ordinary changes only look at the paths above them, however much is pending."""
    candidates = [record for record in (*staged, *unstaged) if record.wait is None and record in shared.pending]
    if len(shared.pending) > len(candidates):
        is_ordered = any(record.entry.is_pointer or record.entry.deleted for record in candidates)
        if is_ordered or True in packed.entries.deleted or checks.of(shared):
            others = set(unstaged)
            candidates += (record for record in candidates_of(ctx, shared, with_faults=False) if record not in others)
    sources = {packed.source, *(record.source for record in candidates)}
    facts = gather_facts(ctx, shared, checks, candidates, sources, set(staged))
    return plan_commit(shared.tree, shared.pending, candidates, facts)


def _merge(
    ctx: Context,
    shared: SharedTree,
    checks: OpeningChecks,
    plan: Plan,
    entries: PackedEntries,
    source: Source | None = None,
    compared: Comparison | None = None,
) -> tuple[MergePlan, list[Record]]:
    """Merge the ready entries with the tree. Returns the result, and the ready records that are part of it.

    ``source``: that of the packed entries. ``compared``: see `make_plan`.
    """
    if (rejoin := shared.stale_rejoin) is not None:  # a file may have been found since its deletion arrived
        entries = entries.filter_exceptions(lambda entry: not rejoin.beats(shared.tree.get(entry.path), entry))
    changes, rule = shared.tree.changes, merge_rule(shared, ctx.day(ctx.now))
    unknown = checks.end(shared, [record.entry for record in plan.facts.openings if record in plan.ready])
    entries += make_way(ctx, shared, entries, rule.one, ctx.now)
    set_obsolete_aside(ctx, shared, entries, ctx.now)
    rule = rule._replace(blind=blind_replacements(ctx, shared, entries))
    followed = with_followed_renames(shared, entries)
    current = compared if shared.tree.changes == changes else None
    merged = make_plan(shared.tree, followed.entries, shared.receives_only, rule, current)
    keep_old_names(merged, followed.new_names)
    keep_closed(merged, _closed_directories({record.source for record in plan.ready} | ({source} if source else set())))
    confine(ctx, shared, merged, unknown)
    if shared.stale_rejoin is not None:
        shared.stale_rejoin.made.update(*merged.conflict_copies.values())
    left = dict.fromkeys(merged.postponed, Wait(Reason.NOT_EMPTY))
    left |= dict.fromkeys(followed.unfinished, Wait(Reason.NEXT_COMMIT))
    make_wait(ctx, shared, {record: left[record.path] for record in plan.ready if record.path in left})
    return merged, [record for record in plan.ready if record.path not in left]


def _closed_directories(sources: Iterable[Source]) -> list[Entry]:
    return [entry for source in sorted(sources, key=lambda source: source.arrival) for entry in source.closed.values()]
