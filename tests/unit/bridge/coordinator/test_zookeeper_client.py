"""A ZooKeeper that is away for long."""

from __future__ import annotations

import socket
from typing import Any

import pytest
import trio

from l2sync.bridge.coordinator.registry import Unavailable
from l2sync.bridge.coordinator.zookeeper_client import ZookeeperClient


@pytest.mark.slow
async def test_kazoo_gets_few_requests_while_it_has_no_connection() -> None:
    """It would keep them all, and after a few hundred it would block the gate's only thread."""
    asked = []

    def exists(kazoo: Any) -> Any:
        asked.append(kazoo.exists_async("/"))
        return asked[-1]

    with socket.create_server(("127.0.0.1", 0)) as silent:
        client = ZookeeperClient([f"127.0.0.1:{silent.getsockname()[1]}"], 600)
        async with client.session():
            await trio.lowlevel.wait_readable(silent)
            for _ in range(200):
                with pytest.raises(Unavailable, match="does not answer"):
                    await client.call(exists, 0.001)
            silent.close()
    assert len(asked) < 100
