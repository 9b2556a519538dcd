"""The agent's side of a bridge between segments: it checks frames, and hands them on between segment, gate and node.

The gate has no key, no rights, and may have been taken over. So what it brings is opened here before it reaches the
segment, and it gets only frames that somebody with the key has sealed.
"""

from __future__ import annotations

import contextlib
import errno
import math
import os
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import groupby
from pathlib import Path

import structlog
import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.local_socket import listen, may_use
from l2sync.base.wakeups import Wake
from l2sync.frames import Keyring
from l2sync.link import FrameTooLong, GateLink, LinkDown, SegmentTap
from l2sync.overlay import BadPacket, Reach
from l2sync.overlay.sealed_frame import NOBODY, SHORTEST, ends, has_crossed, mark_crossed
from l2sync.overlay.segment_port import LONGEST, NO_ADDRESS, PortFrame, Want, parse
from l2sync.overlay.trains import couple, uncouple

from .backpressure import Backpressure
from .frame_check import FrameCheck, Travelling

_BATCH = 256
"""The most frames that are read at a time. Then other tasks have their turn."""
_STREAM = 16
_GATHER_S = 0.002
"""After so many frames at a time, more follow. They are collected for so long (s), because wake-ups cost more."""
_REST, _LONGEST_REST_S = 2, 0.02
"""After a batch, the bridge rests this many times as long as it has worked, so that the node always has its turn."""
_SEND_BUFFER = 2 << 20
"""Bytes that may wait for the gate. What comes when they are there is dropped."""
_SO_SNDBUFFORCE = 32
_RETRY_S = 0.25
_AGAIN_S = 5.0
_CLIENTS_EVERY_S = 0.01
_STARTS_EVERY_S = 0.5
"""Clients are accepted, and taps opened, this often at most. To close a tap holds up the agent for some ms."""
_LONGEST_WAIT_S = 1.0
"""What a slow interface has not taken after so long (s) is dropped."""
_SESSION = slice(13, 21)


