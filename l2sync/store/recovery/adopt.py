"""Adopts what an interrupted commit has put in place: the index records it as that batch's, not as a user's change."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Collection

from l2sync.modtree import Entry, TreePath, may_follow, name, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.fsync import sync_tree
from l2sync.store.fs.holdings import is_already
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature, without_ctime
from l2sync.store.fs.timestamp_granularity import flag_if_racy
from l2sync.store.history.versions import Versions, lying_aside
from l2sync.store.index.index import Index
from l2sync.store.private_area import STAGING_AREA
from l2sync.store.staging.checked_directories import CheckedDirectories
from l2sync.store.staging.swap import DISPLACED, Swapper

from .finish_half_done import Finishing


def return_displaced(index: Index, swapper: Swapper) -> set[TreePath]:
    """Put files back whose successors had not got their paths yet, which a scan would take for deletions.

    Returns their directories. Never raises OSError.
    """
    beneath, touched = swapper.beneath, set[TreePath]()
    for system, batch, child, sig in lying_aside(beneath):
        if not child.startswith(DISPLACED):
            continue
        wanted = {entry.path for entry in index.journal.entries([os.fsdecode(batch)]) if not entry.deleted}
        paths = [path for path, _, one in index.signatures(wanted) if one and without_ctime(one) == without_ctime(sig)]
        with contextlib.suppress(OSError), Directories(beneath, fixed=True) as directories:
            if (path := next((path for path in paths if directories.stat(path) is None), None)) is not None:
                with opened(system.open(STAGING_AREA + b"/" + batch, DIRECTORY)) as area:
                    swapper.put_back(
                        child, area, name(path), CheckedDirectories(directories, index.row).enter_for(path)
                    )
                touched.add(parent(path))
    return touched


def give_back(index: Index, swapper: Swapper, versions: Versions) -> None:
    """Put files back that a commit was not meant to replace. Never raises OSError.

    A user had saved such a file while the commit exchanged it, and the agent was killed before it saw that. A file
    whose old place is taken becomes a kept version, even if no versions are kept.
    """
    beneath = swapper.beneath
    aside = {without_ctime(sig): (system, batch, child) for system, batch, child, sig in lying_aside(beneath)}
    if not aside:
        return
    wanted = {entry.path for entry in index.journal.entries()}
    places = [(path, without_ctime(sig)) for path, sig in index.seen() if without_ctime(sig) in aside]
    with (
        contextlib.suppress(OSError),
        Directories(beneath, fixed=True) as directories,
        versions.keeping_anyway(beneath) as keeping,
    ):
        checked = CheckedDirectories(directories, index.row)
        for path, sig in places:
            system, batch, child = aside[sig]
            if path in wanted:
                continue
            with contextlib.suppress(OSError), opened(system.open(STAGING_AREA + b"/" + batch, DIRECTORY)) as area:
                if os.stat(child, dir_fd=area, follow_symlinks=False).st_nlink > 1:
                    continue  # it still has another name
                if child.startswith(DISPLACED) and directories.stat(path) is not None:
                    continue  # a command has replaced it
                try:
                    swapper.put_back(child, area, name(path), checked.enter_for(path))
                except OSError:  # also if a directory above is not as indexed
                    keeping.move(child, area, path, "")
        keeping.sync()


def adopt(
    index: Index, swapper: Swapper, batches: Collection[str] | None = None, touched: Collection[TreePath] = ()
) -> list[Entry]:
    """Record the journaled entries that stand on disk but not in the index. Returns them.

    ``batches``: only the journals of these; None: all. They are closed at the end. Without this, the next scan would
    make new versions of these files, and a half-done batch would become a conflict. ``touched``: further
    directories whose time the commit has changed.
    """
    adopted: dict[TreePath, tuple[Entry, bytes]] = {}
    beneath, started = swapper.beneath, time.time_ns()
    with Directories(beneath, fixed=True) as directories:
        journaled = index.journal.entries(batches)
        finishing = Finishing(journaled, index, swapper, directories)
        finishing.run()
        for entry in journaled:
            try:
                sig = _standing(entry, index, directories)
            except OSError:
                continue
            if sig is not None:
                adopted[entry.path] = (entry, sig)
        finishing.restore_times(adopted, touched)
    _leave_unlinked(index, adopted)
    if adopted:
        sync_tree(beneath, adopted)  # before the index records them: the interrupted commit may not have synced them
        if tick := beneath.long_tick:
            adopted = {path: (entry, flag_if_racy(sig, started, tick)) for path, (entry, sig) in adopted.items()}
        index.put(list(adopted.values()))
    for batch in (None,) if batches is None else batches:
        index.journal.close(batch)
    return [entry for entry, _ in adopted.values()]


def _leave_unlinked(index: Index, adopted: dict[TreePath, tuple[Entry, bytes]]) -> None:
    """Don't adopt hard links that aren't linked yet: another batch brings them."""
    for label in {entry.link_group for entry, _ in adopted.values() if entry.link_group}:
        inodes = {
            row.entry().look(): row.signature[:8]
            for path, row in index.labelled(label).items()
            if path not in adopted and row.signature
        }
        for path, (entry, sig) in sorted(adopted.items()):
            if entry.link_group == label and inodes.setdefault(entry.look(), sig[:8]) != sig[:8]:
                del adopted[path]


def _standing(entry: Entry, index: Index, directories: Directories) -> bytes | None:
    """The signature of what stands at the path, if it is the entry and the index has something else. Else None."""
    row = index.row(entry.path)
    before = row.entry() if row is not None else None
    if before is not None and not may_follow(entry, before):
        return None  # a commit only replaces versions that the new one has seen, so a user did this
    if (status := directories.stat(entry.path)) is None:
        return b"" if entry.deleted and before is not None and not before.deleted else None
    sig = signature(status)
    if entry.deleted or (row is not None and row.alive and row.signature == sig):
        return None
    return sig if is_already(entry, status, directories) else None
