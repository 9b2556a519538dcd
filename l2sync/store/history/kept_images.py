"""Turns kept versions into before-images, as an undo log has them, so that a plan can restore them."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from l2sync.modtree import Entry, Kind, TreePath, pack_entry, parent, unfit
from l2sync.modtree.acl import ACCESS_ACL, with_mode
from l2sync.store.fs.chunker import Unsettled, hash_file
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature
from l2sync.store.index.index import Index
from l2sync.store.owners.owner_map import NoAccount

from .kept_states import KeptState, KeptStates
from .restore import RestoreResult, for_each_state


class _NotSynced(Exception):
    """A commit can't restore a version, because it writes and replaces only what is synced."""


def kept_images(
    states: KeptStates, index: Index, is_unsynced: Callable[[TreePath, Kind], bool], keeps_replaced: bool
) -> tuple[dict[TreePath, bytes], RestoreResult] | None:
    """The images of the versions that may come back and of all directories above them, and the expected result.

    None if only `copy_back` can restore them. ``keeps_replaced``: whether a commit keeps the files that it replaces.
    Raises OSError.
    """
    images, result = dict[TreePath, bytes](), RestoreResult()

    def image_of(entry: Entry) -> bytes:
        # A list with a wider mask than the mode's would open the file on each host, until the mode is set.
        xattrs = tuple(
            (key, with_mode(value, entry.mode) if key == ACCESS_ACL else value) for key, value in entry.xattrs
        )
        try:
            entry = index.owners.portable(replace(entry, xattrs=xattrs))
        except NoAccount:
            raise _NotSynced from None
        if is_unsynced(entry.path, entry.kind) or unfit(entry) is not None:
            raise _NotSynced
        return pack_entry(entry)

    def add(state: KeptState) -> None:
        row = index.row(state.kept.path)
        indexed = row.signature if row is not None and row.alive else None
        if indexed != (state.standing and signature(state.standing)) or (state.standing and not keeps_replaced):
            raise _NotSynced
        image = image_of(_with_chunks(state, states))
        for path, _, missing in (level for level in state.levels if level.path not in images):
            row = index.row(path)
            if missing is not None and (row is None or not row.alive):
                images[path] = image_of(missing)
                result.changed.append(path)
            elif missing is None and row is not None and states.above.checked.as_indexed(path):
                images[path] = row.packed
            else:
                raise _NotSynced
        images[state.kept.path] = image
        result.changed.append(state.kept.path)

    try:
        for_each_state(states, result, add)
    except _NotSynced, Unsettled:
        return None
    return images, result


def _with_chunks(state: KeptState, states: KeptStates) -> Entry:
    """Raises Unsettled, OSError."""
    assert state.entry is not None, "only a mass deletion's restore has kept directories"
    if state.entry.kind is not Kind.FILE:
        return state.entry
    with opened(states.beneath.open(parent(state.kept.place), DIRECTORY)) as place:
        read = hash_file(state.kept.id, place, states.beneath.home.xattrs, wait=False)
    return replace(state.entry, size=read.status.st_size, chunks=read.chunks)
