"""The received entries that have to wait while a mass deletion is held here."""

from __future__ import annotations

from collections.abc import Sequence

from l2sync.modtree import Entry, Kind, TreePath, ancestors, directories_above
from l2sync.modtree.merge import has_replaced, merge
from l2sync.modtree.opened_directory import FILES, is_closed, opens
from l2sync.node.tree.shared_tree import SharedTree

from .deletion_guard import as_peers_have_it


def held_paths(shared: SharedTree, entries: Sequence[Entry]) -> set[TreePath]:
    """The paths of those entries to which a held change must not give way.

    To merge an entry, the held change gets a version. If that opens a directory, it shows the files whose deletions are
    held. A file in a closed directory's place does so, too: it lingers as a directory with its own permissions. Only
    an entry that keeps somebody out goes on. And other rights of a deleted file are no edit. A file that waits for
    its directory's closing must neither reach other nodes before that, nor come under the directory's other rights.
    """
    known, get, found = shared.local_only.known, shared.tree.get, set[TreePath]()
    if shared.holds.deletions is None:
        return found
    files = {path: as_peers_have_it(get(path)) for path in shared.local_only.files()}
    displaced = {path for path, old in files.items() if old is not None and is_closed(old)}
    private = {path for path in files if shared.local_only.needs_held_directory(shared.tree, path)}
    holding = directories_above(private)
    held = ((known[entry.path].seen, entry) for entry in entries if entry.path in holding and entry.path in known)
    private |= {theirs.path for mine, theirs in held if opens(mine, theirs) or opens(mine, get(theirs.path))}
    for entry in entries:
        if (standing := known.get(entry.path)) and (old := as_peers_have_it(get(entry.path))):
            is_opened = (opens(old, standing.seen) or entry.path in displaced) and not opens(entry, old)
            latest = merge(old, entry).winner if has_replaced(old, entry) else entry
            is_same_write = entry.kind in FILES and latest.dot == old.dot and not old.same_state(latest)
            if is_opened or (is_same_write and standing.kind is Kind.TOMBSTONE):
                found.add(entry.path)
        replaces = entry.path in private or (entry.kind is not Kind.DIR and entry.path in holding)
        above = () if entry.deleted else ancestors(entry.path)
        if replaces or any(path in private or path in displaced for path in above):
            found.add(entry.path)
    return found
