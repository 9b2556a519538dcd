"""Runs of frames in one buffer, the unit in which Python passes data frames on without touching each."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TypeAlias, overload

Buffer: TypeAlias = bytes | memoryview

SERIAL_AT = 27
LENGTH = slice(33, 35)
HEADER_SIZE = 35
"""Where a frame's header has serial and length, and its size (frames/header.py)."""
BULK = 64 << 10
"""From so many bytes on, a run is worth handing to another thread."""


class FrameRun(Sequence[bytes]):
    """At least one frame of ``size`` bytes, each ``stride`` bytes after the one before. Items are copies.

    The frames' headers differ in the serial alone. So they have one sender, kind and key.
    """

    __slots__ = ("_count", "buffer", "size", "stride")

    def __init__(self, buffer: Buffer, stride: int, size: int, count: int) -> None:
        self.buffer, self.stride, self.size, self._count = buffer, stride, size, count

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        whole = bytes(self.buffer[: self._count * self.stride])
        return (whole[at : at + self.size] for at in range(0, self._count * self.stride, self.stride))

    @overload
    def __getitem__(self, index: int) -> bytes: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[bytes]: ...
    def __getitem__(self, index: int | slice) -> bytes | Sequence[bytes]:
        chosen = range(self._count)[index]
        if isinstance(chosen, int):
            return bytes(self.buffer[chosen * self.stride : chosen * self.stride + self.size])
        if len(chosen) == self._count and chosen.step == 1:
            return self
        if not chosen or chosen.step != 1:
            return [self[one] for one in chosen]
        return FrameRun(memoryview(self.buffer)[chosen.start * self.stride :], self.stride, self.size, len(chosen))


class LazyRun(FrameRun):
    """A run whose buffer is made by the first thread that reads it. ``make`` must be a pure function."""

    __slots__ = ("_make",)

    def __init__(self, make: Callable[[], Buffer], size: int, count: int) -> None:
        self._make, self.stride, self.size, self._count = make, size, size, count

    def __getattr__(self, name: str) -> Buffer:
        """Python calls it only while the slot is empty."""
        if name != "buffer":
            raise AttributeError(name)
        self.buffer = self._make()
        return self.buffer


def gather(frames: Sequence[tuple[object, *tuple[object, ...]]], at: int) -> FrameRun:
    """The longest run that begins at index ``at``. A frame is the first part of each item; there it must be bytes."""
    first = frames[at][0]
    assert isinstance(first, bytes)
    shared, length, size, run = first[:SERIAL_AT], first[LENGTH], len(first), [first]
    for index in range(at + 1, len(frames)):
        frame = frames[index][0]
        if not (
            isinstance(frame, bytes) and len(frame) == size and frame.startswith(shared) and frame[LENGTH] == length
        ):
            break
        run.append(frame)
    return FrameRun(b"".join(run), size, size, len(run))
