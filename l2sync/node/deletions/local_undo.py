"""Local changes that were never sent give way to what the other nodes have."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

import msgspec

from l2sync.base.display_path import display_path
from l2sync.base.pause_text import paused_predicate
from l2sync.modtree import ROOT, Entry, Kind, Observation, Resolution, Target, TreePath, ancestors, as_written
from l2sync.modtree.merge import has_replaced, merge
from l2sync.node.api import Answer, Commit, Persist, Request, SetAside, UndoRequest
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeReadiness, readiness
from l2sync.node.tree.local_only import Standing
from l2sync.node.tree.shared_tree import SharedTree

from .deletion_guard import undone, unversioned

_Merge = Callable[[Entry | None, Entry], Resolution]


def make_way(ctx: Context, shared: SharedTree, entries: Sequence[Entry], rule: _Merge, now: int) -> list[Entry]:
    """Move local changes out of the way of entries that are about to be committed (decision 62).

    Returns further entries to commit: directories of the other nodes that were deleted here and are needed again.
    ``rule``: how the entries will be merged.
    """
    if not (known := shared.local_only.known):
        return []
    going, needed = set[TreePath](), dict[TreePath, Entry]()
    given = {entry.path for entry in entries}
    for entry in entries:
        if (standing := known.get(entry.path)) is not None:
            if standing.kind is Kind.TOMBSTONE and _as_it_is(shared, entry):
                continue  # it stays missing, so it needs no directory either
            going.add(entry.path)
            _note_overtaken(shared, entry.path, standing)
        for above in ancestors(entry.path) if _needs_parent(shared.tree.get(entry.path), entry, rule) else ():
            if above in known and known[above].kind is not Kind.DIR:
                going.add(above)
                old = shared.tree.get(above)
                if old is not None and old.kind is Kind.DIR and above not in given:
                    needed[above] = old
    closed = {entry.path for entry in entries if entry.kind is not Kind.DIR}
    going.update(
        path
        for path, standing in known.items()
        if standing.kind is not Kind.TOMBSTONE and not closed.isdisjoint(ancestors(path))
    )
    let_go(ctx, shared, going, {entry.path for entry in entries if entry.kind is Kind.DIR}, now)
    return list(needed.values())


def _needs_parent(mine: Entry | None, theirs: Entry, rule: _Merge) -> bool:
    """Whether their entry puts something on the disk. A write that loses to our deletion only extends its vector."""
    if theirs.deleted or mine is None or not mine.deleted or not mine.version.dots:
        return not theirs.deleted
    winner, copies = rule(mine, as_written(theirs))
    return not winner.deleted or bool(copies)


def _note_overtaken(shared: SharedTree, path: TreePath, standing: Standing) -> None:
    """Remember the version that a held deletion has taken. `PendingDeletions` deletes it when the hold ends.

    Other nodes may still have it staged. The entry that replaces the deletion may include this version, but that can
    come from a merge alone.
    """
    old, overtaken = shared.tree.get(path), shared.local_only.overtaken
    if standing.kind is not Kind.TOMBSTONE or shared.receives_only or old is None:
        return
    if (before := overtaken.get(path)) is not None:  # it came back, and was deleted again
        old = msgspec.structs.replace(old, version=old.version.join(before.version))
    overtaken[path] = old


def _as_it_is(shared: SharedTree, entry: Entry) -> bool:
    """Whether an entry for a path that is missing here changes nothing: it is deleted, or only its version is new."""
    old = shared.tree.get(entry.path)
    if old is not None and entry.kind is not Kind.DIR and not entry.deleted and has_replaced(old, entry):
        entry = merge(old, entry).winner  # an older write, whose vector has grown in merges elsewhere
    return entry.deleted or (old is not None and old.same_state(entry))


@dataclass(slots=True)
class _Dropped:
    """What becomes of local changes that are dropped."""

    aside: list[TreePath] = field(default_factory=list)
    """Paths to move to `.l2sync/aside`."""
    entries: list[Entry] = field(default_factory=list)
    """Entries without a version, which the other nodes' versions replace."""
    made: list[Observation] = field(default_factory=list)
    """What becomes a version of this node."""
    replaced: list[Target] = field(default_factory=list)
    """Versions that a restore gives up, each with its entry without a version."""


