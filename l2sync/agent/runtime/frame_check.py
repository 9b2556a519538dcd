"""Tells which frames may cross between segments: those that somebody with the cluster's key has sealed, once each."""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from itertools import compress
from typing import TypeAlias

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.replay_window import ReplayWindow
from l2sync.frames import OVERHEAD, Keyring, RemoteError, parse_data_header, parse_header
from l2sync.native import gather
from l2sync.overlay import Reach
from l2sync.overlay.sealed_frame import has_content

MOST_SESSIONS = 1024
"""The most sessions whose serials are remembered, 2 to 36 KiB each. Those that were heard last stay."""
_SESSION, _SERIAL = slice(13, 21), slice(27, 33)
_LENGTH = struct.Struct(">33xH")

Travelling: TypeAlias = tuple[bytes, bytes, Reach]
"""A frame, an Ethernet address, and to whom the frame goes."""


class FrameCheck:
    """Opens frames with a keyring of its own, so that it disturbs no node, and nothing is withheld from others.

    Recordings of a session that was forgotten pass once more. The nodes that get them drop them.
    """

    def __init__(self, keyring: Keyring) -> None:
        self.keyring = keyring
        self.refused = 0
        """Frames that were forged, malformed, or had come before."""
        self._seen = BoundedDict[int, ReplayWindow](MOST_SESSIONS)

    def passed(self, frames: Sequence[Travelling]) -> Iterator[Travelling]:
        """The frames that may cross. What follows a frame's end is not proven, and cut off."""
        at = 0
        while at < len(frames):
            fresh = self._open_run(frames, at) or [self._opens(frames[at][0])]
            self.refused += fresh.count(False)
            yield from map(_cut, compress(frames[at : at + len(fresh)], fresh))
            at += len(fresh)

    def _open_run(self, frames: Sequence[Travelling], at: int) -> list[bool] | None:
        """Whether each data frame of the run at index ``at`` may cross. None: no run begins there."""
        header = parse_data_header(frames[at][0])
        if header is None or not self.keyring.opens_spans(header):
            return None
        run = gather(frames, at)
        spans = self.keyring.open_spans(header, run)
        if sum(span.frames for span in spans) < len(run):
            return [self._opens(frame) for frame in run]  # to find the forged ones
        window = self._window(run[0])
        return [
            fresh for span in spans for fresh in window.admit_range(span.serial, span.frames) or [True] * span.frames
        ]

    def knows(self, frame: bytes) -> bool:
        """Whether this frame, or a copy of it with other flags, has passed here, or is too old to."""
        window = self._seen.get(int.from_bytes(frame[_SESSION]))
        return window is not None and not window.fresh(int.from_bytes(frame[_SERIAL]))

    def _opens(self, frame: bytes) -> bool:
        try:
            header = parse_header(frame)
            self.keyring.open(header, frame)
        except RemoteError:
            return False
        return self._window(frame).admit(header.serial)

    def _window(self, frame: bytes) -> ReplayWindow:
        session = int.from_bytes(frame[_SESSION])
        window = self._seen.get(session) or ReplayWindow()
        self._seen[session] = window  # it is the newest now
        if has_content(frame):
            window.widen()
        return window


def _cut(travelling: Travelling) -> Travelling:
    frame, address, reach = travelling
    size = OVERHEAD + _LENGTH.unpack_from(frame)[0]
    return travelling if len(frame) == size else (frame[:size], address, reach)
