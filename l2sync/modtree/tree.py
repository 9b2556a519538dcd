"""The modtree: all entries of one tree, with tombstones, and Merkle digests that show where two trees differ.

The children of a directory are grouped by the BLAKE3 hash of their names, so that a directory of any size divides
evenly. Digests are kept for each value of the hash's first byte. A comparison descends nibble by nibble.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import dataclass, field
from functools import partial
from itertools import compress, islice
from typing import NamedTuple

from blake3 import blake3

from l2sync.native.batch_loops import by_directory

from .codec import KIND_AT, pack_entry
from .compact.block import Children, Row, each_bucket, name_hash
from .compact.records import Records
from .compact.sorted_block import NO_ENTRY, digest_input
from .copies import has_copy_name
from .entry import DIR, FILE, MOVED, TOMBSTONE, Entry, as_written, lingering
from .merge import in_conflict, is_conflict_copy
from .packed_entries import PackedEntries
from .paths import ROOT, TreePath, child_path, join_path, name, parent, split_path

FEW = 32
"""A piece lists up to so many children one by one."""
_SHORT = 16
_AT_ONCE = 1000
_MOST_NIBBLES = 16
MOST_OFFERED = 50_000
"""The most paths that one comparison offers. Further ones are found by the next comparison."""


class Piece(NamedTuple):
    """Digests of the children of ``path`` whose name hash starts with the nibbles of ``prefix``.

    If they are few, ``names`` lists them: (name, digest of the entry, digest of the entry and everything below it). If
    not, ``buckets`` has (next nibble, digest of the children under it). Digests are cut to 16 bytes. The empty name
    stands for the root's own entry.
    """

    path: TreePath
    prefix: bytes
    total: int
    buckets: tuple[tuple[int, bytes], ...]
    names: tuple[tuple[bytes, bytes, bytes], ...]


@dataclass(slots=True)
class Differences:
    """The result of a comparison with a peer's piece.

    ``deeper``: the (path, prefix) of the pieces to send next. ``offer``: paths whose entries the peer needs. ``ask``:
    (path, whether with everything below it) of the entries that this node needs. ``lacking``: the tops of
    the subtrees of which the peer has nothing.
    """

    deeper: list[tuple[TreePath, bytes]] = field(default_factory=list)
    offer: list[TreePath] = field(default_factory=list)
    ask: list[tuple[TreePath, bool]] = field(default_factory=list)
    lacking: list[TreePath] = field(default_factory=list)


class ModTree:
    """All entries of one tree by path, tombstones included.

    ``alive``: the number of entries that are no tombstones. ``size``: the bytes of all files. ``changes``: how often an
    entry was put or removed; as long as it stays, so do all digests.
    """

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self._records = Records()
        self._root = (b"", NO_ENTRY)
        """The record of the root's own entry, and its digest."""
        self._directories: dict[TreePath, Children] = {ROOT: Children()}
        """The root, and all paths with something below them. Only these have a digest of their subtree."""
        self._count = 0
        self.alive = 0
        self.size = 0
        self.changes = 0
        self.conflicts: set[TreePath] = set()
        """The paths of all conflict copies that are alive."""
        self._copies_by_name = False
        self._change_sets: list[set[TreePath]] = []
        """For each `Projection` of this tree: the paths that have changed since it was brought up to date."""
        for entry in entries:
            self.put(entry)

    @classmethod
    def of_packed(cls, packed: Iterable[bytes], copies_by_name: bool = False) -> ModTree:
        """Build a tree from packed entries that were checked before. Raises MalformedEntry.

        ``copies_by_name``: every file that is named like a conflict copy counts as one, even if a user has written it.
        """
        tree = cls()
        tree._copies_by_name = copies_by_name
        packed = iter(packed)
        while some := list(islice(packed, _AT_ONCE)):
            tree._put_many(some)
        return tree

    def __len__(self) -> int:
        return self._count

    def __contains__(self, path: TreePath) -> bool:
        return bool(self._find(path)[0])

    def get(self, path: TreePath) -> Entry | None:
        """The entry of a path, which may be a tombstone; None if the path is unknown."""
        if path:
            place, _, child = path.rpartition(b"/")
            own = self._directories.get(place)  # type: ignore[call-overload]
            if own is None:
                return None
            record = own.record(child)
        else:
            record = self._root[0]
        return self._records.entry(path, record) if record else None

    def put(self, entry: Entry) -> None:
        """Add an entry, or replace the one at its path."""
        self._put(pack_entry(entry))

    def remove(self, path: TreePath) -> None:
        """Remove the entry of a path, without a tombstone. Entries below it stay."""
        if path in self:
            self._set(path, b"", NO_ENTRY)
            self._prune(path)

    def children(self, directory: TreePath) -> Iterator[bytes]:
        """The names in a directory, deleted ones included, in no particular order."""
        own = self._directories.get(directory)
        return iter(()) if own is None else own.names()

    def undeleted_children(self, directory: TreePath) -> Iterator[bytes]:
        """As `children`, without those whose entry is a tombstone."""
        own = self._directories.get(directory)
        found = () if own is None else own.records_with(lambda record: not self._records.is_tombstone(record))
        return (child for child, _ in found)

    def children_after(self, directory: TreePath, last: bytes = b"") -> Iterator[bytes]:
        """The names in a directory that follow ``last``, deleted ones included, in order."""
        own = self._directories.get(directory)
        return iter(()) if own is None else own.names_after(last)

    def has_children(self, path: TreePath) -> bool:
        """Whether any entry is below a path, be it a tombstone."""
        return path in self._directories and bool(self._directories[path])

    def with_children(self, paths: Iterable[TreePath]) -> list[TreePath]:
        """Those of the paths for which `has_children` is true."""
        return [path for path in filter(self._directories.__contains__, paths) if self._directories[path]]

    def paths(self, under: TreePath = ROOT, most: int = 1 << 62) -> list[TreePath]:
        """The paths with an entry at and below ``under``, parents first.

        If there are more than ``most``, the result is a part of them, in which no parent is missing.
        """
        found = [under] if under in self else []
        waiting = [under]
        while waiting:
            place = waiting.pop()
            own = self._directories.get(place)
            prefix = place + b"/" if place else b""
            for child, record in own.records() if own is not None else ():
                if len(found) >= most:
                    return sorted(found)
                if record:
                    found.append(TreePath(prefix + child))
            waiting += sorted(TreePath(prefix + child) for child in own.deeper) if own is not None else ()
        return sorted(found)

    def tombstones(self) -> Iterator[tuple[TreePath, int]]:
        """The deleted paths in no particular order, each with the time of its deletion (s since 1970; 0: unknown)."""
        if self._count == self.alive:
            return
        for directory, own in list(self._directories.items()):
            for child, record in own.records_with(self._records.is_tombstone):
                yield child_path(directory, child), self._records.kind_and_size(record)[1] & ~MOVED

    def entries(self, under: TreePath = ROOT) -> list[Entry]:
        """The entries at and below a path, parents first."""
        return [self._records.entry(path, self._find(path)[0]) for path in self.paths(under)]

    @property
    def root_digest(self) -> bytes:
        """The digest of the whole tree (32 bytes). It is equal on two nodes exactly if all entries are."""
        return self.subtree_digest(ROOT)

    def entry_digest(self, path: TreePath) -> bytes:
        """The digest of one entry (32 bytes); zeros if there is none."""
        return self._find(path)[1]

    def subtree_digest(self, path: TreePath) -> bytes:
        """The digest of an entry and everything below it (32 bytes). If nothing is below, it is the entry's digest."""
        own = self._directories.get(path)
        if not own:
            return self.entry_digest(path)
        if own.digest is None:
            self._digest_below(path)
        assert own.digest is not None, "it was made known"
        return own.digest

    def piece(self, path: TreePath, prefix: bytes = b"") -> Piece:
        """Make the piece with which a peer can compare its tree, for one directory and one prefix of name hashes."""
        own = self._directories.get(path)
        total = 0 if own is None else own.count(prefix)
        root = ((b"", self.entry_digest(ROOT)[:_SHORT], bytes(_SHORT)),) if path == ROOT and not prefix else ()
        if total <= FEW or len(prefix) >= _MOST_NIBBLES:
            listed = tuple(
                (child, self.entry_digest(place)[:_SHORT], self.subtree_digest(place)[:_SHORT])
                for child in sorted(self._names(path, prefix))
                for place in (child_path(path, child),)
            )
            return Piece(path, prefix, total, (), root + listed)
        digests = sorted(self._prefix_digests(path, prefix).items())
        buckets = tuple((nibble, digest[:_SHORT]) for nibble, digest in digests)
        return Piece(path, prefix, total, buckets, root)

    def differences(self, piece: Piece, listed: bool = True) -> Differences:
        """Compare a peer's piece with this tree. ``listed``: ``offer`` has the paths below ``lacking``, too."""
        found = Differences()
        if piece.buckets:
            self._compare_buckets(piece, found)
            theirs = [row for row in piece.names if not row[0]]
        else:
            theirs = list(piece.names)
        self._compare_names(piece, theirs, found, whole=not piece.buckets)
        for top in found.lacking if listed else ():
            if len(found.offer) >= MOST_OFFERED:
                break
            found.offer += self.paths(top, MOST_OFFERED - len(found.offer))
        return found

    # --- comparing --------------------------------------------------------------------------------

    def _compare_buckets(self, piece: Piece, found: Differences) -> None:
        mine = self.piece(piece.path, piece.prefix)
        if not mine.buckets:
            found.deeper.append((piece.path, piece.prefix))
            return
        ours, theirs = dict(mine.buckets), dict(piece.buckets)
        for nibble in range(16):
            if ours.get(nibble) == theirs.get(nibble):
                continue
            prefix = piece.prefix + b"%x" % nibble
            if nibble in theirs:
                found.deeper.append((piece.path, prefix))
            else:
                for child in self._names(piece.path, prefix):
                    found.lacking.append(child_path(piece.path, child))

    def _compare_names(
        self, piece: Piece, theirs: list[tuple[bytes, bytes, bytes]], found: Differences, whole: bool
    ) -> None:
        seen = set()
        for child, entry, subtree in theirs:
            path = join_path(piece.path, child) if child else ROOT
            seen.add(child)
            if path not in self and path not in self._directories:
                found.ask.append((path, True))
                continue
            if self.entry_digest(path)[:_SHORT] != entry and not self._settles_below(path, entry, subtree):
                # Zeros: the peer has entries below the path only. What is offered and not asked for, it lacks.
                if any(entry):
                    found.ask.append((path, False))
                if path in self:
                    found.offer.append(path)
            below = child and (subtree != entry or bool(self._directories.get(path)))
            if below and self.subtree_digest(path)[:_SHORT] != subtree:
                found.deeper.append((path, b""))
        if whole:
            for child in self._names(piece.path, piece.prefix):
                if child not in seen:
                    found.lacking.append(child_path(piece.path, child))

    def _settles_below(self, path: TreePath, entry: bytes, subtree: bytes) -> bool:
        """Whether a deleted directory lingers on only one of two nodes, because they differ below it.

        Then its entry needn't be exchanged: that would change nothing, and delay the entries that matter.
        """
        mine = self.get(path)
        if mine is None or not (mine.deleted or mine.lingers):
            return False
        other = blake3(pack_entry(as_written(mine) if mine.lingers else lingering(mine))).digest()
        if other[:_SHORT] != entry:
            return False
        self.subtree_digest(path)
        own = self._directories.get(path)
        return (self._digest_with(path, other, own) if own else other)[:_SHORT] != subtree

    # --- digests ----------------------------------------------------------------------------------

    def _digest_below(self, top: TreePath) -> None:
        """Compute the digest of a directory, and before it those of all directories below.

        It uses no recursion, because a tree may be deep.
        """
        waiting = [top]
        while waiting:
            path = waiting[-1]
            own = self._directories[path]
            below = [child_path(path, child) for child in own.uncertain()]
            if unknown := [place for place in below if self._directories[place].digest is None]:
                waiting += unknown
                continue
            own.digest = self._digest_with(path, self.entry_digest(path), own)
            waiting.pop()

    def _digest_with(self, path: TreePath, entry: bytes, own: Children) -> bytes:
        """The digest of a directory and everything below it, if its own entry has the digest ``entry``."""
        return blake3(entry + own.buckets(partial(self._known_digest, path))).digest()

    def _digest_of(self, path: TreePath, rows: list[Row], deeper: Set[bytes]) -> bytes:
        parts = [self._part_of_digest(path, child, digest, deeper) for child, _, digest in sorted(rows)]
        return blake3(b"".join(parts)).digest()

    def _part_of_digest(self, path: TreePath, child: bytes, digest: bytes, deeper: Set[bytes]) -> bytes:
        """What a child adds to the digest of its bucket. ``digest``: that of its entry."""
        return digest_input(child, self._known_digest(path, child) if child in deeper else digest)

    def _known_digest(self, path: TreePath, child: bytes) -> bytes:
        below = self._directories[child_path(path, child)].digest
        assert below is not None, "it was made known"
        return below

    def _prefix_digests(self, path: TreePath, prefix: bytes) -> dict[int, bytes]:
        """The digests of the children under a prefix, by their next nibble."""
        own = self._directories[path]
        self.subtree_digest(path)
        found: dict[int, bytes] = {}
        if len(prefix) < 2:
            digests = each_bucket(own.buckets(partial(self._known_digest, path)))
            if prefix:
                return {byte & 15: digest for byte, digest in digests.items() if byte >> 4 == int(prefix, 16)}
            for nibble in {byte >> 4 for byte in digests}:
                present = [byte for byte in sorted(digests) if byte >> 4 == nibble]
                found[nibble] = blake3(b"".join(bytes((b,)) + digests[b] for b in present)).digest()
            return found
        groups: dict[int, list[Row]] = {}
        for row in own.rows_under(prefix):
            groups.setdefault(int(name_hash(row[0]).hex()[len(prefix)], 16), []).append(row)
        return {nibble: self._digest_of(path, rows, own.deeper) for nibble, rows in groups.items()}

    def _names(self, path: TreePath, prefix: bytes) -> list[bytes]:
        own = self._directories.get(path)
        return [] if own is None else own.under(prefix)

    # --- structure --------------------------------------------------------------------------------

    def _find(self, path: TreePath) -> tuple[bytes, bytes]:
        """The record of a path's entry and its digest. The record is empty if there is no entry."""
        if not path:
            return self._root
        place, child = split_path(path)
        own = self._directories.get(place)
        found = None if own is None else own.find(child)
        if found is None:
            return b"", NO_ENTRY
        block, at = found
        return block.records[at], block.digest(at)

    def _put(self, packed: bytes) -> None:
        path, record, kind, size = self._records.make(packed)
        self._set(path, record, blake3(packed).digest())
        self._count += 1
        if kind != TOMBSTONE:
            self.alive += 1
            self.size += size if kind == FILE else 0
            if is_conflict_copy(path) and self._counts_as_copy(self._records.entry(path, record)):
                self.conflicts.add(path)

    def _put_many(self, packed: Sequence[bytes]) -> None:
        """As `_put` for each of them. Their paths must differ."""
        runs, size, others = self._records.make_plain(packed)
        for one in others:
            self._put(one)
        replaced = list[bytes]()  # a small entry has no conflict copy's name
        for directory, names, records, digests in runs:
            place = TreePath(directory)
            own = self._directories[place] if place in self._directories else self._reach(place)
            if (old := own.put(names, records, digests)) is None:
                for child, record, digest in zip(names, records, digests, strict=True):
                    self._set(child_path(place, child), record, digest)
                continue
            replaced += filter(None, old)
            self.changes += len(names)
            for changed in self._change_sets:
                changed.update(child_path(place, child) for child in names)
            if own.changed(names[0]):
                self._touch(place)
        kinds_and_sizes = list(map(self._records.kind_and_size, replaced))
        self._count += len(packed) - len(others) - len(replaced)
        self.alive += _count_alive(packed) - _count_alive(others)
        self.alive -= sum([kind is not TOMBSTONE for kind, _ in kinds_and_sizes])
        self.size += size - sum([size for kind, size in kinds_and_sizes if kind is FILE])

    def _records_at(self, paths: Sequence[TreePath]) -> list[bytes]:
        """The record of each path; empty if it has no entry."""
        found = list[bytes]()
        for directory, names in by_directory(paths):
            own = self._directories.get(TreePath(directory))
            records = [b""] * len(names) if own is None else own.records_of(names)
            if not directory:
                records = [record if child else self._root[0] for child, record in zip(names, records, strict=True)]
            found += records
        return found

    def _counts_as_copy(self, entry: Entry) -> bool:
        return in_conflict(entry) or (self._copies_by_name and entry.kind is not DIR and has_copy_name(entry.path))

    def _set(self, path: TreePath, record: bytes, digest: bytes) -> None:
        """Replace the record of a path. The old one is taken out of the counts; the caller counts the new one."""
        self.changes += 1
        for changed in self._change_sets:
            changed.add(path)
        own = self._directories.get(path)
        if own is not None:
            own.digest = None
        if not path:
            self._discount(path, self._root[0])
            self._root = (record, digest)
            return
        place, child = split_path(path)
        above = self._directories.get(place)
        if above is None:
            above = self._reach(place)
        found = above.find(child)
        if found is None:
            above.add(child, record, digest)
        else:
            block, at = found
            self._discount(path, block.records[at])
            block.set(at, record, digest)
        if above.changed(child):
            self._touch(place)

    def _discount(self, path: TreePath, record: bytes) -> None:
        """Take a record out of the counts. It may be empty."""
        if not record:
            return
        self.conflicts.discard(path)
        self._count -= 1
        kind, size = self._records.kind_and_size(record)
        if kind is not TOMBSTONE:
            self.alive -= 1
            self.size -= size if kind is FILE else 0

    def _reach(self, directory: TreePath) -> Children:
        """Add a new directory, also to the directories above, even without an entry. Returns its children."""
        own = self._directories[directory] = Children()
        place = directory
        while True:
            above = self._directories.get(parent(place))
            known = above is not None
            if above is None:
                above = self._directories[parent(place)] = Children()
            above.deepen(name(place))
            if above.find(name(place)) is None:
                above.add(name(place))
            if known:
                self._touch(place)  # until now, the digests above covered only its entry
                return own
            place = parent(place)

    def _touch(self, path: TreePath) -> None:
        """Invalidate the digests of all directories above a path."""
        while path and self._directories[parent(path)].changed(name(path)):
            path = parent(path)

    def _prune(self, path: TreePath) -> None:
        """Remove a path without an entry and without anything below it, and then each parent that is left so."""
        while path and path not in self and path not in self._directories:
            place, child = split_path(path)
            above = self._directories[place]
            above.drop(child)
            if above or not place:
                return
            del self._directories[place]
            self._directories[parent(place)].flatten(name(place))
            path = place


