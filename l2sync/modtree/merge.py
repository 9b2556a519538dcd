"""The merge of two versions of a path. Only this module chooses winners (decision 16). It does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

import msgspec
from blake3 import blake3

from .attribute_clock import attribute_clock
from .entry import MOVED, Entry, Kind, owner_xattrs
from .paths import MAX_NAME, TreePath, child_path, name, parent
from .rights_merge import narrowed_copy, with_merged_rights
from .rights_version import has_seen_content, is_changed_in_place, rights, with_merge_mark
from .version import MOST_COUNT, MOST_DOTS, Order, VersionVector

_RANK = {Kind.DIR: 4, Kind.FILE: 3, Kind.LINK: 2, Kind.TOMBSTONE: 0}
_SPECIAL = 1
_MARK = ".conflict-"
_MARK_BYTES = _MARK.encode()
_MOST_AUTHOR = 64
"""The most bytes of a node's name in the name of a conflict copy."""
_LONGEST_CHARACTER = 4
_COPY = re.compile(rb"\.conflict-.*-\d{8}-\d{6}-[0-9a-f]{8}", re.DOTALL)
_COPY_WITHOUT_HASH = re.compile(rb"\.conflict-[^-]*-(\d{8}-\d{6})(?=\.|\Z)")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Resolution(NamedTuple):
    """The result of a merge: the version that the path gets, and conflict copies of those that lost."""

    winner: Entry
    copies: tuple[Entry, ...]


class Target(msgspec.Struct, frozen=True):
    """The entry that a commit has to put at its path, and what the index expects there now (None: nothing)."""

    entry: Entry
    expected: Entry | None


def kept_directories(targets: Iterable[Target]) -> frozenset[TreePath]:
    """The directories of which these targets change only the attributes."""
    return frozenset(old.path for one in targets if (old := one.expected) and old.kind is one.entry.kind is Kind.DIR)


def sets_only_rights(target: Target) -> bool:
    """Whether a target repeats a change of rights on a directory, or on a file that has its content already."""
    old, new = target.expected, target.entry
    return old is not None and old.same_content(new) and is_changed_in_place(old, new)


def precedence(entry: Entry) -> tuple[object, ...]:
    """The sort key of the winner rule: of concurrent versions, the greatest wins.

    A directory beats a file, a file beats a link, and everything beats a deletion. Then a written version beats a found
    one (decision 72), then a directory's higher attribute clock wins, then the newer modification time, then the
    greater dot. If two contents have the same dot, which only a faulty node causes, the content and the attributes
    decide.

    Of the version vector, only the attribute clock counts, and that never falls. So a winner still wins the same
    comparisons after a merge has extended its vector.
    """
    return (
        _RANK.get(entry.kind, _SPECIAL),
        not entry.found,
        attribute_clock(entry),
        entry.mtime_ns,
        entry.dot,
        entry.content,
        entry.mode,
        entry.uid,
        entry.gid,
        entry.xattrs,
        entry.link_group,
    )


def _total_order(entry: Entry) -> tuple[object, ...]:
    """`precedence` with its ties broken. Else a set's order would decide, which differs from process to process."""
    return *precedence(entry), entry.author, entry.version.dots


def join(a: frozenset[Entry], b: frozenset[Entry]) -> frozenset[Entry]:
    """The versions in both sets that no other one replaces. This is a join: associative, commutative and idempotent."""
    both = a | b
    return frozenset(one for one in both if not any(supersedes(other, one) for other in both))


def supersedes(newer: Entry, older: Entry) -> bool:
    """Whether a version includes another, and more. A full vector must still have the other's dot to prove it."""
    if newer.version.compare(older.version) is not Order.AFTER:
        return False
    return len(newer.version.dots) < MOST_DOTS or newer.version.counter(older.dot[0]) >= older.dot[1]


