"""The messages of a change: locks, content, and requests for missing content."""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple, Self

from construct import ExprValidator, GreedyBytes, Int8ub, Int16ub, Int24ub, Int32ub, Int64ub

from .errors import LocalError, RemoteError
from .header import NOID
from .schema import Choice, Flag, Int48ub, Listed, Message, Octets, Record, Row, Text, declared, spans


class Purpose(IntEnum):
    """The purposes of a lock."""

    BATCH = 1
    USER = 2


_LOCK = struct.Struct(">IQQBH")
_UNLOCKALL = struct.Struct(">IB")


@declared(
    Record(
        "number"
        / Int32ub
        * (
            "of the lock request, counted by its sender in its session from 1; a batch has the same number; "
            "from 0xFFFF0000 on: a stand-in for the user locks of an offline node"
        ),
        "lamport"
        / Int64ub
        * "the request's logical time, which orders all requests (then session, then number); 0: granted already",
        "tree" / Int64ub * "the tree: a hash of its name",
        "purpose" / Choice(Purpose) * "the purpose",
        "paths" / Listed(Octets) * "the paths to lock, each with everything below it",
    )
)
@dataclass(frozen=True, slots=True)
class Lock(Message):
    """A request to lock a set of paths, all or none."""

    number: int
    lamport: int
    tree: int
    purpose: Purpose
    paths: tuple[bytes, ...]

    def _pack(self) -> bytes:
        head = _LOCK.pack(self.number, self.lamport, self.tree, Purpose(self.purpose), len(self.paths))
        return head + b"".join([len(path).to_bytes(2) + path for path in self.paths])

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        number, lamport, tree, purpose, count = _LOCK.unpack_from(body)
        paths, end = [], _LOCK.size
        for _ in range(count):
            start = end + 2
            end = start + int.from_bytes(body[end:start])
            if end > len(body):
                raise ValueError("a path is cut off")
            paths.append(bytes(body[start:end]))
        if end != len(body):
            raise ValueError(f"{len(body) - end} bytes left over")
        return cls(number, lamport, tree, Purpose(purpose), tuple(paths))


@declared(
    Record(
        "number" / Int32ub * "of the lock request that ends; 0: all requests of the sender",
        "commit" / Flag * "whether the staged files are put in place now",
    )
)
@dataclass(frozen=True, slots=True)
class Unlockall(Message):
    """A lock request ends. With ``commit``, its batch becomes visible on all nodes."""

    number: int
    commit: bool

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        number, commit = _UNLOCKALL.unpack(body)
        return cls(number, commit == 1) if commit <= 1 else cls.parse_declared(body)


_DATA = struct.Struct(">IHBBB")


@declared(
    Record(
        "batch" / Int32ub * "the number of the batch in the sender's session",
        "generation" / Int24ub * "the number of the generation in the batch",
        "k" / ExprValidator(Int8ub, lambda k, _: k > 0) * "the number of source symbols in the generation, at least 1",
        "symbol" / Int8ub * "the number of this symbol; below k a source symbol, else a repair symbol",
        "payload" / GreedyBytes * "the symbol",
    )
)
@dataclass(frozen=True, slots=True)
class Data(Message):
    """One symbol of a generation."""

    batch: int
    generation: int
    k: int
    symbol: int
    payload: bytes

    def _pack(self) -> bytes:
        return pack_data(self.batch, self.generation, self.k, self.symbol, self.payload)

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        return cls(*parse_data(body))


class SymbolSpan(NamedTuple):
    """Successive symbols of one generation, in data frames with successive serials.

    ``first`` and ``serial``: the number and the serial of the first. ``symbols``: all ``frames`` of them, side by side.
    """

    batch: int
    generation: int
    k: int
    first: int
    frames: int
    serial: int
    symbols: bytes

    @property
    def size(self) -> int:
        """Bytes of one symbol."""
        return len(self.symbols) // self.frames

    @property
    def body_bytes(self) -> int:
        """Bytes of all the frames' bodies."""
        return len(self.symbols) + DATA_OVERHEAD * self.frames

    def part(self, start: int, stop: int) -> SymbolSpan:
        """The frames from index ``start`` up to ``stop``."""
        symbols = self.symbols[start * self.size : stop * self.size]
        return self._replace(first=self.first + start, frames=stop - start, serial=self.serial + start, symbols=symbols)

    def bodies(self) -> list[bytes]:
        """The bodies of the frames. Raises LocalError."""
        size = self.size
        symbols = [(self.first + at, self.symbols[at * size : (at + 1) * size]) for at in range(self.frames)]
        return pack_symbols(self.batch, self.generation, self.k, symbols)


