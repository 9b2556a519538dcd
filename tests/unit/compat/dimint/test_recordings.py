"""Clients and nodes of DiMint get what they know, but for differences that are made on purpose."""

from __future__ import annotations

import pytest
import trio

from .player import Player
from .recordings import load
from .site import overlords

ONE_SLAVE = ("masters", "lonely", "stop-lonely", "connect-slaves-1")
"""Runs in which a master had one slave at the most."""


async def differences(run: str) -> dict[str, str]:
    """What the program does otherwise in a run, with examples."""
    hosts = ("web1", "web2") if run == "overlords" else ("web1",)
    slaves = 1 if run in ONE_SLAVE else 2
    async with overlords(*hosts, max_slaves=slaves, check_interval_s=0.1, zookeeper=["10.80.0.11:2181"]) as site:
        first = site.hosts[0]

        async def act(told: str) -> None:
            if told.startswith("the process node"):
                await site.until_all_are_reached()
            elif told == "the process overlord has ended by kill -9":
                await site.stop(first)
            elif told.startswith("the first overlord starts again"):
                await site.start(first)

        ports = {"clients": first.clients, "nodes": first.nodes, "clients 2": site.hosts[-1].clients}
        player = Player(ports, lambda told: trio.from_thread.run(act, told))
        await trio.to_thread.run_sync(player.play, load()[run])
    return player.found


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("run", load())
async def test_it_answers_as_the_program_but_for_known_differences(run: str) -> None:
    assert "unknown" not in await differences(run)
