"""Decides whether a tree is privileged, and refuses entries that could give other hosts root's power here (decision
61).
"""

from __future__ import annotations

import os
import sqlite3
import stat
from collections.abc import Iterable
from pathlib import Path

from l2sync.modtree import ROOT, Entry, TreePath, borrowed_group, refusal
from l2sync.modtree.codec import packed_attributes
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.damage import is_damage
from l2sync.store.index.database_format import read_only
from l2sync.store.index.index import Index

_OTHERS_WRITE = 0o022
_OWN_FILE = "it is one of l2sync's own files on this host (allow_identity = true syncs these too)"
_META = "unprivileged"
_OPENED = (
    "on another host, the root has owner {uid}:{gid} and mode {mode:04o}: do the same here by hand (chown, chmod), "
    "or set privileged = true"
)


def only_root_writes(status: os.stat_result) -> bool:
    """Whether a directory belongs to root, and nobody else may write to it.

    If there is an access control list, the group's bits of the mode are its mask: it grants no more than these.
    """
    return status.st_uid == 0 and not stat.S_IMODE(status.st_mode) & _OTHERS_WRITE


def privileged_by_default(once_unprivileged: bool, root: os.stat_result) -> bool:
    """Whether a tree without the setting `privileged` is privileged, by its past and by the status of its root."""
    return not once_unprivileged and only_root_writes(root)


def was_unprivileged(index: Path) -> bool:
    """Whether an index records that its tree was once unprivileged. Writes nothing, and an agent may use the index.

    Raises OSError, sqlite3.Error.
    """
    if not index.exists():
        return False
    try:
        with read_only(index) as database:
            return any(value for (value,) in database.execute("SELECT value FROM meta WHERE key = ?", (_META,)))
    except sqlite3.Error as error:
        if is_damage(error):  # the agent starts a new one
            return False
        raise


def record_unprivileged(index: Index) -> None:
    """Record that a tree was once unprivileged. Raises sqlite3.Error."""
    index.set_meta(_META, "1")


class Privileges:
    """Decides for one tree. ``option``: the setting `privileged`; None: decided by who may write to the root.

    A tree that was once found unprivileged stays so, whatever mode its root gets, until the configuration changes. Else
    another host could make it privileged by changing the root.
    """

    def __init__(
        self, option: bool | None, index: Index, withheld: tuple[TreePath, ...] = (), name: str = "NAME"
    ) -> None:
        self._command = f"l2sync config set tree.{name}.privileged true"
        self._index = index
        self.withheld = withheld
        """The agent's own files in the tree, which no other host may change."""
        self.configure(option)

    def configure(self, option: bool | None) -> None:
        """Take up another setting `privileged`."""
        self._option = option
        self.privileged = option
        """Whether the tree is privileged; None before it was first seen."""

    def look(self, beneath: Beneath) -> None:
        """Check who may write to the root now. Raises OSError, sqlite3.Error."""
        if self._option is not None or self.privileged is False:
            return
        recorded = self.privileged is None and bool(self._index.meta(_META))
        self.privileged = privileged_by_default(recorded, os.fstat(beneath.fd))
        if not self.privileged and not recorded:
            record_unprivileged(self._index)

    def refused(self, entries: Iterable[Entry], beneath: Beneath) -> dict[TreePath, str]:
        """The entries of other hosts that are refused here, with the reason. Raises OSError."""
        batch = PackedEntries.of(entries)
        found = {path: _OWN_FILE for path in batch.paths if path in self.withheld} if self.withheld else {}
        if not self.privileged:  # only its owner can get a plain entry refused
            batch = batch.unpacking([isinstance(one, bytes) and packed_attributes(one)[1] == 0 for one in batch.items])
        # In a privileged tree, few entries have to be checked at all.
        entries = [one for one in batch.exceptions if not self.privileged or not one.path or one.mode & stat.S_ISGID]
        rows = self._index.rows(entry.path for entry in entries) if entries else {}
        for entry in entries:
            row = rows.get(entry.path)
            if (why := self._why(entry, row.entry() if row is not None else None, beneath)) is not None:
                found[entry.path] = why
        return found

    def refuses(self, entry: Entry, beneath: Beneath) -> str | None:
        """Why an entry that is to be restored is refused; None if it isn't. Raises OSError."""
        return self._why(entry, None, beneath)

    def _why(self, entry: Entry, before: Entry | None, beneath: Beneath) -> str | None:
        if entry.deleted or self._option:
            return None
        reason = self._objection(entry, before, beneath)
        return reason and f"{reason}; on each host: {self._command}"

    def _objection(self, entry: Entry, before: Entry | None, beneath: Beneath) -> str | None:
        lets_others_write = entry.uid != 0 or entry.mode & _OTHERS_WRITE
        if entry.path == ROOT and lets_others_write and only_root_writes(os.fstat(beneath.fd)):
            return _OPENED.format(uid=entry.uid, gid=entry.gid, mode=entry.mode)
        if self.privileged:
            return borrowed_group(entry, before)
        return refusal(entry, before, lambda key: self._keeps(entry.path, key, beneath))

    def _keeps(self, path: TreePath, key: bytes, beneath: Beneath) -> bool:
        try:
            return beneath.system(path).xattrs.keeps(key)
        except OSError:
            return True
