"""Passes on to the driver what the cluster machine reports: lines for the log, and what has to be saved."""

from __future__ import annotations

from l2sync.cluster import (
    BansChanged,
    Departed,
    Event,
    FanOutChanged,
    FrameSizeChanged,
    HearingChanged,
    Joined,
    Outworn,
    PeerOffline,
    PeerOnline,
    ProtocolViolation,
    Refused,
    RegistryChanged,
    Warned,
)

from .api import ForgetNode, RememberBans, RememberIds
from .base.component import Component
from .base.context import Context


class ClusterReports(Component):
    """Logs the events of the cluster machine, and has the driver save what must outlive this session."""

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self.refused: str | None = None
        """Why the cluster has refused this node; None if it has not."""
        self.outworn: str | None = None
        """Why this session must end and a new one begin, as by a restart; None while it need not."""

    def cluster_reported(self, event: Event, now: int) -> None:
        """Log the event, or have its result saved."""
        match event:
            case RegistryChanged():
                self.ctx.emit(RememberIds(self.ctx.cluster.remember()))
            case BansChanged(text):
                self.ctx.emit(RememberBans(self.ctx.cluster.cluster_state.bans.records()))
                if text:
                    self.ctx.notify("ban", "warning", reason=text)
            case Departed(name, by):
                self.ctx.emit(ForgetNode(name, by))
            case Refused(text):
                self.refused = text
                self.ctx.notify("refused", "error", reason=text)
            case Outworn(text):
                if self.outworn is None:
                    self.ctx.notify("session_outworn", "warning", reason=text)
                self.outworn = text
            case _:
                self._log(event)

    def _log(self, event: Event) -> None:
        match event:
            case Joined(node):
                self.ctx.notify("joined", id=node)
            case PeerOnline(peer):
                self.ctx.notify("peer_online", peer=self.ctx.name_of(peer), id=peer)
            case PeerOffline(peer, _, name, reason, orderly):
                level = "info" if orderly else "warning"
                self.ctx.notify("peer_offline", level, peer=name, id=peer, reason=reason)
            case ProtocolViolation(peer, name, reason, count):
                self.ctx.notify("peer_misbehaves", "warning", peer=name, id=peer, reason=reason, count=count)
            case HearingChanged(text):
                level = "warning" if text else "info"
                self.ctx.notify("hearing_changed", level, reason=text or "all hosts reach each other again")
            case FanOutChanged(before, after, text):
                reason = text or "it works again"
                self.ctx.notify("way_changed", "warning", before=before.value, now=after.value, reason=reason)
            case FrameSizeChanged():
                self._log_frame_size(event)
            case Warned(text):
                self.ctx.notify("cluster_warning", "warning", reason=text)

    def _log_frame_size(self, event: FrameSizeChanged) -> None:
        limits = self.ctx.cluster.path_mtu.limits()
        why = "; ".join(limits) or (f"{event.limited_by} is new" if event.limited_by else "all nodes accept it")
        level = "warning" if limits else "info"
        self.ctx.notify("frame_size_changed", level, before=event.before, now=event.now, reason=why)
