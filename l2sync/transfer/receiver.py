"""The receiver of a batch's data: takes symbols, and returns chunks that match their hashes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.base.time_units import MS
from l2sync.frames import Repair, SymbolSpan
from l2sync.modtree.compact.zeros import chunk_hashes
from l2sync.native import Buffer

from .chunk_table import ChunkTable, ranges_of
from .fec import BadGeneration, restore, unpack_records
from .feedback import MUST_REPORT, FeedbackSchedule

_REPORT_AGAIN = 250 * MS
_FIRST_REPORT_BYTES, _REPORT_BYTES = 64 << 10, 768 << 10
"""A report is due after so many bytes. They double from the first, because a sender's rate grows only by reports."""
_MOST_OPEN = 128
_MOST_LACKS = 300
_ALL = 255
_NEVER = 1 << 63
_LEAST_USED = 0.9
"""Chunks stay in the buffer of their generation if they fill this share of it."""
_EACH = 128
"""Bytes of memory that a symbol, or a part of a chunk, takes besides its content."""


class SymbolRun(NamedTuple):
    """Symbols of one generation that arrived in a row, by number; with the number of frames and the last serial."""

    generation: int
    k: int
    symbols: dict[int, bytes]
    frames: int
    last_serial: int


def single(serial: int, generation: int, k: int, symbol: int, payload: bytes) -> SymbolRun:
    """A run of one symbol, and the serial of its frame."""
    return SymbolRun(generation, k, {symbol: payload}, 1, serial)


@dataclass(slots=True)
class _OpenGeneration:
    """The symbols of a generation that have arrived. ``have``: a bit for each. ``spans``: as `restore` takes them."""

    k: int
    size: int
    have: int = 0
    spans: dict[int, bytes] = field(default_factory=dict)

    def add(self, span: SymbolSpan) -> int:
        """Keep the symbols that are new. Returns their number."""
        bits = (1 << span.frames) - 1 << span.first
        if not bits & ~self.have:
            return 0
        if bits & self.have:
            return sum(self.add(span.part(at, at + 1)) for at in range(span.frames))
        self.have |= bits
        self.spans[span.first] = span.symbols
        return span.frames


ALONE = FeedbackSchedule()


def _join(parts: dict[int, bytes], length: int) -> bytes | None:
    """Join the parts of a chunk; None if a gap is left. A chunk that is sent again may be cut in other places."""
    pieces, end = [], 0
    for offset in sorted(parts):
        part = parts[offset]
        if offset > end:
            return None
        pieces.append(part[end - offset :])
        end = max(end, offset + len(part))
    return b"".join(pieces) if end >= length else None


