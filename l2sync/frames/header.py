"""The header of every frame. It is not encrypted, but authenticated. All integers are big-endian.

It contains the length of the sealed body without its tag. Network cards pad short frames, and the cipher must know
where the body ends.
"""

import struct
from enum import IntEnum
from typing import NamedTuple

from construct import Bytes, Const, Int8ub, Int16ub, Int64ub, Struct

from l2sync.native import FrameRun

from .errors import LocalError, RemoteError
from .schema import Int48ub

NOID = 0xFFFF
"""The node id of a node that has none yet. As a destination, it means all nodes."""
ALONG_CHAIN = 0xFFFE
"""The destination of data frames that go along their sender's bulk chain."""
ETHERTYPE = 0x88B5
"""The default EtherType: "local experimental 1" of IEEE 802."""
MAGIC = b"L2"
VERSION = 2
"""The protocol version. Version 1 had no salt, and its nonces were only serials."""
SALT_SIZE = 6
TAG_SIZE = 16
"""Bytes of the authentication tag after the sealed body."""
MAX_BODY = 0xFFFF


class Kind(IntEnum):
    """The kinds of frames. `FRAME_KINDS` has the properties of each."""

    HELLO = 1
    WELCOME = 2
    REGISTER = 3
    UPDTREE = 4
    LOCK = 5
    UNLOCKALL = 6
    ACK = 7
    PING = 8
    REJ = 9
    DIE = 10
    BYE = 11
    DATA = 12
    WANT = 13
    REPAIR = 14
    DONE = 15
    QUERY = 16
    REPORT = 17
    DECISION = 18
    BAN = 19
    BASE = 20
    PROBE = 21
    PROBED = 22
    TALLY = 23
    CHAIN = 24
    PART = 25
    ROLL = 26
    SURVEY = 27
    SURVEYED = 28
    CONSENSUS = 29
    LONG_CONSENSUS = 30


MORE_FOLLOWS = 0x80
"""A flag in a frame's kind: more frames follow at once, so the receiver need not wake for this one."""
HANDED_ON = 0x40
"""A flag in a frame's kind: another node has relayed it. The sender has sealed everything but this flag."""
CROSSED = 0x80
"""A flag in a frame's version: a bridge has brought it from another segment. The sender hasn't sealed it either."""

HEADER = Struct(
    "magic" / Const(MAGIC) * "distinguishes these frames from others with the same EtherType",
    "version"
    / Const(VERSION, Int8ub)
    * "the protocol version; frames of other versions are dropped; flag 0x80: a bridge has brought the frame from "
    "another segment, or is not to take it, and the tag is that of the frame without this flag",
    "kind"
    / Int8ub
    * "the kind of the body, as in the sections below; flag 0x80: more frames follow at once, so the receiver need not "
    "wake for this one; flag 0x40: a relay has sent it, and the tag is that of the frame without this flag",
    "cluster" / Bytes(4) * "the first bytes of the BLAKE3 hash of `l2sync cluster` and the cluster's name",
    "key_id" / Int8ub * "the id of the key that sealed the frame",
    "src" / Int16ub * "the sender's node id; 0xFFFF before it has one",
    "dst" / Int16ub * "the receiver's node id; 0xFFFF: all nodes; 0xFFFE in data: the sender's bulk chain",
    "session" / Int64ub * "a random number, drawn at each start of the sender",
    "salt"
    / Bytes(SALT_SIZE)
    * "random bytes, drawn when the body is complete; key and nonce depend on them and on the serial",
    "serial" / Int48ub * "the number of this frame in the sender's session; never used twice",
    "length" / Int16ub * "bytes of the sealed body without its tag; what follows the tag is padding",
)
"""The declaration. `pack_header` and `parse_header` do the same faster."""

