"""Batches of entries in which the plain ones stay packed (decision 144). `native.entries_twin` defines those."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, compress
from typing import Any, TypeAlias, cast, overload

from l2sync.native.batch_loops import inspect_entries, inspect_small

from .codec import AUTHOR_LENGTH_AT, KIND_AT, PATH_AT, pack_entry, unpack_entry
from .entry import FILE, TOMBSTONE, Entry, host_of
from .merge import Target
from .packed_sequence import PackedSequence
from .paths import TreePath

Item: TypeAlias = bytes | Entry
"""An entry, or the packed form of a plain one."""


def unpack_sound(packed: bytes) -> Entry:
    """Unpack an entry that was checked before."""
    return unpack_entry(packed, sound=True)[0]


def as_entry(item: Item) -> Entry:
    """The entry of an item."""
    return unpack_sound(item) if isinstance(item, bytes) else item


def is_deletion(item: Item) -> bool:
    """Whether an item is a tombstone."""
    return not item[KIND_AT] if isinstance(item, bytes) else item.kind is TOMBSTONE


def as_packed(item: Item) -> bytes:
    """The packed form of an item. Raises MalformedEntry."""
    return item if isinstance(item, bytes) else pack_entry(item)


@lru_cache(256)
def _host(author: bytes) -> str:
    return host_of(author.decode())


class PackedEntries(PackedSequence[Entry]):
    """A sequence of entries. Iterating over it unpacks them all, so the data path reads its columns instead.

    Invariant: what is packed is a plain file or deletion, except in a batch that is `of_small`. The ``exceptions`` are
    the others, and may be plain, too. ``sizes`` has 0 for all but regular files.
    """

    __slots__ = ("_deleted", "_unpacked", "chunks", "sizes")

    def __init__(self, items: list[Item], paths: list[TreePath], sizes: list[int], chunks: list[bytes]) -> None:
        self.items, self.paths, self.sizes, self.chunks = items, paths, sizes, chunks
        self.exceptions = [item for item in items if not isinstance(item, bytes)]
        self._unpacked = self.exceptions if len(self.exceptions) == len(items) else None
        self._deleted: list[bool] | None = None

    @classmethod
    def of(cls, entries: Iterable[Item], unpack: Callable[[bytes], Entry] = unpack_sound) -> PackedEntries:
        """A batch of entries and packed entries. Those that are not plain go through ``unpack``."""
        if isinstance(entries, PackedEntries):
            return entries
        return cls._of(list(entries), inspect_entries, unpack)

    @classmethod
    def of_small(cls, entries: Iterable[Item], unpack: Callable[[bytes], Entry] = unpack_sound) -> PackedEntries:
        """As `of`, but small pointers stay packed, too. That is for the entries of a `Move`, which no rule examines."""
        return cls._of(list(entries), inspect_small, unpack)

    @classmethod
    def _of(
        cls, items: list[Item], inspect: Callable[[list[Item]], Sequence[list[Any]]], unpack: Callable[[bytes], Entry]
    ) -> PackedEntries:
        paths, sizes, chunks, _ = inspect(items)
        for at in [at for at, path in enumerate(paths) if path is None]:
            item = items[at]
            entry = items[at] = unpack(item) if isinstance(item, bytes) else item
            paths[at], sizes[at], chunks[at] = entry.path, entry.size if entry.kind is FILE else 0, entry.chunks
        return cls(items, paths, sizes, [one or b"" for one in chunks] if None in chunks else chunks)

    def __iter__(self) -> Iterator[Entry]:
        if self._unpacked is None:
            self._unpacked = list(map(as_entry, self.items))
        return iter(self._unpacked)

    @overload
    def __getitem__(self, at: int) -> Entry: ...
    @overload
    def __getitem__(self, at: slice) -> PackedEntries: ...
    def __getitem__(self, at: int | slice) -> Entry | PackedEntries:
        if isinstance(at, slice):
            return PackedEntries(self.items[at], self.paths[at], self.sizes[at], self.chunks[at])
        return as_entry(self.items[at]) if self._unpacked is None else self._unpacked[at]

    def __add__(self, more: Iterable[Item]) -> PackedEntries:
        other = PackedEntries.of(more) if more else NO_ENTRIES
        if not (self and other):
            return self or other
        items, paths = self.items + other.items, self.paths + other.paths
        return PackedEntries(items, paths, self.sizes + other.sizes, self.chunks + other.chunks)

    def extend(self, more: PackedEntries) -> None:
        """Add entries in place. That is only for a batch that is being collected: selections may share its columns."""
        self.items += more.items
        self.paths += more.paths
        self.sizes += more.sizes
        self.chunks += more.chunks
        self.exceptions += more.exceptions
        self._unpacked = None if self.has_packed else self.exceptions
        self._deleted = None

    def packed(self) -> PackedEntries:
        """The entries that are packed."""
        if not self.has_packed:
            return NO_ENTRIES
        return self.select([isinstance(item, bytes) for item in self.items]) if self.exceptions else self

    def as_bytes(self) -> list[bytes]:
        """The packed form of each entry. Raises MalformedEntry."""
        return list(map(as_packed, self.items)) if self.exceptions else cast(list[bytes], self.items)

    def select(self, mask: Sequence[object]) -> PackedEntries:
        """The entries for which ``mask`` is true."""
        if all(mask):
            return self
        items, paths = list(compress(self.items, mask)), list(compress(self.paths, mask))
        return PackedEntries(items, paths, list(compress(self.sizes, mask)), list(compress(self.chunks, mask)))

    def filter_exceptions(self, keep: Callable[[Entry], object]) -> PackedEntries:
        """The packed entries, and the exceptions that pass a test."""
        return self.select([isinstance(item, bytes) or keep(item) for item in self.items]) if self.exceptions else self

    def unpacking(self, mask: Sequence[object] | None = None) -> PackedEntries:
        """The same entries, with those as exceptions for which ``mask`` is true (None: all)."""
        if not self.has_packed or not (mask is None or any(mask)):
            return self
        items: list[Item] = list(self) if mask is None else self.items[:]
        for at in compress(range(len(items)), mask or ()):
            items[at] = self[at]
        return PackedEntries(items, self.paths, self.sizes, self.chunks)

    def unpacking_at(self, paths: Container[TreePath]) -> PackedEntries:
        """The same entries, with those at these paths as exceptions."""
        return self.unpacking([path in paths for path in self.paths]) if paths else self

    def hosts(self) -> list[str]:
        """The `Entry.host` of each entry."""
        return [
            _host(item[(at := PATH_AT + len(path)) : at + item[AUTHOR_LENGTH_AT]])
            if isinstance(item, bytes)
            else item.host
            for item, path in zip(self.items, self.paths, strict=True)
        ]

    @property
    def deleted(self) -> list[bool]:
        """For each entry, whether it is a tombstone."""
        if self._deleted is None:  # no tombstone has chunks, and nearly all others have
            pairs = zip(self.items, self.chunks, strict=True)
            self._deleted = [
                not chunks and (not item[KIND_AT] if isinstance(item, bytes) else item.kind is TOMBSTONE)
                for item, chunks in pairs
            ]
        return self._deleted

    def alive(self) -> PackedEntries:
        """All entries but the tombstones."""
        return self.select([not one for one in self.deleted]) if True in self.deleted else self

    def deleted_paths(self) -> list[TreePath]:
        """The paths of the tombstones."""
        return list(compress(self.paths, self.deleted))


NO_ENTRIES = PackedEntries([], [], [], [])


class PackedTargets(Sequence[Target]):
    """The targets of a commit. ``files`` are packed files and deletions, and ``expected`` has what each replaces.

    That is a packed entry, or None. Iterating unpacks them, parents first. It equals any sequence of the same targets.
    """

    __slots__ = ("_unpacked", "exceptions", "expected", "files")

    def __init__(
        self, exceptions: Iterable[Target], files: PackedEntries = NO_ENTRIES, expected: Sequence[bytes | None] = ()
    ) -> None:
        self.exceptions, self.files, self.expected = tuple(exceptions), files, expected
        self._unpacked = None if files else self.exceptions

    @classmethod
    def of(cls, targets: Iterable[Target]) -> PackedTargets:
        return targets if isinstance(targets, PackedTargets) else cls(targets)

    def entries(self) -> PackedEntries:
        """The entries of all targets."""
        return PackedEntries.of([target.entry for target in self.exceptions]) + self.files

    def paths(self) -> list[TreePath]:
        """The paths of all targets."""
        return [target.entry.path for target in self.exceptions] + self.files.paths

    def _all(self) -> tuple[Target, ...]:
        if self._unpacked is None:
            expected = (None if old is None else unpack_sound(old) for old in self.expected)
            targets = chain(self.exceptions, map(Target, self.files, expected, strict=True))
            self._unpacked = tuple(sorted(targets, key=lambda target: target.entry.path))
        return self._unpacked

    def __len__(self) -> int:
        return len(self.exceptions) + len(self.files)

    def __iter__(self) -> Iterator[Target]:
        return iter(self._all())

    @overload
    def __getitem__(self, at: int) -> Target: ...
    @overload
    def __getitem__(self, at: slice) -> tuple[Target, ...]: ...
    def __getitem__(self, at: int | slice) -> Target | tuple[Target, ...]:
        return self._all()[at]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and list(self) == list(other)

    def __hash__(self) -> int:
        return hash(self._all())

    def __repr__(self) -> str:
        return repr(self._all())