class BatchReceiver:
    """Collects the symbols of one batch. `feed_spans` is the hot path.

    Invariant: generations below ``_floor`` are finished or given up; ``_highest`` is the newest one seen.
    """

    def __init__(
        self, batch: int, table: ChunkTable, missing: Iterable[int], cadence: FeedbackSchedule = ALONE
    ) -> None:
        self.batch = batch
        self.cadence = cadence
        self._reported_at = 0
        self._silent_until = _NEVER
        self._unreported = 0
        self._report_after = _FIRST_REPORT_BYTES
        self.suppressed = 0
        """The number of reports that were not sent because another receiver's covered them."""
        self._table = table
        self._missing = set(missing)
        self._lacking = self._bytes_missing()
        self._latest = cadence.every + cadence.longest
        self._open: dict[int, _OpenGeneration] = {}
        self._done: set[int] = set()
        self._floor = 0
        self._highest = -1
        self._parts: dict[int, tuple[int, dict[int, bytes]]] = {}
        self._last_serial = 0
        self._symbols = 0
        self._report_at: int | None = None
        self.last_data = 0
        self.last_news = 0
        """When a symbol of an unfinished generation last arrived (ns). Those of finished ones are no news."""
        self.refused = 0
        self.held = 0
        """Bytes of the symbols, and parts of chunks, that wait for the rest."""
        self.pieces = 0
        """The number of these symbols and parts."""

    @property
    def weight(self) -> int:
        """Bytes of memory that the batch takes, about. A piece takes more than its content."""
        return self.held + _EACH * self.pieces

    def _let_go(self, pieces: dict[int, bytes]) -> None:
        self.held -= sum(map(len, pieces.values()))
        self.pieces -= len(pieces)

    def _close(self, generation: int) -> None:
        opened = self._open.pop(generation)
        self.held -= opened.have.bit_count() * opened.size
        self.pieces -= opened.have.bit_count()

    @property
    def complete(self) -> bool:
        """Whether all needed chunks have arrived."""
        return not self._missing

    def narrow(self, missing: Iterable[int]) -> None:
        """The disk lacks only these chunks: don't wait for any others."""
        self._missing.intersection_update(missing)
        self._lacking = self._bytes_missing()

    def cancel(self, index: int) -> bool:
        """Stop waiting for a chunk that has come another way. Returns whether it was missing."""
        if index not in self._missing:
            return False
        self._missing.remove(index)
        self._lacking -= self._table.chunks[index].length
        if index in self._parts:
            self._let_go(self._parts.pop(index)[1])
        return True

    @property
    def lacking(self) -> int:
        """Bytes of the needed chunks that are incomplete."""
        return self._lacking

    @property
    def expected_bytes(self) -> int:
        """Bytes that are still to arrive, about."""
        return max(0, self._lacking - self.held)

    def _bytes_missing(self) -> int:
        return sum([self._table.chunks[index].length for index in self._missing])

    def missing_ranges(self) -> list[tuple[int, int]]:
        """The needed chunks that have not arrived, as ranges (first, last), both included."""
        return ranges_of(sorted(self._missing))

    def feed(self, runs: Sequence[SymbolRun], now: int) -> list[tuple[int, bytes]]:
        """As `feed_spans`, for symbols that are apart."""
        spans = [
            SymbolSpan(self.batch, run.generation, run.k, number, 1, run.last_serial, symbol)
            for run in runs
            for number, symbol in run.symbols.items()
        ]
        self._symbols += sum(run.frames for run in runs) - len(spans)
        return [(index, bytes(data)) for index, data in self.feed_spans(spans, now)]

    def feed_spans(self, spans: Sequence[SymbolSpan], now: int) -> list[tuple[int, Buffer]]:
        """Take symbols. Returns the needed chunks (index, bytes) that they complete, with their hashes checked."""
        found: list[tuple[int, Buffer]] = []
        if not spans:
            return found
        self.last_data = now
        for span in spans:
            self._symbols += span.frames
            self._unreported += len(span.symbols)
            self._last_serial = max(self._last_serial, span.serial + span.frames - 1)
            opened = self._opened(span.generation, span.k, span.size)
            if opened is None:
                continue
            self.last_news = now
            new = opened.add(span)
            self.held += new * opened.size
            self.pieces += new
            if opened.have.bit_count() >= opened.k:
                found += self._finish(span.generation, opened)
        self._plan_report(now)
        return found

    def _plan_report(self, now: int) -> None:
        shared = self.cadence.shared
        enough = now >= self._silent_until or (self._unreported >= self._report_after and not shared)
        if enough and not (shared and self._lost):
            # The sender's window is a few times _REPORT_BYTES: a fast sender would have to wait for a later report.
            # After a long silence, too, the report goes out now, since the host is awake anyway.
            self._report_at = now
        elif self._awaited:
            if self._report_at is None or self._report_at > now + self.cadence.every:
                self._report_at = now + self.cadence.progress_wait()
        elif self._report_at is None or self._report_at > now + self._latest:
            self._report_at = now + self.cadence.report_wait()
            self._reported_at = self._reported_at or now

    @property
    def _lost(self) -> bool:
        """Whether something is missing from a generation that newer ones have followed."""
        return self._floor < self._highest

    @property
    def _awaited(self) -> bool:
        """Whether a far sender waits for news of progress, which no other receiver can give for this one.

        Losses go with that report, to the sender alone. Mostly they are none: its window ends within a generation.
        """
        return self.cadence.far and self._unreported > 0

    def for_all(self, now: int) -> bool:
        """Whether the next `report`, made now, goes to all receivers: it must tell of losses, not only of progress."""
        return self.cadence.shared and not self._awaited and (self._lost or now > self.last_data)

    def _opened(self, generation: int, k: int, size: int) -> _OpenGeneration | None:
        """The symbols of a generation so far; None if it needs no more."""
        if generation > self._highest:
            if generation > self._floor + (1 << 16):
                return None
            self._highest = generation
            self._slide()
        if generation < self._floor or generation in self._done:
            return None
        opened = self._open.get(generation)
        if opened is None:
            opened = self._open[generation] = _OpenGeneration(k, size)
        elif opened.k != k or opened.size != size:
            self.refused += 1
            return None
        return opened

    def _slide(self) -> None:
        """Give up generations that the origin no longer keeps. Their chunks have to be asked for again."""
        floor = self._highest + 1 - _MOST_OPEN
        if floor > self._floor:
            for generation in [number for number in self._open if number < floor]:
                self._close(generation)
            self._done = {number for number in self._done if number >= floor}
            self._floor = floor

    def _finish(self, generation: int, opened: _OpenGeneration) -> list[tuple[int, Buffer]]:
        self._close(generation)
        try:
            records = unpack_records(restore(opened.k, opened.size, opened.spans))
            whole = [found for record in records if (found := self._part(*record)) is not None]
        except BadGeneration:
            self.refused += 1
            return []
        chunks = self._verified(whole)
        self._done.add(generation)
        while self._floor in self._done:
            self._done.discard(self._floor)
            self._floor += 1
        views = [data for _, data in chunks if isinstance(data, memoryview)]
        # A view keeps its whole generation in memory, and only its own length is counted against the budget.
        if views and sum(map(len, views)) < _LEAST_USED * memoryview(views[0].obj).nbytes:
            return [(index, bytes(data)) for index, data in chunks]
        return chunks

    def _part(self, index: int, offset: int, data: Buffer) -> tuple[int, Buffer] | None:
        """Take a part of a chunk. Returns the chunk if it is missing, and whole now."""
        if index not in self._missing:
            return None
        wanted = self._table.chunks[index]
        if not data:
            return None
        if len(data) != wanted.length:
            have, parts = self._parts.get(index, (0, {}))
            before = parts.get(offset)
            more = len(data) - len(before or b"")
            parts[offset] = bytes(data)
            have += more
            self.held += more
            self.pieces += before is None
            if have < wanted.length:
                self._parts[index] = have, parts
                return None
            joined = _join(parts, wanted.length)
            if joined is None:
                self._parts[index] = have, parts
                return None
            self._parts.pop(index, None)
            self._let_go(parts)
            data = joined
        return index, data

    def _verified(self, whole: list[tuple[int, Buffer]]) -> list[tuple[int, Buffer]]:
        """Those of the chunks that have the right hash. They are no longer missing."""
        good, chunks = [], self._table.chunks
        for one, digest in zip(whole, chunk_hashes([data for _, data in whole]), strict=True):
            index = one[0]
            if digest != chunks[index].hash:
                self.refused += 1
            elif index in self._missing:
                self._missing.remove(index)
                self._lacking -= len(one[1])
                good.append(one)
        return good

    def report(self, now: int) -> Repair | None:
        """The report for the origin, if one is due; else None."""
        if self._report_at is None or self._report_at > now:
            return None
        lacks = self._lacks()
        self._report_at = now + _REPORT_AGAIN + self.cadence.want_wait() if lacks else None
        self._reported_at = now
        self._silent_until = now + self.cadence.progress_wait()
        self._unreported = 0
        self._report_after = min(2 * self._report_after, _REPORT_BYTES)
        return Repair(self.batch, self._last_serial, self._symbols & 0xFFFFFFFF, tuple(lacks))

    def overhear(self, report: Repair, now: int) -> None:
        """Another receiver has reported its losses to all: keep silent if that covers the losses here (RFC 5401)."""
        if self._report_at is None or self._awaited or now - self._reported_at > MUST_REPORT:
            return
        told = dict(report.lacks)
        lacks = self._lacks()
        if lacks and all(told.get(generation, 0) >= count for generation, count in lacks):
            self._report_at = max(self._report_at, now + self.cadence.holdoff)
            self.suppressed += 1

    def _lacks(self) -> list[tuple[int, int]]:
        lacks = []
        for generation in range(self._floor, self._highest + 1):
            if generation in self._done:
                continue
            opened = self._open.get(generation)
            lacks.append((generation, opened.k - opened.have.bit_count() if opened is not None else _ALL))
            if len(lacks) >= _MOST_LACKS:
                break
        return lacks

    def next_deadline(self) -> int | None:
        """When a report is due (ns); None if none is."""
        return self._report_at
