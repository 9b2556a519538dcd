"""Compact storage of a directory's children: their names, records and digests in three parallel lists."""

from __future__ import annotations

import heapq
import struct
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import chain, compress, repeat
from typing import TypeAlias, cast

from blake3 import blake3

from l2sync.native.batch_loops import bucket_digests, find_names, hash_each

from .sorted_block import DIGEST, NO_ENTRY, SortedBlock

_NAME_HASH = 8
_MOST_IN_ONE = 256
"""A directory with more children than this is divided into 16 blocks, by the hashes of their names.

It isn't divided earlier, because a block takes 300 bytes even if it is nearly empty."""
MAX_IN_PART = 256
"""If one of the 16 blocks has more children than this, the directory is divided into 256 sorted blocks."""
_BUCKETS = 256
_each_digest = struct.Struct(f"{DIGEST}s" * _BUCKETS).unpack
Row: TypeAlias = tuple[bytes, bytes, bytes]
"""The name, the record and the digest of a child."""
_BYTES = [bytes((byte,)) for byte in range(_BUCKETS)]
_LOOKUP_COST = 8
"""Finding one name in a block takes as long as listing so many."""
_NONE: frozenset[bytes] = frozenset()
_END = b"/"
"""The separator between names. No name contains it, so a search for a name between two separators is exact."""
_ENDS = (_END, _END)


def name_hash(child: bytes) -> bytes:
    """The hash of a name (8 bytes), by which a directory groups its children."""
    return blake3(child).digest(length=_NAME_HASH)


def each_bucket(buckets: bytes) -> dict[int, bytes]:
    """The digests in a result of `entries_twin.bucket_digests`, by the buckets' numbers."""
    return dict(struct.iter_unpack(f"B{DIGEST}s", buckets))


@lru_cache(maxsize=2048)  # the names of a batch are looked up several times
def first_byte(child: bytes) -> int:
    """The first byte of a name's hash, which is the number of its bucket."""
    return blake3(child).digest(length=1)[0]


class Block:
    """Children in the order of their addition. One that has no entry, only others below it, has an empty record."""

    __slots__ = ("_digests", "_names", "records")

    def __init__(self) -> None:
        self._names = bytearray(_END)
        self._digests = bytearray()
        self.records: list[bytes] = []

    def __len__(self) -> int:
        return len(self.records)

    def find(self, name: bytes) -> int:
        """The position of a child; -1 if it isn't in this block."""
        at = self._names.find(name.join(_ENDS))
        return -1 if at < 0 else self._names.count(_END, 0, at)

    def names(self) -> list[bytes]:
        """The names of all children."""
        return bytes(self._names).split(_END)[1:-1]

    def names_after(self, name: bytes) -> Iterator[bytes]:
        """The names that follow a name, in order."""
        return iter(sorted(one for one in self.names() if one > name))

    def digest(self, at: int) -> bytes:
        """The digest of the entry at a position."""
        return bytes(self._digests[at * DIGEST : (at + 1) * DIGEST])

    def rows(self) -> Iterator[Row]:
        """Name, record and digest of each child."""
        digests = bytes(self._digests)
        each = [digests[at : at + DIGEST] for at in range(0, len(digests), DIGEST)]
        return zip(self.names(), self.records, each, strict=True)

    def add(self, name: bytes, record: bytes = b"", digest: bytes = NO_ENTRY) -> None:
        """Add a child, which must not be in the block yet."""
        self._names += name + _END
        self._digests += digest
        self.records.append(record)

    def extend(self, names: list[bytes], records: list[bytes], digests: list[bytes]) -> None:
        """Add children, which must not be in the block yet."""
        self._names += _END.join(names) + _END
        self._digests += b"".join(digests)
        self.records += records

    def put(self, names: list[bytes], records: list[bytes], digests: list[bytes]) -> list[bytes]:
        """Add or replace children with different names. Returns the records that were replaced."""
        positions = find_names(self._names, names)
        if positions.count(-1) == len(names):
            self.extend(names, records, digests)
            return []
        old, own_records, own_digests = list[bytes](), self.records, self._digests
        for at, name, record, digest in zip(positions, names, records, digests, strict=True):
            if at < 0:
                self.add(name, record, digest)
            else:
                old.append(own_records[at])
                own_records[at], own_digests[at * DIGEST : (at + 1) * DIGEST] = record, digest
        return old

    def records_of(self, names: list[bytes]) -> list[bytes]:
        """The record of each of these names; empty if there is no such child."""
        records = self.records
        return [records[at] if at >= 0 else b"" for at in find_names(self._names, names)]

    def bucket_digests(self, deeper: Iterable[bytes], subtree_digest: Callable[[bytes], bytes]) -> bytes:
        """See `entries_twin.bucket_digests`. ``deeper``: the children of this block that have something below them."""
        digests = self._digests.copy()
        for name in deeper:
            at = self.find(name) * DIGEST
            digests[at : at + DIGEST] = subtree_digest(name)
        return bucket_digests(self.names(), bytes(digests))

    def set(self, at: int, record: bytes, digest: bytes) -> None:
        """Replace the record and the digest at a position."""
        self.records[at] = record
        self._digests[at * DIGEST : (at + 1) * DIGEST] = digest

    def drop(self, name: bytes) -> None:
        """Remove a child, which must be in the block."""
        at = self.find(name)
        start = self._names.find(_END + name + _END)
        del self._names[start : start + len(name) + 1]
        del self._digests[at * DIGEST : (at + 1) * DIGEST]
        del self.records[at]


