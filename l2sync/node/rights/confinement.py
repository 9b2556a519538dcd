"""Confines the entries that another host could not know when it opened a directory above them (decision 157). Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from stat import S_IRWXG

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, TreePath, covers
from l2sync.modtree.opened_directory import exposes, opens
from l2sync.modtree.rights_version import as_confined
from l2sync.node.base.context import Context
from l2sync.node.tree.merge_plan import MergePlan
from l2sync.node.tree.shared_tree import SharedTree


def confine(ctx: Context, shared: SharedTree, plan: MergePlan, unknown: Mapping[TreePath, Iterable[TreePath]]) -> None:
    """Add the confined entries to a plan. ``unknown``: for each opening, the topmost paths that its writer lacks."""
    confined = set[TreePath]()
    # Those without a group's access first: else a file would get another's group in vain.
    for old in sorted(filter(None, map(plan.standing, unknown)), key=lambda entry: (entry.mode & S_IRWXG, entry.path)):
        directory, new = old.path, plan.view(old.path)
        if new is None or not opens(old, new):
            continue
        staying = (path for path in unknown[directory] if _dot(plan.view(path)) == _dot(plan.standing(path)))
        for path in sorted({*staying, *_own_copies(ctx, shared, plan, directory)}):
            entry = plan.view(path)
            is_exposed = entry is not None and entry.version.dots and exposes(old, new, entry)
            if entry is not None and is_exposed and (narrower := as_confined(entry, old)) is not entry:
                plan.take(narrower)
                confined.add(path)
    if confined:
        first = display_path(min(confined))
        ctx.notify("files_restricted", "warning", tree=shared.name, count=len(confined), path=first)


def _own_copies(ctx: Context, shared: SharedTree, plan: MergePlan, directory: TreePath) -> list[TreePath]:
    """The conflict copies of what a host that is joining, or rejoins stale, has in a directory of its own."""
    if shared.may_send(directory) and not shared.joining:
        return []
    planned = (path for copies in plan.conflict_copies.values() for path in copies)
    earlier = (path for path in shared.tree.conflicts if not shared.may_send(path) or _is_found_now(shared, path))
    copies = filter(None, (plan.view(path) for path in (*earlier, *planned) if covers(directory, path)))
    return [copy.path for copy in copies if copy.host == ctx.name]


def _is_found_now(shared: SharedTree, path: TreePath) -> bool:
    return shared.joining and (entry := shared.tree.get(path)) is not None and entry.found


def _dot(entry: Entry | None) -> tuple[int, int] | None:
    return None if entry is None else entry.dot
