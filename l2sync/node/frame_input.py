"""The fast path for data frames: frames of one sender are handled in runs, so that shared work is done once a run."""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from itertools import compress, groupby
from operator import itemgetter

from l2sync.frames import (
    DATA_OVERHEAD,
    OVERHEAD,
    Header,
    Keyring,
    Kind,
    RemoteError,
    parse_data,
    parse_header,
    split_data,
)
from l2sync.transfer import SymbolRun, single

from .base.context import Context
from .batches.incoming_batches import IncomingBatches

_KIND_AT = 3
_SESSION = slice(13, 21)
_ALIKE = DATA_OVERHEAD - 1
"""Length in bytes of the head that all symbols of one generation share; the symbol's number follows it."""
Frames = Sequence[tuple[bytes, bytes | None]]
"""Frames without their Ethernet headers, each with the MAC address that it came from."""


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

        Returns ``at`` itself if that frame has to take the general path: it is of another kind, its session is
        unknown, or it was relayed.
        """
        first = frames[at][0]
        if len(first) < OVERHEAD or first[_KIND_AT] != Kind.DATA:
            return at
        session = int.from_bytes(first[_SESSION])
        peer = self.cluster.session_peer(session)
        if peer is None or peer.relay.after is not None or peer.relay.by_us:
            return at
        try:
            if self.cluster.heard_before(parse_header(first)):
                self.counters["replayed"] += 1
                return at + 1
        except RemoteError:
            return at
        serials, bodies, end, forged = self.keyring.open_run(frames, at)
        if forged:
            self.counters["bad_forged"] += forged
        if not bodies:
            return end
        if peer.far:
            peer.replay.widen()
        fresh = peer.replay.admit_all(serials)
        if fresh is not None:
            self.counters["replayed"] += len(bodies) - sum(fresh)
            serials, bodies = list(compress(serials, fresh)), list(compress(bodies, fresh))
            if not bodies:
                return end  # recordings don't show that the peer is alive
        peer.seen(now)
        self.counters["frames_in_data"] += len(bodies)
        self.counters["bytes_in_data"] += sum(map(len, bodies)) + OVERHEAD * len(bodies)
        self.cluster.reachability.heard(peer, len(bodies), now, direct=True)
        for batch, runs in groupby(self._runs(session, serials, bodies), key=itemgetter(0)):
            self.cluster.progress(session, batch, now)
            self.incoming_batches.data((session, batch), [run for _, run in runs], now)
        return end

    def take_one(self, header: Header, body: bytes, now: int, source: bytes | None) -> None:
        """Take a frame that `take` has left to the general path. Raises RemoteError.

        It is the first one since its session has proved itself, was relayed, or came in parts.
        """
        peer = self.cluster.admit(header, now)
        if peer is None:
            self.cluster.unknown_session(header, now, source)
            return
        peer.seen(now)
        batch, generation, k, symbol, payload = parse_data(body)
        self.cluster.progress(header.session, batch, now)
        run = single(header.serial, generation, k, symbol, payload)
        self.incoming_batches.data((header.session, batch), [run], now)

    def _runs(self, session: int, serials: list[int], bodies: list[bytes]) -> Iterator[tuple[int, SymbolRun]]:
        """Group the symbols by generation. Yields each group with the number of its batch."""
        end = 0
        for _, alike in groupby([body[:_ALIKE] for body in bodies]):
            begin, end = end, end + len(list(alike))
            some = bodies[begin:end]
            try:
                batch, high, low, k, _ = split_data(some[0])
                symbols = {body[_ALIKE]: body[DATA_OVERHEAD:] for body in some}
            except (struct.error, IndexError):
                k = 0
            if k:
                yield batch, SymbolRun(high << 8 | low, k, symbols, end - begin, max(serials[begin:end]))
            else:
                for _ in some:
                    self.ctx.report_violation(
                        session, Kind.DATA, RemoteError("malformed", "Data: cut off, or without symbols")
                    )
