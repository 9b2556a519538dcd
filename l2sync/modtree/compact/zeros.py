"""The hashes that name chunks, and those of chunks of zeros, which are never sent: each node writes a hole instead.

BLAKE3 takes as long for zeros as for data. So a chunk longer than `PIECE` is named by the hashes of its pieces
(decision 80). The hash of a piece of zeros is known.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache

from blake3 import blake3

from l2sync.modtree.chunk_lengths import MOST_CHUNK, SHORTEST_CHUNK
from l2sync.modtree.entry import Chunk
from l2sync.native.batch_loops import hash_each

PIECE = 1 << 20
"""The bytes that are hashed together. If one block is written into a hole, each node has to hash so many bytes."""
_OF_PIECES = "l2sync chunk of several pieces"
"""The BLAKE3 context for hashes of pieces. Without it, a short chunk that contains these hashes had the same name."""
_ZEROS = bytes(PIECE)
_LONG = 24 << 10


def chunk_hash(data: bytes | memoryview) -> bytes:
    """The hash that names a chunk: the BLAKE3 hash of its content, or `of_pieces` if it is longer than `PIECE`."""
    if len(data) <= PIECE:
        return blake3(data).digest()
    view = memoryview(data)
    return of_pieces(blake3(view[at : at + PIECE]).digest() for at in range(0, len(view), PIECE))


def chunk_hashes(chunks: Sequence[bytes | memoryview]) -> list[bytes]:
    """The `chunk_hash` of each chunk. The library is faster for long ones, but releases the GIL for each."""
    short = iter(hash_each([data for data in chunks if len(data) < _LONG]))
    return [next(short) if len(data) < _LONG else chunk_hash(data) for data in chunks]


def of_pieces(hashes: Iterable[bytes]) -> bytes:
    """The hash that names a chunk of at least two pieces, by their hashes. All but the last have `PIECE` bytes."""
    return blake3(b"".join(hashes), derive_key_context=_OF_PIECES).digest()


def is_zeros(chunk: Chunk) -> bool:
    """Whether a chunk is known to consist of zeros. A long chunk is recognised only if its length is a power of two."""
    length = chunk.length
    odd = length & (length - 1) != 0
    return length <= (SHORTEST_CHUNK if odd else MOST_CHUNK) and chunk.hash == zeros_hash(length)


@lru_cache(maxsize=4096)
def zeros_hash(length: int) -> bytes:
    """The hash that names a chunk of ``length`` zero bytes."""
    if length <= PIECE:
        return blake3(_ZEROS[:length]).digest()
    count, rest = divmod(length, PIECE)
    return of_pieces([zeros_hash(PIECE)] * count + ([zeros_hash(rest)] if rest else []))
