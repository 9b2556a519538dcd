"""Subtree queries: requests for a peer's pieces of certain places. Pure.

A request consists of pieces whose digests are all zeros. Every release replies with its own, and sends nothing else.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TypeAlias

from blake3 import blake3

from l2sync.frames import Digests, Piece
from l2sync.modtree import ROOT, Entry, TreePath, pack_entry, tree_path

Place: TypeAlias = tuple[TreePath, bytes]
"""A directory, and a prefix of the hashes of its children's names."""
MAX_PREFIX = 16
"""The hexadecimal digits of a name's hash. A place with so long a prefix is not divided."""
_DIGEST_BYTES = 16
_ZEROS = tuple((nibble, bytes(_DIGEST_BYTES)) for nibble in range(16))
_PLACES_PER_MESSAGE = 15
"""Each may be answered by 16 pieces, and a reply has at most 256."""
_MAX_AWAITED = 4 * _PLACES_PER_MESSAGE
_MAX_PARTS = 16 * _MAX_AWAITED


def is_query(message: Digests) -> bool:
    """Whether a peer only wants this node's pieces of these places."""
    pieces = message.pieces
    return 0 < len(pieces) <= _PLACES_PER_MESSAGE + 1 and all(piece.buckets == _ZEROS for piece in pieces)


def digest_in_pieces(entry: Entry) -> bytes:
    """The digest that names one version of one path, as in pieces."""
    return blake3(pack_entry(entry)).digest()[:_DIGEST_BYTES]


def parts(place: Place) -> list[Place]:
    """The 16 places into which one is divided."""
    return [(place[0], place[1] + b"%x" % nibble) for nibble in range(16)]


@dataclass(slots=True)
class SubtreeQuery:
    """Fetches the pieces of ``places`` from one session. ``number`` tells it from the node's other queries."""

    session: int
    number: int
    places: list[Place]
    """Those that have yet to be requested. The owner may add more."""
    _awaited: set[Place] = field(default_factory=set)
    _echoed: bool = False
    """Whether the peer has replied. Its pieces before that may be older than the query."""

    @property
    def is_complete(self) -> bool:
        """Whether all pieces have come."""
        return not self.places and not self._awaited

    @property
    def _echo(self) -> Place:
        return ROOT, b"%016x" % self.number

    def requests(self, again: bool) -> list[Digests]:
        """The messages to send now. ``again``: also if replies are missing."""
        if self._awaited and not again:
            return []
        while self.places and len(self._awaited) < _MAX_AWAITED:
            self._awaited.add(self.places.pop())
        places = sorted(self._awaited)
        runs = (places[at : at + _PLACES_PER_MESSAGE] for at in range(0, len(places), _PLACES_PER_MESSAGE))
        return [Digests(tuple(Piece(*place, 0, _ZEROS, ()) for place in (self._echo, *run))) for run in runs]

    def take(self, piece: Piece) -> bool:
        """Returns whether a piece from the peer is a reply. Raises InvalidPath."""
        if piece.buckets == _ZEROS:  # the peer's own query, which may have the same number and places
            return False
        if (place := (tree_path(piece.path), piece.prefix)) == self._echo:
            self._echoed = True
            return True
        whole = place[0], place[1][:-1]
        if self._echoed and place not in self._awaited and whole in self._awaited and len(self._awaited) < _MAX_PARTS:
            self._awaited.remove(whole)
            self._awaited.update(parts(whole))
        if not self._echoed or place not in self._awaited:
            return False
        self._awaited.remove(place)
        return True
