"""The Python twins of the compiled functions: their reference, and what runs where no compiler was at hand.

Each returns the same as its compiled twin, and raises ValueError for the same arguments.
"""

from __future__ import annotations

import os
from functools import cache

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from .entries_twin import bucket_digests as bucket_digests
from .entries_twin import by_directory as by_directory
from .entries_twin import compare_entries as compare_entries
from .entries_twin import expand_records as expand_records
from .entries_twin import find_names as find_names
from .entries_twin import hash_each as hash_each
from .entries_twin import highest_counters as highest_counters
from .entries_twin import inspect_entries as inspect_entries
from .entries_twin import inspect_small as inspect_small
from .entries_twin import join_versions as join_versions
from .entries_twin import make_records as make_records
from .files_twin import are_missing as are_missing
from .files_twin import lstat_signatures as lstat_signatures
from .files_twin import read_directory as read_directory
from .files_twin import read_files as read_files
from .files_twin import read_signatures as read_signatures
from .files_twin import rename_files as rename_files
from .files_twin import scan_files as scan_files
from .files_twin import write_files as write_files
from .frame_run import HEADER_SIZE, LENGTH, SERIAL_AT, Buffer
from .rights_twin import birth_times as birth_times
from .rights_twin import set_rights as set_rights
from .take_twin import take_files as take_files
from .udp_twin import receive_datagrams as receive_datagrams
from .udp_twin import send_datagrams as send_datagrams
from .watch_twin import add_watches as add_watches
from .watch_twin import remove_watches as remove_watches

_KEY_SIZE, _PREFIX_SIZE, _TAG_SIZE, _ETHERNET_HEADER = 32, 9, 16, 14
_NONCE_AT, _SOURCE_AT = 21, 6
_CROSSED, _HANDED_ON = 0x80, 0x40
_MAX_BODY, _MAX_SYMBOLS, _MAX_FRAMES = 0xFFFF, 256, 1024
_ORDER = 255
"""The order of the multiplicative group of GF(2^8)."""


def _fits(length: int, stride: int, size: int, count: int) -> bool:
    return count >= 1 and 1 <= size <= stride and (count - 1) * stride + size <= length


# --- AES-256-GCM ----------------------------------------------------------------------------------


def seal_symbols(key: bytes, start: bytes, symbols: bytes, count: int, crossed: bool, /) -> bytes:
    """Make ``count`` sealed data frames, side by side, of as many symbols of equal size.

    ``start``: the first frame up to its symbol, unsealed. Serial and symbol number count up from there. ``crossed``:
    set the flag of bridges after sealing.
    """
    if len(key) != _KEY_SIZE or len(start) != HEADER_SIZE + _PREFIX_SIZE:
        raise ValueError("a wrong key or start")
    length, serial = start[LENGTH], int.from_bytes(start[SERIAL_AT : LENGTH.start])
    size, number = int.from_bytes(length) - _PREFIX_SIZE, start[-1]
    if not 1 <= count <= _MAX_SYMBOLS - number or size < 0 or len(symbols) != count * size or serial + count > 1 << 48:
        raise ValueError("symbols that don't fit their frames")
    encrypt, shared, prefix = AESGCM(key).encrypt, start[:SERIAL_AT], start[HEADER_SIZE:-1]
    shown = shared[:2] + bytes([shared[2] | _CROSSED]) + shared[3:] if crossed else shared
    salt, parts = shared[_NONCE_AT:], list[bytes]()
    for index in range(count):
        counted = (serial + index).to_bytes(6)
        body = b"%b%c%b" % (prefix, number + index, symbols[index * size : (index + 1) * size])
        parts += (shown, counted, length, encrypt(salt + counted, body, shared + counted + length))
    return b"".join(parts)


def open_symbols(key: bytes, frames: Buffer, stride: int, count: int, /) -> list[tuple[int, int, bytes, bytes]]:
    """Open ``count`` data frames that lie ``stride`` bytes apart. Returns the authentic ones as spans.

    A span is a sequence of frames with successive serials and successive symbols of one generation: its first serial,
    its number of frames, the first body up to the symbol, and the symbols side by side. Frames whose headers differ
    from the first one's in more than the serial are left out, like forged ones.
    """
    first = bytes(frames[:HEADER_SIZE])
    length = int.from_bytes(first[LENGTH]) if len(first) == HEADER_SIZE else 0
    size = HEADER_SIZE + length + _TAG_SIZE
    if len(key) != _KEY_SIZE or length < _PREFIX_SIZE or not _fits(len(frames), stride, size, count):
        raise ValueError("a wrong key, or frames that are cut off")
    decrypt, shared, whole = AESGCM(key).decrypt, first[:SERIAL_AT], bytes(frames[: count * stride])
    flags = first[:2] + bytes([first[2] & ~_CROSSED, first[3] & ~_HANDED_ON])
    spans, expected = list[tuple[int, bytes, list[bytes]]](), (-1, -1, b"")
    for at in range(0, count * stride, stride):
        header = whole[at : at + HEADER_SIZE]
        if not header.startswith(shared) or header[LENGTH] != first[LENGTH]:
            continue
        try:
            body = decrypt(header[_NONCE_AT : LENGTH.start], whole[at + HEADER_SIZE : at + size], flags + header[4:])
        except InvalidTag:
            continue
        serial, number, generation = int.from_bytes(header[SERIAL_AT : LENGTH.start]), body[8], body[:8]
        if (serial, number, generation) != expected:
            spans.append((serial, body[:_PREFIX_SIZE], []))
        spans[-1][2].append(body[_PREFIX_SIZE:])
        expected = serial + 1, number + 1, generation
    return [(serial, len(symbols), prefix, b"".join(symbols)) for serial, prefix, symbols in spans]


