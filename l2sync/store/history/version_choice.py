"""Chooses the kept versions that a restore brings back."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.base.display_path import display_path
from l2sync.base.time_units import MS
from l2sync.modtree import Kind, TreePath
from l2sync.modtree.entry import deleted_content
from l2sync.modtree.replicas import lineage
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index

from .deletion_run import DeletionRun
from .kept import Kept
from .restore_directories import CannotRestore
from .versions import content_of, deletions_of, kept_copies_of, kept_versions


def versions_of_path(beneath: Beneath, path: TreePath, version: bytes | None) -> list[Kept]:
    """The named version, or the newest one of the path, or of each missing path below it. Raises CannotRestore."""
    found = sorted(kept_versions(beneath, path), key=lambda kept: kept.kept_ns)
    if own := [kept for kept in found if kept.path == path and version in (None, kept.id)]:
        return own[-1:]
    shown = display_path(path) or "/"
    if version is not None:
        for copy in kept_copies_of(beneath, path):
            if any(kept.id == version for kept in kept_versions(beneath, copy)):
                raise CannotRestore(f"that is a version of the conflict copy {display_path(copy)}: restore that path")
        raise CannotRestore(f"no version {display_path(version)} of {shown} is kept; l2sync versions lists them")
    newest = {kept.path: kept for kept in found}
    with Directories(beneath) as directories:
        gone = [kept for kept in newest.values() if directories.is_gone(kept.path)]
        if directories.is_gone(path) and (deletions := deletions_of(beneath, path)):
            gone = _taken_with(max(deletion.kept_ns for deletion in deletions), gone)
    if not gone:
        what = "no version of a missing file is kept below it" if newest else "no version of it is kept"
        raise CannotRestore(f"{shown}: {what}")
    return sorted(gone, key=lambda kept: kept.path)


def _taken_with(deleted_ns: int, gone: list[Kept]) -> list[Kept]:
    """The versions that a directory's deletion at this time took, without those that were deleted before."""
    run, taken = DeletionRun(deleted_ns // MS), list[Kept]()
    for kept in sorted(gone, key=lambda one: -one.kept_ns):
        if not run.reaches(kept.kept_ns // MS):
            break
        run.add(kept.kept_ns // MS)
        taken.append(kept)
    return taken


def deleted_versions(beneath: Beneath, index: Index, paths: Iterable[TreePath]) -> tuple[list[Kept], set[TreePath]]:
    """The deleted version of each of these paths at which nothing stands, and the paths of which none is kept."""
    with Directories(beneath) as directories:
        gone = {path for path in paths if directories.stat(path) is None}
    newest = dict[TreePath, Kept]()
    for kept in sorted(kept_versions(beneath, directories=True), key=lambda kept: -kept.kept_ns):
        if kept.path in gone and kept.path not in newest and _was_deleted(kept, index, beneath):
            newest[kept.path] = kept
    return [newest[path] for path in sorted(newest)], gone - newest.keys()


def _was_deleted(kept: Kept, index: Index, beneath: Beneath) -> bool:
    """Whether a path's deletion has taken this version. An earlier one must not forestall the host that keeps that."""
    if (row := index.row(kept.path)) is None:
        return True
    last = row.entry()
    content = deleted_content(last)
    if kept.kind is Kind.DIR:
        return content is None
    is_local = lineage(last.dot[0]) == lineage(index.replica)  # what a user deletes here is kept only elsewhere
    if is_local or not beneath.system(kept.path).times.same(last.mtime_ns, kept.mtime_ns):
        return False
    # An edit may keep the time, so that decides alone only if the tombstone names no content.
    return content is None or content_of(beneath, kept).startswith(content)
