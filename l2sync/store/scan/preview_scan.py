"""Scans a tree without writing anything, neither to the tree nor to its index, which need not exist."""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from l2sync.modtree import Entry, Observation, TreePath, has_copy_name, unpack_entry
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.excluded_rows import forget_excluded
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.owner_switch import open_index
from l2sync.store.options import TreeOptions, exclude_of
from l2sync.store.root.marker import MARKER

from .scan_options import ScanOptions
from .scanner import Scanner


@dataclass(frozen=True, slots=True)
class PreviewScan:
    """The result of a preview. ``known``: what the index has. ``seen``: what differs from that."""

    known: dict[TreePath, Entry]
    seen: list[Observation]
    replica: int
    """The replica number under which this host would write."""
    passed_over: dict[TreePath, str]
    """Paths that could not be scanned, with the reason."""
    lost: bool
    """Whether the tree was kept in sync before, but its index is lost."""


def glance(root: Path, index: Path | None, options: TreeOptions, author: str | None = None) -> PreviewScan:
    """Scan a tree as the agent would at its start. ``index``: the path of its index, which no agent may use.

    Without one, the tree counts as new, whatever its marker says. ``author``: this node's name.
    File systems that are mounted within the tree aren't scanned. Raises OSError, sqlite3.Error.
    """
    with tempfile.TemporaryDirectory(prefix="l2sync-") as place:
        copy = Path(place, "index.db")
        for end in ("", "-wal"):
            if index is not None and os.path.exists(f"{index}{end}"):
                shutil.copyfile(f"{index}{end}", f"{copy}{end}")
        with closing(Beneath(root)) as beneath, closing(open_index(copy, options.owners_by_name, author)) as own:
            beneath.home.only_look(os.open(place, DIRECTORY))
            ignore = IgnoreMatcher(options.patterns, options.ignore_file, own, exclude_of(options))
            forget_excluded(own, ignore.exclude)
            ignore.refresh(beneath)
            found = Scanner(beneath, own, ignore, ScanOptions(options.devices)).whole()
            known = {entry.path: entry for entry in (unpack_entry(packed)[0] for packed in own.packed())}
            seen, unnamed = own.owners.outgoing(found.observations)
            passed_over = (
                found.unreadable | unnamed | dict.fromkeys(found.unsettled, "it is being changed at this moment")
            )
            lost = index is not None and not known and os.path.lexists(os.path.join(os.fsencode(root), MARKER))
            # The copy area is in the private directory, which a preview doesn't open.
            seen = [one for one in seen if not (options.copies_aside and one.deleted and has_copy_name(one.path))]
            return PreviewScan(known, seen, own.replica, passed_over, lost)