# --- Reed-Solomon ---------------------------------------------------------------------------------


def _powers() -> bytes:
    powers = [1]
    while len(powers) < _ORDER:
        powers.append(powers[-1] << 1 ^ (0x11D if powers[-1] & 0x80 else 0))
    return bytes(powers)


_EXP = _powers()
_LOG = bytes([0, *map(_EXP.index, range(1, 256))])
"""Logarithms. That of 0 is 0, so that a sum of logarithms leaves out the factor 0."""
_POINTS = b"\0" + _EXP


@cache
def _times(power: int) -> bytes:
    """The table that multiplies by 2 to this power."""
    return bytes([0, *(_EXP[(power + _LOG[value]) % _ORDER] for value in range(1, 256))])


@cache
def _log_differences(point: int) -> bytes:
    """The table of the logarithms of all differences from this point."""
    return bytes(_LOG[point ^ other] for other in range(256))


def interpolate(known: bytes, symbols: bytes, wanted: bytes, /) -> bytes:
    """Compute the symbols with the numbers ``wanted`` from those with the numbers ``known``. Both lie side by side.

    Symbol n is the value at point n of the polynomial through the known symbols, over GF(2^8) with 0x11d. Point 0 is 0,
    and point n is 2^(n-1). So this both encodes and decodes. No number may occur twice.
    """
    if not known or len({*known, *wanted}) != len(known) + len(wanted):
        raise ValueError("no symbol, or a number twice")
    size, rest = divmod(len(symbols), len(known))
    if rest or size > _MAX_BODY:
        raise ValueError("symbols of a wrong size")
    points, results = known.translate(_POINTS), list[bytes]()
    weights = [sum(points.translate(_log_differences(point))) for point in points]
    sources = [symbols[index * size : (index + 1) * size] for index in range(len(known))]
    for point in wanted.translate(_POINTS):
        logs, value = points.translate(_log_differences(point)), 0
        product = sum(logs)
        for source, log, weight in zip(sources, logs, weights, strict=True):
            value ^= int.from_bytes(source.translate(_times((product - log - weight) % _ORDER)), "little")
        results.append(value.to_bytes(size, "little"))
    return b"".join(results)


# --- sockets --------------------------------------------------------------------------------------


def send_frames(fd: int, header: bytes, frames: Buffer, stride: int, size: int, count: int, /) -> tuple[int, int]:
    """Send ``count`` frames of ``size`` bytes that lie ``stride`` bytes apart, each behind the Ethernet ``header``.

    Returns how many were sent, and the errno that ended it, or 0. The socket must be non-blocking.
    """
    if not _fits(len(frames), stride, size, count):
        raise ValueError("frames beyond their buffer")
    for sent in range(count):
        try:
            os.write(fd, header + frames[sent * stride : sent * stride + size])
        except OSError as error:
            return sent, error.errno or 0
    return count, 0


def receive_frames(fd: int, slots: memoryview, stride: int, limit: int, /) -> tuple[list[tuple[int, int]], int]:
    """Receive at most ``limit`` (up to 1024) waiting Ethernet frames into successive slots of ``stride`` bytes.

    Returns the runs, each as its number of frames and their length, and the errno that ended it, or 0. The frames of a
    run agree in length, source address, and all of their header but the serial. The socket must be non-blocking.
    """
    if limit > _MAX_FRAMES or not _fits(len(slots), stride, stride, limit):
        raise ValueError("more frames than the buffer holds")
    runs, before = list[tuple[int, int]](), None
    serial_at, length_at, end = (_ETHERNET_HEADER + at for at in (SERIAL_AT, LENGTH.start, HEADER_SIZE))
    for at in range(0, limit * stride, stride):
        try:
            frame = os.read(fd, stride)
        except BlockingIOError:
            break
        except OSError as error:
            return runs, error.errno or 0
        slots[at : at + len(frame)] = frame
        shared = len(frame), frame[_SOURCE_AT:serial_at], frame[length_at:end]
        if shared == before and len(frame) >= end:
            runs[-1] = runs[-1][0] + 1, len(frame)
        else:
            runs.append((1, len(frame)))
        before = shared
    return runs, 0
