"""Chunk lists that all receivers have: large entries are sent as patches of them."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from itertools import compress

from l2sync.modtree import CHUNK_RECORD, LEAST_CHUNKS, Entry, Kind, TreePath, digest_of, pack_entry, pack_patch
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.native.batch_loops import hash_each

_MOST_BYTES = 16 << 20
_MOST_PATHS = 100_000
_MOST_CHUNKS = 100_000
_CHUNK = struct.Struct(f"!{CHUNK_RECORD - 4}sI")
_DIGEST = len(digest_of(b""))


class DeltaBases:
    """The content that recent local changes replaced or moved. Receivers have it until they commit those changes."""

    def __init__(self) -> None:
        self._lists: dict[TreePath, bytes] = {}
        self._paths: dict[bytes, TreePath] = {}
        self._size = 0
        self._chunks: set[bytes] = set()
        """Hashes of the chunks of replaced content."""

    def has(self, chunk: bytes) -> bool:
        """Whether all receivers have a chunk with this hash."""
        return chunk in self._chunks

    def unknown_bytes(self, entries: PackedEntries) -> int:
        """The bytes of the entries' content that receivers may lack."""
        if not self._chunks:
            return sum(entries.sizes)
        chunks = _CHUNK.iter_unpack(b"".join(compress(entries.chunks, entries.sizes)))
        return sum([length for digest, length in chunks if digest not in self._chunks])

    def note(self, old: Entry | None) -> None:
        """This entry is about to be replaced or deleted."""
        if old is not None and old.kind is Kind.FILE and len(self._chunks) < _MOST_CHUNKS:
            self._chunks.update(chunk.hash for chunk in old.chunk_list())
        if old is None or old.kind is not Kind.FILE or not old.chunks or len(self._paths) >= _MOST_PATHS:
            return
        self._paths.setdefault(digest_of(old.chunks), old.path)
        size = len(old.chunks)
        if size >= LEAST_CHUNKS * CHUNK_RECORD and old.path not in self._lists and self._size + size <= _MOST_BYTES:
            self._size += size
            self._lists[old.path] = old.chunks

    def note_all(self, paths: Iterable[TreePath], chunk_lists: list[bytes | None]) -> None:
        """As `note` for small entries. ``chunk_lists`` has None for a tombstone."""
        self.note_kept(chunk_lists)
        if len(self._paths) < _MOST_PATHS:
            digests = _digests(list(filter(None, chunk_lists)))
            for digest, path in zip(digests, compress(paths, chunk_lists), strict=True):
                self._paths.setdefault(digest, path)

    def note_kept(self, chunk_lists: Iterable[bytes | None]) -> None:
        """Receivers have the content of these small files, which stays at their paths."""
        if len(self._chunks) < _MOST_CHUNKS:
            self._chunks.update([chunks[:-4] for chunks in chunk_lists if chunks])

    def unpacking_copies(self, entries: PackedEntries) -> PackedEntries:
        """The same entries, with those as exceptions for which `came_from` may find a path."""
        if not (self._paths and entries.has_packed):
            return entries
        files = entries.packed()
        return entries.unpacking_at(
            {path for path, one in zip(files.paths, _digests(files.chunks), strict=True) if one in self._paths}
        )

    def came_from(self, entry: Entry) -> TreePath | None:
        """The path from which an entry's whole content was moved or copied; None if there is none."""
        if not entry.chunks or not self._paths:
            return None
        path = self._paths.get(digest_of(entry.chunks))
        return path if path != entry.path else None

    def pack(self, entry: Entry) -> bytes:
        """Pack the entry for sending, as a patch if that is much shorter."""
        path = self.came_from(entry) or entry.path
        known = self._lists.get(path)
        return (pack_patch(entry, path, known) if known is not None else None) or pack_entry(entry)

    def clear(self) -> None:
        """Forget everything, since all changes were sent."""
        self._lists.clear()
        self._paths.clear()
        self._chunks.clear()
        self._size = 0


def _digests(chunk_lists: list[bytes]) -> list[bytes]:
    """The `digest_of` each."""
    return [digest[:_DIGEST] for digest in hash_each(chunk_lists)]
