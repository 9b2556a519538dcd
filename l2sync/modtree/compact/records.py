"""Records: entries in about a third of the memory of their packed form (decision 31).

Many entries have the same kind, mode, owners, author and replicas. These common parts are stored only once. A short
record needs about 30 bytes and the hash. It is possible for an entry with at most one chunk, no link target, no hard
link label, no attributes, and few replicas in its version. A tombstone has the name of the deleted content in place of
the hash. Any other entry is stored in its packed form without the path, and compressed if that helps.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import NamedTuple

from l2sync.modtree.codec import CODED_HEAD, FORMAT, MalformedEntry, unpack_entry
from l2sync.modtree.entry import CHUNK_RECORD, CONTENT_NAME, TOMBSTONE, Entry, Kind
from l2sync.modtree.packed_entries import Item
from l2sync.modtree.paths import TreePath
from l2sync.modtree.version import VersionVector
from l2sync.native.batch_loops import expand_records, make_records
from l2sync.native.entries_twin import BEFORE_NAME, Run

from .packed import compact, expand

_MOST_REPLICAS = 12
"""The most replicas in the version of a short record. A `chown` adds four, and a `chmod` up to three."""
_NUMBER = struct.Struct(">H")
_DOTS = tuple(struct.Struct(">" + "QQ" * count) for count in range(_MOST_REPLICAS + 1))
_KEY = struct.Struct(">BHIIB?B")
_SHAPES = tuple(struct.Struct(f">B?B{count}Q") for count in range(_MOST_REPLICAS + 1))
_NARROW = tuple(struct.Struct(">HqII" + "I" * count) for count in range(_MOST_REPLICAS + 1))
"""Short records: the number of the common part, the time (two fields), the size and the counters."""
_WIDE = tuple(struct.Struct(">HqIQ" + "Q" * count) for count in range(_MOST_REPLICAS + 1))
_NARROWEST = 1 << 32
"""From this value on, a size or a counter needs eight bytes."""
_WHOLE = b"\xff\xff"
"""Instead of a common part's number: a packed entry follows."""
_SMALL = b"\xff\xfe"
"""The same, but after its head the entry is compressed."""
_MOST_COMMON = 0xFFFE
_HASH = 32


class _Common(NamedTuple):
    kind: Kind
    mode: int
    uid: int
    gid: int
    writer: int
    """The index in ``replicas`` of the one that wrote the version."""
    replicas: tuple[int, ...]
    author: str
    form: struct.Struct


def _form(wide: bool, replicas: int) -> struct.Struct:
    return (_WIDE if wide else _NARROW)[replicas]


class _Numbers(dict[bytes, int | None]):
    """The number of each common part, which is added when it is first asked for; None if there are too many.

    A key has kind, mode, uid and gid as they are packed; the writer's index, whether the record is wide, and the number
    of replicas (a byte each); the replicas; and the author.
    """

    def __init__(self) -> None:
        self.keys_by_number: list[bytes] = []
        self.common: list[_Common] = []
        self.tombstones: set[bytes] = set()
        """How the short records of tombstones begin."""

    def __missing__(self, key: bytes) -> int | None:
        if (number := len(self.common)) >= _MOST_COMMON:
            return None
        kind, mode, uid, gid, writer, wide, count = _KEY.unpack_from(key)
        replicas, author = struct.unpack_from(f">{count}Q", key, _KEY.size), key[_KEY.size + 8 * count :].decode()
        self.common.append(_Common(Kind(kind), mode, uid, gid, writer, replicas, author, _form(wide, count)))
        self.keys_by_number.append(key)
        if kind == TOMBSTONE:
            self.tombstones.add(_NUMBER.pack(number))
        self[key] = number
        return number


