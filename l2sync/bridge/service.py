"""The bridge as a service of the gate: runs an overlay session whenever the agent names a segment."""

from __future__ import annotations

import math
from functools import partial
from pathlib import Path

import structlog
import trio

from l2sync.client.retry import retry
from l2sync.client.trio_client import TrioClient
from l2sync.schema.overlay import BridgeInfo, BridgeQuery

from .coordinator.base import View
from .coordinator.listing import ListingFactory
from .links import JsonHandler
from .session import OverlaySession
from .settings import NO_SEGMENT, OverlaySettings

_LONG_POLL_S = 60
_RETRY_DELAY_S = 1.0


class Overlay:
    """The supervisor of the `OverlaySession`. Restarts it after errors, and when its settings or identity change."""

    def __init__(
        self, settings: OverlaySettings, control_socket: Path, handle_json: JsonHandler, make_listing: ListingFactory
    ) -> None:
        """``handle_json`` answers the JSON messages that arrive at the encrypted listeners."""
        self._settings, self._control_socket = settings, control_socket
        self._agent = TrioClient(control_socket)
        self._session: OverlaySession | None = None
        self._handle_json, self._make_listing = handle_json, make_listing
        self._scope = trio.CancelScope()
        self._log = structlog.get_logger()

    def reconfigure(self, settings: OverlaySettings) -> None:
        """Apply new settings. If they differ, all links are reconnected."""
        if settings == self._settings:
            return
        self._settings = settings
        self._scope.cancel()

    def view(self) -> View:
        """The coordinator's latest view; empty while this host is not in the overlay."""
        return View() if self._session is None else self._session.view

    async def run(self) -> None:
        """Join segments until cancelled. No error ends it."""
        info = await self._wait_for_info("")
        while True:
            if not info.segment or not info.secrets:
                if not info.segment and self._settings.coordinator == "zookeeper":
                    self._log.warning("coordinator_idle", reason=NO_SEGMENT, remedy="set segment under [cluster]")
                with trio.CancelScope() as self._scope:
                    info = await self._wait_for_info(info.version)
                continue
            with trio.CancelScope() as self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._run_session, info)
                    while True:
                        before, info = info, await self._wait_for_info(info.version)
                        if self._session is None or not _only_keys_changed(before, info):
                            break
                        self._session.update_keys(info)
                    nursery.cancel_scope.cancel()
            self._session = None

    async def _run_session(self, info: BridgeInfo) -> None:
        """Run one session. An error is logged, and must not end the gate."""
        try:
            self._session = OverlaySession(
                info, self._settings, self._control_socket, self._handle_json, self._make_listing
            )
            await self._session.run()
        except* Exception as errors:
            first = errors.exceptions[0]
            while isinstance(first, ExceptionGroup):
                first = first.exceptions[0]
            self._log.error("overlay_failed", reason=str(first), again_s=_RETRY_DELAY_S, exc_info=first)
        await trio.sleep(_RETRY_DELAY_S)
        self._scope.cancel()

    async def _wait_for_info(self, known: str) -> BridgeInfo:
        """Long-poll the agent until its `BridgeInfo` has another version than ``known``."""
        while True:
            info = await retry(
                partial(self._agent.ask, BridgeQuery(known, _LONG_POLL_S if known else 0), BridgeInfo, math.inf),
                _RETRY_DELAY_S,
            )
            if info.version != known:
                return info


def _only_keys_changed(before: BridgeInfo, now: BridgeInfo) -> bool:
    """Whether only the keys have changed."""
    same = ("cluster", "node", "segment", "socket", "has_interface")
    return bool(now.secrets) and all(getattr(before, field) == getattr(now, field) for field in same)
