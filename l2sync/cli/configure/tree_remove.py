"""The steps of `l2sync tree remove`: check what depends on the tree, stop syncing it, and retire its state."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config, hook_name
from l2sync.agent.host.instance_lock import only_agent
from l2sync.agent.tree_state import retire_state
from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.connection import agent as connect
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say
from l2sync.cli.setup.config_edit import tables_in, without_tables
from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.requests import FlushQuery
from l2sync.schema.status import Status
from l2sync.workloads.stale_view import list_stale

from .local_agent import LocalAgent
from .options import confirm
from .transaction import Transaction

FLUSH_S = 5.0


def remove_tree(change: Transaction, name: str, *, force: bool, yes: bool, dry_run: bool) -> dict[str, object]:
    """Remove a tree from this host. Returns the result for --json. Raises Failure, ConfigError, OSError."""
    config, agent = change.config(), change.agent
    if (tree := next((one for one in config.trees if one.name == name), None)) is None:
        if not dry_run:
            agent.reload()  # the file may have been edited without a reload
        say_unchanged(f"this host has no tree {name}; its trees: {', '.join(one.name for one in config.trees)}")
        return {"changed": False}
    if len(config.trees) == 1:
        remedy = "add another first, or stop the agent: systemctl disable --now l2sync"
        raise Failure(f"{name} is this host's last tree, and the agent needs one; {remedy}")
    status = agent.status()
    consequences = [*_workloads(agent, status, name), *_tables(change, name)]
    if consequences and not force:
        raise Failure([f"{name} is in use, and stays. With --force:", *(f"    {line}" for line in consequences)])
    text = change.text
    for array, key in (("tree", "name"), ("hook", "tree"), ("queue.feed", "tree")):
        text = without_tables(text, array, key, name, change.file)
    change.check(text)
    if consequences:
        say(consequences)
    if dry_run:
        say(f"would remove {name}, and leave its files in {tree.path}; nothing was changed")
    else:
        if status is not None:
            _flush(agent, status, name)
        if not yes:
            confirm(f"Stop syncing {tree.path} on this host? No file is deleted.")
        notes = change.commit(text)
        _retire(agent, config, name)
        say([f"removed {name} from this host; its files stay in {tree.path}", *notes])
    return {"changed": True, "path": tree.path, "consequences": consequences}


def _tables(change: Transaction, name: str) -> Iterator[str]:
    """What happens to the hooks and feeds of a tree. Left in the file, they would be faults."""
    for hook in tables_in(change.document, "hook"):
        if hook.get("tree") == name:
            yield f'the hook "{hook_name(hook)}" is removed too'
    for feed in tables_in(change.document, "queue.feed"):
        if feed.get("tree") == name:
            yield f"the feed of the queue {feed['queue']} is removed too"


def _workloads(agent: LocalAgent, status: Status | None, name: str) -> Iterator[str]:
    """What happens to the workloads of a tree. Raises Failure if one runs here: its writes would reach no host."""
    if status is None or not status.workloads:
        return
    with connect(agent.socket):
        known = trio.run(list_stale, TrioClient(agent.socket, interactive=True))
    active = {one.name for one in status.workloads if one.host == status.node.name and one.state != "stopped"}
    for workload in (one.workload for one in known if one.workload.tree == name):
        if workload.name in active:
            remedy = f"l2sync workload move {workload.name} NODE, or l2sync workload stop {workload.name}"
            raise Failure(f"the workload {workload.name} uses {name} on this host; first run {remedy}")
        yield f"the workload {workload.name} can no longer run on this host"


def _flush(agent: LocalAgent, status: Status, name: str) -> None:
    """Send the last changes, and warn if some may be on this host only."""
    if not any(name in peer.trees for peer in status.peers):
        say(f"warning: no other host with {name} is online, so its files may be on this host only", err=True)
        return
    with connect(agent.socket) as client:
        try:
            client.request(FlushQuery(tree=name, timeout_s=FLUSH_S))
        except RequestFailed:
            say(f"warning: {name} is not in sync, so some of its changes may be on this host only", err=True)


def _retire(agent: LocalAgent, config: Config, name: str) -> None:
    """Retire the tree's state, unless an agent may still have it open. Then `l2sync tree add` does so."""
    state_dir = Path(config.node.state_dir)
    if (status := agent.status()) is not None:
        if all(tree.name != name for tree in status.trees):
            retire_state(config, name)
    elif state_dir.is_dir():
        with suppress(ConfigError), only_agent(state_dir, config.file):
            retire_state(config, name)
