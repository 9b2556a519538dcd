"""Tells which numbers of a sender are new, in bounded memory (RFC 6479)."""

from __future__ import annotations


class ReplayWindow:
    """The serials of a session that were seen. Each is accepted once; those older than the window are rejected."""

    __slots__ = ("_first", "_highest", "_size", "_width", "_words")
    # The window is a ring of words. Words are cleared as it moves on, so no frame shifts the whole window (RFC 6479).
    _WORD = 8
    _BITS = (1 << _WORD) - 1
    WIDTH = 8192
    WIDE = 16 * WIDTH
    """The width after `widen`: more than the frames of one second at 1 Gbit/s."""
    LEAP = 1 << 40
    """A serial this far above the highest one is rejected: no correct sender counts so far between two frames."""

    def __init__(self, first: int = 0) -> None:
        """``first``: the lowest serial to accept. Frames from before the session registered may be recordings."""
        self._first = first
        self._highest = first - 1
        self._width, self._size = self.WIDTH, (self.WIDTH >> self._WORD) + 1
        self._words = [0] * self._size

    def widen(self) -> None:
        """Remember `WIDE` serials from now on. Those that were too old stay so.

        Content waits before a wide link, while its sender goes on counting, and its pings overtake it.
        """
        if self._width == self.WIDE:
            return
        self._first = max(self._first, self._highest - self._width + 1)
        self._width, self._size = self.WIDE, (self.WIDE >> self._WORD) + 1
        before, self._words = self._words, [0] * self._size
        for word in range(self._first >> self._WORD, (self._highest >> self._WORD) + 1):
            self._words[word % self._size] = before[word % len(before)]

    @property
    def highest(self) -> int:
        """The highest serial that was accepted; the one below the first if there was none."""
        return self._highest

    def leaps(self, serial: int) -> bool:
        """Whether the serial is implausibly far ahead."""
        return serial - self._highest >= self.LEAP

    def fresh(self, serial: int) -> bool:
        """Whether `admit` would accept this serial. Nothing changes."""
        if serial > self._highest:
            return serial - self._highest < self.LEAP
        if serial < self._first or serial <= self._highest - self._width:
            return False
        return not self._words[(serial >> self._WORD) % self._size] & 1 << (serial & self._BITS)

    def admit(self, serial: int) -> bool:
        """Accept a serial if it is new, and mark it as seen; returns whether it was accepted."""
        word, top = serial >> self._WORD, self._highest >> self._WORD
        if serial > self._highest:
            if serial - self._highest >= self.LEAP:
                return False
            for passed in range(max(top + 1, word - self._size + 1), word + 1):
                self._words[passed % self._size] = 0
            self._highest = serial
        elif serial < self._first or serial <= self._highest - self._width:
            return False
        bit, at = 1 << (serial & self._BITS), word % self._size
        if self._words[at] & bit:
            return False
        self._words[at] |= bit
        return True

    def admit_range(self, first: int, count: int) -> list[bool] | None:
        """Do as `admit` for ``count`` successive serials, in a few steps. Returns None if all were accepted."""
        last = first + count - 1
        begin, word = first >> self._WORD, last >> self._WORD
        if not (first > self._highest and last - self._highest < self.LEAP and word - begin < self._size):
            fresh = [self.admit(serial) for serial in range(first, last + 1)]
            return None if all(fresh) else fresh
        self.admit(last)
        for at in range(begin, word + 1):
            low = max(first - (at << self._WORD), 0)
            high = min(last - (at << self._WORD), self._BITS)
            self._words[at % self._size] |= (1 << high + 1) - (1 << low)
        return None
