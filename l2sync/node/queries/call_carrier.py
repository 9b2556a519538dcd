"""Carries remote procedure calls between the agents of a cluster. Their content is the agents' matter."""

from __future__ import annotations

from collections import Counter

from l2sync.cluster import Event, Peer, PeerOffline, PeerState
from l2sync.frames import Kind, pack_updtree
from l2sync.frames.ping_extensions import CALLS
from l2sync.frames.updtree import Call, CallPart
from l2sync.node.api import Answer, CancelRequest, Request
from l2sync.node.api.effects import CallReceived
from l2sync.node.api.requests import CallRequest, ReplyRequest
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context

MAX_REQUEST_SIZE = 1 << 20
MAX_SERVED = 8
"""The most calls that the agent works on at a time. One peer gets half of them."""
MAX_WAITING_SIZE = 16 << 20
"""The most bytes of calls that wait for their turn. Further ones are dropped."""
_MIN_SIZE = 16 << 10
"""The bytes that a waiting call counts at least."""
TOO_OLD = "it runs 0.2.0 or earlier: upgrade it"


class CallCarrier(Component):
    """The calls of this node that await replies, and those of its peers.

    Invariant: no call of a peer is begun while replies to it wait in its stream. So one that acks slowly takes a
    bounded amount of memory.
    """

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._awaited: dict[int, int] = {}
        """By the number of a request: the session that was called."""
        self._unsent: dict[int, bytes] = {}
        """The content of those whose peers have yet to announce their features."""
        self._waiting: list[CallReceived] = []
        self._served = Counter[int]()
        """By session: the calls that the agent works on."""

    def submit(self, request: Request, now: int) -> None:
        """The agent calls a peer, gives up waiting, or replies."""
        match request:
            case CallRequest(number, name, content):
                if (peer := next((one for one in self.ctx.online() if one.name == name), None)) is None:
                    self.ctx.emit(Answer(number, False, "it is offline"))
                else:
                    self._awaited[number], self._unsent[number] = peer.session, content
            case CancelRequest(number):
                self._end(number)
            case ReplyRequest(_, session, number, ok, content):
                self._served -= Counter([session])
                if (peer := self._online(session)) is not None:
                    self._send(peer, Call(number, CallPart.REPLY if ok else CallPart.ERROR, content), now)

    def handle_call(self, session: int, call: Call) -> None:
        """A peer calls, or replies."""
        if call.part is CallPart.REQUEST:
            size = sum(max(len(one.content), _MIN_SIZE) for one in self._waiting)
            if len(call.content) > MAX_REQUEST_SIZE or size >= MAX_WAITING_SIZE:
                self.ctx.counters["queries_refused"] += 1
            else:
                self._waiting.append(CallReceived(session, call.number, call.content))
        elif self._awaited.get(call.number) == session:
            if call.part is CallPart.REPLY:
                self._end(call.number)
                self.ctx.emit(Answer(call.number, True, data=call.content))
            else:
                self._fail(call.number, call.content[:1000].decode(errors="replace"))

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer is offline: its replies will not come."""
        if isinstance(event, PeerOffline):
            for number in [number for number, session in self._awaited.items() if session == event.session]:
                self._fail(number, "it went offline")

    def settle(self, now: int) -> None:
        """Send the calls, and begin those of peers, whose turn it is."""
        if self._unsent:
            self._send_requests(now)
        if self._waiting:
            self._waiting = [call for call in self._waiting if not self._begin(call)]

    def _send_requests(self, now: int) -> None:
        for number in list(self._unsent):
            if (peer := self._online(self._awaited[number])) is None or not peer.pinged:
                continue
            if self.ctx.supports(peer, CALLS):
                self._send(peer, Call(number, CallPart.REQUEST, self._unsent.pop(number)), now)
            else:
                self._fail(number, TOO_OLD)

    def _begin(self, call: CallReceived) -> bool:
        """Pass a call to the agent, or drop it if the caller is gone. Returns False if it has to wait."""
        if (peer := self._online(call.session)) is None:
            return True
        is_full = self._served.total() >= MAX_SERVED or self._served[call.session] >= MAX_SERVED // 2
        if is_full or self.ctx.cluster.congested(peer.id):
            return False
        self._served[call.session] += 1
        self.ctx.emit(call)
        return True

    def _online(self, session: int) -> Peer | None:
        peer = self.ctx.cluster.cluster_state.sessions.get(session)
        return peer if peer is not None and peer.state is PeerState.ONLINE else None

    def _send(self, peer: Peer, call: Call, now: int) -> None:
        self.ctx.cluster.send(Kind.UPDTREE, pack_updtree(0, 0, call), now, peer.id)

    def _end(self, number: int) -> None:
        self._awaited.pop(number, None)
        self._unsent.pop(number, None)

    def _fail(self, number: int, reason: str) -> None:
        self._end(number)
        self.ctx.emit(Answer(number, False, reason))
