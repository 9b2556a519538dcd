"""The gate's end of the Unix socket on which it exchanges frames with the agent."""

from __future__ import annotations

import contextlib
import socket
from collections import deque
from collections.abc import Callable
from pathlib import Path

import trio

from l2sync.overlay import BadPacket
from l2sync.overlay.segment_port import LONGEST, PortFrame, Want, parse

_BATCH_SIZE = 256
"""The most frames that are read before other tasks run."""
_BURST = 16
_COALESCE_S = 0.002
"""The pause after a batch of `_BURST` frames or more. More will follow, and fewer wake-ups are cheaper."""
_RETRY_DELAY_S = 0.1
_MAX_BACKLOG = 1024
"""The most frames, or trains of them, that wait for the agent. Then the oldest are dropped."""
_SEND_BUFFER = 4 << 20


class AgentPort:
    """A reconnecting client of the agent's frame socket. The agent closes the connection at each new session."""

    def __init__(self, path: Path, on_frames: Callable[[list[PortFrame]], None]) -> None:
        """``on_frames`` is called with each batch of frames from the agent."""
        self.dropped = 0
        self.changed = trio.Event()
        """Set, and replaced by a new event, when the connection begins or ends."""
        self._path, self._on_frames = path, on_frames
        self._socket: socket.socket | None = None
        self._subscribed = False
        self._backlog = deque[bytes]()
        self._blocked = trio.Event()

    @property
    def is_up(self) -> bool:
        """Whether the agent is connected."""
        return self._socket is not None

    def subscribe(self, subscribed: bool) -> None:
        """Ask the agent to start or to stop passing frames to the gate."""
        if subscribed != self._subscribed:
            self._subscribed = subscribed
            self.send(Want(subscribed).pack())

    def send(self, message: bytes) -> None:
        """Send a message to the agent. It is queued if the socket is full, and dropped if there is no connection."""
        if self._socket is None:
            return
        if not self._backlog:
            try:
                self._socket.send(message)
                return
            except BlockingIOError:
                self._blocked.set()
            except OSError:  # the reader sees it, too
                return
        elif len(self._backlog) >= _MAX_BACKLOG:
            self._backlog.popleft()
            self.dropped += 1
        self._backlog.append(message)

    async def run(self) -> None:
        """Exchange frames until cancelled."""
        while True:
            with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
                sock.setblocking(False)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER)
                sock.connect(str(self._path))
                self._set_socket(sock)
                try:
                    if self._subscribed:
                        sock.send(Want(True).pack())
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._send_backlog, sock)
                        await self._receive(sock)
                        nursery.cancel_scope.cancel()
                finally:
                    self._set_socket(None)
            await trio.sleep(_RETRY_DELAY_S)

    def _set_socket(self, sock: socket.socket | None) -> None:
        self._socket = sock
        self._backlog.clear()
        self.changed.set()
        self.changed = trio.Event()

    async def _receive(self, sock: socket.socket) -> None:
        """Read frames until the agent closes the connection."""
        while True:
            await trio.lowlevel.wait_readable(sock)
            frames = list[PortFrame]()
            ended = False
            for _ in range(_BATCH_SIZE):
                try:
                    if not (message := sock.recv(LONGEST)):
                        ended = True
                        break
                    parsed = parse(message)
                except BlockingIOError:
                    break
                except OSError:
                    ended = True
                    break
                except BadPacket:
                    continue
                if isinstance(parsed, PortFrame):
                    frames.append(parsed)
            self._on_frames(frames)
            if ended:
                return
            if _BURST <= len(frames) < _BATCH_SIZE:
                await trio.sleep(_COALESCE_S)

    async def _send_backlog(self, sock: socket.socket) -> None:
        """Send the queued messages whenever the socket is writable."""
        while True:
            await self._blocked.wait()
            self._blocked = trio.Event()
            while self._backlog:
                await trio.lowlevel.wait_writable(sock)
                try:
                    while self._backlog:
                        sock.send(self._backlog[0])
                        self._backlog.popleft()
                except BlockingIOError:
                    continue
                except OSError:
                    return
