"""Outgoing frames: they are sealed, and split if they are too large for a receiver."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

from l2sync.base.wakeups import Urgency
from l2sync.cluster import OutFrame
from l2sync.frames import DATA_OVERHEAD, MORE_FOLLOWS, NOID, OVERHEAD, Keyring, Kind, SymbolSpan
from l2sync.frames.crypto import seal_for_chain, seal_for_sending
from l2sync.frames.segmentation import WHOLE as COMES_IN_PARTS
from l2sync.frames.segmentation import cut
from l2sync.node.api import Send, SendRun

from .context import Context

SendData: TypeAlias = Callable[[SymbolSpan, bool, Sequence[bytes]], None]
"""See `FrameSender.send_data`."""

_FRAMES_OUT = {int(kind): f"frames_out_{kind.name.lower()}" for kind in Kind}
_BYTES_OUT = {int(kind): f"bytes_out_{kind.name.lower()}" for kind in Kind}


class FrameSender:
    """Seals the frames of a node, and adds them to its effects in order."""

    def __init__(self, context: Context, keyring: Keyring) -> None:
        self._context = context
        self._keyring = keyring
        self._cluster = context.cluster
        self._counters = context.counters

    def send_data(self, span: SymbolSpan, near_only: bool, chains: Sequence[bytes]) -> None:
        """Send the data frames of a span to all, with the session's next serials.

        ``near_only``: no bridge is to take them to other segments. ``chains``: if there are any, the frames go only
        along the bulk chains that begin at these addresses.
        """
        cluster, cluster_state = self._cluster, self._cluster.cluster_state
        if cluster_state.out:
            # Earlier frames go first. A peer that is asked for its reception up to here must not count these.
            self.flush()
        if DATA_OVERHEAD + span.size > cluster_state.room:
            self._send_data_in_parts(span.bodies())
            return
        # Frames that were sent in parts have taken more serials than the span's maker could know of.
        span = span._replace(serial=cluster_state.next_serials(span.frames))
        if chains:
            frames = seal_for_chain(self._keyring, cluster.source_id, cluster.session, span)
        else:
            frames = seal_for_sending(self._keyring, cluster.source_id, cluster.session, span, near_only)
            cluster_state.sent(span.frames, span.body_bytes)
            if near_only:
                cluster_state.sent_to_all.keep_near(span.frames, span.body_bytes)
        for address in chains or cluster_state.to_all():
            self._context.emit(SendRun(frames, address))
        self._counters["bytes_out_data"] += span.body_bytes + OVERHEAD * span.frames
        self._counters["frames_out_data"] += span.frames

    def _send_data_in_parts(self, bodies: list[bytes]) -> None:
        """Send symbols of a generation that was begun when frames could be larger."""
        cluster_state = self._cluster.cluster_state
        first = cluster_state.next_serials(len(bodies))
        (address,) = cluster_state.to_all()
        for serial, body in enumerate(bodies, first):
            cluster_state.queue(OutFrame(Kind.DATA, NOID, serial, body, address))
        cluster_state.sent(len(bodies), sum(map(len, bodies)))
        self.flush()

    def flush(self) -> None:
        """Seal and send all frames that the cluster has queued."""
        cluster_state = self._cluster.cluster_state
        for frame in self._cluster.take_frames():
            if len(frame.body) > cluster_state.room and frame.kind in COMES_IN_PARTS:
                bodies = cut(frame.kind, frame.serial, frame.body, cluster_state.room)
                for part in bodies:
                    self._seal(OutFrame(Kind.PART, frame.dst, cluster_state.next_serial(), part, frame.address))
            else:
                self._seal(frame)

    def _seal(self, frame: OutFrame) -> None:
        sealed = self._keyring.seal(
            frame.kind | MORE_FOLLOWS if frame.urgency is Urgency.WITH_NEXT else frame.kind,
            self._cluster.source_id,
            frame.dst,
            self._cluster.session,
            frame.serial,
            frame.body,
        )
        self._counters[_FRAMES_OUT[frame.kind]] += 1
        self._counters[_BYTES_OUT[frame.kind]] += len(sealed)
        self._context.emit(Send(sealed, frame.address))
