"""Beacons: the sealed datagrams by which UDP links validate and exchange addresses. No node sees them."""

from __future__ import annotations

import struct
from enum import IntFlag
from typing import NamedTuple

from cryptography.exceptions import InvalidTag

from .crypto import Keyring, beacon_cipher
from .errors import RemoteError
from .header import TAG_SIZE

BEACON_MAGIC = b"LU\x01"
"""With the version."""
MAX_MEMBERS = 32
"""In one beacon. Then it fits the least MTU of IPv6."""
_SALT_SIZE = 16
_HEAD = struct.Struct(f">3sB4s{_SALT_SIZE}s")
"""Magic, key id, cluster tag, salt. It is the associated data."""
_BODY = struct.Struct(">BB6sq22s6sq22s")
_MEMBER = struct.Struct(">6s22s")
_NONCE = bytes(12)
"""Each salt has a key of its own."""
BEACON_SIZE = _HEAD.size + _BODY.size + TAG_SIZE
"""Bytes of a beacon without members."""


class BeaconFlag(IntFlag):
    """``VALIDATED``: the sender takes frames from this beacon's destination. ``VISITOR``: it only makes a preview."""

    NONE = 0
    VALIDATED = 1
    VISITOR = 2


class Challenge(NamedTuple):
    """Which link has sent a beacon, when by its own clock (ns), and to which endpoint."""

    link_id: bytes
    sent_at: int
    destination: bytes


NO_ECHO = Challenge(bytes(6), 0, bytes(22))


class Beacon(NamedTuple):
    """A call, or a reply with the ``echo`` of a challenge. ``turns``: how many beacons may still follow in turn.

    ``members``: link ids and endpoints of the sender's neighbors.
    """

    flags: BeaconFlag
    turns: int
    challenge: Challenge
    echo: Challenge = NO_ECHO
    members: tuple[tuple[bytes, bytes], ...] = ()


def pack_beacon(beacon: Beacon) -> bytes:
    """The body of a beacon."""
    members = b"".join([_MEMBER.pack(*member) for member in beacon.members])
    return _BODY.pack(beacon.flags, beacon.turns, *beacon.challenge, *beacon.echo) + members


def parse_beacon(body: bytes) -> Beacon:
    """Parse the body of a beacon. Raises RemoteError: "malformed"."""
    count, rest = divmod(len(body) - _BODY.size, _MEMBER.size)
    if rest or not 0 <= count <= MAX_MEMBERS:
        raise RemoteError("malformed", f"a beacon of {len(body)} bytes")
    flags, turns, *fields = _BODY.unpack_from(body)
    members = tuple(_MEMBER.iter_unpack(body[_BODY.size :]))
    return Beacon(BeaconFlag(flags), turns, Challenge(*fields[:3]), Challenge(*fields[3:]), members)


def seal_beacon(keyring: Keyring, beacon: Beacon) -> bytes:
    """Seal a beacon with the active key."""
    body = pack_beacon(beacon)
    salt = keyring.draw(body, _SALT_SIZE)
    head = _HEAD.pack(BEACON_MAGIC, keyring.active, keyring.tag, salt)
    return head + beacon_cipher(keyring, keyring.active, salt).encrypt(_NONCE, body, head)


def open_beacon(keyring: Keyring, datagram: bytes) -> Beacon:
    """Open a beacon, and keep no state. The caller has to detect replays.

    Raises RemoteError: "malformed", "magic", "wrong_cluster", "unknown_key", "forged".
    """
    if not BEACON_SIZE <= len(datagram) <= BEACON_SIZE + MAX_MEMBERS * _MEMBER.size:
        raise RemoteError("malformed", f"a beacon of {len(datagram)} bytes")
    magic, key_id, tag, salt = _HEAD.unpack_from(datagram)
    if magic != BEACON_MAGIC:
        raise RemoteError("magic")
    if tag != keyring.tag:
        raise RemoteError("wrong_cluster", tag.hex())
    try:
        body = beacon_cipher(keyring, key_id, salt).decrypt(_NONCE, datagram[_HEAD.size :], datagram[: _HEAD.size])
    except InvalidTag:
        raise RemoteError("forged") from None
    return parse_beacon(body)
