"""The receiving side of reliable messages: numbered fragments in, whole messages out, once and in order."""

from __future__ import annotations

from l2sync.frames import MORE, Reassembler, RemoteError

_AHEAD = 1024
_EPOCH_SHIFT = 32
_EPOCHS = 0xFFFF
EACH = 200
"""Bytes of overhead for each fragment that waits for earlier ones."""


class InStream:
    """One sender's stream at one receiver. ``expected`` is the next sequence number: all before it were delivered.

    After `end`, no fragment is acked. So the sender takes this receiver offline, and the two register again.
    """

    __slots__ = ("_ahead", "_over", "_reassembler", "_waiting", "expected", "gaps", "moved")

    def __init__(self, expected: int) -> None:
        self.expected = expected
        self.moved = 0
        """When the stream last made progress (ns). The messenger sets it."""
        self._over = False
        self.gaps = 0
        """How often `jump` has skipped messages."""
        self._ahead = 0
        self._waiting: dict[int, tuple[int, int, bytes]] = {}
        self._reassembler = Reassembler()

    def accept(self, kind: int, seq: int, flags: int, fragment: bytes) -> tuple[bool, list[tuple[int, bytes]]]:
        """Add a fragment. Returns whether to ack it, and the messages (kind, body) that are now complete, in order."""
        if self._over:
            return False, []
        if seq < self.expected:
            return True, []
        if seq - self.expected >= _AHEAD:
            return False, []
        if seq not in self._waiting:
            self._waiting[seq] = (kind, flags, fragment)
            self._ahead += len(fragment) + EACH
        return True, self.advance()

    @property
    def held(self) -> int:
        """Bytes that are buffered for incomplete messages."""
        return self._ahead + self._reassembler.held

    def end(self) -> None:
        """Drop the incomplete messages, and accept nothing more until a `jump`."""
        self._over = True
        self._waiting.clear()
        self._ahead = 0
        self._reassembler = Reassembler()

    def knows(self, seq: int) -> bool:
        """Whether the fragment with this number has arrived before."""
        return seq < self.expected or seq in self._waiting

    def jump(self, base: int) -> bool:
        """Go on at ``base``, if that is ahead or the stream has ended; returns whether it did. Then call `advance`."""
        if base <= self.expected and not self._over:
            return False
        self._over = False
        self.gaps += 1
        self.expected = max(base, self.expected)
        self._waiting = {seq: item for seq, item in self._waiting.items() if seq >= base}
        self._ahead = sum(len(fragment) + EACH for _, _, fragment in self._waiting.values())
        self._reassembler = Reassembler()
        return True

    def advance(self) -> list[tuple[int, bytes]]:
        """Return the messages (kind, body) that are now complete, in order."""
        whole = []
        while (item := self._waiting.pop(self.expected, None)) is not None:
            kind, flags, fragment = item
            self.expected += 1
            self._ahead -= len(fragment) + EACH
            try:
                body = self._reassembler.feed(fragment, bool(flags & MORE))
            except RemoteError:
                continue
            if body is not None:
                whole.append((kind, body))
        return whole


class EpochStream:
    """A sender's stream to this node alone. Each time the two register again, a new epoch begins, and counts from 0.

    The high bits of a sequence number are the epoch. Its 16 bits begin anew in the end. So of two epochs, the later one
    is the one that is ahead by less than half of them (RFC 1982).
    """

    __slots__ = ("_epoch", "_stream", "moved")

    def __init__(self) -> None:
        self.moved = 0
        self._epoch = -1
        self._stream = InStream(0)

    def accept(self, kind: int, seq: int, flags: int, fragment: bytes) -> tuple[bool, list[tuple[int, bytes]]]:
        """Do as `InStream.accept`. Fragments of an earlier epoch are acked and dropped."""
        epoch = seq >> _EPOCH_SHIFT
        if self._epoch < 0 or epoch != self._epoch:
            if self._epoch >= 0 and (self._epoch - epoch) & _EPOCHS <= _EPOCHS // 2:
                return True, []
            self._epoch, self._stream = epoch, InStream(0)
        return self._stream.accept(kind, seq & ((1 << _EPOCH_SHIFT) - 1), flags, fragment)

    @property
    def epoch(self) -> int:
        """The epoch of the last fragment that was accepted; -1 before the first."""
        return self._epoch

    @property
    def held(self) -> int:
        """As `InStream.held`."""
        return self._stream.held

    @property
    def expected(self) -> int:
        """As `InStream.expected`, with the epoch in the high bits."""
        return self._epoch << _EPOCH_SHIFT | self._stream.expected if self._epoch >= 0 else 0

    def end(self) -> None:
        """Do as `InStream.end`, until the next epoch begins."""
        self._stream.end()

    def knows(self, seq: int) -> bool:
        """As `InStream.knows`, for the current epoch only."""
        return seq >> _EPOCH_SHIFT == self._epoch and self._stream.knows(seq & ((1 << _EPOCH_SHIFT) - 1))


def epoch_start(epoch: int) -> int:
    """The first sequence number of an epoch."""
    return (epoch & _EPOCHS) << _EPOCH_SHIFT


def same_epoch(seq: int, other: int) -> bool:
    """Whether two sequence numbers of a unicast stream belong to one epoch."""
    return seq >> _EPOCH_SHIFT == other >> _EPOCH_SHIFT


def is_later_epoch(seq: int, other: int) -> bool:
    """Whether a sequence number belongs to a later epoch than the other, as `EpochStream` compares them."""
    return 0 < ((seq >> _EPOCH_SHIFT) - (other >> _EPOCH_SHIFT)) & _EPOCHS <= _EPOCHS // 2