class Children:
    """The children of a directory: in one block while they are few, later in 16 or 256, by the hashes of their names.

    Invariant: while the digest of a directory is unknown, so are those of all directories above it.
    """

    __slots__ = ("_bits", "_known", "_parts", "_stale", "_stale_below", "_whole", "deeper", "digest")

    def __init__(self) -> None:
        self._whole: Block | None = Block()
        self._parts: dict[int, Block | SortedBlock] = {}
        self._bits = 0
        """The number of bits of a name's hash that choose its block."""
        self._known: bytearray | None = None
        """The digests of a divided directory's buckets. Zeros stand for an unknown digest, or an empty bucket."""
        self._stale = 0
        """A bit mask of the blocks with an unknown digest."""
        self._stale_below: set[bytes] | None = None
        """The children in `deeper` whose sorted block lacks their subtree's digest; None without sorted blocks."""
        self.digest: bytes | None = None
        """The digest of the directory and everything below it; None while it is unknown."""
        self.deeper: set[bytes] | frozenset[bytes] = _NONE
        """The names of the children that have something below them. Most directories have none."""

    def __bool__(self) -> bool:
        return bool(self._whole) if self._whole is not None else bool(self._parts)

    def find(self, name: bytes) -> tuple[Block | SortedBlock, int] | None:
        """The block of a child, and its position there; None if there is no such child."""
        block = self._whole if self._whole is not None else self._parts.get(self._part(name))
        at = -1 if block is None else block.find(name)
        return None if block is None or at < 0 else (block, at)

    def add(self, name: bytes, record: bytes = b"", digest: bytes = NO_ENTRY) -> None:
        """Add a child, which must not be here yet."""
        if self._whole is not None and len(self._whole.records) >= _MOST_IN_ONE:
            self._divide(4)
        if self._whole is not None:
            self._whole.add(name, record, digest)
            return
        part = self._block_for(name)
        part.add(name, record, digest)
        if self._bits == 4 and len(part) > MAX_IN_PART:
            self._divide(8)

    def record(self, name: bytes) -> bytes:
        """The record of a child; empty if it has none, or there is no such child."""
        block = self._whole if self._whole is not None else self._parts.get(self._part(name))
        at = -1 if block is None else block.find(name)
        return b"" if block is None or at < 0 else block.records[at]

    def records_of(self, names: list[bytes]) -> list[bytes]:
        """The `record` of each of these names."""
        if self._whole is not None:
            return self._whole.records_of(names)
        if _LOOKUP_COST * len(names) < sum(map(len, blocks := self._blocks())):
            return list(map(self.record, names))
        known: dict[bytes, bytes] = {}
        for block in blocks:
            known.update(zip(block.names(), block.records, strict=True))
        return list(map(known.get, names, repeat(b"")))

    def put(self, names: list[bytes], records: list[bytes], digests: list[bytes]) -> list[bytes] | None:
        """Add or replace children with different names, and invalidate the digests of their buckets.

        Returns the records that were replaced. It does nothing, and returns None, if one has something below it, or
        the blocks are sorted. The caller has to call `changed` for one of them.
        """
        if self._stale_below is not None or not self.deeper.isdisjoint(names):
            return None
        old = (
            self._put_divided(names, records, digests)
            if self._whole is None
            else self._whole.put(names, records, digests)
        )
        if self._whole is not None and len(self._whole) > _MOST_IN_ONE:
            self._divide(4)
        if self._parts and max(map(len, self._parts.values())) > MAX_IN_PART:
            self._divide(8)
        return old

    def _put_divided(self, names: list[bytes], records: list[bytes], digests: list[bytes]) -> list[bytes]:
        assert self._known is not None
        old, parts = list[bytes](), defaultdict[int, list[Row]](list)
        for row, hashed in zip(zip(names, records, digests, strict=True), hash_each(names), strict=True):
            parts[hashed[0] >> 4].append(row)
            self._known[hashed[0] * DIGEST : (hashed[0] + 1) * DIGEST] = NO_ENTRY
        for number, rows in parts.items():
            self._stale |= 1 << number
            old += cast(Block, self._block_for(rows[0][0])).put(*map(list, zip(*rows, strict=True)))
        return old

    def drop(self, name: bytes) -> None:
        """Remove a child, which must be here."""
        if self._whole is not None:
            self._whole.drop(name)
            return
        number = self._part(name)
        self._parts[number].drop(name)
        if not self._parts[number]:
            del self._parts[number]

    def changed(self, name: bytes) -> bool:
        """Invalidate the digests that cover a child; returns whether any of them was known."""
        told = self.digest is not None
        self.digest = None
        if self._known is None:
            return told
        if self._stale_below is not None and name in self.deeper:
            self._stale_below.add(name)
        byte = first_byte(name)
        self._stale |= 1 << (byte >> 8 - self._bits)
        place = slice(byte * DIGEST, (byte + 1) * DIGEST)
        told = told or self._known[place] != NO_ENTRY
        self._known[place] = NO_ENTRY
        return told

    def deepen(self, name: bytes) -> None:
        """Note that a child has something below it."""
        if self._stale_below is not None:
            self._stale_below.add(name)
        if isinstance(self.deeper, set):
            self.deeper.add(name)
        else:
            self.deeper = {name}

    def flatten(self, name: bytes) -> None:
        """Note that a child has nothing below it any more."""
        if isinstance(self.deeper, set):
            self.deeper.discard(name)
        if self._stale_below is not None and (found := self.find(name)) is not None:
            self._stale_below.discard(name)
            block, at = found
            block.set(at, block.records[at], block.digest(at))

    def uncertain(self) -> Iterable[bytes]:
        """The children in `deeper` whose digests may have to be computed before this directory's."""
        if self._whole is not None or not self.deeper:
            return self.deeper
        if self._stale_below is not None:
            return self._stale_below
        return [name for block in self._stale_blocks() for name in block.names() if name in self.deeper]

    def names(self) -> Iterator[bytes]:
        """The names of all children, in no particular order."""
        for block in self._blocks():
            yield from block.names()

    def records(self) -> Iterator[tuple[bytes, bytes]]:
        """Name and record of each child, in no particular order."""
        return chain.from_iterable(zip(block.names(), block.records, strict=True) for block in self._blocks())

    def records_with(self, test: Callable[[bytes], bool]) -> Iterator[tuple[bytes, bytes]]:
        """Name and record of the children whose record passes a test, in no particular order."""
        for block in self._blocks():
            passed = list(map(test, block.records))
            if any(passed):
                yield from compress(zip(block.names(), block.records, strict=True), passed)

    def names_after(self, name: bytes) -> Iterator[bytes]:
        """The names that follow a name, in order."""
        return heapq.merge(*[block.names_after(name) for block in self._blocks()])

    def rows(self) -> Iterator[Row]:
        """Name, record and digest of each child, in no particular order."""
        return chain.from_iterable(block.rows() for block in self._blocks())

    def buckets(self, subtree_digest: Callable[[bytes], bytes]) -> bytes:
        """The buckets of the directory, as `entries_twin.bucket_digests` returns them.

        ``subtree_digest`` gives the digest of a child in `deeper`.
        """
        if self._whole is not None:
            return self._whole.bucket_digests(self.deeper, subtree_digest)
        assert self._known is not None
        for name in self._stale_below or ():
            cast(SortedBlock, self._parts[first_byte(name)]).set_subtree_digest(name, subtree_digest(name))
        self._stale_below = self._stale_below and set()
        for part, block in self._parts.items():
            if not self._stale >> part & 1:
                continue
            if isinstance(block, SortedBlock):
                found = {part: block.bucket_digest()}
            else:
                found = each_bucket(block.bucket_digests(self.deeper & set(block.names()), subtree_digest))
            for byte, digest in found.items():
                self._known[byte * DIGEST : (byte + 1) * DIGEST] = digest
        self._stale = 0
        known = zip(_BYTES, _each_digest(self._known), strict=True)
        return b"".join([byte + digest for byte, digest in known if digest != NO_ENTRY])

    def count(self, prefix: bytes) -> int:
        """The number of names whose hashes start with these nibbles."""
        return sum(map(len, self._blocks(prefix))) if self._decides(prefix) else len(self.under(prefix))

    def under(self, prefix: bytes) -> list[bytes]:
        """The names whose hashes start with these nibbles (hexadecimal digits)."""
        names = [name for block in self._blocks(prefix) for name in block.names()]
        return names if self._decides(prefix) else [name for name in names if _starts(name, prefix)]

    def rows_under(self, prefix: bytes) -> list[Row]:
        """Name, record and digest of the children whose names' hashes start with these nibbles."""
        rows = [row for block in self._blocks(prefix) for row in block.rows()]
        return rows if self._decides(prefix) else [row for row in rows if _starts(row[0], prefix)]

    def _stale_blocks(self) -> list[Block | SortedBlock]:
        if self._whole is not None:
            return [self._whole]
        return [block for part, block in self._parts.items() if self._stale >> part & 1] if self._stale else []

    def _block_for(self, name: bytes) -> Block | SortedBlock:
        number = self._part(name)
        block = self._parts.get(number)
        if block is None:
            block = self._parts[number] = Block() if self._stale_below is None else SortedBlock()
        return block

    def _part(self, name: bytes) -> int:
        return first_byte(name) >> 8 - self._bits

    def _divide(self, bits: int) -> None:
        rows, self._parts = list(self.rows()), {}
        self._whole, self._bits = None, bits
        self._stale_below = set(self.deeper) if bits == 8 else None
        for row in rows:
            self._block_for(row[0]).add(*row)
        # The digests of buckets stay valid. But `_stale` has a bit for each block, so all blocks are marked anew.
        self._known = self._known or bytearray(_BUCKETS * DIGEST)
        self._stale = (1 << (1 << bits)) - 1

    def _decides(self, prefix: bytes) -> bool:
        """Whether the prefix alone chooses the blocks, so that their names needn't be checked."""
        return len(prefix) * 4 <= self._bits

    def _blocks(self, prefix: bytes = b"") -> list[Block | SortedBlock]:
        if self._whole is not None:
            return [self._whole]
        if not prefix:
            return list(self._parts.values())
        form, known = (b"%x", prefix[:1]) if self._bits == 4 else (b"%02x", prefix[:2])
        return [block for part, block in self._parts.items() if (form % part).startswith(known)]


def _starts(name: bytes, prefix: bytes) -> bool:
    return name_hash(name).hex().encode().startswith(prefix)
