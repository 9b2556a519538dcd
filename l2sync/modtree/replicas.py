"""Replica ids: the keys of version vectors. An index writes under many in turn, its lineage (decision 37).

The upper 28 bits of an id name the lineage. The others grow by a random step from one id to the next, so agents that
know nothing of lineages sort its dots in the order of their writes, until the ids wrap around.
"""

from __future__ import annotations

_SEQUENCE_BITS = 36
STEP_BYTES = 3
"""The random bytes of one step. Two copies of an index take the same step once in 2^24 times."""


def lineage(replica: int) -> int:
    """The part of a replica id that all ids of one index share."""
    return replica >> _SEQUENCE_BITS


def successor(replica: int, random: bytes) -> int:
    """The next id of a replica's lineage. After about 8,000 steps the sequence wraps around."""
    sequence = (replica + 1 + int.from_bytes(random[:STEP_BYTES])) % (1 << _SEQUENCE_BITS)
    return lineage(replica) << _SEQUENCE_BITS | sequence
