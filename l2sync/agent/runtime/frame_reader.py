"""Reads incoming frames, and passes them to the node, with as few wake-ups as possible (decision 44)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import structlog
import trio

from l2sync.frames import FRAME_KINDS, Kind, parse_data_header
from l2sync.frames.header import ALONG_CHAIN
from l2sync.link import LinkDown, Received, ReceivedRun, frame_count
from l2sync.node import Node

from .interfaces import SocketLink

_RETRY_S = 0.25
_BATCH = 1024
"""The most frames that are read at a time."""
_ROUNDS = 4
"""Unhurried frames are read at most so many times in a row, because anybody can send them without end."""
_BUSY = 3
"""With so many data frames at one wake-up, the reader pauses briefly: they are more than a small change."""
_GATHER = 2_000_000
_GATHER_MOST = 64_000_000
"""The shortest and the longest pause in which frames of a data stream are collected (ns): see `_ReceivePacing`."""
_GATHER_END = 10_000_000
"""The shortest pause near the end of a stream (ns). There the sender waits for our report that all has arrived."""
_STREAM = 16
"""So many data frames at one wake-up are a stream. Fewer may be a small change, for which somebody waits."""
_GATHER_FRAMES = 900
_GATHER_BYTES = 1280 << 10
"""A pause ends after so many frames or bytes. That is less than the sender's window, so the sender never waits."""
_SLOWER = 0.8
_STALE = 50_000_000
"""The longest time for which pings may lie unread when peers are checked for silence (ns)."""
_MANY = 256
"""So many unhurried frames at a time are a flood. Without one there are fewer, as nodes ping in turn."""
_FLOOD_S = 0.02
_FEW = 64
CALM = 50
"""During a flood, unhurried frames are read every `_FLOOD_S` seconds, because a full buffer drops correct frames.

It ends after `CALM` reads in a row with fewer than `_FEW` frames, as the sender may only pause."""
_STRANGERS = 64
_STRANGERS_EVERY = 250_000_000
"""The most frames of unknown sessions that are read at a time, and the shortest time between two reads (ns)."""
_DATA, _PING = bytes([Kind.DATA]), bytes([Kind.PING])
OF_A_CHANGE = frozenset(bytes([kind]) for kind, row in FRAME_KINDS.items() if row.of_change)
_AWAITED = OF_A_CHANGE - {bytes([Kind.ACK])}
"""Somebody waits for the change that these frames belong to. Housekeeping is left to the ack that follows it."""
_OVERTAKE_PINGS = OF_A_CHANGE - {bytes([Kind.UPDTREE])}
"""An updtree may begin a comparison. Which node replies depends on the digests in the latest pings."""


def _kind(received: ReceivedRun) -> bytes:
    item = received[0]
    return item[3:4] if isinstance(item, bytes) else bytes(item.buffer[3:4])


def _is_chained(received: ReceivedRun) -> bool:
    return (header := parse_data_header(received[0])) is not None and header.dst == ALONG_CHAIN


