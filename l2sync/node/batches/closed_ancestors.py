"""Keeps a conflict from bringing a file out of a closed directory into one that was opened meanwhile (decision 135).

Each batch carries the closed directories above its files. A receiver that has opened one of them, and has deleted or
changed the file, gives the sender's version to its owner only, or to root if the directory kept the owner out. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set

from msgspec.structs import replace

from l2sync.base.display_path import display_path
from l2sync.frames.ping_extensions import CLOSED_ANCESTORS
from l2sync.modtree import (
    Entry,
    Kind,
    Order,
    TreePath,
    VersionVector,
    ancestors,
    as_written,
    copy_of,
    directories_above,
    lingering,
    merge,
)
from l2sync.modtree.generations import writes
from l2sync.modtree.merge import graves, has_beaten, is_copy, supersedes
from l2sync.modtree.opened_directory import (
    FILES,
    NOT_OWNER,
    admits_owner,
    as_marked,
    is_closed,
    is_marked,
    opens,
    owner_only,
    root_only,
    widens,
)
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.replaced_directory import is_provisional, kept_closed
from l2sync.modtree.replicas import lineage
from l2sync.node.base.context import Context
from l2sync.node.tree.late_deletions import stamps
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch
from .merge_plan import MergePlan, is_news

_DIR = Kind.DIR
_WITH_CONTENT = FILES | {Kind.LINK}


def closed_ancestors(shared: SharedTree, entries: Sequence[Entry]) -> list[Entry]:
    """The closed directories above a batch's living entries that it lacks. Even a pointer goes out of turn.

    One that a joining tree withholds goes without its version, so that it replaces nothing.
    """
    entries = PackedEntries.of(entries)
    above = directories_above(entries.alive().paths)
    found = map(shared.tree.get, sorted(above.difference(one.path for one in entries.exceptions if one.kind is _DIR)))
    closed = (one for one in found if one is not None and is_closed(one) and one.version.dots)
    return [replace(one, version=VersionVector(), dot=(0, 0)) if shared.withholds(one.path) else one for one in closed]


def relied_on(ctx: Context, batch: IncomingBatch, merged: Iterable[Entry]) -> frozenset[TreePath] | None:
    """See `Commit.relied_on`. It is unknown for 0.2.0, and if directories of other batches are merged, too."""
    peer = ctx.cluster.cluster_state.sessions.get(batch.key[0])
    others = {one for one in PackedEntries.of(merged).exceptions if one.kind is _DIR}
    others -= {one for one in batch.relevant.exceptions if one.kind is _DIR}
    if others or peer is None or not ctx.supports(peer, CLOSED_ANCESTORS):
        return None
    get = batch.shared.tree.get
    return frozenset(one.path for one in batch.closed if not one.version.dots or is_news(get(one.path), one))


def as_directory(entry: Entry) -> Entry:
    """A tombstone counts, too: a deleted directory gets its permissions while something in it is alive."""
    return lingering(entry) if entry.deleted else entry


def opened_here(shared: SharedTree, closed: Entry) -> Entry | None:
    """This node's entry for another node's closed directory, if it is more open and stays so in a merge."""
    mine = shared.tree.get(closed.path)
    if mine is None or not opens(closed, mine := as_directory(mine)):
        return None
    if supersedes(mine, closed):
        return mine
    return None if merge(as_written(mine), as_written(closed)).winner.dot == closed.dot else mine


def possible_openers(shared: SharedTree, closed: Entry, opened: Entry) -> set[int]:
    """The lineages of the other nodes that have written a directory since it was closed."""
    derived = graves(opened.version) | stamps(opened.version)
    later = (replica for replica, counter in writes(opened.version) if counter > closed.version.counter(replica))
    return {lineage(one) for one in later if one not in derived and not shared.write_counter.is_own(one)}


def sessions_of(ctx: Context, shared: SharedTree, openers: Set[int]) -> list[int]:
    """The sessions of those possible openers that can be asked."""
    online = {lineage(state.replica): peer.session for peer, state in ctx.sharing(shared)}
    return [online[one] for one in sorted(openers & online.keys())]


def awaited_hosts(ctx: Context, shared: SharedTree, openers: Set[int]) -> list[str]:
    """The names of the nodes that may be among the openers, and can't be asked now, but later.

    A lineage doesn't tell its node, so any that is away or left out may be the one. If there is none, the lineage has
    ended with its index, and nobody can tell any more what it has removed.
    """
    if len(sessions_of(ctx, shared, openers)) == len(openers):
        return []
    unheard = (peer.name for peer in ctx.online() if not peer.pinged)
    return sorted(ctx.may_return().union(unheard, (peer.name for peer, _ in ctx.left_out(shared))))


def note_wait(ctx: Context, hosts: Sequence[str]) -> str:
    """Record that a symbolic link waits for the `awaited_hosts`. Returns the reason, with the remedy."""
    ctx.awaited.update(hosts)
    return f"{' or '.join(hosts)} may have removed this link while it was private; bring back, forget or ban that host"


def is_other_content(mine: Entry | None, theirs: Entry) -> bool:
    """Whether their entry is a file or symbolic link whose content is not at its path here."""
    return theirs.kind in _WITH_CONTENT and (mine is None or not mine.same_content(theirs))


def keep_closed(plan: MergePlan, closed: Iterable[Entry]) -> None:
    """A closed directory of the sender or of this node keeps its rights if it lingers in place of a file."""
    theirs = {one.path: one for one in closed if one.version.dots and not is_provisional(one)}
    for path in theirs.keys() | {path for path, one in plan.targets.items() if one.kind is _DIR and not plan.yields}:
        entry, known = plan.view(path), theirs.get(path) or plan.standing(path)
        if entry is not None and (kept := kept_closed(entry, known, path in plan.gave_way)) is not None:
            plan.targets[path] = kept
            plan.gave_way.add(path)


def protect_survivors(
    plan: MergePlan, merged: Iterable[Entry], closed: Iterable[Entry], unconfirmed: Set[TreePath]
) -> None:
    """Restrict the plan's files that their sender has in a closed directory, and that were not opened here with it.

    ``merged``: the entries that the plan was made of. ``closed``: the closed directories of their batch.
    ``unconfirmed``: the files that an absent opener may have removed, or that no user has opened.
    """
    opened = {one.path: one for one in closed if _is_opened(plan, one)}
    if opened:
        plan.unpack()
    for theirs in merged if opened else PackedEntries.of(merged).exceptions:
        if theirs.kind not in FILES:
            continue
        mine, target = plan.standing(theirs.path), plan.targets.get(theirs.path)
        # Of two merges of one write, the winner rule takes the one with the wider mode, or else the greater owner.
        if mine is not None and mine.dot == theirs.dot and target is not None:
            _restrict(plan, target, as_marked(target, target))
        if not (above := [opened[path] for path in ancestors(theirs.path) if path in opened] if opened else ()):
            continue
        to_root = any(admits_owner(one, plan.view(one.path) or one, theirs) for one in above)
        winner = plan.view(theirs.path)
        if winner is None or winner.dot != theirs.dot:
            target = plan.targets.get(copy_of(theirs).path)
        elif is_copy(theirs) or theirs.path in unconfirmed or (mine and _undoes(plan, mine, theirs, to_root)):
            target = plan.targets.get(theirs.path)
        else:
            continue
        if target is not None:
            _restrict(plan, target, root_only(target) if to_root else owner_only(target))


def report_restricted(ctx: Context, shared: SharedTree, plan: MergePlan) -> None:
    """Warn of the restricted files in a commit."""
    private = (one for one in plan.targets.values() if not one.mode & NOT_OWNER and one.kind in FILES)
    if files := [one for one in private if is_marked(one)]:
        ctx.notify("files_restricted", "warning", tree=shared.name, count=len(files), path=display_path(files[0].path))


def _is_opened(plan: MergePlan, theirs: Entry) -> bool:
    """Whether this node's directory stays more open than theirs. One that is about to give way to theirs doesn't."""
    mine = plan.standing(theirs.path)
    if mine is None or supersedes(theirs, mine) or not opens(theirs, plan.view(theirs.path)):
        return False
    return mine.dot == theirs.dot or plan.rule.one(as_written(mine), as_written(theirs)).winner.dot != theirs.dot


def _undoes(plan: MergePlan, mine: Entry, theirs: Entry, admits_its_owner: bool) -> bool:
    """Whether their file undoes a deletion, a replacement or a restriction. Their node may have merged both already."""
    concurrent = mine.version.compare(theirs.version) is Order.CONCURRENT
    if mine.deleted:
        return concurrent or has_beaten(theirs, mine) or not mine.version.dots
    if not mine.version.dots or (admits_its_owner and theirs.uid != mine.uid):  # no dots: a restore has given it up
        return True
    if widens(mine, theirs):
        return True
    return not mine.same_content(theirs) and (concurrent or plan.view(copy_of(mine).path) is not None)


def _restrict(plan: MergePlan, target: Entry, restricted: Entry) -> None:
    """Replace a target by its restricted version, if that keeps out anybody else."""
    if target.kind in FILES and (target.mode, target.uid) != (restricted.mode, restricted.uid):
        plan.targets[target.path] = restricted
        plan.gave_way.add(target.path)
