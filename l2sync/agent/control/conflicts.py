"""Conflict copies: listing them, and resolving conflicts."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from l2sync.agent.runtime.tree_executor import TreeExecutor
from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, Entry, TreePath, child_path, covers, name, parent
from l2sync.node.tree.conflict_copies import Conflict
from l2sync.schema.named import Named
from l2sync.schema.requests import ConflictCopy, Keep, Resolved
from l2sync.store import CannotResolve, Paused, locate_copies
from l2sync.store.private_area import COPY_AREA
from l2sync.store.root.mounts import View

from .path_names import Refusal


def copies_of(
    tree: str, root: Path, paths: Collection[TreePath], conflicts: Iterable[Conflict], mounts: View | None = None
) -> list[ConflictCopy]:
    """Describe the conflict copies at these paths that still exist, each by its place on disk. Any thread."""
    known = {copy.path: (one, copy) for one in conflicts for copy in one.copies}
    found = []
    aside = locate_copies(root, mounts or View(), paths) if paths else {}
    for path in paths:
        place = aside.get(path, path)
        try:
            status = os.lstat(os.path.join(os.fsencode(root), place))
        except OSError:
            continue
        copy = ConflictCopy(tree, str(root), place, status.st_size, status.st_mtime_ns)
        if path in known:
            conflict, entry = known[path]
            standing = conflict.standing
            now = () if standing is None else (standing.host, standing.size, standing.mtime_ns)
            copy = ConflictCopy(
                tree, str(root), place, status.st_size, status.st_mtime_ns, entry.host, conflict.path, *now
            )
        found.append(copy)
    return found


def names_copy_area(where: Named) -> bool:
    """Whether an argument is a path in a tree's copy area."""
    return any(COPY_AREA + b"/" in way for way in (where.path, where.real))


def copy_named(where: Named, copies: Iterable[ConflictCopy]) -> tuple[str, TreePath]:
    """The tree and the path of the copy that lies at ``where`` in a copy area. Raises Refusal if there is none."""
    for copy in copies:
        # The name of its folder is unique on the host, so it doesn't matter how the user has spelled the root.
        inside = copy.path[copy.path.rfind(COPY_AREA) :]
        if COPY_AREA in copy.path and any(way.endswith(inside) for way in (where.path, where.real)):
            return copy.tree, child_path(parent(TreePath(copy.of)), name(TreePath(copy.path)))
    raise Refusal("failed", f"{display_path(where.word or where.path)} is not a conflict copy: see l2sync conflicts")


def wanted(conflicts: Iterable[Conflict], path: TreePath, keep: Keep = "both") -> Iterator[Conflict]:
    """The conflicts at and below a path. If the path is a conflict copy, its conflict with only that copy.

    ``keep`` "this": with all copies, because the one that is named wins against all others.
    """
    for one in conflicts:
        if covers(path, one.path):
            yield one
        elif named := tuple(copy for copy in one.copies if covers(path, copy.path)):
            yield one if keep == "this" else one._replace(copies=named)


def choose(conflict: Conflict, keep: Keep, me: str, place: TreePath = ROOT) -> Entry:
    """Choose the version to keep: the newest of those that ``keep`` allows. ``me``: this node's name.

    ``place``: the path that the user has named.

    Raises CannotResolve if there is none.
    """
    versions = [*([conflict.standing] if conflict.standing is not None else []), *conflict.copies]
    if keep == "this":
        versions = [one for one in versions if one.path == place]
        if not versions:
            raise CannotResolve("name the file, or the conflict copy, that is to be kept")
    elif keep != "newest":
        versions = [one for one in versions if (one.host == me) == (keep == "ours")]
    if not versions:
        raise CannotResolve(f"no version of it was written {'here' if keep == 'ours' else 'on another node'}")
    return max(versions, key=lambda one: (one.mtime_ns, one is conflict.standing, one.path))


@contextmanager
def unguarded(resolved: set[TreePath], conflicts: Iterable[Conflict]) -> Iterator[None]:
    """Within the block, the copies of these conflicts are in `DeletionGuard.resolved`."""
    copies = {copy.path for conflict in conflicts for copy in conflict.copies} - resolved
    resolved |= copies
    try:
        yield
    finally:
        resolved -= copies


async def settle(
    tree_executor: TreeExecutor, root: Path, conflict: Conflict, keep: Keep, me: str, place: TreePath
) -> tuple[Resolved, list[TreePath]]:
    """Resolve one conflict; returns the result for the user, and the paths that have changed.

    ``place``: the path that the user has named.
    """
    path, standing, copies = conflict

    resolved, history = partial(Resolved, tree_executor.name, str(root), path), tree_executor.store.history
    try:
        if keep == "both":
            done = await tree_executor.worker.run(lambda: history.keep_all(copies))
            return resolved(paths=tuple(done.changed[1::2])), done.changed
        winner = choose(conflict, keep, me, place)
        done = await tree_executor.worker.run(lambda: history.keep_one(path, winner, standing, copies))
    except (CannotResolve, Paused, OSError) as error:
        return resolved(failed=(error.strerror if isinstance(error, OSError) else None) or str(error)), []
    lost = len(copies) - done.left - (winner is not standing) + (winner is not standing and standing is not None)
    return resolved(author=winner.host, mtime_ns=winner.mtime_ns, lost=lost, kept=done.kept), done.changed