def resolve(siblings: Iterable[Entry]) -> Resolution:
    """Merge the versions of one path. The result doesn't depend on their order. Raises ValueError if there are none.

    If a version includes another's dot, it was written to replace that one (dotted version vectors, Preguica et al.
    2012). Then the other neither wins nor leaves a conflict copy, even if a merge has extended its vector meanwhile.
    Nor does a change of rights alone, if another version has replaced its content. Rights merge apart (decision 158).
    """
    versions = sorted(join(frozenset(siblings), frozenset()), key=_total_order, reverse=True)
    if not versions:
        raise ValueError("nothing to choose from")
    fresh = [one for one in versions if not any(_seen(one, other) for other in versions)]
    current = [version for version in fresh if not any(_is_outdated(version, other) for other in fresh)] or fresh
    winner = current[0] if current else _of_replaced(versions)
    copies: dict[TreePath, Entry] = {}
    vector = winner.version
    for loser in versions:
        vector = vector.join(loser.version)
        if loser.deleted and loser is not winner:
            vector = vector.join(VersionVector((_grave(loser.dot),)))
        if loser is not winner and _worth_keeping(loser, winner) and loser in current:
            copy = narrowed_copy(copy_of(loser), loser, winner)
            copies.setdefault(copy.path, copy)
    if fresh and winner is not fresh[0]:  # earlier releases choose that one, so the results need distinct vectors
        vector = with_merge_mark(vector, winner)
    winner = _with_kept_dot(with_merged_rights(winner, versions, vector))
    return Resolution(winner, tuple(copies[path] for path in sorted(copies)))


def _is_outdated(version: Entry, other: Entry) -> bool:
    """Whether a version has only changed the rights of content that the other has edited, replaced or deleted."""
    return has_seen_content(other, version) and not has_seen_content(version, other) and not version.same_state(other)


def _with_kept_dot(winner: Entry) -> Entry:
    """The merged winner. If its vector is full and has dropped its dot, it gets one that is kept.

    Else no later write could show that it has seen the winner.
    """
    dot, vector = winner.dot, winner.version
    if len(vector.dots) >= MOST_DOTS and vector.counter(dot[0]) < dot[1] and not winner.deleted and not winner.lingers:
        count = min((max(count for _, count in vector.dots) + 1) | 1, MOST_COUNT)  # odd, so that it is no pointer
        dot = int.from_bytes(blake3(b"outgrown %d %d " % dot + winner.path).digest(length=8), "big"), count
        vector = vector.advance(*dot)
    return msgspec.structs.replace(winner, version=vector, dot=dot)


def _seen(one: Entry, other: Entry) -> bool:
    replica, counter = one.dot
    return one.dot != other.dot and 0 < counter <= other.version.counter(replica)


def has_replaced(mine: Entry, theirs: Entry) -> bool:
    """Whether ours was written over their write, so that a merge needs only their vector, and not their content.

    Their vector must have more, such as the mark of a merge. A found version may defer to any (decision 72).
    """
    return _seen(theirs, mine) and not (_seen(mine, theirs) or mine.found or mine.version.covers(theirs.version))


def _of_replaced(versions: list[Entry]) -> Entry:
    """The winner if each version was replaced by one that then lost to another of them on some node.

    A deleted version must not come back. It counts as deleted if a version that replaced it has beaten a deletion that
    it doesn't include, or if such a version includes its successor. If all versions do, the path is deleted.
    """
    newest, vector = versions[0], versions[0].version
    for one in versions:
        vector = vector.join(one.version)
    standing = [one for one in versions if not any(_seen(one, v) and _buried_more(v, one) for v in versions)]
    buried = [one for one in versions if one not in standing]
    if not all(any(_includes_successor(v, one) for v in buried) for one in standing):
        return _least_unreplaced(standing, vector)
    dot = _derived_dot(b"deletion of what had lost", vector, newest.path)
    return Entry(
        path=newest.path,
        kind=Kind.TOMBSTONE,
        mode=newest.mode,
        uid=newest.uid,
        gid=newest.gid,
        xattrs=owner_xattrs(newest),
        mtime_ns=newest.mtime_ns,
        version=vector.advance(*dot),
        author=newest.author,
        dot=dot,
    )


def _includes_successor(other: Entry, one: Entry) -> bool:
    """Whether a version includes what a file's own replica has written over it. That is replaced too, or is a copy."""
    return one.kind not in (Kind.TOMBSTONE, Kind.DIR) and other.version.counter(one.dot[0]) > one.dot[1]


def _least_unreplaced(versions: list[Entry], vector: VersionVector) -> Entry:
    """Of versions that include each other's dots, the least one that no user is known to have replaced.

    It may merely have lost to a greater one, which can't have lost to it. Without such a one, the greatest stands.
    ``versions`` are in descending order, and ``vector`` is their join.
    """
    candidates = [one for one in versions if not one.deleted and vector.counter(one.dot[0]) == one.dot[1]]
    if not candidates or candidates[-1] is versions[0] or len(vector.dots) + len(versions) >= MOST_DOTS:
        return versions[0]
    # Agents of 0.2.0 choose the greatest. Without one more dot, they and this node would each keep their own for ever.
    winner = candidates[-1]
    return msgspec.structs.replace(winner, version=vector.advance(*_derived_dot(b"least", vector, winner.path)))


