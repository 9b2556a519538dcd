"""`l2sync invite`: print what a new host needs to join this cluster."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import click
import msgspec

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import MAX_PEERS, Config, TreeSection, load_config
from l2sync.agent.config.root_attributes import root_attributes
from l2sync.agent.config.shared_settings import SHARED_KEYS
from l2sync.agent.host.key_file import read_keys
from l2sync.agent.host.key_steps import check_of, load_steps
from l2sync.agent.host.known_peers import KNOWN_PEERS
from l2sync.base.addresses import is_loopback
from l2sync.base.formats import LaterFormat
from l2sync.base.peer_address import parse_peer
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import FILE
from l2sync.client.blocking import PROBE_S, Client
from l2sync.client.errors import AgentError
from l2sync.schema.status import Status
from l2sync.schema.trees import GUARD_KEYS, TreeSettings

from .host_addresses import own_addresses
from .invitation import (
    FURTHER_KEYS,
    Invitation,
    InvitedTree,
    InvitedUdp,
    SharedSettings,
    format_invitation,
    initial_value,
)
from .next_steps import invitation_line
from .tree_roots import versions_limit
from .udp_plan import SWITCH_TO_UDP, PeerParameter

_MAX_FOUND = 8
"""Limits own addresses, and remembered ones, in an invitation: they stay in the new host's configuration."""


@click.command()
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, show_default=True, metavar="F", help="The configuration.")
@click.option("--force", is_flag=True, help="Print it on a terminal too, for pasting or under ssh -t.")
@click.option(
    "--address",
    "addresses",
    type=PeerParameter(),
    multiple=True,
    help="For UDP: this host's public address or name, if it is behind NAT. May be repeated.",
)
def invite(config: Path, force: bool, addresses: Sequence[str]) -> None:
    """Print an invitation: the cluster's name, key and trees, for `l2sync init --invite` on a new host.

    An invitation is as secret as the cluster key. On the new host, run:

    \b
        ssh web1 l2sync invite | l2sync init --invite - --start
    \f
    It also has `ethertype`, and for each tree the settings that are meant to be equal (docs/trees.md), and the owner
    and mode of its root. For UDP it has `transport`, `port`, this host's addresses (or those of --address), its
    `peers`, and the addresses of up to eight members. It has no other settings, and no hooks. Of a tree's settings,
    0.2.0 and 0.3.0 take only `owners`, `conflicts`, `tombstone_days`, `ignore`, `ignore_file` and `brake_ignore`.

    During a key rotation it has all keys that count, but none that a setting of the quorum has dropped. The command
    fails if the key file has changed since the running agent read it.
    """
    if sys.stdout.isatty() and not force:
        raise Failure(
            [
                "an invitation contains the cluster key, so it is not printed on a terminal without --force",
                f"On the new host, run: {invitation_line()}",
            ]
        )
    try:
        loaded = load_config(config)
        keys = read_keys(Path(loaded.cluster.key_file))
        keys = load_steps(Path(loaded.node.state_dir)).apply(keys)
    except ConfigError as error:
        hint = ["only root can read the cluster key: run this as root"] if os.geteuid() else []
        # Under ssh, this appears on the new host, which has files of the same names.
        lines = [f"{socket.gethostname()} can't invite:", *error.lines, *hint]
        raise Failure(lines, Code.CONFIG) from None
    _require_keys_in_use(loaded, keys)
    if omitted := ", ".join(_omitted(loaded)):
        say(f"l2sync: not in the invitation; set on the new host if it needs them: {omitted}", err=True)
    trees = tuple(map(_invited, loaded.trees))
    if addresses and not loaded.cluster.uses_udp:
        raise click.UsageError(f"--address is for UDP, which this host does not use; to switch: {SWITCH_TO_UDP}")
    udp = _invited_udp(loaded, addresses) if loaded.cluster.uses_udp else msgspec.UNSET
    further = {tree.name: settings for tree in loaded.trees if (settings := _further(tree))}
    invitation = Invitation(loaded.cluster.name, keys, trees, loaded.cluster.ethertype, udp, further or msgspec.UNSET)
    say(format_invitation(invitation))


def _invited_udp(config: Config, addresses: Sequence[str]) -> InvitedUdp:
    cluster = config.cluster
    for address in addresses:
        if _is_local(parse_peer(address).host):
            raise click.UsageError(f"--address {address} is loopback or link-local: give one that other hosts reach")
    own = addresses or list(own_addresses(cluster.interfaces))[:_MAX_FOUND]
    peers = [parse_peer(peer, cluster.port) for peer in (*own, *cluster.peers)]
    with suppress(OSError, ValueError, LaterFormat):
        peers += map(parse_peer, (KNOWN_PEERS.load(Path(config.node.state_dir)) or [])[:_MAX_FOUND])
    usable = [str(peer) for peer in peers if not _is_local(peer.host)]
    if not usable:
        say("l2sync: the invitation has no address, so it needs multicast; to give one: --address HOST", err=True)
    transports = (cluster.transport,) if isinstance(cluster.transport, str) else cluster.transport
    return InvitedUdp(transports, cluster.port, tuple(dict.fromkeys(usable))[:MAX_PEERS])


def _is_local(host: str) -> bool:
    """Whether this is a loopback or link-local address."""
    return is_loopback(host) or host.lower().startswith("fe80:")


def running_status(config: Config) -> Status | None:
    """The status of the running agent; None if none answers."""
    try:
        with Client(Path(config.node.control_socket), PROBE_S) as client:
            return ask_status(client)
    except AgentError:
        return None


def running_keys(config: Config) -> list[tuple[int, str]]:
    """The id and check value of each key of the running agent, the active one first. Empty if no agent answers."""
    status = running_status(config)
    return [(key.id, key.check) for key in status.node.keys] if status else []


def _require_keys_in_use(config: Config, keys: dict[int, bytes]) -> None:
    """Raises Failure if the agent runs with other keys: the cluster might not understand a host that has these."""
    running = running_keys(config)
    stored = [(key_id, check_of(key)) for key_id, key in keys.items()]
    if running and (running[0] != stored[0] or set(running) != set(stored)):
        raise Failure(
            f"{config.cluster.key_file} has changed since the agent read it; finish this step of the key rotation "
            "first: copy the file to all hosts, and run l2sync reload on each"
        )


def _invited(tree: TreeSection) -> InvitedTree:
    settings = SharedSettings(**{key: getattr(tree, key) for key in SharedSettings.__struct_fields__})
    return InvitedTree(tree.name, tree.path, settings, root_attributes(tree))


def _further(tree: TreeSection) -> TreeSettings:
    return {key: getattr(tree, key) for key in FURTHER_KEYS if getattr(tree, key) != initial_value(key)}


def _omitted(config: Config) -> Iterator[str]:
    if config.cluster.segment:
        yield "segment"
    for tree in config.trees:
        plain = TreeSection(tree.name, tree.path)
        keys = [key for key in GUARD_KEYS if key not in SHARED_KEYS and getattr(tree, key) != getattr(plain, key)]
        if tree.keep_versions_size not in (plain.keep_versions_size, versions_limit(tree.path)):
            keys.append("keep_versions_size")
        yield from (f"{key} ({tree.name})" for key in keys)
