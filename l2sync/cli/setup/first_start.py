"""The steps of `l2sync init --start`: preview the merge, start the service, and wait for the result."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from msgspec.structs import replace

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config, TreeSection
from l2sync.agent.host.key_steps import check_of
from l2sync.agent.preview import CannotPreview, Preview, has_index, preview
from l2sync.base.peer_address import parse_peer
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.changes import say_changed
from l2sync.cli.base.connection import agent
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.systemctl import is_booted, systemctl, unit_properties
from l2sync.cli.status.layout import show
from l2sync.cli.status.tables import render_status
from l2sync.schema.status import Status, TreeInfo

from .invite import running_keys
from .join import preview_lines
from .terminal import ask_terminal
from .tree_roots import has_files
from .udp_plan import SWITCH_TO_UDP

UNIT = "l2sync.service"
POLL_S = 0.25
SETTLE_S = 5.0
"""How long a transfer or a problem must last before it is the result. Most first syncs end sooner."""
_MAX_SHOWN_PEERS = 5
_REPEAT = "and repeat this command"


def require_service() -> None:
    """Check that the service can be started. Raises Failure."""
    if os.geteuid() != 0:
        raise Failure("--start needs root: run this as root, or with sudo")
    if not is_booted():
        raise Failure("--start needs systemd, which does not run here; leave it out, and start the agent by l2sync run")
    if unit_properties(UNIT, "LoadState").get("LoadState") == "not-found":
        raise Failure(f"{UNIT} is not installed; run l2sync service install, {_REPEAT}")


def is_service_active() -> bool:
    """Whether systemd runs the agent."""
    return unit_properties(UNIT, "ActiveState").get("ActiveState") in ("active", "reloading")


def require_previewable(config: Config, keys: Iterable[bytes]) -> None:
    """Check that no agent of another cluster runs on files, whose merge it would keep from view. Raises Failure."""
    running = {check for _, check in running_keys(config)}
    if running and running.isdisjoint(map(check_of, keys)) and any(has_files(tree.path) for tree in config.trees):
        raise Failure(
            "the agent runs with another key than the invitation, so its files can't be compared with the cluster's; "
            f"run systemctl stop l2sync, {_REPEAT}"
        )


def confirm_merge(
    config: Config, invited: bool, new_key: bool, ask: bool, timeout_s: float, list_all: bool = False
) -> None:
    """Show the preview of each new tree that has files, and ask whether to go on. Raises Failure."""
    # Without a configuration or a key, an index is left from an earlier set-up, perhaps in another cluster.
    anew = new_key or not os.path.exists(config.file)
    anew = anew and not is_service_active()
    shown = False
    for tree in config.trees:
        is_new = anew or not has_index(config, tree)
        if is_new and has_files(tree.path) and (found := _preview(config, tree, invited, timeout_s)):
            say(["", *(preview_lines(found, None) if list_all else preview_lines(found))])
            shown = True
    answer = ask_terminal("Merge, and start the agent? [y/N] ") if shown and ask else None
    if answer is not None and answer.lower() not in ("y", "yes"):
        raise Failure("nothing was changed; to keep these files out, move them or choose a path with --tree NAME=PATH")


def _preview(config: Config, tree: TreeSection, invited: bool, timeout_s: float) -> Preview | None:
    deadline = time.monotonic() + timeout_s
    say(f"{tree.path} has files: comparing them with the cluster's")
    while True:
        try:
            return preview(config, tree, invited)
        except ConfigError as error:
            raise Failure(error.lines, Code.CONFIG) from None
        except CannotPreview as error:
            if not invited:  # this may be the first host
                say(f"no preview: {error}")
                return None
            if time.monotonic() >= deadline:
                lines = [f"{tree.name} can't be compared: {error}", "Nothing was changed.", *_checklist(config)]
                raise Failure(lines, Code.TIMEOUT) from None
        time.sleep(4 * POLL_S)


def start_service(restart: bool) -> None:
    """Enable and start the agent. ``restart``: whether one that runs has an outdated configuration. Raises Failure."""
    if not restart and is_service_active() and unit_properties(UNIT, "UnitFileState") == {"UnitFileState": "enabled"}:
        return
    systemctl("enable", "--", UNIT)
    try:
        systemctl("restart" if restart else "start", "--", UNIT)
    except Failure as error:
        raise Failure([*error.message.split("\n"), f"Remove the cause (journalctl -u l2sync), {_REPEAT}."]) from None
    say_changed(f"enabled and started {UNIT}")


def wait_for_result(ask: Callable[[], Status], peers_s: float, timeout_s: float, settle_s: float = SETTLE_S) -> Status:
    """Poll the status until it is a result. ``peers_s``: how long being alone is none."""
    start, busy_since = time.monotonic(), None
    while True:
        status, now = ask(), time.monotonic()
        done = _is_synced(status) if status.attendance.here else status.in_sync and now - start >= peers_s
        if any(_is_stuck(tree) or _is_transferring(tree) for tree in status.trees):
            busy_since = now if busy_since is None else busy_since
            done = done or now - busy_since >= settle_s
        if done or now - start >= timeout_s:
            return status
        time.sleep(POLL_S)


def report(config: Config, invited: bool, new_cluster: bool, timeout_s: float) -> Status:
    """Wait for the agent, and print its status. Raises Failure unless all is well."""
    if invited:
        say("waiting for the other hosts")
    with agent(Path(config.node.control_socket)) as client:
        peers_s = timeout_s if invited else 0 if new_cluster else SETTLE_S
        status = wait_for_result(lambda: ask_status(client), peers_s, timeout_s)
    say("")
    # The events lag behind, and would end in "not in sync".
    show(render_status(replace(status, latest=()), False))
    if note := judge(config, status, invited):
        say(["", note])
    return status


def judge(config: Config, status: Status, invited: bool) -> str:
    """What a user should know about a good result, if anything. Raises Failure for a bad one."""
    if stuck := [tree for tree in status.trees if _is_stuck(tree)]:
        lines = [f"the agent runs, but can't sync all of {', '.join(tree.name for tree in stuck)}: see above"]
        if any("privileged = true" in failure.reason for tree in stuck for failure in tree.failing):
            lines.append("To accept these files from the other hosts, repeat this command with --privileged.")
        raise Failure(lines)
    if invited and not status.attendance.here:
        cause = status.attendance.alone_cause or f"no host of the cluster {config.cluster.name} answers"
        raise Failure([f"the agent runs, and keeps trying, but {cause}", *_checklist(config)], Code.TIMEOUT)
    if status.in_sync:
        return ""
    if invited and not any(map(_is_transferring, status.trees)):
        raise Failure("the agent runs, but is not in sync yet; to follow it: l2sync status --watch", Code.TIMEOUT)
    return "The agent goes on in the background. To follow it: l2sync status --watch"


def _is_synced(status: Status) -> bool:
    # A peer counts as online before it has announced its trees.
    shared = {name for peer in status.peers for name in peer.trees_in_sync}
    return status.in_sync and all(tree.name in shared for tree in status.trees)


def _is_stuck(tree: TreeInfo) -> bool:
    unmatched = tree.unshared or (bool(tree.excluded) and len(tree.excluded) >= tree.hosts - 1)
    return bool(tree.failing_count or tree.refused or tree.held or tree.paused_reason or unmatched)


def _is_transferring(tree: TreeInfo) -> bool:
    return tree.progress is not None and tree.progress.done > 0


def _checklist(config: Config) -> list[str]:
    cluster = config.cluster
    if not cluster.uses_udp:
        return [
            f"Does l2sync run on the inviting host, and is {' or '.join(cluster.interfaces)} on its Ethernet segment?",
            "Repeated without --interface, this command tries all interfaces.",
            f"Routers and most cloud networks pass no raw frames. To use UDP, run this on that host, {_REPEAT}:",
            f"    {SWITCH_TO_UDP}",
        ]
    peers = [parse_peer(peer, cluster.port) for peer in cluster.peers]
    ports = " or ".join(map(str, sorted({peer.port for peer in peers} or {cluster.port})))
    tried = ", ".join(map(str, peers[:_MAX_SHOWN_PEERS])) + ", ..." * (len(peers) > _MAX_SHOWN_PEERS)
    return [
        f"Does l2sync run on the inviting host, and is UDP port {ports} open in its firewall and security group?",
        f"Tried: {tried or 'multicast'}. If that host has another address, as behind NAT, add: --peer ADDRESS",
    ]
