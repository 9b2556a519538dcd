"""Refusing nodes: names that are taken or banned, and sessions that reuse serials."""

from __future__ import annotations

from l2sync.base.ban_order import command_to_lift, ordered
from l2sync.base.bounded_dict import BoundedDict
from l2sync.cluster.base.events import Warned
from l2sync.cluster.base.peer import Peer
from l2sync.cluster.base.state import ClusterState
from l2sync.frames import Die, DieReason, Header, Kind

_MOST_REFUSED = 256
_TOLD = 1 << 62


class Admission:
    """Tells refused nodes the reason, at most once in ``refuse_interval`` for each name.

    Without that limit, somebody could replay a recorded frame to make this node send refusals at any rate.
    """

    def __init__(self, cluster_state: ClusterState) -> None:
        self.cluster_state = cluster_state
        self._said_at = BoundedDict[str, int](_MOST_REFUSED)
        self._asking = BoundedDict[int, int](_MOST_REFUSED)
        """By session: since when it asks to join under an online peer's name (ns); `_TOLD` once that was logged."""

    def taken(self, header: Header, echo: bytes, now: int, address: bytes | None) -> None:
        """Refuse a node that wants to join under this node's name. ``echo``: its nonce. It has proved to be alive."""
        if not self._may_say(self.cluster_state.name, now):
            return
        newcomer = address.hex(":") if address else "an unknown address"
        text = (
            f"a node named {self.cluster_state.name!r} is already here, and the one at {newcomer} is a different host: "
            f"rename one of the two; if the host was copied, delete the copy's state directory as well"
        )
        self._say(DieReason.NAME_TAKEN, header.session, echo, text)
        self.cluster_state.counters["names_refused"] += 1
        self.cluster_state.report(
            Warned(f"a second node named {self.cluster_state.name!r} tried to join from {newcomer}")
        )

    def passed_over(self, session: int, holder: Peer, now: int, address: bytes | None) -> None:
        """Warn about a session that can't join, because an online peer has its name.

        Usually that peer refuses it. If the two don't hear each other, the session keeps asking. Then only nodes that
        hear both, like this one, can tell.
        """
        if session not in self._asking:
            self._asking[session] = now
        if now - self._asking[session] >= self.cluster_state.settings.register_timeout:
            self._asking[session] = _TOLD
            places = " and ".join(one.hex(":") if one else "an unknown address" for one in (holder.address, address))
            text = f"two nodes are named {holder.name!r} and do not hear each other, at {places}"
            self.cluster_state.report(Warned(f"{text}: the second can't join; rename one of the two"))

    def banned(self, header: Header, name: str, echo: bytes, now: int, aloud: bool) -> bool:
        """Whether the name is banned. ``aloud``: tell its node, whose nonce is ``echo``, why nobody answers."""
        record = self.cluster_state.bans.get(name)
        if record is None or not record.banned:
            return False
        self.cluster_state.counters["banned_heard"] += 1
        if aloud and self._may_say(name, now):
            remedy = f"to lift the ban, run there: {command_to_lift(name, record.by)}"
            text = f"{name!r} was banned from the cluster {ordered(name, record.by)}; {remedy}"
            self._say(DieReason.BANNED, header.session, echo, text)
        return True

    def behind(self, peer: Peer, echo: bytes, now: int) -> None:
        """Tell a peer that its session reuses serials: its host was restored from a snapshot of its memory."""
        if not self._may_say(peer.name, now):
            return
        text = f"{peer.name!r} repeats packet numbers: was its host restored from a snapshot of its memory?"
        self._say(DieReason.BEHIND, peer.session, echo, text)
        self.cluster_state.counters["behind"] += 1
        self.cluster_state.report(Warned(text))

    def _say(self, reason: DieReason, session: int, echo: bytes, text: str) -> None:
        self.cluster_state.emit(Kind.DIE, Die(reason, session, echo, text).pack())

    def _may_say(self, name: str, now: int) -> bool:
        if now - self._said_at.get(name, -(1 << 60)) < self.cluster_state.settings.refuse_interval:
            return False
        self._said_at[name] = now
        return True
