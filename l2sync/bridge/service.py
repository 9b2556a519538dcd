"""Joins this host's segment to others, if the agent names a segment."""

from __future__ import annotations

import math
from pathlib import Path

import structlog
import trio

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.overlay import BridgeInfo, BridgeQuery

from .coordinator.base import View
from .coordinator.listing import ListingFactory
from .links import JsonHandler
from .session import Joined
from .settings import OverlaySettings

_WAIT_S = 60
_AGAIN_S = 1.0


class Overlay:
    """Runs as long as the gate does, whatever else of its settings changes."""

    def __init__(
        self, settings: OverlaySettings, control_socket: Path, handle_json: JsonHandler, make_listing: ListingFactory
    ) -> None:
        """``handle_json`` answers the JSON messages that arrive at the encrypted listeners."""
        self._settings, self._control_socket = settings, control_socket
        self._agent = TrioClient(control_socket)
        self._joined: Joined | None = None
        self._handle_json, self._make_listing = handle_json, make_listing
        self._scope = trio.CancelScope()
        self._log = structlog.get_logger()

    def change(self, settings: OverlaySettings) -> None:
        """Take other settings. All links are made anew."""
        if settings == self._settings:
            return
        self._settings = settings
        self._scope.cancel()

    def view(self) -> View:
        """The coordinator's latest view; empty while this host is not in the overlay."""
        return View() if self._joined is None else self._joined.view

    async def run(self) -> None:
        """Join segments until cancelled. No error ends it."""
        info = await self._ask("")
        while True:
            if not info.segment or not info.secrets:
                info = await self._ask(info.version)
                continue
            with trio.CancelScope() as self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._stay, info)
                    while True:
                        before, info = info, await self._ask(info.version)
                        if self._joined is None or not _fits(before, info):
                            break
                        self._joined.renew(info)
                    nursery.cancel_scope.cancel()
            self._joined = None

    async def _stay(self, info: BridgeInfo) -> None:
        """An error here must not end the gate."""
        try:
            self._joined = Joined(info, self._settings, self._control_socket, self._make_listing)
            self._joined.links.answer_json = self._handle_json
            await self._joined.run()
        except* Exception as errors:
            first = errors.exceptions[0]
            while isinstance(first, ExceptionGroup):
                first = first.exceptions[0]
            self._log.error("overlay_failed", reason=str(first), again_s=_AGAIN_S, exc_info=first)
        await trio.sleep(_AGAIN_S)
        self._scope.cancel()

    async def _ask(self, known: str) -> BridgeInfo:
        """What the agent says, as soon as it is something new."""
        while True:
            try:
                info = await self._agent.ask(BridgeQuery(known, _WAIT_S if known else 0), BridgeInfo, math.inf)
            except AgentError:  # the courier tells that the agent is away
                await trio.sleep(_AGAIN_S)
                continue
            if info.version != known:
                return info


def _fits(before: BridgeInfo, now: BridgeInfo) -> bool:
    """Whether only the keys have changed."""
    same = ("cluster", "node", "segment", "socket", "has_interface")
    return bool(now.secrets) and all(getattr(before, field) == getattr(now, field) for field in same)