def _derived_dot(purpose: bytes, vector: VersionVector, path: TreePath) -> tuple[int, int]:
    """A dot that a vector lacks, and that all nodes derive from it alike."""
    dots = b"".join(b"%x:%d " % dot for dot in vector.dots)
    return int.from_bytes(blake3(purpose + b" " + dots + path).digest(length=8), "big"), 1


def _grave(dot: tuple[int, int]) -> tuple[int, int]:
    """The extra dot that a version's vector gets for a deletion that it has beaten. It marks ``dot`` as that."""
    return int.from_bytes(blake3(b"grave %d" % dot[0]).digest(length=8), "big"), dot[1]


def _graves(version: VersionVector) -> set[int]:
    """The ids by which a vector would mark the deletions of its replicas as beaten. No index has them."""
    return {_grave(dot)[0] for dot in version.dots}


def _buried_more(one: Entry, other: Entry) -> bool:
    """Whether a version has beaten a deletion that the other one doesn't include."""
    return any(one.version.counter(grave) > other.version.counter(grave) for grave in _graves(one.version))


def merge(mine: Entry | None, theirs: Entry) -> Resolution:
    """Merge another node's version of a path with ours (None: we have none)."""
    if mine is None or (supersedes(theirs, mine) and len(theirs.version.dots) < MOST_DOTS):
        return Resolution(theirs, ())
    return resolve((mine, theirs))


def with_applied_rights(mine: Entry, applied: Entry) -> Entry | None:
    """The merge of a scanned write with the rights that a commit sets on its inode meanwhile; else None."""
    winner, copies = merge(mine, applied)
    is_same = mine.kind is applied.kind and (mine.kind is Kind.DIR or winner.dot == mine.dot)
    return winner if is_same and not copies and rights(winner) == rights(applied) != rights(mine) else None


def _worth_keeping(loser: Entry, winner: Entry) -> bool:
    return loser.kind not in (Kind.TOMBSTONE, Kind.DIR) and not loser.same_content(winner)


def copy_of(loser: Entry) -> Entry:
    """Make the conflict copy of a version that has lost.

    Its version is a single write by a replica of its own, whose number follows from the losing version. So all nodes
    make the same copy. If another file has its name, neither replaces the other.
    """
    dot = (int.from_bytes(_label(loser)), 1)
    return msgspec.structs.replace(
        loser, path=conflict_path(loser), version=VersionVector((dot,)), dot=dot, link_group=b""
    )


def _label(loser: Entry) -> bytes:
    """Eight bytes that identify one version of one path."""
    return blake3(b"conflict copy %d %d " % loser.dot + loser.content + loser.path).digest(length=8)


def moved_aside(loser: Entry) -> Entry:
    """Make the deletion of a path that is no directory, but has to become one, because others have entries below it.

    Its conflict copy is kept, and the path is a directory while something below it is alive. The version follows from
    the loser alone, so all nodes make the same one.
    """
    dot = _aside(loser.dot, loser.path)
    return Entry(
        path=loser.path,
        kind=Kind.TOMBSTONE,
        mode=0o755 if loser.kind is Kind.LINK else loser.mode & 0o777,
        uid=loser.uid,
        gid=loser.gid,
        xattrs=owner_xattrs(loser),
        mtime_ns=loser.mtime_ns,
        version=loser.version.advance(*dot),
        author=loser.author,
        dot=dot,
    )


def _aside(dot: tuple[int, int], path: TreePath) -> tuple[int, int]:
    digest = blake3(b"moved aside %d %d " % dot + path).digest(length=8)
    return int.from_bytes(digest, "big"), 1


def is_moved_aside(one: Entry, other: Entry) -> bool:
    """Whether ``other`` is what `moved_aside` makes of ``one``: then ``one`` lives on as a conflict copy."""
    stood = one.kind not in (Kind.TOMBSTONE, Kind.DIR)
    return stood and (other.deleted or other.lingers) and other.dot == _aside(one.dot, one.path)


