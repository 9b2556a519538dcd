"""The overlay service of a host without a segment."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing
from structlog.testing import capture_logs

from l2sync.bridge.service import Overlay
from l2sync.bridge.settings import OverlaySettings
from l2sync.client.trio_client import TrioClient
from l2sync.compat.dimint.service import make_listing
from l2sync.schema.overlay import BridgeInfo, BridgeQuery


async def test_a_coordinator_without_a_segment_is_logged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(client: TrioClient, query: BridgeQuery, *more: Any) -> BridgeInfo:
        if query.known:
            await trio.sleep_forever()
        return BridgeInfo(version="1", cluster="c", node="web1")

    async def echo(message: bytes, caller: object) -> bytes:
        return message

    monkeypatch.setattr(TrioClient, "ask", ask)
    overlay = Overlay(OverlaySettings(), tmp_path / "socket", echo, make_listing)
    with capture_logs() as logs:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(overlay.run)
            await trio.testing.wait_all_tasks_blocked()
            assert not logs
            overlay.reconfigure(OverlaySettings(coordinator="zookeeper", zookeeper=("127.0.0.1:1",)))
            await trio.testing.wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
    assert [one["event"] for one in logs] == ["coordinator_idle"]
