"""The gate's end of the socket by which frames come from the agent and go to it."""

from __future__ import annotations

import contextlib
import socket
from collections import deque
from collections.abc import Callable
from pathlib import Path

import trio

from l2sync.overlay import BadPacket
from l2sync.overlay.segment_port import LONGEST, PortFrame, Want, parse

_AT_ONCE = 256
"""So many frames are taken before other tasks have their turn."""
_STREAM = 16
_GATHER_S = 0.002
"""After so many frames at a time, more follow. They are collected for so long (s), because wake-ups cost more."""
_AGAIN_S = 0.1
_MOST_WAITING = 1024
"""The most frames, or trains of them, that wait for the agent. Then the oldest are dropped."""
_BUFFER = 4 << 20


class AgentPort:
    """Connects to the agent again and again. It closes the connection when it begins a new session."""

    def __init__(self, path: Path, take: Callable[[list[PortFrame]], None]) -> None:
        """``take`` gets the frames that the agent hands over."""
        self.dropped = 0
        self.changed = trio.Event()
        """Is set when the connection begins or ends. Then there is another event."""
        self._path, self._take = path, take
        self._socket: socket.socket | None = None
        self._wants = False
        self._waiting = deque[bytes]()
        self._blocked = trio.Event()

    @property
    def is_up(self) -> bool:
        """Whether the agent is there."""
        return self._socket is not None

    def want(self, frames: bool) -> None:
        """Tell the agent whether it is to hand over frames."""
        if frames != self._wants:
            self._wants = frames
            self.send(Want(frames).pack())

    def send(self, message: bytes) -> None:
        """Send a message to the agent, as soon as it takes it."""
        if self._socket is None:
            return
        if not self._waiting:
            try:
                self._socket.send(message)
                return
            except BlockingIOError:
                self._blocked.set()
            except OSError:  # the reader sees it, too
                return
        elif len(self._waiting) >= _MOST_WAITING:
            self._waiting.popleft()
            self.dropped += 1
        self._waiting.append(message)

    async def run(self) -> None:
        """Exchange frames until cancelled."""
        while True:
            with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as one:
                one.setblocking(False)
                one.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER)
                one.connect(str(self._path))
                self._become(one)
                try:
                    if self._wants:
                        one.send(Want(True).pack())
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._send_waiting, one)
                        await self._receive(one)
                        nursery.cancel_scope.cancel()
                finally:
                    self._become(None)
            await trio.sleep(_AGAIN_S)

    def _become(self, one: socket.socket | None) -> None:
        self._socket = one
        self._waiting.clear()
        self.changed.set()
        self.changed = trio.Event()

    async def _receive(self, one: socket.socket) -> None:
        """Take frames until the agent ends the connection."""
        while True:
            await trio.lowlevel.wait_readable(one)
            frames = list[PortFrame]()
            ended = False
            for _ in range(_AT_ONCE):
                try:
                    if not (message := one.recv(LONGEST)):
                        ended = True
                        break
                    told = parse(message)
                except BlockingIOError:
                    break
                except OSError:
                    ended = True
                    break
                except BadPacket:
                    continue
                if isinstance(told, PortFrame):
                    frames.append(told)
            self._take(frames)
            if ended:
                return
            if _STREAM <= len(frames) < _AT_ONCE:
                await trio.sleep(_GATHER_S)

    async def _send_waiting(self, one: socket.socket) -> None:
        """Send what the agent did not take at once."""
        while True:
            await self._blocked.wait()
            self._blocked = trio.Event()
            while self._waiting:
                await trio.lowlevel.wait_writable(one)
                try:
                    while self._waiting:
                        one.send(self._waiting[0])
                        self._waiting.popleft()
                except BlockingIOError:
                    continue
                except OSError:
                    return