_LAYOUT = struct.Struct(">2sBB4sBHHQ6sHIH")
_UNSALTED = struct.Struct(">2sBB4sBHHQ6xHIH")
_BEGIN = struct.Struct(">2sB")
HEADER_SIZE = _LAYOUT.size
OVERHEAD = HEADER_SIZE + TAG_SIZE
"""Bytes of a frame without its body."""
RUN = struct.Struct(">21s12sH")
"""A header in three parts: what successive frames of one kind and sender share, nonce, and length."""
NONCE = slice(21, 33)
"""The place of salt and serial in a frame. Together they are the cipher's nonce."""
_KINDS = frozenset(int(kind) for kind in Kind)
_KIND = 0xFF & ~(MORE_FOLLOWS | HANDED_ON)
_VERSION_AT, _KIND_AT = 2, 3


class Header(NamedTuple):
    """A frame's header. Nothing in it is proven before the body has been opened with it."""

    kind: int
    """The kind without its flags."""
    cluster: bytes
    key_id: int
    src: int
    dst: int
    session: int
    serial: int
    length: int
    handed_on: bool = False
    """Whether another node has relayed it. This flag is not authenticated."""
    crossed: bool = False
    """Whether a bridge has brought it from another segment. This flag is not authenticated."""


def pack_header(
    kind: int, cluster: bytes, key_id: int, src: int, dst: int, session: int, salt: bytes, serial: int, length: int
) -> bytes:
    """Pack a header. ``kind`` may have the flag MORE_FOLLOWS. Raises LocalError if a value doesn't fit its field."""
    high, low = serial >> 32, serial & 0xFFFFFFFF
    try:
        return _LAYOUT.pack(MAGIC, VERSION, kind, cluster, key_id, src, dst, session, salt, high, low, length)
    except struct.error as error:
        raise LocalError(f"no frame header can hold this: {error}") from error


def parse_header(frame: bytes | memoryview) -> Header:
    """Parse the header of a frame that starts after Ethernet's own header.

    Raises RemoteError: "short", "magic", "version", "unknown_kind".
    """
    if len(frame) < OVERHEAD:
        _check_begin(frame)
        raise RemoteError("short", "no room for a header and a tag")
    magic, version, kind, cluster, key_id, src, dst, session, high, low, length = _UNSALTED.unpack_from(frame)
    if magic != MAGIC or version & ~CROSSED != VERSION:
        _check_begin(frame)
    handed_on = bool(kind & HANDED_ON)
    kind &= _KIND
    if kind not in _KINDS:
        raise RemoteError("unknown_kind", str(kind))
    if len(frame) < OVERHEAD + length:
        raise RemoteError("short", "cut off within the body")
    return Header(kind, cluster, key_id, src, dst, session, high << 32 | low, length, handed_on, version != VERSION)


def parse_data_header(item: bytes | FrameRun) -> Header | None:
    """The header of a data frame that no relay has marked, or of the first in a run of them; None for all else."""
    first = item if isinstance(item, bytes) else item.buffer[: item.size]
    if len(first) < OVERHEAD or first[_KIND_AT] != Kind.DATA:
        return None
    try:
        return parse_header(first)
    except RemoteError:
        return None


def hand_on(frame: bytes, length: int) -> bytes:
    """Mark a frame as relayed, and remove its padding. ``length``: bytes of its body."""
    return frame[:_KIND_AT] + bytes([frame[_KIND_AT] | HANDED_ON]) + frame[_KIND_AT + 1 : OVERHEAD + length]


def keep_on_segment(frame: bytes) -> bytes:
    """Mark a frame as bridges do. Then none of them takes it."""
    return frame[:_VERSION_AT] + bytes([VERSION | CROSSED]) + frame[_VERSION_AT + 1 :]


def as_sealed(head: bytes) -> bytes:
    """The header as its sender has sealed it, without the flags of relays and bridges."""
    version, kind = head[_VERSION_AT] & ~CROSSED, head[_KIND_AT] & ~HANDED_ON
    return head[:_VERSION_AT] + bytes([version, kind]) + head[_KIND_AT + 1 :]


def _check_begin(frame: bytes | memoryview) -> None:
    """Check magic and version first: a frame of another version may be shorter. Raises RemoteError."""
    if len(frame) < _BEGIN.size:
        return
    magic, version = _BEGIN.unpack_from(frame)
    if magic != MAGIC:
        raise RemoteError("magic")
    if version & ~CROSSED != VERSION:
        raise RemoteError("version", f"{version}, ours is {VERSION}")
