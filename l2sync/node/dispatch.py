"""Opens the frames that arrive, and passes each message to the component that takes its kind."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.cluster import Delivered
from l2sync.frames import (
    FRAME_KINDS,
    NOID,
    OVERHEAD,
    STREAMED,
    Header,
    Keyring,
    Kind,
    LocalError,
    Part,
    RemoteError,
    hand_on,
    parse_header,
    parse_message,
)
from l2sync.frames.segmentation import FrameReassembler
from l2sync.modtree import InvalidPath, MalformedEntry

from .api import Send
from .base.component import Component, Sender
from .base.context import Context
from .frame_input import DataFrameReceiver
from .peers.version_mismatch import VersionMismatches

_FRAMES_IN = {int(kind): f"frames_in_{kind.name.lower()}" for kind in Kind}
_BYTES_IN = {int(kind): f"bytes_in_{kind.name.lower()}" for kind in Kind}
_MALFORMED = (RemoteError, LocalError, MalformedEntry, InvalidPath)


def receivers(components: Iterable[Component]) -> dict[int, Component]:
    """The component that takes each kind of message. Raises ValueError if two take the same one."""
    kinds = {row.message: kind for kind, row in FRAME_KINDS.items()}
    found = dict[int, Component]()
    for component in components:
        for message in component.messages:
            if found.setdefault(kinds[message], component) is not component:
                raise ValueError(f"{message.__name__} has two receivers")
    return found


class MessageDispatcher:
    """Takes single frames, and the messages of streams.

    Nothing that a peer sends raises an error here: what is malformed is counted against its sender, and dropped.
    """

    def __init__(
        self,
        context: Context,
        keyring: Keyring,
        components: Iterable[Component],
        data_receiver: DataFrameReceiver,
        version_mismatches: VersionMismatches,
    ) -> None:
        self.ctx = context
        self.keyring = keyring
        self.frame_reassembler = FrameReassembler()
        self._cluster = context.cluster
        self._counters = context.counters
        self._receivers = receivers(components)
        self._data_receiver = data_receiver
        self._version_mismatches = version_mismatches

    # --- streams ----------------------------------------------------------------------------------

    def deliver(self, event: Delivered, now: int) -> None:
        """Pass on one message of a peer's stream."""
        try:
            message = parse_message(event.kind, event.body)
            self._receivers[event.kind].receive(Sender(event.peer, event.session), message, now)
        except _MALFORMED as error:
            self.ctx.report_violation(event.session, event.kind, error)

    # --- single frames ----------------------------------------------------------------------------

    def take(self, frame: bytes, source: bytes | None, now: int) -> bool:
        """Open a frame, relay it if a node relies on that, and pass it on.

        Returns whether the components have to settle.
        """
        try:
            header = parse_header(frame)
            if self._cluster.heard_before(header):
                self._cluster.counters["replayed"] += 1
                return False
            body = self.keyring.open(header, frame)
        except RemoteError as error:
            self._counters[f"bad_{error.reason}"] += 1
            if error.reason == "version":
                self._version_mismatches.hear(frame, source, now)
            return True
        if header.session == self._cluster.session:
            self._cluster.echoed(header)
            return True
        self._counters[_FRAMES_IN[header.kind]] += 1
        self._counters[_BYTES_IN[header.kind]] += len(frame)
        if header.handed_on:
            source = None  # the address of the relay, not that of the sender
        if self._hand_on(header, frame):
            return True
        try:
            whole = self._put_together(header, body, now) if header.kind == Kind.PART else (header, body)
            return whole is None or self._pass_on(*whole, now, source)
        except _MALFORMED as error:
            self.ctx.report_violation(header.session, header.kind, error)
            return True

    def _hand_on(self, header: Header, frame: bytes) -> bool:
        """Relay a frame to nodes that don't hear its sender. Returns whether it was for those nodes only."""
        if (onward := self._cluster.relay_chain.hand_on(header)) is not None:
            self._counters["frames_handed_on"] += 1
            self.ctx.emit(Send(frame[: OVERHEAD + header.length], onward))
        addresses = self._cluster.relay_routes.onward(header)
        for address in addresses:
            self._counters["frames_handed_on"] += 1
            self.ctx.emit(Send(hand_on(frame, header.length), address))
        return bool(addresses) and header.dst != NOID

    def _put_together(self, header: Header, body: bytes, now: int) -> tuple[Header, bytes] | None:
        """Keep a part of a frame. Returns the whole frame if this was the last part. Raises RemoteError."""
        if not self._admit(header, now):
            return None
        try:
            return self.frame_reassembler.take(header, Part.parse(body))
        finally:
            held = self.frame_reassembler.held_of(header.session)
            self._cluster.cluster_state.budget.hold(header.session, "parts", held)

    def _pass_on(self, header: Header, body: bytes, now: int, source: bytes | None) -> bool:
        """Pass on a whole frame. Returns whether the components have to settle."""
        component = self._receivers.get(header.kind)
        if header.kind == Kind.DATA:
            self._data_receiver.take_one(header, body, now, source)
        elif component is None or header.kind in STREAMED:
            self._cluster.receive(header, body, now, source)
        elif FRAME_KINDS[Kind(header.kind)].from_strangers or self._admit(header, now):
            sender = Sender(header.src, header.session, header.serial, source, header.dst == NOID)
            component.receive(sender, parse_message(header.kind, body), now)
            return component.concerns_others
        return True

    def _admit(self, header: Header, now: int) -> bool:
        """Whether a frame comes from an online peer, for the first time, and is meant for this node."""
        peer = self._cluster.admit(header, now)
        if peer is None or header.dst not in (NOID, self._cluster.source_id):
            return False
        peer.seen(now)
        return True

    def forget(self, session: int) -> None:
        """A session has ended, or takes too much memory: drop its incomplete frames."""
        self.frame_reassembler.forget(session)
        self._cluster.cluster_state.budget.hold(session, "parts", 0)
