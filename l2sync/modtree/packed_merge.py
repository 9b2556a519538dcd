"""The merge of packed plain entries with those at their paths, where `merge` has a simple outcome (decision 144).

All other pairs are unpacked. Tests compare the results with those of `merge`.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from enum import IntEnum
from itertools import compress
from typing import NamedTuple

from msgspec.structs import replace

from l2sync.native import entries_twin as flag
from l2sync.native.batch_loops import compare_entries, inspect_entries, join_versions

from .codec import KIND_AT, pack_entry, packed_dot
from .entry import Entry, host_of
from .packed_entries import PackedEntries, unpack_sound
from .paths import TreePath
from .tree import ModTree, packed_at

_SAME_STATE = flag.SAME_CONTENT | flag.SAME_TIME | flag.SAME_RIGHTS


class Relation(IntEnum):
    """How a packed entry relates to the one that its path has.

    The known entry is small, and may be a pointer. Except for `STALE`, `DELETE` and `RECREATE`, both are files, and
    except for `RIGHTS` they have the same rights.
    """

    OTHER = 0
    """None of the following: the entry has to be unpacked."""
    NEW = 1
    """The path has no entry."""
    STALE = 2
    """The known entry is identical, or supersedes it."""
    EDIT = 3
    """It supersedes the known entry, with other content."""
    REWRITE = 4
    """It supersedes the known entry, with another dot and the same state."""
    MERGED = 5
    """It is the known write with a greater version vector."""
    CONCURRENT = 6
    """Both have the same state, and neither includes the other's write."""
    DELETE = 7
    """It is a deletion that supersedes the known file."""
    RECREATE = 8
    """It is a file that supersedes the known deletion."""
    RIGHTS = 9
    """It supersedes the known entry, with another dot, the same content and time, and another mode or owner."""


NEW_CONTENT = frozenset((Relation.NEW, Relation.EDIT, Relation.RECREATE))
SAME_STATE = frozenset((Relation.REWRITE, Relation.MERGED, Relation.CONCURRENT))
_NEWS = frozenset(Relation) - {Relation.STALE}
SUPERSEDING = _NEWS - {Relation.OTHER, Relation.NEW, Relation.CONCURRENT}


def _relation(flags: int) -> Relation:
    if flags & (flag.IDENTICAL | flag.BEFORE):
        return Relation.STALE
    if flags & _SAME_STATE == _SAME_STATE:
        if flags & flag.AFTER:
            return Relation.MERGED if flags & flag.SAME_DOT else Relation.REWRITE
        return Relation.CONCURRENT if flags & flag.INDEPENDENT else Relation.OTHER
    if flags & (flag.AFTER | flag.SAME_DOT) != flag.AFTER:
        return Relation.OTHER
    if flags & _SAME_STATE == flag.SAME_CONTENT | flag.SAME_TIME:
        return Relation.RIGHTS
    return Relation.EDIT if flags & (flag.SAME_RIGHTS | flag.SAME_CONTENT) == flag.SAME_RIGHTS else Relation.OTHER


def _with_deletion(superseding: Relation, flags: int) -> Relation:
    """The relation of a pair of which at least one is a deletion."""
    if flags & (flag.IDENTICAL | flag.BEFORE):
        return Relation.STALE
    return superseding if flags & (flag.AFTER | flag.SAME_DOT) == flag.AFTER else Relation.OTHER


_RECREATING, _DELETING, _BOTH_DELETED = (
    bytes(_with_deletion(one, flags) for flags in range(256))
    for one in (Relation.RECREATE, Relation.DELETE, Relation.OTHER)
)
_RELATIONS = (_RECREATING, bytes(map(_relation, range(256)))), (_BOTH_DELETED, _DELETING)
"""By whether the entry is a deletion, by the kind of the known one, and by the flags of their comparison."""


