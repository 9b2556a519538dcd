"""Stages a batch from local files. Only what no local file holds has to be sent."""

from __future__ import annotations

import contextlib
import os
import struct
from collections.abc import Callable, Container, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import accumulate, compress, groupby
from typing import TypeVar

from l2sync.modtree import (
    CHUNK_RECORD,
    SHORTEST_CHUNK,
    Chunk,
    Entry,
    Kind,
    TreePath,
    chunk_hash,
    is_zeros,
    name,
)
from l2sync.modtree.merge import has_replaced
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.packed_merge import NEW_CONTENT, SAME_STATE, Comparison, Relation
from l2sync.native.batch_loops import inspect_small
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.reflink import shares_blocks
from l2sync.store.fs.small_files import read_small_files
from l2sync.store.fs.stat import same_content
from l2sync.store.index.index import Index, Place, Row, compare_with_rows, has_packed_rows
from l2sync.store.root.root_guard import pausing

from .free_space import Reservations
from .local_copy import LocalCopier
from .reusable_staging import ReusableStaging
from .spare_files import SpareFiles
from .staging import MIN_CHUNKS, StagedBatch

STEP = 16 << 20
"""Bytes of local files that are read in one step of a preparation."""
_pack_chunk = struct.Struct(">32sI").pack
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class StagingResult:
    """Numbers of the chunks still missing, and paths that cannot be staged, with the reason."""

    missing: list[int]
    failed: dict[TreePath, str] = field(default_factory=dict)


