"""A gate's end of the frames socket, for tests."""

from __future__ import annotations

import contextlib
import select
import socket
import time
from collections.abc import Callable
from pathlib import Path

from l2sync.overlay import Reach
from l2sync.overlay.segment_port import LONGEST, NO_ADDRESS, PortFrame, Want, parse
from l2sync.overlay.trains import uncouple


class FramesClient:
    """Connects at once, and wants frames unless ``want`` is False."""

    def __init__(self, path: Path, want: bool = True) -> None:
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.socket.connect(str(path))
        self.socket.setblocking(False)
        if want:
            self.tell(Want(True).pack())

    def tell(self, message: bytes) -> None:
        """Send one message."""
        self.socket.send(message)

    def bring(self, frame: bytes, reach: Reach = Reach.ALL, address: bytes = NO_ADDRESS) -> None:
        """Bring a frame of another segment."""
        self.tell(PortFrame(reach, address, frame).pack())

    def taken(self) -> list[PortFrame]:
        """The frames that have come since the last call."""
        frames = list[PortFrame]()
        with contextlib.suppress(BlockingIOError):
            while message := self.socket.recv(LONGEST):
                told = parse(message)
                assert isinstance(told, PortFrame)
                frames += [told._replace(frame=frame) for frame in uncouple(told.frame)]
        return frames

    def wait_for(self, wanted: Callable[[PortFrame], bool], seconds: float = 20) -> PortFrame:
        """Wait for a frame; all before it are dropped. Raises TimeoutError."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            select.select([self.socket], [], [], left)
            for one in self.taken():
                if wanted(one):
                    return one
        raise TimeoutError("no such frame has come")

    def is_cut(self) -> bool:
        """Whether the agent has closed the connection."""
        try:
            while self.socket.recv(LONGEST):
                pass
        except BlockingIOError:
            return False
        except ConnectionError:
            pass
        return True

    def close(self) -> None:
        self.socket.close()
