"""The entries that commits have confined lately, or could not confine, for the status (decision 157)."""

from __future__ import annotations

import time
from collections.abc import Iterable

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, Target, TreePath, is_copy
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.rights_version import was_confined

_WARNING_LIFETIME = 24 * 3600 * SECOND
_MAX_NAMED = 10
_CONFINED = (
    "restricted, so that the wider permissions which another host gave to a directory above don't expose them: "
    "to share them, run chmod on this host; this warning ends after a day"
)
_SHOWN = (
    "more users can now reach these mounts or hard links, which are not synced, because another host gave a "
    "directory above wider permissions: if that is wrong, run chmod on this host"
)


class _Warning:
    """A warning that names the latest paths, and lasts for a day after the last."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._named: tuple[str, ...] = ()
        self._count = self._expires_at = 0

    def add(self, label: str) -> None:
        if (now := time.monotonic_ns()) >= self._expires_at:
            self._named, self._count = (), 0
        if label not in self._named:
            self._named, self._count = (label, *self._named)[:_MAX_NAMED], self._count + 1
        self._expires_at = now + _WARNING_LIFETIME

    @property
    def lines(self) -> tuple[str, ...]:
        if time.monotonic_ns() >= self._expires_at:
            return ()
        more = f" and {self._count - _MAX_NAMED:,} more" if self._count > _MAX_NAMED else ""
        return (f"{', '.join(self._named)}{more}: {self._text}",)


class Confinements:
    """Those of one tree. They are not saved."""

    def __init__(self) -> None:
        self._confined, self._shown = _Warning(_CONFINED), _Warning(_SHOWN)

    def note(self, old: Entry, gid: int) -> None:
        """An entry was confined, and has this group now."""
        group = "" if gid == old.gid else f", group {old.gid}"
        self._confined.add(f"{display_path(old.path)} (was {old.mode:04o}{group})")

    def note_shown(self, path: TreePath) -> None:
        """An unsynced entry can't be confined, since its inode is reached from outside the tree, too."""
        self._shown.add(display_path(path))

    def note_applied(self, targets: Iterable[Target], applied: Iterable[Entry]) -> None:
        """Note the synced entries that the node has confined in a commit."""
        confined = [target for target in targets if was_confined(target.entry, target.expected)]
        paths = set(PackedEntries.of(applied).paths) if confined else set()
        for entry, old in ((target.entry, target.expected) for target in confined if target.entry.path in paths):
            if old is not None and old.dot == entry.dot:
                self.note(old, entry.gid)
            elif is_copy(entry):
                self._confined.add(display_path(entry.path))

    @property
    def warnings(self) -> tuple[str, ...]:
        """Any thread."""
        return self._confined.lines + self._shown.lines
