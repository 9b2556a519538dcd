"""A batch that another node sends: its entries as they arrive, its data as it is staged, and its progress."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from l2sync.frames import SymbolSpan
from l2sync.modtree import (
    ROOT,
    Chunk,
    Entry,
    Kind,
    MalformedEntry,
    TreePath,
    apply_patch,
    base_of,
    digest_of,
    is_patch,
    is_zeros,
    unpack_entry,
)
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries
from l2sync.modtree.patches import is_move
from l2sync.modtree.subtree_parts import Part, unpack_part
from l2sync.native import Buffer
from l2sync.node.api import BatchKey
from l2sync.node.tree.pending_set import Wait
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.transfer import BatchReceiver, ChunkTable, FeedbackSchedule, chunk_table

from .incoming_state import COMMIT, COMPLETE, CONTENT, NAMED_MISSING, CommitState, ContentState

_MOST_EARLY = 1024
"""The most data frames of a batch that are kept until its list of entries is complete. New content comes unasked."""
FEW_ENTRIES = 64
"""A batch of no more entries than this is committed soon after its content is here."""
_MOST_ENTRIES = 1 << 20
_ENTRY, _CHUNK = 800, 300
"""Bytes of memory that an entry takes besides its packed form, and that a chunk takes in its batch's table."""

_SOME = 1 << 20
"""Chunks of up to this many bytes are not checked for zeros when the largest is sought. Zeros are never sent."""
_UNKNOWN = Entry(path=ROOT, kind=Kind.DIR)
"""Takes the place of an entry that could not be read."""