def is_discarded(entry: Entry) -> bool:
    """Whether this is the tombstone of content that a user gave up: not of a move, and not one from `moved_aside`."""
    if not entry.deleted or entry.moved:
        return False
    return entry.dot[1] != 1 or all(_aside(dot, entry.path) != entry.dot for dot in entry.version.dots)


def cleared(copy: Entry) -> Entry:
    """Make the deletion of a conflict copy that is no longer needed (decision 86).

    It follows from the copy alone, so all nodes make the same one. Its time of deletion is the modification time of the
    copy, because all nodes know that.
    """
    told = blake3(b"cleared away %d %d " % copy.dot + copy.path).digest(length=8)
    dot = (int.from_bytes(told, "big"), 1)
    return Entry(
        path=copy.path,
        kind=Kind.TOMBSTONE,
        mode=copy.mode,
        uid=copy.uid,
        gid=copy.gid,
        xattrs=owner_xattrs(copy),
        mtime_ns=copy.mtime_ns,
        size=min(max(0, copy.mtime_ns // 1_000_000_000), MOVED - 1),
        version=copy.version.advance(*dot),
        author=copy.author,
        dot=dot,
    )


def conflict_path(entry: Entry) -> TreePath:
    """The path of a conflict copy: ``NAME.conflict-NODE-YYYYMMDD-HHMMSS-VERSION.EXT`` beside the original.

    The name states who wrote the version, when (UTC), and which one it is. It follows from the version alone. So all
    nodes choose the same name, and no two versions get the same one. If it would be too long, only the original's name
    is cut, and a node name of more than 64 bytes. A copy of a copy is named after the original.
    """
    plain = _COPY.sub(b"", name(entry.path), count=1) or name(entry.path)
    stem, dot, extension = plain.rpartition(b".")
    if not stem or not extension:
        stem, dot, extension = plain, b"", b""
    node = "".join(c if c.isalnum() or c in "_." else "_" for c in entry.host) or "unknown"
    which = f"-{_stamp(entry.mtime_ns)}-{_label(entry).hex()[:8]}"
    mark = _MARK_BYTES + _cut(node.encode(), _MOST_AUTHOR) + which.encode()
    tail = dot + extension
    if len(tail) > 64:
        stem, tail = stem + tail, b""
    return child_path(parent(entry.path), _cut(stem, MAX_NAME - len(mark) - len(tail)) + mark + tail)


def _cut(text: bytes, most: int) -> bytes:
    """Cut a name to ``most`` bytes, but not inside a UTF-8 character."""
    if len(text) <= most:
        return text
    end = most
    while end > max(most - _LONGEST_CHARACTER, 0) and text[end] & 0xC0 == 0x80:
        end -= 1
    return text[:end]


def is_conflict_copy(path: TreePath) -> bool:
    """Whether the name looks like one that `conflict_path` makes."""
    return path.find(_MARK_BYTES) >= 0 and _MARK_BYTES in name(path)


def is_copy(entry: Entry) -> bool:
    """Whether an entry is an unchanged conflict copy from `copy_of`. After a change by a user, it has another dot."""
    label, counter = entry.dot
    return counter == 1 and b"-%s" % (b"%016x" % label)[:8] in name(entry.path).rpartition(_MARK_BYTES)[2]


def in_conflict(entry: Entry) -> bool:
    """Whether an entry is a conflict copy, also one that a user has deleted and restored unchanged.

    The restored file has a new dot. But its version includes the copy's dot, and its modification time is the one in
    its name. A file that a user has written has another time.
    """
    if is_copy(entry) or _is_first_release_copy(entry):
        return True
    told, stamp = name(entry.path).rpartition(_MARK_BYTES)[2], _stamp(entry.mtime_ns).encode()
    return any(
        count == 1 and b"-%s-%s" % (stamp, (b"%016x" % label)[:8]) in told for label, count in entry.version.dots
    )


def _is_first_release_copy(entry: Entry) -> bool:
    """Whether an entry is a conflict copy as 0.1.0 named them: with its modification time, but without a hash."""
    stamps = _COPY_WITHOUT_HASH.findall(name(entry.path))
    return entry.kind is not Kind.DIR and _stamp(entry.mtime_ns).encode() in stamps


def _stamp(mtime_ns: int) -> str:
    try:
        when = _EPOCH + timedelta(seconds=mtime_ns // 1_000_000_000)
    except OverflowError:
        return "00000000-000000"
    return f"{when.year:04d}{when.month:02d}{when.day:02d}-{when.hour:02d}{when.minute:02d}{when.second:02d}"
