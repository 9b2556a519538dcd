"""The lengths of chunks: their bounds, and how a file without a history is cut (decision 88)."""

from __future__ import annotations

SHORTEST_CHUNK = 128 << 10
"""The shortest chunk of a file (bytes), except for its end and for chunks that are cut by content.

So a shorter chunk may be a whole small file. Receivers don't check such chunks for zeros, as that would gain nothing,
and the sender has to send them. Longer chunks of zeros needn't be sent. The sender, the receivers and `is_zeros` must
all use this number.
"""
MOST_CHUNK = 128 << 20
"""The most bytes of a chunk, because chunks are assembled in memory. A power of two."""
MOST_CHUNKS = 8192
"""Number of chunks that a file is cut into. A file of more than 1 TiB has more, since no chunk may be longer."""


def fresh_length(size: int) -> int:
    """The chunk length for a fresh copy of a file of ``size`` bytes, in bytes."""
    length = SHORTEST_CHUNK
    while length * MOST_CHUNKS < size and length < MOST_CHUNK:
        length *= 2
    return length


def equal_lengths(span: int, length: int) -> list[int]:
    """The lengths of the chunks for ``span`` bytes: all equal, then ever half as long."""
    found = [length] * (span // length)
    rest = span % length
    while rest > SHORTEST_CHUNK:
        length //= 2
        if length <= rest:
            found.append(length)
            rest -= length
    return [*found, rest] if rest else found