def pack_symbols(batch: int, generation: int, k: int, symbols: Sequence[tuple[int, bytes]]) -> list[bytes]:
    """Pack the bodies of data frames for symbols of one generation. Raises LocalError."""
    pack, high, low = _DATA.pack, generation >> 8, generation & 0xFF
    try:
        bodies = [pack(batch, high, low, k, number) + symbol for number, symbol in symbols]
    except struct.error as error:
        raise LocalError(f"Data cannot be packed: {error}") from error
    if not k:
        raise LocalError("Data cannot be packed: a generation has at least one symbol")
    return bodies


def pack_data(batch: int, generation: int, k: int, symbol: int, payload: bytes) -> bytes:
    """Pack the body of a data frame, as `Data.pack` does. Raises LocalError if a value doesn't fit."""
    return pack_symbols(batch, generation, k, ((symbol, payload),))[0]


def parse_data(body: bytes) -> tuple[int, int, int, int, bytes]:
    """Parse a data frame's body to batch, generation, k, symbol, payload. Raises RemoteError("malformed")."""
    if len(body) < _DATA.size:
        raise RemoteError("malformed", "Data: cut off")
    batch, high, low, k, symbol = _DATA.unpack_from(body)
    if not k:
        raise RemoteError("malformed", "Data: a generation without symbols")
    return batch, high << 8 | low, k, symbol, body[_DATA.size :]


split_data = _DATA.unpack_from
"""Batch, high and low part of the generation, k and symbol, from a data frame's body. Raises struct.error."""
DATA_OVERHEAD = _DATA.size
"""Bytes in the body of a data frame before its payload."""
_WANT = struct.Struct(">IH")
_SPAN = struct.Struct(">II")


@declared(
    Record(
        "batch" / Int32ub * "the number of the batch in the receiver's session",
        "ranges"
        / spans(Int32ub, "the lowest index of a range", "the highest index of the range")
        * "the missing chunks",
    )
)
@dataclass(frozen=True, slots=True)
class Want(Message):
    """Requests the chunks of a batch that the sender lacks. Hand-packed besides its declaration."""

    batch: int
    ranges: tuple[tuple[int, int], ...]

    def _pack(self) -> bytes:
        parts = [_WANT.pack(self.batch, len(self.ranges))]
        for first, last in self.ranges:
            if first > last:
                raise ValueError(f"a range that ends before it begins: {first}, {last}")
            parts.append(_SPAN.pack(first, last))
        return b"".join(parts)

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        batch, count = _WANT.unpack_from(body)
        if len(body) != _WANT.size + count * _SPAN.size:
            raise ValueError("a length that does not go with the number of ranges")
        ranges: tuple[tuple[int, int], ...] = tuple(_SPAN.iter_unpack(body[_WANT.size :]))
        for first, last in ranges:
            if first > last:
                raise ValueError("a range that ends before it begins")
        return cls(batch, ranges)


@declared(
    Record(
        "batch" / Int32ub * "the number of the batch in the receiver's session",
        "last_serial" / Int48ub * "the highest serial of its data frames that has arrived",
        "symbols" / Int32ub * "the number of symbols of the batch that have arrived",
        "lacks"
        / Listed(
            Row(
                "generation" / Int24ub * "the generation",
                "count" / Int8ub * "the number of symbols that it still lacks",
            )
        )
        * "the generations that cannot be decoded yet",
        "origin" / Int16ub * "the node that sends the batch, in a report to all nodes; 0xFFFF: the receiver",
    )
)
@dataclass(frozen=True, slots=True)
class Repair(Message):
    """Reports the progress of a transfer, and the symbols that are missing."""

    batch: int
    last_serial: int
    symbols: int
    lacks: tuple[tuple[int, int], ...]
    origin: int = NOID


class Stage(IntEnum):
    """The stages of a batch."""

    STAGED = 1
    COMMITTED = 2
    GONE = 3


_DONE = struct.Struct(">IBH")


@declared(
    Record(
        "batch" / Int32ub * "the number of the batch in its origin's session",
        "stage" / Choice(Stage) * "what the sender has done; gone: the origin can no longer read the chunks",
        "failed"
        / Listed(Row("path" / Octets * "the path", "reason" / Text * "the reason, for people"))
        * "the entries that failed; with gone: those that are withdrawn, none for the whole batch",
    )
)
@dataclass(frozen=True, slots=True)
class Done(Message):
    """Reports that a batch has reached a stage."""

    batch: int
    stage: Stage
    failed: tuple[tuple[bytes, str], ...] = ()

    def _pack(self) -> bytes:
        return self.build_declared() if self.failed else _DONE.pack(self.batch, Stage(self.stage), 0)

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        batch, stage, failures = _DONE.unpack_from(body)
        return cls.parse_declared(body) if failures or len(body) != _DONE.size else cls(batch, Stage(stage))