@dataclass(slots=True, eq=False)
class IncomingBatch:
    """One incoming batch. ``relevant`` are the entries that say something new to this node.

    Its life has two sides, which go on side by side: its content arrives (``content``), and its origin has it committed
    (``commit``). The commit begins when the content is complete. See docs/reference/states.md.
    """

    key: BatchKey
    peer: int
    shared: SharedTree
    content: ContentState = ContentState.LISTING
    commit: CommitState = CommitState.LOCKED
    entries: PackedEntries = field(default_factory=lambda: PackedEntries.of(()))
    relevant: PackedEntries = NO_ENTRIES
    """Those that are packed had a `Relation` to the tree when they came."""
    standing: tuple[Entry, ...] = ()
    """The new entries that equal a local change of a receive-only tree. They need no content, and are not relevant."""
    closed: tuple[Entry, ...] = ()
    """The closed directories among ``entries``."""
    table: ChunkTable | None = None
    batch_receiver: BatchReceiver | None = None
    early: list[SymbolSpan] = field(default_factory=list)
    unstored: list[tuple[int, Buffer]] = field(default_factory=list)
    """Complete chunks that wait to be written to the staging area together with others."""
    storing: int = 0
    """The number of `Store` requests that the disk has not answered."""
    failed: dict[TreePath, str] = field(default_factory=dict)
    unstaged: dict[TreePath, tuple[Entry, Wait]] = field(default_factory=dict)
    """The new entries that are sure to wait, each with the reason. They are not relevant: no content is fetched."""
    has_pointers: bool = False
    """Whether any of the new entries is a pointer."""
    was_paused: bool = False
    """Whether a pause may have caused its failures. They get no retry delay, in which pointers would overtake them."""
    follows: frozenset[BatchKey] = frozenset()
    """The batches that it must not overtake."""
    group: dict[int, frozenset[TreePath]] = field(default_factory=dict)
    """In a group commit: the paths of each batch by its number, also of this one."""
    entry_bytes: int = 0
    """Bytes of memory, about, that the batch's entries take, and its chunks in the table."""
    largest: int = 0
    """Size in bytes of the largest chunk. Two of that size may be incomplete at a time."""
    early_frames: int = 0
    """The number of frames in `early`."""
    early_held: int = 0
    """Bytes of symbols that arrived before the list of entries was complete."""
    is_small: bool = False
    """The batch has few entries and little content. It is complete when its content is here, whatever the disk has."""
    passed_over: bool = False
    """The tree could not take changes when the entries came. A comparison brings them later."""
    maybe_missed: bool = False
    """A peer came online, or was catching up, while the batch was under way. It may not get the batch."""
    baseless: list[TreePath] = field(default_factory=list)
    """Paths whose entries were sent as patches of entries that this node lacks. The list can't be read then."""
    move_digest: bytes | None = None
    """If it is a moved directory, and has only the tops of that: the `Move.digest`."""
    part: Part | None = None
    """Its mark, if it brings a part of a new subtree."""
    is_held: bool = False
    """Whether it waits for the other parts."""
    last_part: int = 0
    """If it has taken over the later parts: the number of the last one."""
    chunks: tuple[Chunk, ...] = ()
    progress_at: int = 0
    """When (ns) something of the batch last arrived, or the disk was seen to stage it."""
    prepare_at: int = 0
    """When (ns) the disk is asked at the latest. A small batch is usually complete before."""
    alive_at: int = 0
    """When (ns) to tell the origin that the disk is still staging the batch."""
    ask_at: int = 0
    backoff_ns: int = 0
    """Extra delay (ns) before this node asks for missing chunks, so that another receiver may ask first."""
    wanted_at: int | None = None
    """When this node last asked for missing chunks (ns); None if it has not yet."""
    want_again: int = 0
    suppliers: Sequence[BatchKey] = ()
    """The earlier batches whose missing chunks were left out of the last request."""

    @property
    def number(self) -> int:
        return self.key[1]

    def enter(self, content: ContentState) -> None:
        """Note how much of the content is here."""
        self.content = CONTENT.enter(self.content, content)

    def advance(self, commit: CommitState) -> None:
        """Note how far the commit is."""
        self.commit = COMMIT.enter(self.commit, commit)

    @property
    def staged(self) -> bool:
        """Whether nothing is needed from the origin any more."""
        return self.content in COMPLETE

    @property
    def released(self) -> bool:
        """Whether the origin has ended the lock, so that the batch may be committed."""
        return self.commit is not CommitState.LOCKED

    @property
    def committing(self) -> bool:
        """Whether the disk is putting the batch in place."""
        return self.commit is CommitState.COMMITTING

    @property
    def can_commit(self) -> bool:
        """Whether the lock has ended, all content is here, and the disk is not still staging."""
        return self.commit is CommitState.RELEASED and self.content in (ContentState.IN_MEMORY, ContentState.STAGED)

    def needs_rename_in(self, other: IncomingBatch) -> bool:
        """Whether this batch would make a directory that the other brings as a pointer."""
        own = {entry.path for entry in self.relevant.exceptions if entry.kind is Kind.DIR}
        renamed = (entry.path for entry in other.relevant.exceptions if entry.kind is Kind.DIR and entry.is_pointer)
        standing = map(self.shared.tree.get, own.intersection(renamed) if own else ())
        return any(mine is None or mine.kind is not Kind.DIR for mine in standing)

    def add(self, first: int, packed: tuple[bytes, ...]) -> None:
        """Add the entries of one message. Raises MalformedEntry if one is malformed, or doesn't follow those before."""
        in_place = self.content is ContentState.LISTING and first == len(self.entries)
        if not in_place or first + len(packed) > _MOST_ENTRIES:
            raise MalformedEntry("entries out of place in their batch")
        if packed and (part := unpack_part(packed[-1])) is not None:
            self.part, packed = part, packed[:-1]
        self.entry_bytes += _ENTRY * len(packed) + sum(map(len, packed))
        self.entries.extend(PackedEntries.of(packed, self._unpack))

    def _unpack(self, blob: bytes) -> Entry:
        if is_patch(blob):
            path, digest = base_of(blob)
            if is_move(blob):
                self.move_digest, chunks = digest, b""
            elif (base := self.shared.ignored.compared.get(path)) is not None and digest_of(base.chunks) == digest:
                chunks = base.chunks
            else:
                self.baseless.append(path)
                return _UNKNOWN
            self.entry_bytes -= len(blob)
            blob = apply_patch(blob, chunks)
            self.entry_bytes += len(blob)
        entry, end = unpack_entry(blob)
        if end != len(blob):
            raise MalformedEntry("bytes after an entry")
        return entry

    def tabulate(self, schedule: FeedbackSchedule, small_bytes: int = 0) -> None:
        """Number the batch's chunks as its origin does. From now on its data can be taken.

        ``small_bytes``: bytes of content up to which the batch counts as small.
        """
        self.backoff_ns = schedule.want_wait()
        table = self.table = chunk_table(self.entries)
        if sum(map(bool, self.relevant.chunks)) == sum(map(bool, self.entries.chunks)):
            needed = set(range(len(table.chunks)))
        else:
            needed = {table.index[digest] for digest in chunk_table(self.relevant).index}
        size = sum([table.chunks[index].length for index in needed])
        self.is_small = len(self.relevant) <= FEW_ENTRIES and size <= small_bytes and not self.is_held
        self.batch_receiver = BatchReceiver(self.number, table, needed, schedule)
        self.chunks = tuple(table.chunks)
        self.entry_bytes += _CHUNK * len(self.chunks)
        self.largest = max([c.length for c in self.chunks if c.length <= _SOME or not is_zeros(c)], default=0)

    def drop_table(self) -> None:
        """Free the chunk table of a staged batch that has long to wait for its commit."""
        self.table, self.batch_receiver, self.chunks = None, None, ()

    def prepared(self, missing: tuple[int, ...], failed: Mapping[TreePath, str]) -> None:
        """The disk has staged what it had. The ``missing`` chunks must come from the origin."""
        assert self.batch_receiver is not None
        self.failed.update(failed)
        self.batch_receiver.narrow(missing)
        self.enter(ContentState.STAGED if self.staged else ContentState.FETCHING)

    def feed(self, spans: Sequence[SymbolSpan], now: int) -> list[tuple[int, Buffer]]:
        """Add symbols, and return the chunks that they complete.

        Symbols that arrive before the list of entries is complete are kept, up to a small number.
        """
        if self.batch_receiver is not None:
            return self.batch_receiver.feed_spans(spans, now)
        for span in spans:
            if self.early_frames + span.frames <= _MOST_EARLY:
                self.early_frames += span.frames
                self.early.append(span)
                self.early_held += len(span.symbols)
        return []

    def take_early(self) -> list[SymbolSpan]:
        """Remove and return the symbols that were kept until the list of entries was complete."""
        early, self.early, self.early_frames, self.early_held = self.early, [], 0, 0
        return early

    def take_from(self, other: IncomingBatch, chunks: Iterable[tuple[int, Buffer]]) -> list[tuple[int, Buffer]]:
        """Take complete chunks of another batch. Returns those that were missing here, with their numbers here."""
        if self.table is None or self.batch_receiver is None:
            return []
        taken: list[tuple[int, Buffer]] = []
        for theirs, data in chunks:
            chunk = other.chunks[theirs]
            ours = self.table.index.get(chunk.hash)
            if ours is not None and self.chunks[ours] == chunk and self.batch_receiver.cancel(ours):
                taken.append((ours, bytes(data)))  # a view would keep its whole generation in memory
        return taken

    def withdraw(self, paths: Collection[bytes]) -> None:
        """Take withdrawn entries out of the batch, and wait no longer for the chunks that only they need.

        An entry whose content is complete stays: it is a version like any other.
        """
        assert self.table is not None and self.batch_receiver is not None
        ranges = self.batch_receiver.missing_ranges()
        missing = {chunk.hash for first, last in ranges for chunk in self.chunks[first : last + 1]}
        withdrawn = {entry.path: entry for entry in self.relevant if entry.path in paths and _hashes([entry]) & missing}
        if not withdrawn:
            return
        self.relevant = self.relevant.without(withdrawn)
        for digest in _hashes(withdrawn.values()) - _hashes(self.relevant):
            self.batch_receiver.cancel(self.table.index[digest])

    @property
    def held(self) -> int:
        """Bytes of memory that the batch takes, without its entries."""
        return self.early_held + (self.batch_receiver.weight if self.batch_receiver is not None else 0)

    @property
    def complete(self) -> bool:
        """Whether no more content is needed from the origin. Of a large batch only the disk can tell."""
        known = self.is_small or self.content in NAMED_MISSING
        return known and self.batch_receiver is not None and self.batch_receiver.complete


def _hashes(entries: Iterable[Entry]) -> set[bytes]:
    return {chunk.hash for entry in entries for chunk, _ in entry.chunk_runs()}