class SegmentBridge:
    """Serves the frames socket. One client counts, the latest. Nothing that it does or fails to do holds up the node.

    ``path``: where the socket is. ``group``: who may use it besides root. ``open_taps``: opens the segment's
    interfaces; raises LinkDown. ``node_id``: tells the id of this host's node. ``session``: the node's session.
    """

    def __init__(
        self,
        path: Path,
        group: int | None,
        open_taps: Sequence[Callable[[], SegmentTap]],
        link: GateLink,
        new_keyring: Callable[[], Keyring],
        node_id: Callable[[], int],
        session: int,
    ) -> None:
        self.path = path
        self.counters: Counter[str] = Counter()
        self._group = group
        self._openers = open_taps
        self._link = link
        # A frame that has crossed may have to come back, when its receiver has moved.
        self._heard, self._arrived = FrameCheck(new_keyring()), FrameCheck(new_keyring())
        self._node_id = node_id
        self._session = session.to_bytes(8, "big")
        self._client: socket.socket | None = None
        self._serving = trio.CancelScope()
        self._started_at = -math.inf
        self._taps: dict[SegmentTap, Backpressure] = {}
        self._log = structlog.get_logger()

    def renew(self, keys: dict[int, bytes], active: int) -> None:
        """Take other keys."""
        for check in (self._heard, self._arrived):
            check.keyring.renew(keys, active)

    async def run(self) -> None:
        """Serve one client after the other until cancelled. No error ends it."""
        while True:
            try:
                await self._accept()
            except ConfigError as error:
                self._log.error("bridge_not_possible", reason="; ".join(map(str, error.faults)), again_s=_AGAIN_S)
            except Exception as error:
                self._log.error("bridge_failed", reason=str(error), again_s=_AGAIN_S, exc_info=error)
            await trio.sleep(_AGAIN_S)

    async def _accept(self) -> None:
        listener = listen(self.path, self._group, socket.SOCK_SEQPACKET)
        own = os.lstat(self.path).st_ino
        listener.setblocking(False)
        try:
            async with trio.open_nursery() as nursery:
                while True:
                    await trio.lowlevel.wait_readable(listener)
                    try:
                        client, _ = listener.accept()
                    except OSError:  # it has gone again, or there are too many open files
                        await trio.sleep(_RETRY_S)
                        continue
                    if not may_use(client, self._group):
                        client.close()
                        continue
                    self._serving.cancel()
                    self._serving = trio.CancelScope()
                    nursery.start_soon(self._serve, client, self._serving)
                    await trio.sleep(_CLIENTS_EVERY_S)
        finally:
            listener.close()
            with contextlib.suppress(FileNotFoundError):
                if os.lstat(self.path).st_ino == own:
                    self.path.unlink()

    async def _serve(self, client: socket.socket, scope: trio.CancelScope) -> None:
        """Serve one client until it goes, or another one comes."""
        client.setblocking(False)
        with contextlib.suppress(OSError):
            client.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _SEND_BUFFER)
        bridging = trio.CancelScope()
        try:
            with scope:
                async with trio.open_nursery() as nursery:
                    while (messages := await self._receive(client)) is not None:
                        began = trio.current_time()
                        for message in messages:
                            if isinstance(message, Want) and message.frames != (self._client is client):
                                bridging.cancel()
                                self._stop(client)
                                if message.frames:
                                    await trio.sleep_until(self._started_at + _STARTS_EVERY_S)
                                    self._started_at, bridging = trio.current_time(), trio.CancelScope()
                                    await nursery.start(self._bridge, client, bridging)
                        if self._client is client:
                            await self._bring([one for one in messages if not isinstance(one, Want)])
                        await _rest(len(messages), began)
                    nursery.cancel_scope.cancel()
        finally:
            self._stop(client)
            client.close()

    async def _receive(self, client: socket.socket) -> list[Travelling | Want] | None:
        """The messages that have come; None if the client has gone. Those without a meaning are left out."""
        await trio.lowlevel.wait_readable(client)
        messages = list[Travelling | Want]()
        for _ in range(_BATCH):
            try:
                if not (message := client.recv(LONGEST)):
                    return messages or None
                messages += _unpacked(message)
                if len(messages) >= _BATCH:
                    break
            except BadPacket:
                self.counters["bridge_bad_messages"] += 1
            except BlockingIOError:
                break
            except OSError:
                return None
        return messages

    # --- from the segment to the gate -------------------------------------------------------------

    async def _bridge(
        self,
        client: socket.socket,
        scope: trio.CancelScope,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Hand frames to this client until cancelled."""
        with scope:
            self._client = client
            self._link.hand_over = self._sent
            async with trio.open_nursery() as nursery:
                for open_tap in self._openers:
                    nursery.start_soon(self._tap, open_tap)
                task_status.started()

    def _stop(self, client: socket.socket) -> None:
        if self._client is client:
            self._client = self._link.hand_over = None

    async def _tap(self, open_tap: Callable[[], SegmentTap]) -> None:
        """Hear what is on one interface."""
        while True:
            try:
                tap = open_tap()
            except LinkDown:
                await trio.sleep(_RETRY_S)
                continue
            self._taps[tap] = Backpressure(tap, None)
            self._link.mac = next(iter(self._taps)).mac
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._overhear_unhurried, tap)
                    await self._overhear(tap)
                    nursery.cancel_scope.cancel()
            finally:
                del self._taps[tap]
                trio.lowlevel.notify_closing(tap.fileno())
                tap.close()

    async def _overhear(self, tap: SegmentTap) -> None:
        """Hear all frames until the interface is down."""
        while True:
            began = trio.current_time()
            try:
                heard = tap.overhear(_BATCH)
            except LinkDown:
                return
            self._hear(heard)
            if not heard:
                await trio.lowlevel.wait_readable(tap.fileno())
            else:
                await _rest(len(heard), began)

    async def _overhear_unhurried(self, tap: SegmentTap) -> None:
        """Hear pings, which need not be alone in waking this host."""
        while True:
            await trio.lowlevel.wait_readable(tap.unhurried_fileno())
            await trio.sleep(Wake.CROSSING.delay_s)
            count = _BATCH
            while count == _BATCH:  # or else a few thousand forged pings a second would crowd out the real ones
                began, heard = trio.current_time(), tap.overhear_unhurried(_BATCH)
                self._hear(heard)
                await _rest(count := len(heard), began)
            with contextlib.suppress(LinkDown):
                if tap.refresh():
                    self._link.mac = next(iter(self._taps)).mac

    def _hear(self, heard: Sequence[tuple[bytes, bytes, Reach]]) -> None:
        """Hand over what others on the segment have sent, if it may be for a node elsewhere."""
        own = self._node_id()
        wanted = [
            one
            for one in heard
            if len(one[0]) >= SHORTEST
            and one[0][_SESSION] != self._session
            and not (one[2] is Reach.ONE and ends(one[0])[1] == own != NOBODY)
        ]
        for (source, reach), run in groupby(self._heard.passed(wanted), key=lambda one: one[1:]):
            # Somebody may have taken the mark off what a bridge has put here.
            self._give([frame for frame, _, _ in run if not self._arrived.knows(frame)], source, reach)

    def _sent(self, frames: Sequence[bytes], reach: Reach) -> None:
        """Hand over what this host's node has sent, unless it is for this segment alone."""
        self._give([frame for frame in frames if not has_crossed(frame)], self._link.mac, reach)

    def _give(self, frames: Sequence[bytes], source: bytes, reach: Reach) -> None:
        if self._client is None:
            return
        for train in couple(frames):
            try:
                self._client.send(PortFrame(reach, source, train).pack())
            except OSError as error:  # that it has gone, its reader will see
                if error.errno in (errno.EAGAIN, errno.ENOBUFS):
                    self.counters["bridge_dropped"] += len(list(uncouple(train)))

    # --- from the gate to segment and node --------------------------------------------------------

    async def _bring(self, marked: Sequence[Travelling]) -> None:
        """Give frames of other segments to the node, and put them on the segment, as far as they are for each."""
        own, onward = self._link.mac, list[tuple[bytes, bytes, Reach]]()
        for frame, address, reach in self._arrived.passed(marked):
            if reach is not Reach.ONE and self._heard.knows(frame):
                continue  # the two segments are one, or somebody passes frames on between them
            alone = reach is Reach.ONE and address != NO_ADDRESS
            if not alone or address == own:
                self._link.deliver(frame)
            if not alone or address != own:
                onward.append((frame, address if alone else NO_ADDRESS, reach))
        for tap, backpressure in list(self._taps.items()):
            for (address, reach), run in groupby(onward, key=lambda one: one[1:]):
                to = tap.group if reach is Reach.GROUP else None if address == NO_ADDRESS else address
                await self._put(tap, backpressure, [frame for frame, _, _ in run], to)

    async def _put(
        self, tap: SegmentTap, backpressure: Backpressure, frames: Sequence[bytes], address: bytes | None
    ) -> None:
        """Put frames on one interface. Those that are too long for it are dropped, as a bridge of Ethernet does."""
        fitting = [frame for frame in frames if len(frame) <= tap.mtu]
        self.counters["bridge_too_long"] += len(frames) - len(fitting)
        try:
            with trio.move_on_after(_LONGEST_WAIT_S):
                while fitting:
                    if taken := tap.send_run(fitting, address):
                        backpressure.reset()
                    if (fitting := fitting[taken:]) and not await backpressure.wait():
                        break
        except FrameTooLong:
            with contextlib.suppress(LinkDown):
                tap.refresh()
        except LinkDown:
            pass
        self.counters["bridge_dropped"] += len(fitting)


def _unpacked(message: bytes) -> Sequence[Travelling | Want]:
    """What a message of the gate holds. Its frames are marked. Raises BadPacket."""
    told = parse(message)
    if isinstance(told, Want):
        return [told]
    return [(frame, told.address, told.reach) for frame in uncouple(mark_crossed(told.frame))]


async def _rest(frames: int, began: float) -> None:
    """Let others work, after so many frames since ``began``."""
    if frames < _STREAM:
        await trio.lowlevel.checkpoint()
    else:
        await trio.sleep(min(max(_GATHER_S, _REST * (trio.current_time() - began)), _LONGEST_REST_S))
