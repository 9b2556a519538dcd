"""Names the files that agents of 0.3.0 have restricted to their owners, until a user changes them."""

from __future__ import annotations

from l2sync.base.display_path import display_path
from l2sync.modtree import TreePath
from l2sync.modtree.codec import DOT_COUNT_AT, RIGHTS_AT
from l2sync.modtree.opened_directory import NOT_OWNER
from l2sync.modtree.packed_entries import Item, PackedEntries, as_entry
from l2sync.modtree.restriction_marks import is_restricted

from .index import Index

_MAX_NAMED = 50
_LOW_MODE_BYTE = RIGHTS_AT.start + 1
_ADVICE = (
    "restricted to the owner, or to root, by l2sync 0.3.0: on any host, restore each file's permissions with chmod, "
    "chown or setfacl, or touch it to leave it restricted"
)


class RestrictedFiles:
    """The restricted files of one tree."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._paths: set[TreePath] | None = None
        self.warnings: tuple[str, ...] = ()
        """As `check` has found them last. Any thread."""

    def note(self, applied: PackedEntries) -> None:
        """These entries were committed. A peer that is not upgraded yet may have restricted some."""
        if self._paths is not None:
            entries = map(as_entry, filter(_may_be_restricted, applied.items))
            self._paths.update(entry.path for entry in entries if is_restricted(entry))

    def check(self) -> None:
        """Set ``warnings``. Raises sqlite3.Error."""
        if self._paths is None:
            entries = self._index.private()
        else:
            entries = (row.entry() for row in self._index.rows(self._paths).values())
        self._paths = {entry.path for entry in entries if is_restricted(entry)}
        named = ", ".join(map(display_path, sorted(self._paths)[:_MAX_NAMED]))
        more = f" and {len(self._paths) - _MAX_NAMED:,} more" if len(self._paths) > _MAX_NAMED else ""
        self.warnings = (f"{named}{more}: {_ADVICE}",) if named else ()


def _may_be_restricted(item: Item) -> bool:
    return not isinstance(item, bytes) or (item[DOT_COUNT_AT] > 1 and not item[_LOW_MODE_BYTE] & NOT_OWNER)
