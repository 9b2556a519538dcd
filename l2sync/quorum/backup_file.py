"""The format of a quorum backup: a line with the format's version, a SHA-256 checksum, and MessagePack."""

from __future__ import annotations

import re
from hashlib import sha256

import msgspec

from l2sync.consensus.recovery import Backup

VERSION = 1
_HEADER = re.compile(rb"l2sync quorum backup (\d{1,9})\n")
_CHECKSUM_SIZE = 32


def encode_backup(backup: Backup, wall_time: float) -> bytes:
    """The content of a backup file that is written at ``wall_time``, in seconds since 1970."""
    body = msgspec.msgpack.encode(msgspec.structs.replace(backup, created_at=wall_time))
    return b"l2sync quorum backup %d\n" % VERSION + sha256(body).digest() + body


def decode_backup(content: bytes) -> Backup:
    """Read the content of a backup file. Raises ValueError with a text for people."""
    header = _HEADER.match(content)
    if header is None:
        raise ValueError("this is not a backup of a quorum: give a file that l2sync quorum backup wrote")
    if int(header[1]) != VERSION:
        raise ValueError(f"the backup has format {int(header[1])}, and this agent reads {VERSION}: upgrade l2sync")
    start = header.end() + _CHECKSUM_SIZE
    body = content[start:]
    if sha256(body).digest() != content[header.end() : start]:
        raise ValueError("the backup is damaged or incomplete, as its checksum is wrong: use another one")
    try:
        return msgspec.msgpack.decode(body, type=Backup)
    except msgspec.DecodeError as error:
        raise ValueError(f"the backup can't be read ({error}): use another one") from None
