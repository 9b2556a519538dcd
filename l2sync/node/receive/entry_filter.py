"""Chooses which entries of an incoming batch this node takes."""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import partial

from l2sync.modtree import Entry, Kind, Order, TreePath, ancestors, directories_above, looks_new
from l2sync.modtree.merge import has_replaced, merge
from l2sync.modtree.opened_directory import FILES, is_closed, opens
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import compare_with
from l2sync.node.api import Persist
from l2sync.node.base.context import Context
from l2sync.node.base.probe import digest_in_pieces
from l2sync.node.deletions.deletion_guard import as_peers_have_it
from l2sync.node.safety.rollback import check_incoming
from l2sync.node.tree.merge_plan import is_news
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch
from .orphans import release_orphans
from .partial_peers import without_relayed_openings, without_relayed_pointers
from .pointer_filter import CATCHING_UP, without_early_pointers

_SENDS_ONLY = 'changes of other hosts are not taken here: direction = "send"'


def choose_relevant(ctx: Context, batch: IncomingBatch, withheld: Container[TreePath], now: int) -> None:
    """Set ``batch.relevant`` to the entries that say something new here, and ``batch.put_off`` to those tried later.

    A tree that is paused, or not scanned yet, takes none. A comparison of trees brings them later.
    ``withheld``: the paths that wait for an opening.
    """
    shared = batch.shared
    check_incoming(ctx, shared, batch.entries)
    batch.passed_over = shared.paused is not None or not shared.scanned
    if batch.passed_over:
        shared.caught_up.missed(now)
        return
    entries = batch.entries.unpacking_at(shared.path_failures.failing)
    if exclude := shared.setup.exclude:
        entries = entries.select([not exclude(path) for path in entries.paths])
    entries = _without_ignored(ctx, shared, entries, now)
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
    if shared.sends_only:
        _decline(shared, news := news.unpacking(), now)
    news = without_relayed_openings(ctx, batch, without_relayed_pointers(ctx, batch, news))
    release_orphans(shared, news, withheld, now)
    held = [entry.path for entry in news.exceptions if _held_back(shared, entry, now)]
    batch.put_off |= {path: shared.path_failures.failing[path].reason for path in held}
    news = news.without(batch.put_off)
    batch.has_pointers = any(entry.is_pointer for entry in news.exceptions)
    batch.relevant = PackedEntries.of(without_early_pointers(ctx, batch, news))


def _without_ignored(ctx: Context, shared: SharedTree, entries: PackedEntries, now: int) -> PackedEntries:
    taken = shared.ignored.without_ignored(entries, ctx.name)
    if taken is not entries and shared.path_failures.failing:  # they may have failed before they were ignored
        shared.path_failures.applied(set(entries.paths).difference(taken.paths), now)
    return taken


def adopt_standing(ctx: Context, batch: IncomingBatch, now: int) -> None:
    """Adopt ``batch.standing``. This is part of the commit: until then, the origin may reissue its versions."""
    shared = batch.shared
    adopted = [(entry, shared.tree.get(entry.path)) for entry in batch.standing if _is_standing(shared, entry)]
    if adopted:
        shared.peers_in_sync.clear()
        shared.adopt(adopted, now)
        ctx.emit(Persist(shared.name, tuple(entry for entry, _ in adopted), shared.counter))
    if changed := [entry.path for entry in batch.standing if is_news(shared.tree.get(entry.path), entry)]:
        batch.put_off.update(dict.fromkeys(changed, CATCHING_UP))
        shared.caught_up.skip(changed, now)


def without_held_paths(batch: IncomingBatch, entries: Sequence[Entry]) -> Sequence[Entry]:
    """Put off the entries to which a held change must not give way.

    To merge an entry, the held change gets a version. If that opens a directory, it shows the files whose deletions are
    held. A file in a closed directory's place does so, too: it lingers as a directory with its own permissions. Only
    an entry that keeps somebody out goes on. And other rights of a deleted file are no edit. A file that waits for
    its directory's closing must neither reach other nodes before that, nor come under the directory's other rights.
    """
    shared, known, get = batch.shared, batch.shared.local_only.known, batch.shared.tree.get
    if shared.holds.deletions is None:
        return entries
    files = {path: as_peers_have_it(get(path)) for path in shared.local_only.files()}
    displaced = {path for path, old in files.items() if old is not None and is_closed(old)}
    private = {path for path in files if shared.local_only.needs_held_directory(shared.tree, path)}
    holding = directories_above(private)
    held = ((known[one.path].seen, one) for one in entries if one.path in holding and one.path in known)
    private |= {theirs.path for mine, theirs in held if opens(mine, theirs) or opens(mine, get(theirs.path))}
    for entry in entries:
        if (standing := known.get(entry.path)) and (old := as_peers_have_it(get(entry.path))):
            is_opened = (opens(old, standing.seen) or entry.path in displaced) and not opens(entry, old)
            latest = merge(old, entry).winner if has_replaced(old, entry) else entry
            is_same_write = entry.kind in FILES and latest.dot == old.dot and not old.same_state(latest)
            if is_opened or (is_same_write and standing.kind is Kind.TOMBSTONE):
                batch.put_off[entry.path] = CATCHING_UP
        replaces = entry.path in private or (entry.kind is not Kind.DIR and entry.path in holding)
        above = () if entry.deleted else ancestors(entry.path)
        if replaces or any(one in private or one in displaced for one in above):
            batch.put_off[entry.path] = CATCHING_UP
    return [entry for entry in entries if entry.path not in batch.put_off]


def _is_standing(shared: SharedTree, entry: Entry) -> bool:
    mine = shared.tree.get(entry.path)
    return shared.local_only.equals(entry) and (mine is None or mine.version.compare(entry.version) is Order.BEFORE)


def _decline(shared: SharedTree, news: Sequence[Entry], now: int) -> None:
    """Refuse entries that would change a send-only tree: each counts as a failure of its path."""
    for entry in news:
        mine = shared.tree.get(entry.path)
        if not looks_new(mine, entry) or (mine is not None and not mine.version.dots) or _held_back(shared, entry, now):
            continue
        shared.path_failures.cannot_apply(entry.path, _SENDS_ONLY, digest_in_pieces(entry), now, entry.deleted)


def _news(shared: SharedTree, entry: Entry) -> bool:
    mine = shared.tree.get(entry.path)
    if shared.stale_rejoin is not None:
        shared.stale_rejoin.hear(mine, entry, shared.replica)
    return is_news(mine, entry) and (shared.stale_rejoin is None or not shared.stale_rejoin.beats(mine, entry))


def _held_back(shared: SharedTree, entry: Entry, now: int) -> bool:
    failures = shared.path_failures
    return entry.path in failures.failing and failures.held_back(entry.path, digest_in_pieces(entry), now)
