"""Seals the quorum's messages for their way through gates, which must neither read, make nor repeat one. No I/O.

A sealed message is a random salt, and a `_Letter` under AES-256-GCM. Its key is derived from the cluster's key and the
salt, so it is used once. A letter counts only if it names the present session of its receiver, and has a new serial. A
receiver answers any other letter with an empty one, which tells its session.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Annotated, NamedTuple

import msgspec
from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.decoders import msgpack_decoder
from l2sync.base.replay_window import ReplayWindow

_SALT = 24
_SESSION = 16
_NONCE = bytes(12)
_MOST_SESSIONS = 4096
_Name = Annotated[str, msgspec.Meta(max_length=255)]
_Session = Annotated[bytes, msgspec.Meta(max_length=_SESSION)]


class _Letter(msgspec.Struct, frozen=True, array_like=True):
    sender: _Name
    sender_session: _Session
    receiver: _Name
    receiver_session: _Session
    """Empty: the sender knows none."""
    serial: Annotated[int, msgspec.Meta(ge=0)]
    content: bytes


_decode = msgpack_decoder(_Letter)


class Opened(NamedTuple):
    """What a host has sent. ``content`` is empty if there is nothing to act on. ``answer`` has to be sent back."""

    sender: str
    content: bytes = b""
    answer: bytes | None = None


class TunnelSeal:
    """One session of the node ``name``. ``keys`` tells the cluster's keys, the one in use first."""

    def __init__(self, cluster: str, name: str, keys: Callable[[], Iterable[bytes]]) -> None:
        self._cluster, self._name, self._keys = cluster.encode(), name, keys
        self._session = os.urandom(_SESSION)
        self._serial = 0
        self._sessions = BoundedDict[str, bytes](_MOST_SESSIONS)
        self._seen = BoundedDict[bytes, ReplayWindow](_MOST_SESSIONS)

    def seal(self, receiver: str, content: bytes) -> bytes:
        """Seal content for a node. The first one for each of its sessions is lost."""
        return self._seal(receiver, self._sessions.get(receiver, b""), content)

    def open(self, sealed: bytes) -> Opened | None:
        """Open a message; None if it is forged, is for another node, or has come before."""
        letter = self._read(sealed)
        if letter is None or letter.receiver != self._name:
            return None
        if letter.receiver_session != self._session:
            # It may be a recording, so nothing is learnt from it. Answers get none, or they would go back and forth.
            answer = self._seal(letter.sender, letter.sender_session, b"") if letter.content else None
            return Opened(letter.sender, answer=answer)
        seen = self._seen[letter.sender_session] = self._seen.get(letter.sender_session) or ReplayWindow()
        if not seen.admit(letter.serial):
            return None
        self._sessions[letter.sender] = letter.sender_session
        return Opened(letter.sender, letter.content)

    def _seal(self, receiver: str, session: bytes, content: bytes) -> bytes:
        self._serial += 1
        letter = _Letter(self._name, self._session, receiver, session, self._serial, content)
        salt = os.urandom(_SALT)
        cipher = _cipher(next(iter(self._keys())), salt)
        return salt + cipher.encrypt(_NONCE, msgspec.msgpack.encode(letter), self._cluster)

    def _read(self, sealed: bytes) -> _Letter | None:
        for key in self._keys():
            with suppress(InvalidTag, msgspec.DecodeError):
                return _decode(_cipher(key, sealed[:_SALT]).decrypt(_NONCE, sealed[_SALT:], self._cluster))
        return None


def _cipher(key: bytes, salt: bytes) -> AESGCM:
    return AESGCM(blake3(key + salt, derive_key_context="l2sync quorum tunnel 1").digest())