class Records:
    """Converts packed entries to records, and records to entries. It stores the common parts of all records."""

    __slots__ = ("_common", "_numbers")

    def __init__(self) -> None:
        self._numbers = _Numbers()
        self._common = self._numbers.common

    def make_plain(self, packed: Iterable[bytes]) -> tuple[list[Run], int, list[bytes]]:
        """See `entries_twin.make_records`."""
        return make_records(packed, self._numbers)

    def expand(self, paths: list[TreePath], records: list[bytes]) -> list[bytes | None]:
        """See `entries_twin.expand_records`."""
        return expand_records(paths, records, self._numbers.keys_by_number)

    def items(self, paths: list[TreePath], records: list[bytes]) -> list[Item]:
        """Convert records back: to packed entries where that is faster, else to entries."""
        packed = self.expand(paths, records)
        return [one or self.entry(path, record) for one, path, record in zip(packed, paths, records, strict=True)]

    def make(self, packed: bytes) -> tuple[TreePath, bytes, int, int]:
        """Return path, record, kind and size of a packed entry that was checked before. Raises MalformedEntry."""
        fields = CODED_HEAD.unpack_from(packed)
        if fields[0] != FORMAT:
            raise MalformedEntry("an entry of another format")
        start = CODED_HEAD.size
        end = start + fields[11]
        record = self._short(packed, fields, end) or _long(packed[:start], packed[end:])
        return TreePath(packed[start:end]), record, fields[1], fields[7]

    def _short(self, packed: bytes, fields: tuple[int, ...], at: int) -> bytes | None:
        """Make a short record; returns None if the entry needs a long one. ``at``: the end of its path."""
        seconds, ns, size, rdev, replica, counter, _, target_len, author_len, group_len, count, xattrs, chunks = fields[
            5:
        ]
        if rdev or target_len or group_len or xattrs > 1 or chunks > 1 or not 0 < count <= _MOST_REPLICAS:
            return None
        after = at + author_len
        version = _DOTS[count].unpack_from(packed, after)
        digest = packed[after + count * _DOT :]
        if xattrs:
            if fields[1] != TOMBSTONE or not digest.startswith(BEFORE_NAME):
                return None
            digest = digest[len(BEFORE_NAME) :]
        elif digest and int.from_bytes(digest[_HASH:], "big") != size:
            return None
        replicas, counters = version[::2], version[1::2]
        for writer in range(count):
            if replica == replicas[writer] and counter == counters[writer]:
                break
        else:
            return None
        wide = size >= _NARROWEST or max(counters) >= _NARROWEST
        shape = _SHAPES[count].pack(writer, wide, count, *replicas)
        if (number := self._numbers[packed[1:_OWNERS_END] + shape + packed[at:after]]) is None:
            return None
        return _form(wide, count).pack(number, seconds, ns, size, *counters) + digest[:_HASH]

    def entry(self, path: TreePath, record: bytes) -> Entry:
        """Convert a record back to its entry."""
        if record[:2] in (_WHOLE, _SMALL):
            head = 2 + CODED_HEAD.size
            rest = record[head:] if record[:2] == _WHOLE else expand(record[head:])
            return unpack_entry(record[2:head] + path + rest, sound=True)[0]
        common = self._common[_NUMBER.unpack_from(record)[0]]
        kind, mode, uid, gid, writer, replicas, author, form = common
        _, seconds, ns, size, *counters = form.unpack_from(record)
        digest = record[form.size :]
        xattrs = ((CONTENT_NAME, digest),) if digest and kind is TOMBSTONE else ()
        chunks = digest + size.to_bytes(CHUNK_RECORD - _HASH, "big") if digest and not xattrs else b""
        dots = ((replicas[0], counters[0]),) if len(replicas) == 1 else tuple(zip(replicas, counters, strict=True))
        return Entry(
            path, kind, mode, uid, gid, seconds * 1_000_000_000 + ns, size, b"", 0, xattrs, b"", chunks,
            VersionVector(dots), author, dots[writer],
        )  # fmt: skip

    def kind_and_size(self, record: bytes) -> tuple[Kind, int]:
        """The kind and the size of a record, without building the entry."""
        if record[:2] in (_WHOLE, _SMALL):
            fields = CODED_HEAD.unpack_from(record, 2)
            return Kind(fields[1]), int(fields[7])
        common = self._common[_NUMBER.unpack_from(record)[0]]
        return common.kind, int(common.form.unpack_from(record)[3])

    def is_tombstone(self, record: bytes) -> bool:
        """Whether a record is that of a tombstone. It may be empty."""
        start = record[:2]
        if start in self._numbers.tombstones:
            return True
        return start in (_WHOLE, _SMALL) and self.kind_and_size(record)[0] is Kind.TOMBSTONE


def _long(head: bytes, rest: bytes) -> bytes:
    """Make a long record, which contains the packed entry."""
    small = compact(rest)
    return (_WHOLE if small is rest else _SMALL) + head + small


_OWNERS_END = 12
"""The offset in a packed entry where kind, mode, uid and gid end."""
_DOT = 16
"""The bytes of one dot in a packed version."""
assert struct.calcsize(">BBHII") == _OWNERS_END