def let_go(
    ctx: Context, shared: SharedTree, paths: Iterable[TreePath], staying: set[TreePath], now: int, undo: bool = False
) -> None:
    """Drop the local changes at these paths, so that the other nodes' versions replace them.

    What is there now is moved to `.l2sync/aside`, except for directories in ``staying``, which stay directories. In a
    tree that sends changes, a local change becomes a version now and is merged as any other. That holds for files that
    fell back to an older state, too, unless a user wants to ``undo`` that.
    """
    dropped, known = _Dropped(), shared.local_only.known
    undoing = undone(shared.tree, [change.seen for change in known.values() if change.seen is not None] if undo else ())
    for path in sorted(paths):
        standing = known.pop(path)
        if standing.kind is not Kind.TOMBSTONE and standing.seen is not None and not shared.receives_only:
            _send(shared, standing.seen, path in undoing, dropped)
        else:
            _give_up(shared, path, standing, path in staying, dropped)
    _forget_below(shared, dropped.aside)
    entries = dropped.entries
    for entry in entries:
        shared.tree.put(entry)
    entries += shared.observe(dropped.made, shared.author(ctx.name), now, ctx.day(now))
    if entries:
        ctx.emit(Persist(shared.name, tuple(entries), shared.counter))
    keep_directories(ctx, shared, dropped.replaced)
    if dropped.aside:
        buried = tuple(path for path in dropped.aside if path in shared.tree)
        digests = {path: shared.tree.entry_digest(path) for path in dropped.aside}
        ctx.emit(SetAside(shared.name, digests, False, buried))
    if dropped.aside or entries:
        shared.changed_at = now


def _send(shared: SharedTree, seen: Observation, undo: bool, dropped: _Dropped) -> None:
    """A local change in a tree that sends changes becomes a version, unless it is to be undone."""
    old = shared.tree.get(seen.path)
    if undo and old is not None:
        dropped.entries.append(unversioned(seen, old))
        dropped.replaced.append(Target(old, dropped.entries[-1]))
    else:
        dropped.made.append(seen)


def _give_up(shared: SharedTree, path: TreePath, standing: Standing, stays: bool, dropped: _Dropped) -> None:
    """A local change gives way: a directory may keep its place, and all else is moved aside."""
    old = shared.tree.get(path)
    if standing.kind is not Kind.TOMBSTONE:
        same_kind = old is not None and old.kind is Kind.DIR and standing.kind is Kind.DIR
        if standing.seen is not None and (same_kind or stays or path == ROOT):
            dropped.entries.append(unversioned(standing.seen, old or Entry(path=path, kind=Kind.DIR)))
            return
        dropped.aside.append(path)
    if old is not None and not old.deleted:
        dropped.entries.append(unversioned(Observation(path=path, kind=Kind.TOMBSTONE), old))


def _forget_below(shared: SharedTree, aside: Iterable[TreePath]) -> None:
    """Forget the local changes in directories that are set aside, since they go with them."""
    for path in {below for top in aside for below in shared.local_only.below(top)}:
        if shared.local_only.known[path].kind is not Kind.TOMBSTONE:
            del shared.local_only.known[path]


def keep_directories(ctx: Context, shared: SharedTree, replaced: Iterable[Target]) -> None:
    """Give directories that only lost something their time and their version back.

    ``replaced``: each version that a restore has given up, with the entry without a version that the index has now.
    What was in a directory comes from the other nodes. Of the directory itself, they may know only an older version,
    with other rights.
    """
    still = [
        target
        for target in replaced
        if target.expected is not None and target.expected.kind is target.entry.kind is Kind.DIR
    ]
    if still:
        ctx.emit(Commit(shared.name, (ctx.cluster.session, 0), tuple(still)))


class LocalUndo(Component):
    """Undoes the local changes of a receive-only tree when a user asks for it."""

    def __init__(self, context: Context) -> None:
        self.ctx = context

    def submit(self, request: Request, now: int) -> None:
        """Undo the local changes at and below a path. The answer comes at once, before the content is back."""
        if not isinstance(request, UndoRequest):
            return
        ok, text = self._undo(self.ctx.trees[request.tree], request.path, now)
        self.ctx.emit(Answer(request.request, ok, text))

    def _undo(self, shared: SharedTree, path: TreePath, now: int) -> tuple[bool, str]:
        if shared.paused is not None:
            return False, f"{shared.name} is {paused_predicate(shared.paused)}"
        paths = shared.local_only.below(path)
        changes = list(shared.local_only.changes(shared.tree, path))
        if not paths:
            return False, f"{shared.name} has no local changes at this path"
        ready = [peer for peer, state in self.ctx.sharing(shared) if readiness(state) == TreeReadiness.READY]
        holders = shared.parts.by_holders(ready, (change.path for change in changes if change.what != "added"))
        if unavailable := holders.get(frozenset()):
            what = display_path(unavailable[0]) if ready else shared.name
            return False, f"no other host that has {what} is online, so nothing was undone: try again when one is"
        let_go(self.ctx, shared, paths, set(), now)
        self.ctx.notify("local_undone", "warning", tree=shared.name, count=len(changes))
        count = "one local change is" if len(changes) == 1 else f"{len(changes)} local changes are"
        if not changes:
            return True, f"{shared.name}: directories get back the times that they have on the other hosts"
        return True, f"{shared.name}: {count} undone; what was written here is in .l2sync/aside at the tree's root"
