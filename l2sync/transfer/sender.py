"""The sender of a batch's data: sends each wanted chunk once to all, then repair symbols for what was lost."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from l2sync.base.time_units import MS
from l2sync.frames import Repair, SymbolSpan
from l2sync.native import Buffer

from .chunk_table import ChunkTable
from .compression import Compression
from .fec import HEAD_SIZE, MOST_SOURCE, MOST_SYMBOLS, RECORD_SIZE, source_count, symbols_of

_MOST_OPEN = 96
"""The most generations from the oldest that a receiver lacks to the newest. Receivers keep a few more."""
_MOST_CONTENT = 512 << 10
_NEARLY_FULL = 8
"""With less than this part of a generation left, no chunk is split: receivers would have to copy its halves."""
_GATHER = 4 * MS
_POLL_FIRST = 40 * MS
_POLL_MOST = 500 * MS
"""A poll is one more symbol that makes silent receivers report their progress. Its delay doubles up to this (ns)."""


@dataclass(slots=True)
class Generation:
    """One generation on its way. ``lacks``: by receiver, the number of symbols that it still needs.

    ``confirmed``: the receivers that have reported since its last symbol, and lack nothing of it.
    """

    number: int
    content: bytes
    k: int
    chunks: frozenset[int]
    next_symbol: int = 0
    serials: list[range] = field(default_factory=list)
    """The serials of its frames, in runs."""
    lacks: dict[int, int] = field(default_factory=dict)
    repair_at: int | None = None
    confirmed: set[int] = field(default_factory=set)

    @property
    def symbol_size(self) -> int:
        return len(self.content) // self.k

    @property
    def first_pass(self) -> bool:
        return self.next_symbol < self.k

    def spans(self, batch: int, count: int, serial: int) -> Iterator[SymbolSpan]:
        """The next ``count`` symbols: source symbols first, then repair symbols, then from the start again."""
        while count:
            first = self.next_symbol % MOST_SYMBOLS
            some = min(count, MOST_SYMBOLS - first)
            self.next_symbol += some
            yield SymbolSpan(
                batch, self.number, self.k, first, some, serial, symbols_of(self.content, self.k, first, some)
            )
            count, serial = count - some, serial + some


class BatchSender:
    """Sends the chunks of one batch to the receivers that want them. ``room``: largest symbol in bytes."""

    def __init__(
        self, batch: int, table: ChunkTable, room: int, compress: bool = True, audience: Iterable[int] = ()
    ) -> None:
        """``audience``: the receivers that were told of the batch, and may yet ask."""
        self.batch, self.table, self.room = batch, table, room
        self._to_ask = set(audience)
        self.compression = Compression(compress)
        self._wanted: OrderedDict[int, None] = OrderedDict()
        self.left = 0
        """Bytes of the wanted chunks that were not sent yet."""
        self._unasked: dict[int, None] = {}
        """The wanted chunks that the disk was not asked for yet."""
        self._asked: set[int] = set()
        self._asked_bytes = 0
        self._supplied: dict[int, bytes] = {}
        self._offset = 0
        self._open: OrderedDict[int, Generation] = OrderedDict()
        self._in_open: dict[int, int] = {}
        self._torn: set[int] = set()
        """Chunks of which only a part is still kept for repair."""
        self._peers: set[int] = set()
        self._aside: dict[int, tuple[tuple[int, int], ...]] = {}
        """Slow receivers, with the ranges that each asked for last. They are served after all others are done."""
        self._gone: list[int] = []
        self.next_generation = 0
        """The number of the next generation. Receivers ignore a number that they have finished."""
        self._last_sent = 0
        self._poll_after = _POLL_FIRST
        self._current: Generation | None = None

    # --- what is wanted ---------------------------------------------------------------------------

    def want(self, peer: int, ranges: Iterable[tuple[int, int]], now: int) -> None:
        """A receiver asks for chunks. Those on their way already are left to the repair."""
        if peer in self._aside:
            self._aside[peer] = tuple(ranges)
            return
        self._peers.add(peer)
        self._to_ask.discard(peer)
        before = len(self._wanted)
        for first, last in ranges:
            for index in range(first, min(last, len(self.table) - 1) + 1):
                if index not in self._in_open or index in self._torn:
                    self._add(index)
        # If nothing new is wanted, the receiver got none of what was sent. One more symbol makes all report losses.
        self._poll_after = _POLL_FIRST if self.unsent or len(self._wanted) > before else _GATHER

    def push(self, indexes: Iterable[int]) -> None:
        """Send these chunks before anyone asks for them."""
        for index in indexes:
            self._add(index)

    def _add(self, index: int) -> None:
        if index not in self._wanted and index not in self.table.withdrawn:
            self._wanted[index] = None
            self._unasked[index] = None
            self.left += self.table.chunks[index].length

    def forget(self, peer: int) -> None:
        """A receiver needs nothing more, or is offline."""
        self._aside.pop(peer, None)
        self._no_more(peer)

    def defer(self, peer: int) -> None:
        """A receiver is too slow. It gets what it lacks after all others are done."""
        self._aside.setdefault(peer, ())
        self._no_more(peer)

    def _no_more(self, peer: int) -> None:
        self._peers.discard(peer)
        self._to_ask.discard(peer)
        for generation in list(self._open.values()):
            generation.lacks.pop(peer, None)
            generation.confirmed.discard(peer)
            self._close_if_done(generation)
        if not self._peers:
            aside, self._aside = self._aside, {}
            for late, ranges in aside.items():
                self.want(late, ranges, 0)

    def needed(self, limit: int) -> list[int]:
        """The chunks to read next, so that about ``limit`` bytes are read or being read. Each is returned once.

        It returns none until a quarter of the limit was sent, since each reading wakes the disk's thread and then this
        one. It returns a quarter of the limit at most, so that the first chunks need not wait for the last.
        """
        found: list[int] = []
        size = 0
        if self._asked_bytes > limit - limit // 4:
            return found
        for index in self._unasked:
            if self._asked_bytes >= limit or size >= limit // 4:
                break
            self._asked.add(index)
            size += self.table.chunks[index].length
            self._asked_bytes += self.table.chunks[index].length
            found.append(index)
        for index in found:
            del self._unasked[index]
        return found

    def supply(self, index: int, data: bytes | None) -> None:
        """Take the bytes of a chunk that was read; None if its file no longer has them."""
        if index not in self._asked or index in self._supplied:
            return
        if data is None or len(data) != self.table.chunks[index].length:
            self._gone.append(index)
            self._drop(index)
        else:
            self._supplied[index] = data

    def gone(self) -> list[int]:
        """The chunks that could not be read since the last call."""
        gone, self._gone = self._gone, []
        return gone

    def withdraw(self, indexes: Iterable[int]) -> None:
        """Send no more of these chunks. What was sent of them is still repaired, since it shares generations."""
        for index in indexes:
            self.table.withdrawn.add(index)
            if index == next(iter(self._wanted), None):
                self._offset = 0
            self._drop(index)

    def _drop(self, index: int) -> None:
        if index in self._wanted:
            del self._wanted[index]
            self.left -= self.table.chunks[index].length
        self._unasked.pop(index, None)
        self._supplied.pop(index, None)
        if index in self._asked:
            self._asked.discard(index)
            self._asked_bytes -= self.table.chunks[index].length

    # --- what is sent -----------------------------------------------------------------------------

    def next_frames(self, now: int, budget: int, first_serial: int, new_data: bool = True) -> list[bytes]:
        """As `next_spans`, but returns the bodies of the data frames."""
        return [body for span in self.next_spans(now, budget, first_serial, new_data) for body in span.bodies()]

    def next_spans(self, now: int, budget: int, first_serial: int, new_data: bool = True) -> list[SymbolSpan]:
        """Symbols for the next serials, about ``budget`` bytes: repair symbols first, then new data."""
        spans: list[SymbolSpan] = []
        offered = budget
        for generation in list(self._open.values()):
            if budget <= 0:
                break
            if generation.repair_at is not None and generation.repair_at <= now:
                # No more than the budget: a whole generation at once would overflow the queue of a slow link again.
                count = min(max(generation.lacks.values(), default=0), -(-budget // generation.symbol_size))
                generation.lacks = {peer: lack - count for peer, lack in generation.lacks.items() if lack > count}
                generation.repair_at = generation.repair_at if generation.lacks else None
                if count:
                    budget -= self._emit(generation, count, spans, first_serial)
        while new_data and budget > 0:
            current = self._current or self._new_generation()
            if current is None:
                break
            self._current = current
            if not current.next_symbol and budget < min(len(current.content), offered // 2):
                break  # it waits: receivers needn't copy a generation that comes in one span
            count = min(current.k - current.next_symbol, -(-budget // current.symbol_size))
            budget -= self._emit(current, count, spans, first_serial)
        if not spans and self._poll_due(now):
            generation = next(reversed(self._open.values()))
            self._poll_after = min(self._poll_after * 2, _POLL_MOST)
            self._emit(generation, 1, spans, first_serial)
        if spans:
            self._last_sent = now
        return spans

    def _emit(self, generation: Generation, count: int, spans: list[SymbolSpan], first_serial: int) -> int:
        serial = spans[-1].serial + spans[-1].frames if spans else first_serial
        spans += generation.spans(self.batch, count, serial)
        generation.serials.append(range(serial, serial + count))
        generation.confirmed.clear()
        if generation is self._current and not generation.first_pass:  # a poll may be its last symbol, too
            self._current = None
        return count * generation.symbol_size

    def _new_generation(self) -> Generation | None:
        if self._full:
            return None
        room = capacity = min(MOST_SOURCE * self.room, _MOST_CONTENT) - HEAD_SIZE
        records: list[tuple[int, int, Buffer]] = []
        finished: list[int] = []
        for index in self._wanted:
            data = self._supplied.get(index)
            if data is None or room <= RECORD_SIZE:
                break
            if room < len(data) + RECORD_SIZE <= capacity and room < capacity // _NEARLY_FULL:
                break
            part = memoryview(data)[self._offset : self._offset + room - RECORD_SIZE]
            records.append((index, self._offset, part))
            room -= len(part) + RECORD_SIZE
            if self._offset + len(part) < len(data):
                self._offset += len(part)
                break
            self._offset = 0
            finished.append(index)
        if not records:
            return None
        for index in finished:
            self._drop(index)
        content = self.compression.pack(records, self.room)
        k = source_count(len(content), self.room)
        generation = Generation(self.next_generation, content, k, frozenset([index for index, _, _ in records]))
        self.next_generation += 1
        self._open[generation.number] = generation
        for index in generation.chunks:
            self._in_open[index] = self._in_open.get(index, 0) + 1
        return generation

    # --- what comes back --------------------------------------------------------------------------

    def repair(self, peer: int, report: Repair, now: int) -> None:
        """Take a receiver's report. It counts for generations of which all symbols had the time to arrive."""
        if peer in self._aside:
            return
        self._peers.add(peer)
        self._to_ask.discard(peer)
        lacks = dict(report.lacks)
        progress, newest = False, self._newest_seen(report)
        for generation in list(self._open.values()):
            if generation.first_pass or report.last_serial < generation.serials[-1][-1] or generation.number > newest:
                continue
            lack = min(lacks.get(generation.number, 0), generation.k)
            if lack:
                # Once all symbols are used, most repeats are no news. One in each round trip could take seconds.
                repeats = generation.next_symbol >= MOST_SYMBOLS
                generation.lacks[peer] = max(lack, generation.k // 8) if repeats else lack
                if generation.repair_at is None:
                    generation.repair_at = now + _GATHER
            else:
                generation.lacks.pop(peer, None)
                if peer not in generation.confirmed:
                    progress = True
                    generation.confirmed.add(peer)
                self._close_if_done(generation)
        if progress:
            self._poll_after = _POLL_FIRST

    def _newest_seen(self, report: Repair) -> int:
        """The newest generation that a report proves its receiver to know of. It names no losses of newer ones."""
        newest = max((number for number, _ in report.lacks), default=-1)
        for generation in reversed(self._open.values()):
            if generation.number <= newest or any(report.last_serial in run for run in generation.serials):
                return max(newest, generation.number)
        return newest

    def _close_if_done(self, generation: Generation) -> None:
        # Pushed data has no known receivers yet. It stays open, or the first one to ask would get everything again.
        if generation.first_pass or not self._peers or not self._peers <= generation.confirmed:
            return
        if self._to_ask and not self._full:
            return  # the same holds for a receiver whose request is on its way, as far as there is room
        if self._open.pop(generation.number, None) is None:
            return
        for index in generation.chunks:
            left = self._in_open.get(index, 1) - 1
            if left:
                self._in_open[index] = left
                self._torn.add(index)
            else:
                self._in_open.pop(index, None)
                self._torn.discard(index)

    @property
    def finished(self) -> bool:
        """Whether everything wanted was sent, and all known receivers have it."""
        return not self._wanted and not self._open

    @property
    def peers(self) -> frozenset[int]:
        """The receivers that want data, including the slow ones."""
        return frozenset(self._peers | self._aside.keys())

    @property
    def active_peers(self) -> frozenset[int]:
        """The receivers that want data, without the slow ones."""
        return frozenset(self._peers)

    @property
    def _full(self) -> bool:
        return bool(self._open) and self.next_generation - next(iter(self._open)) >= _MOST_OPEN

    def _poll_due(self, now: int) -> bool:
        return bool(self._open and self._peers and now - self._last_sent >= self._poll_after)

    @property
    def unsent(self) -> bool:
        """Whether wanted chunks were not sent for the first time yet."""
        return bool(self._wanted or self._current is not None)

    def sendable(self) -> bool:
        """Whether new data is ready and waits only for the pacer."""
        if self._current is not None:
            return True
        if self._full or not self._wanted:
            return False
        return next(iter(self._wanted)) in self._supplied

    def next_deadline(self) -> int | None:
        """When a repair or a poll is due (ns); None if none is. For new data see `sendable`."""
        due = min((g.repair_at for g in self._open.values() if g.repair_at is not None), default=None)
        if self._open and self._peers:
            poll = self._last_sent + self._poll_after
            due = poll if due is None else min(due, poll)
        return due