class _ReceivePacing:
    """Chooses pauses between reads by the rate at which data arrives.

    The rate falls slowly: a short gap in a fast stream may only mean that the sender waits for our report.
    """

    def __init__(self) -> None:
        self._rate = 0.0
        self._age = 0
        """For how long the stream has lasted (ns). Its rate grows fast at first, so early pauses are short."""

    def pause(self, batch: Sequence[ReceivedRun], since: int, expected_bytes: int | None = None) -> int | None:
        """The pause until the next read (ns), after a batch that arrived within ``since`` ns; None for no pause.

        ``expected_bytes``: what is still missing. The pause ends when that may have arrived, so that we can report it.
        """
        frames = frame_count(one for one in batch if _kind(one) == _DATA)
        self._rate = max(frames / max(since, 1), self._rate * _SLOWER)
        self._age = self._age + since if frames and since < 2 * _GATHER_MOST else 0
        if frames >= _STREAM:
            size = len(last) if isinstance(last := batch[-1][0], bytes) else last.size
            enough = min(_GATHER_FRAMES, _GATHER_BYTES // size)
            pause = min(max(min(int(enough / self._rate), self._age // 4), _GATHER), _GATHER_MOST)
            return (
                pause
                if expected_bytes is None
                else min(pause, max(int(expected_bytes / size / self._rate), _GATHER_END))
            )
        return _GATHER if frames >= _BUSY or len(batch) >= _STREAM else None


class FrameReader:
    """Reads the frames of one link for one node.

    Pings and other unhurried frames don't wake the agent. They are read together with frames that do, and at the latest
    before the node checks which peers are silent.
    """

    def __init__(
        self,
        node: Node,
        link: SocketLink,
        clock: Callable[[], int],
        awake: Callable[[], None],
        failed: Callable[[Exception], None],
    ) -> None:
        """``awake`` lets due timers run. ``failed`` is called with each error that the node raises on a frame."""
        self.link_down: str | None = None
        """The reason why the link is down, or sends nothing; None if it works."""
        self.faults = 0
        """The number of frames on which the node raised an error."""
        self._down: str | None = None
        self._mute: str | None = None
        self._node = node
        self._link = link
        self._clock = clock
        self._awake = awake
        self._failed = failed
        self._pings: list[Received] = []
        """Pings that were read, but not passed to the node yet."""
        self._caught_up = 0
        """When all waiting pings were last passed on (ns)."""
        self._met_at = -_STRANGERS_EVERY
        """When frames of unknown sessions were last passed on (ns)."""
        self.flood = trio.Event()
        """Set during a flood of unhurried frames."""
        self._log = structlog.get_logger()

    async def run(self, handed_over: Callable[[], None]) -> None:
        """Read frames until cancelled. ``handed_over`` is called after each batch."""
        before, flow, yielded = self._clock(), _ReceivePacing(), False
        while True:
            try:
                batch = self._link.receive_runs(_BATCH)
                if not batch:
                    await trio.lowlevel.wait_readable(self._link.fileno())
                    yielded = True
                    continue
            except (LinkDown, trio.ClosedResourceError) as error:
                await self._recover(error)
                continue
            batch = self._with_what_was_said_before(batch)
            now = self._clock()
            self._hand_over(batch, now)
            handed_over()
            pause = flow.pause(batch, now - before, self._node.expected_bytes) if frame_count(batch) < _BATCH else None
            if pause is not None and (self._node.cluster.cluster_state.underlay.is_routed or _is_chained(batch[-1])):
                pause = _GATHER  # pauses add up along a chain, and the sender would take them for a queue
            if pause is not None or _AWAITED.isdisjoint(map(_kind, batch)):
                self._awake()
            if pause is not None:
                # Data is streaming. A wake-up costs more than a frame, so we let some frames collect.
                await trio.sleep(pause / 1e9)
            elif not yielded:  # else the next read is mostly empty, and other tasks run while it waits
                await trio.lowlevel.checkpoint()
            before, yielded = now, False

    def catch_up(self) -> None:
        """Pass all frames that have arrived to the node, also the unhurried ones."""
        pings, self._pings = self._pings, []
        now = self._caught_up = self._clock()
        self._hand_over(pings, now)
        for _ in range(_ROUNDS):
            if not (batch := self._receive_unhurried()):
                break
            self._hand_over(batch, self._clock())
        if now - self._met_at >= _STRANGERS_EVERY:
            self._met_at = now
            self._hand_over(self._link.receive_strangers(_STRANGERS), now)

    async def keep_up(self, handed_over: Callable[[], None]) -> None:
        """Read unhurried frames at short intervals during each flood. Runs until cancelled."""
        while True:
            await self.flood.wait()
            calm = 0
            while calm < CALM:
                await trio.sleep(_FLOOD_S)
                pings, self._pings = self._pings, []
                batch = self._receive_unhurried()
                calm = calm + 1 if len(batch) < _FEW else 0
                self._hand_over(pings + batch, self._clock())
                handed_over()
            self.flood = trio.Event()

    def _receive_unhurried(self) -> list[Received]:
        batch = self._link.receive_unhurried(_BATCH)
        if len(batch) >= _MANY:
            self.flood.set()
        return batch

    def catch_up_if_stale(self, now: int) -> None:
        """Do as `catch_up`, unless that was done a moment ago. Call it before the node checks for silent peers."""
        if now - self._caught_up >= _STALE:
            self.catch_up()

    def _with_what_was_said_before(self, batch: Sequence[ReceivedRun]) -> list[ReceivedRun]:
        """Put waiting unhurried frames before a batch. Pings are held back while the batch belongs to a change only."""
        ahead = self._receive_unhurried()
        self._pings += [frame for frame in ahead if frame[0][3:4] == _PING]
        first: list[ReceivedRun] = [frame for frame in ahead if frame[0][3:4] != _PING]
        if self._pings and (len(self._pings) >= _BATCH or not _OVERTAKE_PINGS.issuperset(map(_kind, batch))):
            first += self._pings
            self._pings = []
        return [*first, *batch]

    def _hand_over(self, batch: Sequence[ReceivedRun], now: int) -> None:
        at = 0
        while at < len(batch):
            try:
                at = self._node.receive_run(batch, at, now)
            except Exception as error:
                # This is a bug in the agent, but no frame may end the agent. The data frames that came right after this
                # one may be lost with it; they are repaired as after any loss.
                self.faults += 1
                at += 1
                self._log.error("frame_not_understood", exc_info=error)
                self._failed(error)

    def set_mute(self, reason: str | None) -> None:
        """The link sends nothing for this reason; None if it sends again."""
        self._mute, self.link_down = reason, self._down or reason

    def _set_down(self, reason: str | None) -> None:
        self._down, self.link_down = reason, reason or self._mute

    async def _recover(self, error: Exception) -> None:
        self._log.warning("link_down", reason=str(error))
        self._set_down(str(error))
        while True:
            await trio.sleep(_RETRY_S)
            try:
                trio.lowlevel.notify_closing(self._link.fileno())
                self._link.reopen()
            except LinkDown as again:
                self._set_down(str(again))
                continue
            self._set_down(None)
            self._log.info("link_up")
            return
