"""Chooses which entries of an incoming batch are new here, and of which of those the content is worth fetching."""

from __future__ import annotations

from functools import partial

from l2sync.modtree import Entry, Kind, Order, TreePath, ancestors, looks_new
from l2sync.modtree.opened_directory import is_closed
from l2sync.modtree.order import must_follow
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import compare_with
from l2sync.node.api import Persist
from l2sync.node.base.context import Context
from l2sync.node.safety.rollback import check_incoming
from l2sync.node.tree.merge_plan import is_news
from l2sync.node.tree.pending_set import Reason, Wait
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch
from .local_facts import incomplete_peer
from .partial_peers import relay_filter


def choose_relevant(ctx: Context, batch: IncomingBatch, now: int) -> None:
    """Divide the entries that say something new here into ``batch.relevant``, ``standing`` and ``unstaged``.

    A tree that is paused, or not scanned yet, takes none. A comparison of trees brings them later.
    """
    shared = batch.shared
    check_incoming(ctx, shared, batch.entries)
    batch.passed_over = shared.paused is not None or not shared.scanned
    if batch.passed_over:
        shared.caught_up.missed(now)
        return
    entries = batch.entries.unpacking_at(shared.pending.by_path)
    if exclude := shared.setup.exclude:
        entries = entries.select([not exclude(path) for path in entries.paths])
    entries = shared.ignored.without_ignored(entries, ctx.name)
    if shared.stale_rejoin is not None or shared.receives_only:
        entries = entries.unpacking()
    entries = compare_with(shared.tree, entries).without_stale().entries
    batch.closed = tuple(entry for entry in entries.exceptions if entry.kind is Kind.DIR and is_closed(entry))
    news = entries.filter_exceptions(partial(_news, shared))
    if shared.first_merge is not None:
        shared.first_merge.listed(batch.entries.paths, news)
    if shared.receives_only:
        batch.standing = tuple(entry for entry in news if _is_standing(shared, entry))
        news = news.without({entry.path for entry in batch.standing})
    batch.has_pointers = any(entry.is_pointer for entry in news.exceptions)
    batch.unstaged = _sure_to_wait(ctx, batch, news, now)
    batch.relevant = news.without(batch.unstaged)


def _sure_to_wait(
    ctx: Context, batch: IncomingBatch, news: PackedEntries, now: int
) -> dict[TreePath, tuple[Entry, Wait]]:
    """The entries that the planner is bound to make wait until they are sent again. Fetching them would be in vain."""
    shared, found = batch.shared, dict[TreePath, tuple[Entry, Wait]]()
    if shared.sends_only:
        refusal = Wait(Reason.REFUSED, error=Reason.REFUSED.value)
        found |= {entry.path: (entry, refusal) for entry in news if _would_change(shared, entry)}
    if (is_relayed := relay_filter(ctx, shared, batch.key[0])) is not None:
        found |= {entry.path: (entry, Wait(Reason.RELAYED)) for entry in filter(is_relayed, news.exceptions)}
    found |= {entry.path: (entry, Wait(Reason.CATCH_UP)) for entry in _too_early(ctx, batch, news, now)}
    for entry in news.exceptions if shared.pending else ():
        record = shared.pending.find(entry)
        if record is not None and record.wait is not None and record.error and not record.wait.is_due(now):
            found[entry.path] = entry, record.wait
    return found


def _too_early(ctx: Context, batch: IncomingBatch, news: PackedEntries, now: int) -> list[Entry]:
    """The pointers of a source that is incomplete, and what is in the directories that it renames.

    The catch-up begins now, not at the batch's commit.
    """
    shared = batch.shared
    if (peer := incomplete_peer(ctx, shared, *batch.key)) is None:
        return []
    if batch.has_pointers:
        shared.caught_up.defer(peer, batch.number, now)
    elif peer.session not in shared.caught_up.deferred:
        return []
    deferred = (record.entry for record in shared.pending if record.reason is Reason.CATCH_UP)
    renamed = {entry.path for entry in (*news.exceptions, *deferred) if _is_new_renamed_directory(shared, entry)}
    entries = news if renamed else news.exceptions
    return [entry for entry in entries if entry.is_pointer or not renamed.isdisjoint(ancestors(entry.path))]


def _is_new_renamed_directory(shared: SharedTree, entry: Entry) -> bool:
    if entry.kind is not Kind.DIR or not must_follow(entry):
        return False
    return (mine := shared.tree.get(entry.path)) is None or mine.kind is not Kind.DIR


def _would_change(shared: SharedTree, entry: Entry) -> bool:
    """Whether an entry would change what a send-only tree has of its own."""
    mine = shared.tree.get(entry.path)
    return looks_new(mine, entry) and (mine is None or bool(mine.version.dots))


def adopt_standing(ctx: Context, batch: IncomingBatch, now: int) -> None:
    """Adopt ``batch.standing``. This is part of the commit: until then, the origin may reissue its versions."""
    shared = batch.shared
    adopted = [(entry, shared.tree.get(entry.path)) for entry in batch.standing if _is_standing(shared, entry)]
    if adopted:
        shared.peers_in_sync.clear()
        shared.adopt(adopted, now)
        ctx.emit(Persist(shared.name, tuple(entry for entry, _ in adopted), shared.counter))


def _is_standing(shared: SharedTree, entry: Entry) -> bool:
    mine = shared.tree.get(entry.path)
    return shared.local_only.equals(entry) and (mine is None or mine.version.compare(entry.version) is Order.BEFORE)


def _news(shared: SharedTree, entry: Entry) -> bool:
    mine = shared.tree.get(entry.path)
    if shared.stale_rejoin is not None:
        shared.stale_rejoin.hear(mine, entry, shared.replica)
    return is_news(mine, entry) and (shared.stale_rejoin is None or not shared.stale_rejoin.beats(mine, entry))