class Preparation:
    """The staging of one batch."""

    def __init__(
        self,
        index: Index,
        batch: StagedBatch,
        directories: Directories,
        leftovers: ReusableStaging,
        spares: SpareFiles,
        reservations: Reservations,
    ) -> None:
        self._reservations = reservations
        self._spares = spares
        self._index = index
        self._reusable_staging = leftovers
        self._batch = batch
        self._directories = directories
        self._failed: dict[TreePath, str] = {}

    def steps(
        self,
        entries: PackedEntries,
        chunks: list[Chunk],
        others: Callable[[], Iterable[StagedBatch]],
        syncing: Container[TreePath],
    ) -> Generator[None, None, StagingResult]:
        """Stage the batch. Raises OSError if the whole tree has a problem (full, read-only).

        It yields after each `STEP`. Any work may be done in between, except that nothing is written to this batch.
        ``others``: gives the other batches under way, whose staged chunks are used too. ``syncing``: the paths of a
        commit that waits for its sync. Their rows are outdated, and a power failure may put their spares back.
        """
        numbers = self._batch.numbers = {chunk.hash: number for number, chunk in enumerate(chunks)}
        rows = self._index.rows(entries.without(syncing).paths)
        needing = self._needing_content(entries, rows)
        self._stage_directories(entries, rows)
        self._failed.update(self._reserve(needing))
        needing = needing.without(self._failed)
        for entry in (*needing.exceptions, *self._batch.expect_packed(needing.packed(), numbers)):
            try:
                if entry.size:
                    self._batch.expect(entry, numbers)
                else:
                    self._batch.make_empty(entry)
            except KeyError:
                self._failed[entry.path] = "its chunks are not in the batch"
            except (ValueError, OverflowError) as error:  # the file system can't store such an entry
                self._failed[entry.path] = str(error)
            except OSError as error:
                self._failed[entry.path] = self._reason(error, entry)
        self._batch.listed = True
        self._spares.check_access(entries)
        yield from self._recycle([one for one in needing.without(syncing).exceptions if self._spares.has(one.path)])
        for number in self._batch.parts:
            if is_zeros(chunks[number]):
                self._batch.write(number, None)
        yield from self._copy_local(chunks)
        for other in others():
            self._copy_staged(other, chunks)
        self._copy_reusable(chunks)
        if self._batch.complete:
            self._batch.io.begin_sync()
        return StagingResult(self._batch.missing, self._failed | self._batch.broken)

    def _recycle(self, spared: list[Entry]) -> Iterator[None]:
        """Stage files in their spares. This comes first: nothing may be written over old content."""
        checking = LocalCopier(self._batch)
        for entry in spared:
            file = self._batch.files.get(entry.path)
            if file is None or file.left < 2 or not self._spares.take(entry, file.name, file.area):
                continue
            file.made, chunks = True, entry.chunk_list()
            offsets = accumulate((chunk.length for chunk in chunks), initial=0)
            for some in _in_steps(zip(offsets, chunks, strict=False), lambda piece: piece[1].length):
                if entry.path in self._batch.files:
                    checking.keep_matching(file, some)
                    yield

    def _reason(self, error: OSError, entry: Entry) -> str:
        """Why a file can't be staged. Raises the error again if it concerns the whole tree."""
        if pausing(error, self._batch.fd) and not self._nested(entry):
            raise error
        return error.strerror or str(error)

    def _nested(self, entry: Entry) -> bool:
        """Whether the entry is on a file system mounted within the tree. Errors there don't concern the whole tree."""
        try:
            return self._directories.system(entry.path).nested
        except OSError:
            return True

    def _reserve(self, entries: PackedEntries) -> dict[TreePath, str]:
        """Reserve space. Returns the files that don't fit, or whose file system can't be used, with the reason."""
        if entries and self._batch.beneath.plain:
            return self._reservations.reserve(self._batch, self._batch.fd, entries)
        found, areas = dict[TreePath, str](), dict[int, list[Entry]]()
        for entry in entries:
            try:
                areas.setdefault(self._batch.at(entry.path), []).append(entry)
            except OSError as error:
                found[entry.path] = self._reason(error, entry)
        for area, some in areas.items():
            found.update(self._reservations.reserve(self._batch, area, some))
        return found

    def _stage_directories(self, entries: PackedEntries, rows: Mapping[TreePath, Row]) -> None:
        """Make the new directories, so that small files are written under their final names.

        Only root can move a file out of any directory again.
        """
        if self._batch.stages_directories and not os.geteuid():
            made = (entry.path for entry in entries.exceptions if entry.kind is Kind.DIR and not entry.is_pointer)
            self._batch.directories.make(
                sorted(path for path in made if path and not (path in rows and rows[path].alive))
            )

    def _needing_content(self, entries: PackedEntries, rows: dict[TreePath, Row]) -> PackedEntries:
        """The files to stage: their content is needed, and neither at their path nor in a file that the batch frees."""
        if has_packed_rows(entries, rows):
            entries = self._without_standing(compare_with_rows(entries, rows))
        leaving, staying, replaced, file = set[bytes](), set[TreePath](), set[TreePath](), Kind.FILE
        superfluous = list[tuple[Entry, set[TreePath]]]()
        for entry in entries.exceptions if rows else ():
            if (row := rows.get(entry.path)) is None or file not in (row.kind, entry.kind):
                continue
            before = row.entry()
            if (is_same := row.kind is file and same_content(entry, before)) or has_replaced(before, entry):
                superfluous.append((before, staying if is_same else replaced))
            elif row.kind is file and before.size and self._directories.unchanged(entry.path, row.signature):
                leaving.add(before.chunks)
        standing = self._directories.signatures(before.path for before, _ in superfluous)
        for before, paths in superfluous:
            if before.path in standing or before.deleted or self._directories.seen(before.path) is not None:
                paths.add(before.path)  # else its deletion is unsent
        staying |= replaced | self._linked([one for one in entries.exceptions if one.path not in replaced])
        files = entries.alive().filter_exceptions(lambda one: one.kind is file).without(staying)
        return files.select([chunks not in leaving for chunks in files.chunks]) if leaving else files

    def _without_standing(self, compared: Comparison) -> PackedEntries:
        """The entries without the packed files that stand at their paths already.

        Only deletions and new content stay packed, unless they replace content that the batch needs.
        """
        has_content = compared.having((*SAME_STATE, Relation.RIGHTS))
        standing = self._directories.signatures(compress(compared.entries.paths, has_content))
        compared = compared.select([path not in standing for path in compared.entries.paths])
        compared, needed = (
            compared.unpacking_all_but(Relation.DELETE, *NEW_CONTENT),
            set(compared.entries.chunks) - {b""},
        )
        return compared.entries.unpacking([chunks in needed for chunks in inspect_small(compared.before)[2]])

    def _linked(self, entries: list[Entry]) -> set[TreePath]:
        """The paths that become hard links to a file that stands already, or to another one of the batch."""
        found: set[TreePath] = set()
        keys = {
            row.entry().look()
            for label in {entry.link_group for entry in entries if entry.link_group}
            for path, row in self._index.labelled(label).items()
            if self._directories.unchanged(path, row.signature)
        }
        for entry in entries:
            if entry.link_group and not entry.deleted:
                if entry.look() in keys:
                    found.add(entry.path)
                keys.add(entry.look())
        return found

    def _copy_local(self, chunks: list[Chunk]) -> Iterator[None]:
        """Copy the chunks that local files hold.

        Each is checked by its hash, since a file may have changed unnoticed.
        """
        missing = self._batch.missing
        found = self._index.find_chunks([chunks[number].hash for number in missing])
        taking = LocalCopier(self._batch)
        if found:
            yield from self._copy_small(chunks, {one: found.get(chunks[one].hash, []) for one in missing})
            missing = self._batch.missing
        reads = [(place, number) for number in missing if found for place in found.get(chunks[number].hash, ())]
        for path, group in groupby(sorted(reads), lambda read: read[0].path):
            wanted = [(place.offset, number) for place, number in group if self._batch.awaits(number)]
            for step, some in enumerate(_in_steps(wanted, lambda piece: chunks[piece[1]].length)):
                if step:
                    yield  # small files are copied without a pause
                try:
                    fd = os.open(name(path), READ, dir_fd=self._directories.holder(path))
                except OSError:
                    break
                self._copy_from(fd, some, chunks, taking)

    def _copy_small(self, chunks: list[Chunk], places: dict[int, list[Place]]) -> Iterator[None]:
        """Copy the small chunks with which local files begin, a directory at a time, unless blocks can be shared."""
        wanted = sorted(
            (found[0].path, number)
            for number, found in places.items()
            if found and not found[0].offset and chunks[number].length < SHORTEST_CHUNK
        )
        if len(wanted) < MIN_CHUNKS or shares_blocks(self._batch.fd):
            return
        for step, some in enumerate(_in_steps(wanted, lambda one: chunks[one[1]].length)):
            if step:
                yield
            small = [(path, _pack_chunk(*chunks[number])) for path, number in some]
            read = zip(some, read_small_files(self._directories, small), strict=True)
            self._batch.write_many([(number, data) for (_, number), data in read if data is not None])

    def _copy_staged(self, other: StagedBatch, chunks: list[Chunk]) -> None:
        """Copy the chunks that another batch under way has staged."""
        ours, theirs = self._batch.numbers, other.numbers
        common = {one for one in ours.keys() & theirs.keys() if self._batch.awaits(ours[one])}
        common = {one for one in common if not other.awaits(theirs[one])}
        taking = LocalCopier(self._batch)
        if common:
            other.io.wait_for_writes()
        for file in other.files.values() if common else ():
            if len(file.chunks) == CHUNK_RECORD and file.chunks[:-4] not in common:
                continue
            wanted, offset = [], 0
            for chunk, times in file.entry.chunk_runs():
                if chunk.hash in common and self._batch.awaits(ours[chunk.hash]):
                    wanted.append((offset, ours[chunk.hash]))
                offset += times * chunk.length
            if not wanted:
                continue
            try:
                fd = os.open(file.name, READ, dir_fd=file.area)
            except OSError:
                pass
            else:
                self._copy_from(fd, wanted, chunks, taking)
            if any(self._batch.awaits(number) for _, number in wanted):
                self._copy_placed(file.path, wanted, chunks, taking)

    def _copy_placed(
        self, path: TreePath, wanted: list[tuple[int, int]], chunks: list[Chunk], taking: LocalCopier
    ) -> None:
        """Copy from a file that a commit has moved into the tree. While that waits for its sync, the index lacks it."""
        try:
            fd = os.open(name(path), READ, dir_fd=self._directories.holder(path))
        except OSError:
            return
        self._copy_from(fd, [one for one in wanted if self._batch.awaits(one[1])], chunks, taking)

    def _copy_from(self, fd: int, wanted: list[tuple[int, int]], chunks: list[Chunk], taking: LocalCopier) -> None:
        """Copy chunks (offset, number) from an open file if their hashes are right, and close it."""
        with opened(fd):
            taking.take(fd, ((offset, number, chunks[number].hash) for offset, number in wanted))
            for offset, number in wanted:
                if not self._batch.awaits(number):
                    continue
                data = _read(fd, chunks[number].length, offset)
                if chunk_hash(data) == chunks[number].hash:
                    self._batch.write(number, data)

    def _copy_reusable(self, chunks: list[Chunk]) -> None:
        """Copy the chunks that earlier, unfinished batches have received."""
        if self._reusable_staging.empty:
            return
        wanted = {chunks[number].hash: number for number in self._batch.missing}
        for digest, pieces in self._reusable_staging.find(wanted.keys()).items():
            number = wanted[digest]
            for piece in pieces:
                try:
                    fd = self._batch.beneath.open(piece.path, READ)
                except OSError:
                    continue
                with opened(fd):
                    data = _read(fd, chunks[number].length, piece.offset)
                if chunk_hash(data) == digest:
                    self._batch.write(number, data)
                    self._batch.received = True
                    break


def _in_steps(pieces: Iterable[_T], length: Callable[[_T], int]) -> Iterator[list[_T]]:
    some, size = list[_T](), 0
    for piece in pieces:
        some.append(piece)
        size += length(piece)
        if size >= STEP:
            yield some
            some, size = [], 0
    if some:
        yield some


def _read(fd: int, length: int, offset: int) -> bytes:
    with contextlib.suppress(OSError):
        return os.pread(fd, length, offset)
    return b""
