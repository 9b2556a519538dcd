"""The version of a path's rights: which changes of owner, group, mode, ACLs and capabilities it includes. Pure.

Each change leaves marks in the path's version vector, under reserved replica ids (decision 158). So a merge can tell a
version that has changed a right from one that only carries it along. Agents that know nothing of marks pass them on.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from blake3 import blake3
from msgspec.structs import replace

from .access import Access
from .acl import ACLS
from .attribute_clock import FILE_IDS
from .entry import OWNER_NAMES, Entry, Kind, Observation, had_other_acl
from .permissions import confined, revokes, with_access
from .replicas import lineage
from .version import MOST_COUNT, MOST_DOTS, VersionVector

CAPABILITY = b"security.capability"
_CHANGES, _MERGES = FILE_IDS[1::2], FILE_IDS[2::2]
"""The marks of users' writes, and those of merges. Agents of 0.3.0 tell only these two kinds apart."""
_OWNER, _GROUP = _CHANGES[:2]
"""Their counters are Lamport timestamps, which a ``chown`` and a ``chgrp`` advance."""
_TICK = 1 << 24
"""One step of those clocks. The remainder is a hash of the new owners, which orders concurrent changes."""
_GRANTS, _REVOCATIONS, _REPLACEMENTS = _CHANGES[2 : 1 << 15], _CHANGES[1 << 15 : 1 << 16], _CHANGES[1 << 16 :]
"""Each replica has one id in each. Nearly all marks of 0.3.0 count as replacements."""
_CONFINEMENTS = _REVOCATIONS[0]
_MAX_DOTS_BY_REPLICA = 16
"""A longer vector gets marks for each lineage, not for each replica id. Else a busy file would fill it."""


class ChangedInPlace(Observation, frozen=True):
    """An observation of other rights on the inode that the index has. Only root and the owner can cause one."""


class Changes(NamedTuple):
    """The kinds of change that one version includes, and another lacks."""

    owner: bool
    group: bool
    grant: bool
    """Mode, ACLs or capabilities were changed, and nobody lost by it."""
    revocation: bool
    """They were changed otherwise."""
    replacement: bool
    """Another inode with other rights took the path. Whoever may write to the directory can do that."""


def rights(entry: Observation) -> tuple[Access, bytes | None]:
    """Mode, owner, group and ACLs; and capabilities."""
    return Access.of(entry), dict(entry.xattrs).get(CAPABILITY)


def differs_only_in_rights(old: Entry, new: Entry) -> bool:
    """Whether two versions have the same content, time, hard links and other extended attributes."""
    of_rights = (*ACLS, CAPABILITY, OWNER_NAMES)
    before, after = ([pair for pair in entry.attributes if pair[0] not in of_rights] for entry in (old, new))
    return old.same_content(new) and (old.mtime_ns, old.link_group, before) == (new.mtime_ns, new.link_group, after)


def with_rights_version(new: Entry, old: Entry | None, in_place: bool = False) -> Entry:
    """A write over ``old``, with marks if it has other rights. ``in_place``: see `ChangedInPlace`."""
    if old is None or new.deleted or new.found or _has_rights_of(new, old):
        return new
    if old.kind is not new.kind or not in_place:
        return replace(new, version=_with_mark(new.version, _REPLACEMENTS, new.dot))
    version = _with_new_owners(new.version, old, new)
    (before, old_capability), (after, capability) = rights(old), rights(new)
    if revokes(before, after) or old_capability not in (None, capability):
        version = _with_mark(version, _REVOCATIONS, new.dot)
    elif (before._replace(uid=new.uid, gid=new.gid), old_capability) != (after, capability):
        version = _with_mark(version, _GRANTS, new.dot)
    if new.kind is not Kind.DIR and differs_only_in_rights(old, new):
        version = _with_content_dots(version, new.dot, _content_dots(old) or [old.dot])
    return replace(new, version=version)


