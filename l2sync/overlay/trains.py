"""Joins the data frames of one burst for their way through gates, which then handle them as one frame.

Their headers begin with the same bytes: kind, sender, receiver, session and salt. A train has these bytes once, and the
rest of each frame after them. So a single frame is a train, too, and a mark on a train is on all its frames.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from .sealed_frame import SHORTEST, has_content

LONGEST_TRAIN = 24 << 10
"""In bytes, unless it is one frame. Nothing can overtake a train, and this one takes 0.2 s at 1 Mbit/s."""
_SHARED = 27
_LENGTH_AT = 33 - _SHARED
_SHORTEST_REST = SHORTEST - _SHARED


def couple(frames: Iterable[bytes]) -> Iterator[bytes]:
    """Join frames to trains, in their order. Each frame has to end where its header says."""
    parts, shared, size = list[bytes](), b"", 0
    for frame in frames:
        size += len(frame) - _SHARED
        if shared and size <= LONGEST_TRAIN and frame.startswith(shared):
            parts.append(frame[_SHARED:])
            continue
        if parts:
            yield b"".join(parts)
        parts, shared, size = [frame], frame[:_SHARED] if has_content(frame) else b"", len(frame)
    if parts:
        yield b"".join(parts)


def uncouple(train: bytes) -> Iterator[bytes]:
    """The frames of a train. Nothing of them is proven. What follows the last whole one is left out."""
    shared, at = train[:_SHARED], _SHARED
    while (end := at + _SHORTEST_REST + int.from_bytes(train[at + _LENGTH_AT : at + _LENGTH_AT + 2])) <= len(train):
        yield shared + train[at:end]
        at = end
