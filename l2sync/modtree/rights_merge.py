"""Merges the rights of concurrent versions, apart from their content (decision 158). Pure.

The result keeps the winner's dot, and its vector gets a mark, so that it supersedes both. Only a change by a user can
add a right, and a version includes each such change once. So repeated merges end, also with those of earlier releases.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from .access import Access
from .acl import with_mode
from .attribute_clock import was_directory_since, writes
from .entry import Entry, Kind
from .opened_directory import opens
from .permissions import SET_ID, intersection, union, with_access
from .replicas import lineage
from .restriction_marks import is_restricted
from .rights_version import CAPABILITY, Changes, has_merge_mark, rights, unseen_changes, was_confined, with_merge_mark
from .version import VersionVector


def with_merged_rights(winner: Entry, versions: Iterable[Entry], vector: VersionVector) -> Entry:
    """The winner with the merged ``vector``, and with the changes of rights that the other versions include."""
    merged = winner
    for loser in versions:
        if loser is not winner and not winner.deleted and not loser.found:
            merged = _merged(merged, loser)
    return replace(merged, version=vector if rights(merged) == rights(winner) else with_merge_mark(vector, merged))


def narrowed_copy(copy: Entry, loser: Entry, winner: Entry) -> Entry:
    """The loser's conflict copy, without the rights that a concurrent change of the winner has revoked.

    Nodes may copy one loser before and after a narrowing. The marks make their copies merge to the narrowest.
    """
    changes = unseen_changes(winner, loser)
    is_revoked = changes.revocation or changes.replacement
    file = _narrowed(copy, winner) if is_revoked and not loser.found and _is_same_path(winner, loser) else copy
    is_derived = has_merge_mark(loser.version) or was_confined(loser, None) or is_restricted(loser)
    if rights(file) == rights(copy) and not is_derived:
        return copy
    return replace(file, version=with_merge_mark(copy.version, file))


def _merged(winner: Entry, loser: Entry) -> Entry:
    own, theirs = unseen_changes(winner, loser), unseen_changes(loser, winner)
    is_related = _is_same_path(loser, winner)
    is_replaced = own.replacement or theirs.replacement or loser.deleted
    if winner.kind is loser.kind is Kind.DIR:
        was_merged = not any((*own, *theirs)) and has_merge_mark(loser.version, winner.version)
        is_closer = opens(loser, winner) and not opens(winner, loser)
        is_other = theirs.replacement or (own.replacement and theirs.revocation) or not is_related
        if is_closer and (is_other or was_merged):
            return with_access(winner, Access.of(loser), loser)  # of two directories, the more closed one stands
        if is_replaced:
            return winner
    if not is_related:
        return winner
    if is_replaced:  # any user who may write to the directory may have chosen those rights, so none is added
        return _narrowed(winner, loser) if theirs.revocation or theirs.replacement else winner
    if any(theirs):
        return _with_changes(winner, loser, own, theirs)
    return _narrowed(winner, loser) if not any(own) and _may_be_unmarked_change(loser, winner) else winner


def _is_same_path(other: Entry, entry: Entry) -> bool:
    """Whether ``other`` is a version of the same file or directory, or a file's tombstone: they share a replica."""
    if other.deleted:
        is_same_kind = entry.kind is not Kind.DIR and not was_directory_since(other, entry)
    else:
        is_same_kind = other.kind is entry.kind
    return is_same_kind and any(entry.version.counter(replica) for replica, _ in writes(other.version))


def _may_be_unmarked_change(loser: Entry, winner: Entry) -> bool:
    """Whether the loser's other rights may be newer, although no mark of a user's change shows it."""
    if has_merge_mark(loser.version, winner.version):
        return True
    if loser.dot == winner.dot:
        return is_restricted(loser)
    # Agents of 0.2.0 make no marks.
    if loser.kind is Kind.DIR or is_restricted(loser) or winner.version.counter(loser.dot[0]) >= loser.dot[1]:
        return False
    # A repeat yields to a change of the attributes (decision 139).
    return bool(lineage(loser.dot[0])) or loser.mtime_ns != winner.mtime_ns or not loser.same_content(winner)


def _with_changes(winner: Entry, loser: Entry, own: Changes, theirs: Changes) -> Entry:
    """The winner as if the loser's changes had been made to its inode, too."""
    (access, capability), (their_access, their_capability) = rights(winner), rights(loser)
    own, theirs = _if_reclaimed(own, winner, loser), _if_reclaimed(theirs, loser, winner)
    if not (theirs.grant or theirs.revocation):
        pass
    elif not (own.grant or own.revocation):
        access, capability = their_access, their_capability
    elif own.revocation or theirs.revocation:
        revoking, other = (access, their_access) if own.revocation else (their_access, access)
        access, capability = intersection(access, their_access), capability if capability == their_capability else None
        if own.revocation != theirs.revocation and not other.default_acl:  # a side that only grants has removed none
            access = access._replace(default_acl=revoking.default_acl)
    else:
        access, capability = union(access, their_access), capability or their_capability
    access = access._replace(uid=(loser if theirs.owner else winner).uid, gid=(loser if theirs.group else winner).gid)
    if winner.kind is Kind.DIR:
        return with_access(winner, access, loser)
    # Set-id bits and capabilities hold only for the content and the owners that their setter has seen.
    owners = access.uid, access.gid
    seen = [side for side in (winner, loser) if side.same_content(winner) and (side.uid, side.gid) == owners]
    unseen_bits = SET_ID
    for version in seen:
        unseen_bits &= ~version.mode
    capability = capability if any(rights(version)[1] == capability for version in seen) else None
    return _with_capability(with_access(winner, access._replace(mode=access.mode & ~unseen_bits), loser), capability)


def _if_reclaimed(changes: Changes, entry: Entry, other: Entry) -> Changes:
    """A ``chown`` to root counts as a revocation, because the former owner may have made the other side's grant."""
    return changes._replace(revocation=True) if changes.owner and entry.uid == 0 != other.uid else changes


def _narrowed(entry: Entry, limit: Entry) -> Entry:
    """An entry without the permissions that another version lacks. It keeps its owners."""
    if entry.kind is Kind.LINK:
        return entry
    (access, capability), (allowed, their_capability) = rights(entry), rights(limit)
    if limit.deleted:  # a tombstone has only the mode
        allowed, their_capability = allowed._replace(acl=with_mode(access.acl, allowed.mode)), capability
    narrower = with_access(entry, intersection(access, allowed), limit)
    return _with_capability(narrower, capability if capability == their_capability else None)


def _with_capability(entry: Entry, capability: bytes | None) -> Entry:
    others = [pair for pair in entry.xattrs if pair[0] != CAPABILITY]
    return replace(entry, xattrs=tuple(sorted([*others, (CAPABILITY, capability)] if capability else others)))
