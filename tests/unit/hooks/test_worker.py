"""One hook's worker, between the agent's journal and the file of states."""

from __future__ import annotations

from pathlib import Path

import trio

from l2sync.agent.config.hooks import HookSection
from l2sync.client.trio_client import TrioClient
from l2sync.hooks.launch import Launcher
from l2sync.hooks.states import HookState, HookStates
from l2sync.hooks.worker import HookWorker

from .journal import JournalAgent


async def test_a_new_hook_is_ready_only_when_its_position_is_durable(tmp_path: Path) -> None:
    """Otherwise a crash would lose the events that follow."""
    agent, file = JournalAgent(tmp_path / "sock"), tmp_path / "states.json"
    position, seen = agent.add(b"before"), list[tuple[str, HookState | None]]()

    def tell() -> None:
        seen.append((worker.info.state, HookStates(file).get("new")))
        worker.close()

    hook = HookSection(("true",), name="new")
    worker = HookWorker(hook, TrioClient(agent.path), Launcher(tmp_path, {}), HookStates(file), tell)
    with trio.fail_after(60):
        await worker.run()
    agent.stop()
    assert seen == [("ready", HookState(position))]
