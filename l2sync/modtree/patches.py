"""Patches: a large file's entry, sent as the differences from a list of chunks that the receivers know.

The entry of a file of 1 GiB lists thousands of chunks. Often only few of them are new, or the file was just renamed.
Then the entry is sent as a patch of the earlier list.
"""

from __future__ import annotations

import struct

from blake3 import blake3

from .bounds import MOST_SIZE, most_chunks
from .codec import MalformedEntry, pack_entry
from .entry import CHUNK_RECORD, Entry
from .paths import InvalidPath, TreePath, tree_path

PATCH = 2
"""The first byte of a patched entry. A packed entry has its format there."""
LEAST_CHUNKS = 8
"""Shorter lists are sent whole."""
_HEAD = struct.Struct(">B16sHH")
_STEP = struct.Struct(">II")
_ABOVE = 0xFFFFFFFF


def digest_of(chunks: bytes) -> bytes:
    """The digest (16 bytes) of a list of chunks."""
    return blake3(chunks).digest(length=16)


def pack_patch(entry: Entry, path: TreePath, chunks: bytes) -> bytes | None:
    """Pack an entry as a patch of the chunks that ``path`` had. Returns None if that saves less than half."""
    packed = pack_entry(entry)
    steps = _steps(entry.chunks, chunks)
    if len(steps) > 0xFFFF:
        return None
    body = [_HEAD.pack(PATCH, digest_of(chunks), len(path), len(steps)), path]
    for start, count, records in steps:
        body += (_STEP.pack(start, count), records)
    body.append(packed[: len(packed) - len(entry.chunks)])
    patch = b"".join(body)
    return patch if 2 * len(patch) < len(packed) else None


def pack_move(top: Entry, source: TreePath, digest: bytes) -> bytes:
    """Pack the top of a moved directory, with the `Move.digest`.

    It has the form of a patch without steps, so that an agent which knows no moves takes its batch for missed.
    """
    return _HEAD.pack(PATCH, digest, len(source), 0) + source + pack_entry(top)


def is_move(patch: bytes) -> bool:
    """Whether a patch that `base_of` has read is a result of `pack_move`. `apply_patch` then needs no chunks."""
    return not _HEAD.unpack_from(patch)[3]


def is_patch(blob: bytes) -> bool:
    """Whether these bytes are a patched entry."""
    return bool(blob) and blob[0] == PATCH


def base_of(blob: bytes) -> tuple[TreePath, bytes]:
    """The path whose chunks a patch is based on, and their digest. Raises MalformedEntry."""
    try:
        _, digest, length, _ = _HEAD.unpack_from(blob)
        return tree_path(blob[_HEAD.size : _HEAD.size + length]), digest
    except (struct.error, InvalidPath) as error:
        raise MalformedEntry(f"no patch: {error}") from error


def apply_patch(blob: bytes, chunks: bytes) -> bytes:
    """Apply a patch to the chunks that it is based on; returns the packed entry. Raises MalformedEntry."""
    _, _, length, steps = _HEAD.unpack_from(blob)
    at = _HEAD.size + length
    parts, total = list[bytes](), 0
    try:
        for _ in range(steps):
            start, count = _STEP.unpack_from(blob, at)
            at += _STEP.size
            total += count
            if total > most_chunks(MOST_SIZE):
                raise MalformedEntry("a patch that makes too many chunks")
            size = count * CHUNK_RECORD
            if start == _ABOVE:
                parts.append(blob[at : at + size])
                at += size
            else:
                parts.append(chunks[start * CHUNK_RECORD : start * CHUNK_RECORD + size])
            if len(parts[-1]) != size:
                raise MalformedEntry("a patch that takes chunks which are not there")
    except struct.error as error:
        raise MalformedEntry(f"no patch: {error}") from error
    return b"".join((blob[at:], *parts))


def _steps(wanted: bytes, known: bytes) -> list[tuple[int, int, bytes]]:
    """The steps that make the list ``wanted`` from ``known``.

    (place, count, b"") copies chunks from ``known``. (_ABOVE, count, records) adds new ones.
    """
    places: dict[bytes, int] = {}
    for place, at in enumerate(range(0, len(known), CHUNK_RECORD)):
        places.setdefault(known[at : at + CHUNK_RECORD], place)
    runs: list[tuple[int, int, int]] = []
    start, count, begin, following = _ABOVE, 0, 0, b""
    for at in range(0, len(wanted), CHUNK_RECORD):
        record = wanted[at : at + CHUNK_RECORD]
        if start != _ABOVE:
            following = known[(start + count) * CHUNK_RECORD : (start + count + 1) * CHUNK_RECORD]
        if count and (following == record if start != _ABOVE else record not in places):
            count += 1
            continue
        runs.append((start, count, begin))
        start, count, begin = places.get(record, _ABOVE), 1, at
    runs.append((start, count, begin))
    return [
        (start, count, wanted[begin : begin + count * CHUNK_RECORD] if start == _ABOVE else b"")
        for start, count, begin in runs
        if count
    ]
