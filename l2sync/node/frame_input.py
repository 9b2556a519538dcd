"""The fast path for data frames: frames of one sender are handled in runs, so that shared work is done once a run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby

from l2sync.cluster import Peer
from l2sync.frames import (
    OVERHEAD,
    Header,
    Keyring,
    Kind,
    RemoteError,
    SymbolSpan,
    parse_data,
    parse_data_header,
    parse_header,
)
from l2sync.frames.header import ALONG_CHAIN
from l2sync.native import FrameRun, gather

from .api import SendRun
from .base.context import Context
from .receive.incoming_batches import IncomingBatches

Frames = Sequence[tuple[bytes | FrameRun, bytes | None]]
"""Frames, or runs of them, without their Ethernet headers, each with the MAC address that it came from."""


class DataFrameReceiver:
    """Opens data frames, drops replayed ones, and passes their symbols to the incoming batches."""

    def __init__(self, context: Context, keyring: Keyring, incoming_batches: IncomingBatches) -> None:
        self.ctx = context
        self.keyring = keyring
        self.cluster = context.cluster
        self.incoming_batches = incoming_batches
        self.counters = context.counters

    def take(self, frames: Frames, at: int, now: int) -> int:
        """Take the data frames of one sender that begin at index ``at``. Returns the index after the last one.

        Returns ``at`` itself if that item has to take the general path: it is of another kind, its session is
        unknown, or it was relayed.
        """
        header = parse_data_header(frames[at][0])
        peer = None if header is None else self.cluster.session_peer(header.session)
        if header is None or peer is None:
            return at
        is_chained = header.dst == ALONG_CHAIN
        if not is_chained and (peer.relay.after is not None or peer.relay.by_us):
            return at
        if is_chained:
            peer.replay.widen()  # the sender's other frames overtake the chain
        fresh = list[SymbolSpan]()
        while (
            header is not None
            and header.session == peer.session
            and (header.dst == ALONG_CHAIN) == is_chained
            and (taken := self._open(peer, header, frames, at, fresh))
        ):
            at += taken
            header = parse_data_header(frames[at][0]) if at < len(frames) else None
        if fresh:  # recordings don't show that the peer is alive
            self._accept(peer, fresh, is_chained, now)
        return at

    def _open(self, peer: Peer, header: Header, frames: Frames, at: int, fresh: list[SymbolSpan]) -> int:
        """Open the run at index ``at``, and add its spans to ``fresh``. Returns how many items that took, or 0."""
        item = frames[at][0]
        if isinstance(item, bytes) and self.cluster.heard_before(header):
            self.counters["replayed"] += 1
            return 1
        if not self.keyring.opens_spans(header):
            return 0
        run = gather(frames, at) if isinstance(item, bytes) else item
        forged, before = len(run), len(fresh)
        for span in self.keyring.open_spans(header, run):
            forged -= span.frames
            fresh += self._not_replayed(peer, span)
        if forged:
            self.counters["bad_forged"] += forged
        if header.dst == ALONG_CHAIN and len(fresh) > before:
            self._hand_on(peer, run, fresh[before:])
        return len(run) if isinstance(item, bytes) else 1

    def _hand_on(self, peer: Peer, run: FrameRun, spans: list[SymbolSpan]) -> None:
        """Pass on one frame for each serial of a run's authentic and new spans."""
        if (address := self.cluster.relay_chain.successor(peer, peer.relay.bulk_after)) is None:
            return
        frames: Sequence[bytes] = FrameRun(bytes(run.buffer), run.stride, run.size, len(run))
        if sum(span.frames for span in spans) < len(run):
            wanted = {span.serial + at for span in spans for at in range(span.frames)}
            by_serial = {parse_header(frame).serial: frame for frame in run if self._is_among(frame, wanted)}
            frames = list(by_serial.values())
        self.counters["frames_handed_on"] += len(frames)
        self.ctx.emit(SendRun(frames, address))

    def _is_among(self, frame: bytes, serials: set[int]) -> bool:
        """Whether a frame has one of these serials, and is no forged twin."""
        header = parse_header(frame)
        return header.serial in serials and bool(self.keyring.open_spans(header, gather([(frame,)], 0)))

    def _not_replayed(self, peer: Peer, span: SymbolSpan) -> Iterator[SymbolSpan]:
        if peer.far:
            peer.replay.widen()
        if (fresh := peer.replay.admit_range(span.serial, span.frames)) is None:
            yield span
            return
        self.counters["replayed"] += span.frames - sum(fresh)
        yield from (span.part(at, at + 1) for at, is_fresh in enumerate(fresh) if is_fresh)

    def _accept(self, peer: Peer, spans: list[SymbolSpan], is_chained: bool, now: int) -> None:
        count = sum(span.frames for span in spans)
        peer.seen(now)
        self.counters["frames_in_data"] += count
        self.counters["bytes_in_data"] += sum(span.body_bytes for span in spans) + OVERHEAD * count
        if not is_chained:
            self.cluster.reachability.heard(peer, count, now, direct=True)
        for _ in range(sum(span.frames for span in spans if not span.k)):
            error = RemoteError("malformed", "Data: a generation without symbols")
            self.ctx.report_violation(peer.session, Kind.DATA, error)
        for batch, some in groupby((span for span in spans if span.k), key=lambda span: span.batch):
            self.cluster.progress(peer.session, batch, now)
            self.incoming_batches.data((peer.session, batch), list(some), now)

    def take_one(self, header: Header, body: bytes, now: int, source: bytes | None) -> None:
        """Take a frame that `take` has left to the general path. Raises RemoteError.

        It is the first one since its session has proved itself, was relayed, or came in parts.
        """
        if (peer := self.cluster.admit(header, now)) is None:
            self.cluster.unknown_session(header, now, source)
            return
        peer.seen(now)
        batch, generation, k, symbol, payload = parse_data(body)
        self.cluster.progress(header.session, batch, now)
        span = SymbolSpan(batch, generation, k, symbol, 1, header.serial, payload)
        self.incoming_batches.data((header.session, batch), [span], now)