class Comparison(NamedTuple):
    """A batch, and for each entry its `Relation` and the packed form of the entry that its path has, if that is known.

    Invariant: the exceptions are exactly the entries whose relation is `Relation.OTHER`.
    """

    entries: PackedEntries
    before: Sequence[bytes | None]
    relations: bytes

    @classmethod
    def of(cls, entries: PackedEntries, before: Sequence[bytes | None]) -> Comparison:
        """``before`` has None for a path without an entry. Anything but a packed small entry unpacks its entry."""
        if not entries.has_packed:
            return cls(entries, before, bytes(len(entries)))
        if before.count(None) == len(before) and True not in entries.deleted:
            return cls(entries, before, bytes([isinstance(item, bytes) for item in entries.items]))
        found = zip(compare_entries(entries.items, before), entries.items, entries.deleted, before, strict=True)
        relations = bytes([
            isinstance(item, bytes) and not deleted if old is None
            else flags and _RELATIONS[deleted][old[KIND_AT]][flags]
            for flags, item, deleted, old in found
        ])  # fmt: skip
        return cls(entries.unpacking([not one for one in relations]), before, relations)

    def having(self, relations: Container[Relation]) -> list[bool]:
        """For each entry, whether it has one of these relations."""
        is_wanted = {one: one in relations for one in set(self.relations)}
        return list(map(is_wanted.__getitem__, self.relations))

    def select(self, mask: Sequence[object]) -> Comparison:
        """The entries for which ``mask`` is true."""
        if all(mask):
            return self
        return Comparison(
            self.entries.select(mask), list(compress(self.before, mask)), bytes(compress(self.relations, mask))
        )

    def unpacking(self, mask: Sequence[object]) -> Comparison:
        """The same entries, with those as exceptions for which ``mask`` is true."""
        if not any(mask):
            return self
        relations = bytes([0 if unpack else one for one, unpack in zip(self.relations, mask, strict=True)])
        return Comparison(self.entries.unpacking(mask), self.before, relations)

    def unpacking_all_but(self, *relations: Relation) -> Comparison:
        """The same entries, of which only those with these relations stay packed."""
        if not (others := set(self.relations).difference((Relation.OTHER, *relations))):
            return self
        return self.unpacking([one in others for one in self.relations])

    def packed(self) -> Comparison:
        """The entries that are packed."""
        return self.select(self.relations)

    def without_stale(self) -> Comparison:
        """The exceptions, and the packed entries that say something new."""
        return self.select(self.having(_NEWS)) if Relation.STALE in self.relations else self


def compare_with(tree: ModTree, entries: Iterable[Entry]) -> Comparison:
    """Compare a batch with a tree. An entry stays packed only if no other has its path, and nothing is below that."""
    batch = PackedEntries.of(entries)
    if batch.has_packed and len(set(batch.paths)) < len(batch):
        batch = batch.unpacking()
    if not batch.has_packed:
        return Comparison.of(batch, [None] * len(batch))
    return Comparison.of(batch.unpacking_at(set(tree.with_children(batch.paths))), packed_at(tree, batch.paths))


def merge_concurrent(mine: Sequence[bytes], theirs: PackedEntries, deferring: Container[TreePath] = ()) -> list[bytes]:
    """The winners of pairs that are `Relation.CONCURRENT`. Theirs win in any case at the paths in ``deferring``."""
    winners, losers = theirs.as_bytes()[:], list(mine)
    contested = [at for at, path in enumerate(theirs.paths) if path not in deferring]
    ours, others = (_precedences([some[at] for at in contested]) for some in (losers, winners))
    for at, own, other in zip(contested, ours, others, strict=True):
        if own > other:
            winners[at], losers[at] = losers[at], winners[at]
    return with_joined_versions(winners, losers)


def _precedences(files: list[bytes]) -> list[tuple[bool, tuple[int, int]]]:
    """What is left of `merge.precedence` between files of the same state."""
    authors = inspect_entries(files)[3]
    written = {author for author in set(authors) if host_of(author) == author}
    return [(author in written, packed_dot(file)) for author, file in zip(authors, files, strict=True)]


def with_joined_versions(entries: Sequence[bytes], others: Sequence[bytes]) -> list[bytes]:
    """Each packed entry with the join of its version vector and the other's."""
    rows = zip(join_versions(entries, others), entries, others, strict=True)
    return [joined or _joined(unpack_sound(one), unpack_sound(other)) for joined, one, other in rows]


def _joined(entry: Entry, other: Entry) -> bytes:
    return pack_entry(replace(entry, version=entry.version.join(other.version)))