class RightsChange(NamedTuple):
    """What `with_rights_version` adds to a short vector for one change in place of a file's mode or owners."""

    clocks: tuple[int, ...]
    """Those of owner and group that advance."""
    tie_break: int
    mark: int | None
    """The id for the grant or revocation; None if the mode stays."""

    @classmethod
    def of(cls, old: Observation, new: Observation, replica: int) -> RightsChange:
        """The change between two files without extended attributes, made under a replica id."""
        ids = _REVOCATIONS if revokes(Access.of(old), Access.of(new)) else _GRANTS
        return cls(_changed_clocks(old, new), _tie_break(new), None if old.mode == new.mode else _mark(replica, ids))

    def apply(self, dots: dict[int, int], old_dot: tuple[int, int], dot: tuple[int, int]) -> None:
        """Turn the vector of a write, which has ``old_dot``, into that of this change over it."""
        has_rights_only = dots.get(_rights_only_id(old_dot[0])) == old_dot[1]
        kept = _writers_of_content(tuple(dots)) if has_rights_only else []
        _advance(dots, *dot)
        if not kept:
            _advance(dots, _content_id(old_dot[0]), old_dot[1])
        if not kept or all(dots[mark] <= dots[writer] for writer, mark in kept):
            _advance(dots, _rights_only_id(dot[0]), dot[1])
        for clock in self.clocks:
            dots[clock] = min(((dots.get(clock, 0) + 1) // _TICK + 1) * _TICK + self.tie_break, MOST_COUNT)
        if self.mark is not None:
            dots[self.mark] = max(min(dots.get(self.mark, 0) + 1, MOST_COUNT), dot[1])


def _advance(dots: dict[int, int], replica: int, count: int) -> None:
    if count > dots.get(replica, 0):
        dots[replica] = count


def _has_rights_of(new: Entry, old: Entry) -> bool:
    if old.deleted:
        return (new.mode, new.uid, new.gid) == (old.mode, old.uid, old.gid) and not had_other_acl(old, new)
    return rights(new) == rights(old)


def _with_new_owners(version: VersionVector, old: Entry, new: Entry) -> VersionVector:
    for clock in _changed_clocks(old, new):
        ticks = _incremented(version, clock).counter(clock) // _TICK + 1
        version = version.advance(clock, min(ticks * _TICK + _tie_break(new), MOST_COUNT))
    return version


def _changed_clocks(old: Observation, new: Observation) -> tuple[int, ...]:
    return (_OWNER,) * (new.uid != old.uid) + (_GROUP,) * (new.gid != old.gid)


def _tie_break(new: Observation) -> int:
    return int.from_bytes(blake3(b"owners %d %d" % (new.uid, new.gid)).digest(length=8)) % _TICK


def as_confined(entry: Entry, directory: Entry) -> Entry:
    """The same write, `confined` by a directory. It supersedes ``entry``, and all nodes derive the same."""
    narrower = with_access(entry, confined(Access.of(entry), Access.of(directory)), directory)
    if rights(narrower) == rights(entry):
        return entry
    return replace(narrower, version=_incremented(_with_new_owners(entry.version, entry, narrower), _CONFINEMENTS))


def was_confined(new: Entry, old: Entry | None) -> bool:
    """Whether a version includes an `as_confined` that the old one lacks."""
    return new.version.counter(_CONFINEMENTS) > (0 if old is None else old.version.counter(_CONFINEMENTS))


def with_reissued_marks(reissued: Entry, entry: Entry, replica: int, final: int, dot: tuple[int, int]) -> Entry:
    """``reissued``, in which ``dot`` has made the changes of ``entry`` by a replica's writes after number ``final``."""
    version = reissued.version.cut(_rights_only_id(replica), final).cut(_content_id(replica), final)
    for ids in (_GRANTS, _REVOCATIONS, _REPLACEMENTS):
        if version.counter(mark := _mark(replica, ids)) > final:
            version = _with_mark(version.cut(mark, final), ids, dot)
    if reissued.dot == dot:
        version = _with_content_dots(version, dot, _content_dots(entry))
    return replace(reissued, version=version)


def with_merge_mark(version: VersionVector, result: Entry) -> VersionVector:
    """A vector with the mark of a merge that has this result. All nodes derive the same."""
    access, capability = rights(result)
    return _incremented(version, _mark((*access, capability), _MERGES))


def has_merge_mark(version: VersionVector, unseen_by: VersionVector | None = None) -> bool:
    """Whether a vector has the mark of any merge; if another vector is given, of one that it lacks."""
    seen = unseen_by or VersionVector()
    return any(replica in _MERGES and count > seen.counter(replica) for replica, count in version.dots)


def unseen_changes(entry: Entry, other: Entry) -> Changes:
    """The changes that a version includes, and the other lacks."""
    return _changes(tuple(replica for replica, count in entry.version.dots if count > other.version.counter(replica)))


@lru_cache(256)
def _changes(unseen: tuple[int, ...]) -> Changes:
    kinds = (any(replica in ids for replica in unseen) for ids in (_GRANTS, _REVOCATIONS, _REPLACEMENTS))
    return Changes(_OWNER in unseen, _GROUP in unseen, *kinds)


def is_changed_in_place(old: Entry, new: Entry) -> bool:
    """Whether marks show that a later version's other rights were set on the inode, by root or its owner."""
    if not _are_in_place(unseen_changes(new, old), new.uid != old.uid):
        return False
    # Another host may have made a file of its own with the same content.
    return new.kind is Kind.DIR or new.dot == old.dot or has_seen_content(old, new)


def is_file_changed_in_place(
    old: Mapping[int, int], new: Mapping[int, int], dot: tuple[int, int], has_new_user: bool
) -> bool:
    """`is_changed_in_place`, by the short vectors of two different writes to a file. ``dot``: that of the new one."""
    unseen = tuple([replica for replica, count in new.items() if count > old.get(replica, 0)])
    if not _are_in_place(_changes(unseen), has_new_user) or new.get(_rights_only_id(dot[0])) != dot[1]:
        return False
    is_seen = [old.get(writer, 0) >= new[mark] for writer, mark in _writers_of_content(tuple(new))]
    return bool(is_seen) and all(is_seen)


def _are_in_place(changes: Changes, has_new_user: bool) -> bool:
    return any(changes) and not changes.replacement and (changes.owner or not has_new_user)


def has_seen_content(entry: Entry, other: Entry) -> bool:
    """Whether ``other`` has only changed rights, and ``entry`` includes the write that made its content."""
    dots = _content_dots(other)
    return bool(dots) and all(entry.version.counter(replica) >= count for replica, count in dots)


def _content_dots(entry: Entry) -> list[tuple[int, int]]:
    """If a write has only changed rights: the dot of its content, and those of former contents. Else none."""
    version, (replica, number) = entry.version, entry.dot
    # A full vector drops dots, and may have dropped the one that matters.
    if len(version.dots) >= MOST_DOTS // 2 or version.counter(_rights_only_id(replica)) != number:
        return []
    counts = ((writer, version.counter(_content_id(writer))) for writer, _ in version.dots)
    return [(writer, count) for writer, count in counts if count]


@lru_cache(256)
def _writers_of_content(replicas: tuple[int, ...]) -> list[tuple[int, int]]:
    """Those of a vector's replicas whose `_content_id` it has too, each with that."""
    return [(writer, _content_id(writer)) for writer in replicas if _content_id(writer) in replicas]


def _with_content_dots(version: VersionVector, dot: tuple[int, int], dots: list[tuple[int, int]]) -> VersionVector:
    """A vector whose `_content_dots` are these. They are left out unless it includes all, as after a reissue."""
    is_included = all(0 < count <= version.counter(replica) for replica, count in dots)
    if not dots or not is_included or len(version.dots) >= MOST_DOTS // 2:
        return version
    marks = [(_content_id(replica), count) for replica, count in dots]
    return version.join(VersionVector((*marks, (_rights_only_id(dot[0]), dot[1]))))


@lru_cache(1024)
def _rights_only_id(replica: int) -> int:
    """Its counter is the number of the replica's last write that changed nothing but rights."""
    return int.from_bytes(blake3(b"rights only %d" % replica).digest(length=8))


@lru_cache(1024)
def _content_id(replica: int) -> int:
    """Its counter is the number of the replica's last write whose content such a write has kept."""
    return int.from_bytes(blake3(b"content %d" % replica).digest(length=8))


def _with_mark(version: VersionVector, ids: range, dot: tuple[int, int]) -> VersionVector:
    replica, number = dot
    # A host that was rolled back repeats its numbers, but not its replica ids.
    mark = _mark(replica if len(version.dots) <= _MAX_DOTS_BY_REPLICA else lineage(replica), ids)
    return _incremented(version, mark).advance(mark, number)


def _mark(name: object, ids: range) -> int:
    """One of the ids, but for the first."""
    return ids[1 + int.from_bytes(blake3(b"rights %a" % (name,)).digest(length=8)) % (len(ids) - 1)]


def _incremented(version: VersionVector, replica: int) -> VersionVector:
    count = version.counter(replica)
    if len(version.dots) >= MOST_DOTS // 2:  # a full vector drops its lowest counters
        count = max(counter for _, counter in version.dots)
    return version.advance(replica, min(count + 1, MOST_COUNT))
