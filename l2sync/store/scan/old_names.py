"""Holds the deletion of a moved file's old name while its new name can't be reported (decision 127).

Else other hosts would have the file under neither name. A held name counts as unreadable, so the index keeps its row.
That row and the disk tell all that is needed, also after a restart.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from l2sync.base.display_path import display_path
from l2sync.modtree import Kind, Observation, TreePath, ancestors, directories_above, name
from l2sync.modtree.opened_directory import opens
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signature, signed_ctime, signed_inode, signed_mtime, signed_size
from l2sync.store.fs.statx import birth_time
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index, Row

from .scan_result import ScanResult


class _NewName(NamedTuple):
    """What stands at a path that can't be reported. Size and time are those of its first failure."""

    path: TreePath
    inode: int
    """0 for a directory, as in a signature."""
    size: int
    mtime_ns: int
    is_listed: bool = True
    """Whether scans see what is in it, if it is a directory."""
    reason: str = ""


class OldNames:
    """The held old names of one tree. Its methods raise sqlite3.Error."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._failing: dict[TreePath, _NewName] = {}
        self.held: dict[TreePath, TreePath] = {}
        """For each held name, the new name that it waits for."""
        self.retracted: frozenset[TreePath] = frozenset()
        """The names that the last call has begun to hold, although an earlier scan has reported them."""

    @property
    def is_active(self) -> bool:
        """Whether an earlier scan has left a failure or an old name."""
        return bool(self._failing or self.held)

    def hold(
        self,
        beneath: Beneath,
        found: ScanResult,
        unnamed: Mapping[TreePath, str],
        unreadable: Mapping[TreePath, str],
        reported: Mapping[TreePath, tuple[bytes, Observation]],
    ) -> dict[TreePath, str]:
        """The paths of a scan that must not be reported, with the reason. Those that wait no more become unsettled.

        ``unnamed``: what the scan has read, but can't report. ``unreadable``: all that fails, whichever scan has met
        it. ``reported``: earlier results that the index lacks. A scan may have met the old name alone.
        """
        self.retracted = frozenset()
        if not (unreadable or self.is_active):
            return {}
        with Directories(beneath) as directories:
            has_news = self._note_failures(directories, found, unnamed, unreadable)
            seen = {path: one for path, (_, one) in reported.items() if path not in self.held} if has_news else {}
            seen |= {one.path: one for one in found.observations}
            waiting = dict(self._waiting(directories, seen.values())) if self._failing else {}
        openings = {top: new for path, new in waiting.items() for top in ancestors(path) if top in found.opened}
        openings = {top: new for top, new in openings.items() if top in seen and self._only_opens(seen[top])}
        waiting |= openings
        self.retracted = frozenset(path for path in waiting if path in reported and path not in self.held)
        kept = {path: new for path, new in self.held.items() if path in unreadable and path not in found.signatures}
        found.unsettled.update(path for path, new in kept.items() if new not in self._failing)
        self.held = kept | {path: new.path for path, new in waiting.items()}
        return {path: _reason(new, path in openings) for path, new in waiting.items() if path not in unnamed}

    def _note_failures(
        self,
        directories: Directories,
        found: ScanResult,
        unnamed: Mapping[TreePath, str],
        unreadable: Mapping[TreePath, str],
    ) -> bool:
        """Bring `_failing` up to date. Returns whether it has anything new."""
        before, has_news = self._failing, False
        self._failing = {path: new for path, new in before.items() if path in unreadable}
        for path, reason in (*found.unreadable.items(), *unnamed.items()):
            if path in found.signatures:
                signed = found.signatures[path][0]
            elif (status := directories.seen(path)) is not None:
                signed = signature(status)
            else:
                continue
            new = _NewName(path, signed_inode(signed), signed_size(signed), signed_mtime(signed) or 0)
            if (known := before.get(path)) is not None and known.inode == new.inode:
                new = known
            else:
                has_news = True
            self._failing[path] = new._replace(is_listed=path not in found.unreadable, reason=reason)
        return has_news

    def _waiting(self, directories: Directories, seen: Iterable[Observation]) -> Iterator[tuple[TreePath, _NewName]]:
        """The deletions that wait, and the observations that would remove a directory above one."""
        removals = {one.path: one for one in seen if one.kind is not Kind.DIR}
        if not (gone := [path for path, one in removals.items() if one.deleted]):
            return
        by_inode, by_time = dict[int, list[_NewName]](), dict[int, list[_NewName]]()
        for new in self._failing.values():
            by_inode.setdefault(new.inode, []).append(new)
            by_time.setdefault(new.mtime_ns, []).append(new)
        moved = dict[TreePath, _NewName]()
        for path, row in self._index.rows(directories_above(gone).intersection(removals).union(gone)).items():
            if row.alive:
                inode = signed_inode(row.signature)
                for new in by_inode.get(inode, ()) if inode else by_time.get(row.entry().mtime_ns, ()):
                    if new.path != path and _is_same(directories, row, new) and not self._is_known(new):
                        moved[path] = new
                        break
        if unlisted := {path: new for path, new in moved.items() if not (new.inode or new.is_listed)}:
            moved |= {path: unlisted[top] for path in gone for top in ancestors(path) if top in unlisted}
        yield from ((top, new) for path, new in moved.items() for top in ancestors(path) if top in removals)
        yield from moved.items()

    def _only_opens(self, directory: Observation) -> bool:
        """Whether a directory's new rights shut nobody out. Else they can't wait: new files rely on them."""
        return directory.kind is Kind.DIR and not opens(directory, self._index.entry(directory.path))

    def _is_known(self, new: _NewName) -> bool:
        """Whether other hosts have the file at that path already, as a hard link."""
        row = self._index.row(new.path) if new.inode else None
        return row is not None and row.alive and signed_inode(row.signature) == new.inode


def _is_same(directories: Directories, row: Row, new: _NewName) -> bool:
    """Whether a path has what a row had. They agree in the inode number, or in the time if the row has no such."""
    if row.kind is Kind.DIR or not new.inode:
        return row.kind is Kind.DIR and not new.inode
    old = row.entry()
    if old.mtime_ns == new.mtime_ns and (old.kind is not Kind.FILE or old.size == new.size):
        return True
    # It was written since, or a new file has got the number of a deleted one.
    return 0 < _birth_time(directories, new.path) <= (signed_ctime(row.signature) or 0)


def _birth_time(directories: Directories, path: TreePath) -> int:
    """In ns since 1970; 0 if it is unknown."""
    try:
        with opened(os.open(name(path), os.O_PATH | os.O_NOFOLLOW, dir_fd=directories.holder(path))) as fd:
            return birth_time(fd)
    except OSError:
        return 0


def _reason(new: _NewName, is_opening: bool) -> str:
    change = "opening" if is_opening else "deletion"
    return f"its {change} waits for the new name {display_path(new.path)}: {new.reason}"
