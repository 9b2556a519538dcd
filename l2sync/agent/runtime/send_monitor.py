"""Watches whether the link's frames get out. A card that has stopped sending reports no error."""

from __future__ import annotations

from collections.abc import Callable

import structlog

from l2sync.cluster.paths.audibility import Audibility
from l2sync.link import MultiLink
from l2sync.link.base import REFUSING_S, SENDS_NOTHING

from .backpressure import Backpressure
from .interfaces import SocketLink


class SendMonitor:
    """Lets several interfaces be checked against each other, and tells when the link as a whole sends nothing."""

    def __init__(
        self,
        link: SocketLink,
        audibility: Audibility,
        backpressure: Backpressure,
        changed: Callable[[str | None], None],
    ) -> None:
        """``changed`` is called with interface, reason and remedy when that begins, and with None when it ends."""
        self._changed = changed
        self._mute = False
        self._link = link
        self._audibility = audibility
        self._backpressure = backpressure
        self._log = structlog.get_logger()

    def handle_timer(self, now: int) -> None:
        """Call this before the node gets the time, which sends the probes. It needs no wake-up of its own."""
        if isinstance(self._link, MultiLink):
            self._link.echo_check.handle_timer(now, self._audibility.ask_for_echo)
        mute = self._backpressure.refused_for >= REFUSING_S or self._audibility.unheard(now)
        if mute == self._mute:
            return
        self._mute = mute
        self._changed(f"{self._link.interface}: {SENDS_NOTHING}" if mute else None)
        if mute:
            self._log.warning("interface_fails", interface=self._link.interface, reason=SENDS_NOTHING)
        else:
            self._log.info("interface_fault_over", interface=self._link.interface)
