"""Forward error correction: any k symbols of a generation restore it (Reed-Solomon; decision 4).

A generation holds parts of chunks, and is cut into k symbols of equal size. Up to 256 symbols can be made of it. Its
content is: codec (u8: 0 raw, 1 zstd), length of the records unpacked and packed (u32 each), and the records. A record
is: chunk index (u32), offset in the chunk (u32), length (u32), bytes. The last symbol is padded with zeros.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping, Sequence

import zstandard

from l2sync.native import Buffer, interpolate

MOST_SYMBOLS = 256
MOST_SOURCE = 192
MOST_UNPACKED = 1 << 20
_NUMBERS = bytes(range(MOST_SYMBOLS))
_HEAD = struct.Struct(">BII")
_RECORD = struct.Struct(">III")
RECORD_SIZE = _RECORD.size
HEAD_SIZE = _HEAD.size
_LEVEL = 1
_WORTH = 0.95
_SAMPLES, _SAMPLE_SIZE = 16, 256
_PROBED = 64 << 10
"""No sample is taken of fewer bytes than this."""


class BadGeneration(ValueError):
    """The symbols or the content of a generation are malformed."""


def pack_records(
    records: Sequence[tuple[int, int, Buffer]], compress: bool, room: int = 1, doubtful: bool = False
) -> bytes:
    """Pack records (chunk index, offset, bytes) into the content of a generation.

    It is padded so that it divides into as few symbols as possible, of at most ``room`` bytes each. ``doubtful``: the
    records are probably incompressible, so a sample is tried first.
    """
    parts = [part for index, offset, data in records for part in (_RECORD.pack(index, offset, len(data)), data)]
    length = sum(map(len, parts))
    content = b"".join((_HEAD.pack(0, length, length), *parts, _padding(HEAD_SIZE + length, room)))
    if compress and (not doubtful or length <= _PROBED or _sample_shrinks(content)):
        small = zstandard.compress(memoryview(content)[HEAD_SIZE : HEAD_SIZE + length], _LEVEL)
        if len(small) < length * _WORTH:
            return b"".join((_HEAD.pack(1, length, len(small)), small, _padding(HEAD_SIZE + len(small), room)))
    return content


def is_compressed(content: bytes) -> bool:
    """Whether the content of a generation has its records compressed."""
    return content[0] != 0


def _sample_shrinks(content: bytes) -> bool:
    step = len(content) // _SAMPLES
    sample = b"".join([content[at : at + _SAMPLE_SIZE] for at in range(step // 2, len(content), step)])
    return len(zstandard.compress(sample, _LEVEL)) < len(sample)


def source_count(length: int, room: int) -> int:
    """k for a generation of ``length`` bytes, padded or not, and symbols of at most ``room`` bytes."""
    return max(1, -(-length // room))


def _padding(length: int, room: int) -> bytes:
    return bytes(-length % source_count(length, room))


def unpack_records(content: bytes) -> Iterator[tuple[int, int, memoryview]]:
    """The records (chunk index, offset, view of the bytes) in the content of a generation. Raises BadGeneration."""
    try:
        codec, length, packed = _HEAD.unpack_from(content)
    except struct.error as error:
        raise BadGeneration("a generation that is cut off") from error
    body = memoryview(content)[HEAD_SIZE : HEAD_SIZE + packed]
    if length > MOST_UNPACKED or len(body) != packed or codec > 1:
        raise BadGeneration("a generation of a wrong length or codec")
    if codec:
        try:
            # The decompressor allocates as much as the data claims to need, so the claim is checked first.
            if zstandard.get_frame_parameters(body).content_size != length:
                raise BadGeneration("a generation that claims another length")
            body = memoryview(zstandard.ZstdDecompressor().decompress(body, max_output_size=MOST_UNPACKED))
        except zstandard.ZstdError as error:
            raise BadGeneration("a generation that does not unpack") from error
    if len(body) != length:
        raise BadGeneration("a generation that unpacks to another length")
    at = 0
    while at < length:
        if at + RECORD_SIZE > length:
            raise BadGeneration("a record that is cut off")
        index, offset, size = _RECORD.unpack_from(body, at)
        at += RECORD_SIZE
        if at + size > length:
            raise BadGeneration("a record that is cut off")
        yield index, offset, body[at : at + size]
        at += size


def symbols_of(content: bytes, k: int, first: int, count: int) -> bytes:
    """``count`` symbols of a padded generation, side by side, from number ``first`` on. Those below k are its parts."""
    size, end = len(content) // k, first + count
    source = content[first * size : end * size]
    return source if end <= k else source + interpolate(_NUMBERS[:k], content, _NUMBERS[max(first, k) : end])


def restore(k: int, size: int, spans: Mapping[int, bytes]) -> bytes:
    """The content of a generation from any k of its symbols, of ``size`` bytes each. Raises BadGeneration.

    ``spans``: successive symbols side by side, by the number of the first.
    """
    if not size or any(len(span) % size for span in spans.values()):
        raise BadGeneration("symbols that are empty, or of different sizes")
    ordered = sorted(spans.items())
    if ordered and (ordered[0][0] < 0 or any(first + len(span) // size > MOST_SYMBOLS for first, span in ordered)):
        raise BadGeneration("symbols with impossible numbers")
    known = b"".join([_NUMBERS[first : first + len(span) // size] for first, span in ordered])[:k]
    if k < 1 or len(known) < k:
        raise BadGeneration("too few symbols")
    symbols = b"".join([span for _, span in ordered])[: k * size]
    if known == _NUMBERS[:k]:
        return symbols
    lost = _NUMBERS[:k].translate(None, known)
    try:
        found = memoryview(interpolate(known, symbols, lost))
    except ValueError as error:
        raise BadGeneration(str(error)) from error
    parts, view, taken = list[memoryview](), memoryview(symbols), 0
    for index, number in enumerate(lost):
        # The source symbols that have arrived come first, so `number - index` of them precede this one.
        parts += (view[taken * size : (number - index) * size], found[index * size : (index + 1) * size])
        taken = number - index
    return b"".join((*parts, view[taken * size : (k - len(lost)) * size]))
