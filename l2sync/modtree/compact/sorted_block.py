"""One bucket of a large directory: its children sorted by name, in the form in which the bucket's digest covers them.

So a lookup is a binary search, and the digest takes one call of BLAKE3. A child takes 40 bytes more than in a `Block`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from operator import itemgetter

from blake3 import blake3

DIGEST = 32
NO_ENTRY = bytes(DIGEST)
_name = itemgetter(slice(2, -DIGEST))


def digest_input(name: bytes, digest: bytes) -> bytes:
    """What a child adds to the digest of its bucket. ``digest``: that of the child and everything below it."""
    return len(name).to_bytes(2, "big") + name + digest


class SortedBlock:
    """Children in the order of their names. It has the methods of `Block`."""

    __slots__ = ("_entry_digests", "_inputs", "records")

    def __init__(self) -> None:
        self._inputs: list[bytes] = []
        """The `digest_input` of each child."""
        self._entry_digests: dict[bytes, bytes] = {}
        """By name, for the children whose input has the digest of a subtree."""
        self.records: list[bytes] = []

    def __len__(self) -> int:
        return len(self.records)

    def find(self, name: bytes) -> int:
        """The position of a child; -1 if it isn't in this block."""
        at = bisect_left(self._inputs, name, key=_name)
        return at if at < len(self._inputs) and _name(self._inputs[at]) == name else -1

    def names(self) -> list[bytes]:
        """The names of all children."""
        return list(map(_name, self._inputs))

    def names_after(self, name: bytes) -> Iterator[bytes]:
        """The names that follow a name, in order. Later changes of the block don't affect the iterator."""
        return map(_name, self._inputs[bisect_right(self._inputs, name, key=_name) :])

    def digest(self, at: int) -> bytes:
        """The digest of the entry at a position."""
        hashed = self._inputs[at]
        return self._entry_digests.get(_name(hashed)) or hashed[-DIGEST:]

    def rows(self) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Name, record and digest of each child."""
        return zip(self.names(), self.records, [self.digest(at) for at in range(len(self))], strict=True)

    def add(self, name: bytes, record: bytes = b"", digest: bytes = NO_ENTRY) -> None:
        """Add a child, which must not be in the block yet."""
        at = bisect_left(self._inputs, name, key=_name)
        self._inputs.insert(at, digest_input(name, digest))
        self.records.insert(at, record)

    def set(self, at: int, record: bytes, digest: bytes) -> None:
        """Replace the record and the digest at a position. The digest of its subtree has to be set again."""
        self._entry_digests.pop(_name(self._inputs[at]), None)
        self._inputs[at] = self._inputs[at][:-DIGEST] + digest
        self.records[at] = record

    def set_subtree_digest(self, name: bytes, digest: bytes) -> None:
        """Set the digest of a child and everything below it. The child must be in the block."""
        at = self.find(name)
        self._entry_digests[name] = self.digest(at)
        self._inputs[at] = digest_input(name, digest)

    def drop(self, name: bytes) -> None:
        """Remove a child, which must be in the block."""
        at = self.find(name)
        self._entry_digests.pop(name, None)
        del self._inputs[at], self.records[at]

    def bucket_digest(self) -> bytes:
        """The digest of the bucket. Those of all subtrees must have been set."""
        return blake3(b"".join(self._inputs)).digest()
