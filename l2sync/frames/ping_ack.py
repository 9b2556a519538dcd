"""Pings and acks, which all nodes send all the time. They are packed by hand, besides their declarations."""

import struct
from dataclasses import dataclass
from functools import lru_cache
from typing import Self

from construct import Bytes, Int8ub, Int16ub, Int32ub, Int64ub

from .membership import Registration
from .schema import (
    Digest,
    Int48ub,
    Listed,
    Message,
    Octets,
    Perhaps,
    Record,
    declared,
    spans,
)

_ACK_HEAD = struct.Struct(">QH")
_ACK_TAIL = struct.Struct(">IHIIB")


@declared(
    Record(
        "session" / Int64ub * "the session whose serials are acknowledged",
        "ranges"
        / spans(Int48ub, "the lowest serial of a range", "the highest serial of the range")
        * "the serials that have arrived",
        "delay_us" / Int32ub * "microseconds between the arrival of the newest of them and this ack",
        "stream" / Int48ub * "the place of the next message in the sender's broadcast stream",
        "view" / Int32ub * "the nodes that the sender has online, as in a ping",
        "registration" / Perhaps(Registration.FORMAT) * "the answer to a register, if this is one",
    )
)
@dataclass(frozen=True, slots=True)
class Ack(Message):
    """The frames of one session that have arrived. Hand-packed besides its declaration, because acks are frequent."""

    session: int
    ranges: tuple[tuple[int, int], ...]
    delay_us: int
    stream: int
    view: int = 0
    registration: Registration | None = None

    def _pack(self) -> bytes:
        parts = [_ACK_HEAD.pack(self.session, len(self.ranges))]
        for first, last in self.ranges:
            if first > last:
                raise ValueError(f"a range that ends before it begins: {first}, {last}")
            parts.append(first.to_bytes(6, "big") + last.to_bytes(6, "big"))
        known = self.registration
        high, low = self.stream >> 32, self.stream & 0xFFFFFFFF
        parts.append(_ACK_TAIL.pack(self.delay_us, high, low, self.view, known is not None))
        if known is not None:
            parts.append(known.build_declared())
        return b"".join(parts)

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        session, count = _ACK_HEAD.unpack_from(body)
        end = _ACK_HEAD.size + 12 * count
        delay_us, high, low, view, flag = _ACK_TAIL.unpack_from(body, end)
        whole = int.from_bytes
        ranges = tuple(
            [(whole(body[at : at + 6], "big"), whole(body[at + 6 : at + 12], "big")) for at in range(10, end, 12)]
        )
        for first, last in ranges:
            if first > last:
                raise ValueError("a range that ends before it begins")
        end += _ACK_TAIL.size
        if flag == 1:
            registration = Registration.parse_declared(body[end:])
            return cls(session, ranges, delay_us, high << 32 | low, view, registration)
        if flag or end != len(body):
            raise ValueError("bytes left over, or a flag that is none")
        return cls(session, ranges, delay_us, high << 32 | low, view)


_PING_HEAD = struct.Struct(">QHIHH")
_TREE_STATE = struct.Struct(">Q16sIBQ")
_KNOWN_KEY = struct.Struct(">B4s")
_PING_TAIL = struct.Struct(">IIH")


@declared(
    Record(
        "tree" / Int64ub * "the tree: a hash of its name",
        "digest" / Digest * "the first half of the root digest",
        "entries" / Int32ub * "the number of entries without tombstones",
        "state" / Int8ub * "the tree's state on that node",
        "replica" / Int64ub * "the replica under which the sender counts its writes; each node has its own",
    )
)
@dataclass(frozen=True, slots=True)
class TreeState(Message):
    """The state of one tree on the sender."""

    tree: int
    digest: bytes
    entries: int
    state: int
    replica: int = 0


def _states(packed: bytes) -> tuple[TreeState, ...]:
    return tuple([TreeState(*fields) for fields in _TREE_STATE.iter_unpack(packed)])


_cached_states = lru_cache(maxsize=256)(_states)
"""An idle peer repeats its states with each ping. It gets the same tuple, so readers can skip it by identity."""
_MAX_CACHED = 32
"""The most states of a ping that is cached."""


@declared(
    Record(
        "key_id" / Int8ub * "the key's id, as in the header",
        "check" / Bytes(4) * "the first bytes of a hash of the key; it distinguishes two keys with the same id",
    )
)
@dataclass(frozen=True, slots=True)
class KnownKey(Message):
    """A cluster key that the sender has."""

    key_id: int
    check: bytes


@declared(
    Record(
        "lamport" / Int64ub * "the sender's logical time",
        "stream" / Int48ub * "the place of the next message in the sender's broadcast stream",
        "mtu" / Int16ub * "the largest frame that the sender can receive, in bytes without Ethernet's header",
        "trees" / Listed(TreeState.FORMAT) * "the sender's trees",
        "keys" / Listed(KnownKey.FORMAT) * "the sender's keys; the first one is in use",
        "view"
        / Int32ub
        * "the last 32 bits of the XOR of the sender's session and those of all nodes that it has online",
        "heard" / Int32ub * "the same for the nodes that it hears directly, without its own session",
        "hears" / Octets * "the nodes that it hears directly, not by a relay: node id n is bit n % 8 of byte n // 8",
        "version" / Octets * "the version of the sender's agent, as text",
    )
)
@dataclass(frozen=True, slots=True)
class Ping(Message):
    """The sender is online, and reports its state. Hand-packed besides its declaration, because pings are frequent."""

    lamport: int
    stream: int
    mtu: int
    trees: tuple[TreeState, ...]
    keys: tuple[KnownKey, ...] = ()
    view: int = 0
    heard: int = 0
    hears: bytes = b""
    version: bytes = b""

    def _pack(self) -> bytes:
        stream = self.stream
        parts = [_PING_HEAD.pack(self.lamport, stream >> 32, stream & 0xFFFFFFFF, self.mtu, len(self.trees))]
        for state in self.trees:
            if len(state.digest) != 16:
                raise ValueError("a digest that has not 16 bytes")
            parts.append(_TREE_STATE.pack(state.tree, state.digest, state.entries, state.state, state.replica))
        parts.append(len(self.keys).to_bytes(2, "big"))
        for key in self.keys:
            if len(key.check) != 4:
                raise ValueError("a key's check that has not 4 bytes")
            parts.append(_KNOWN_KEY.pack(key.key_id, key.check))
        parts.append(_PING_TAIL.pack(self.view, self.heard, len(self.hears)) + self.hears)
        parts.append(len(self.version).to_bytes(2, "big") + self.version)
        return b"".join(parts)

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        lamport, high, low, mtu, count = _PING_HEAD.unpack_from(body)
        middle = _PING_HEAD.size + count * _TREE_STATE.size
        tail = middle + 2 + int.from_bytes(body[middle : middle + 2], "big") * _KNOWN_KEY.size
        view, heard, size = _PING_TAIL.unpack_from(body, tail)
        end = tail + _PING_TAIL.size + size
        if len(body) < end + 2 or len(body) != end + 2 + int.from_bytes(body[end : end + 2], "big"):
            raise ValueError("a length that does not go with the numbers of trees, keys and nodes")
        trees = (_cached_states if count <= _MAX_CACHED else _states)(bytes(body[_PING_HEAD.size : middle]))
        known = tuple([KnownKey(*fields) for fields in _KNOWN_KEY.iter_unpack(body[middle + 2 : tail])])
        hears = body[tail + _PING_TAIL.size : end]
        return cls(lamport, high << 32 | low, mtu, trees, known, view, heard, hears, body[end + 2 :])