def _count_alive(packed: Sequence[bytes]) -> int:
    return len(packed) - [one[KIND_AT] for one in packed].count(TOMBSTONE)


# These work on whole batches. They are no methods, because `ModTree` is exported.


def known_paths(tree: ModTree, paths: Sequence[TreePath]) -> set[TreePath]:
    """Those of the paths that have an entry."""
    return set(compress(paths, tree._records_at(paths)))  # noqa: SLF001


def entries_at(tree: ModTree, paths: Sequence[TreePath]) -> PackedEntries:
    """The entries of those of the paths that have one, in this order."""
    records = tree._records_at(paths)  # noqa: SLF001
    items = tree._records.items(list(compress(paths, records)), list(filter(None, records)))  # noqa: SLF001
    return PackedEntries.of(items)


def put_packed(tree: ModTree, packed: Sequence[bytes]) -> None:
    """As `ModTree.put` for packed entries that were checked before. Their paths must differ."""
    tree._put_many(packed)  # noqa: SLF001


def packed_at(tree: ModTree, paths: list[TreePath]) -> list[bytes | None]:
    """The packed entry of each path; None if it has none, and empty if `expand_records` can't make it."""
    records = tree._records_at(paths)  # noqa: SLF001
    if not any(records):
        return [None] * len(paths)
    expanded = tree._records.expand(paths, records)  # noqa: SLF001
    return [(packed or b"") if record else None for packed, record in zip(expanded, records, strict=True)]
