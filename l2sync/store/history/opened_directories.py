"""The permissions that directories had before other hosts opened them to more users.

A host that catches up may get a directory's new permissions before an older deletion in it. The deleted file was never
meant for the opened directory, so its record must name the former one (decision 131). They are one value of the index's
table ``meta``. All functions raise sqlite3.Error.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

import msgspec

from l2sync.base.time_units import SECOND
from l2sync.modtree import ROOT, Entry, Kind, Target, TreePath, ancestors
from l2sync.modtree.access import Access
from l2sync.store.index.index import Index
from l2sync.store.staging.checked_directories import indexed_access

from .exposure import agent_only, lets_more_through, stricter

_KEY = "opened"
_CLOCK_SKEW_S = 5
"""By how much another host's clock may be ahead."""
_MAX_OPENINGS = 1000
"""More are merged into one that closes the root."""


class _Opening(NamedTuple):
    """``at_s``: when the directory was last opened here (s since 1970)."""

    path: bytes
    former: Access
    at_s: int


def note_openings(index: Index, targets: Iterable[Target]) -> None:
    """Remember the directories that these targets open. Call it before they are committed."""
    new = [
        _Opening(target.entry.path, indexed_access(row), int(time.time()))
        for target in targets
        if _opens(target) and (row := index.row(target.entry.path)) is not None
    ]
    if not new:
        return
    openings = dict(_decode(index.meta(_KEY)))
    for one in new:
        earlier = openings.get(TreePath(one.path), one)
        openings[TreePath(one.path)] = one._replace(former=stricter(earlier.former, one.former))
    too_many = len(openings) > _MAX_OPENINGS
    _save(index, [_Opening(ROOT, agent_only(), new[-1].at_s)] if too_many else list(openings.values()))


def forget_openings(index: Index, in_sync_s: int) -> None:
    """The tree was in sync at this time (s since 1970), so no deletion is outstanding for earlier openings."""
    if openings := _decode(index.meta(_KEY)):
        _save(index, [one for one in openings.values() if one.at_s >= in_sync_s])


def former_access(index: Index, targets: Iterable[Target] | None) -> dict[TreePath, Access]:
    """The former permissions of the directories in which a target's change may be older than their opening.

    ``targets``: those of a commit; None if they are unknown.
    """
    openings = _decode(index.meta(_KEY))
    if targets is None or not openings:
        return {path: one.former for path, one in openings.items()}
    return {
        path: openings[path].former
        for target in targets
        if _replaces(target)
        for path in (target.entry.path, *ancestors(target.entry.path))
        if path in openings and _written_s(target.entry) <= openings[path].at_s + _CLOCK_SKEW_S
    }


def _replaces(target: Target) -> bool:
    old = target.expected
    return old is not None and not old.deleted and not old.same_content(target.entry)


def _opens(target: Target) -> bool:
    old, new = target.expected, target.entry
    if old is None or old.kind is not Kind.DIR or new.kind is not Kind.DIR:
        return False
    return lets_more_through(Access.of(old), Access.of(new))


def _written_s(entry: Entry) -> int:
    """When a change was made, by its author's clock (s since 1970). It may be too early."""
    return (entry.deleted_at or 0) if entry.deleted else entry.mtime_ns // SECOND


@lru_cache(maxsize=16)
def _decode(text: str | None) -> Mapping[TreePath, _Opening]:
    try:
        return {TreePath(one.path): one for one in msgspec.json.decode(text or "[]", type=list[_Opening])}
    except msgspec.DecodeError:
        return {}


def _save(index: Index, openings: list[_Opening]) -> None:
    index.set_meta(_KEY, msgspec.json.encode(openings).decode())
