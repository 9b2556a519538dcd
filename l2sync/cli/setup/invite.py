"""`l2sync invite`: print what a new host needs to join this cluster."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config, TreeSection, load_config
from l2sync.agent.host.key_file import read_keys
from l2sync.agent.host.key_steps import check_of, load_steps
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import FILE
from l2sync.client.blocking import PROBE_S, Client
from l2sync.client.errors import AgentError

from .invitation import Invitation, InvitedTree, SharedSettings, format_invitation
from .next_steps import invitation_line
from .tree_roots import root_attributes

_NOT_PASSED_ON = ("allow_identity", "privileged", "devices", "cross_mounts", "max_delete_percent")
"""Settings that the new host may need too, but that give rights or lower a guard. Its administrator decides."""


@click.command()
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, show_default=True, metavar="F", help="The configuration.")
@click.option("--force", is_flag=True, help="Print it on a terminal too, for pasting or under ssh -t.")
def invite(config: Path, force: bool) -> None:
    """Print an invitation: the cluster's name, key and trees, for `l2sync init --invite` on a new host.

    An invitation is as secret as the cluster key. On the new host, run:

    \b
        ssh web1 l2sync invite | l2sync init --invite - --start
    \f
    It also has `ethertype`, and for each tree `owners`, `conflicts`, `tombstone_days`, `ignore`, `ignore_file`,
    `brake_ignore`, and the owner and mode of its root. It has no other settings, and no hooks.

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
    say(format_invitation(Invitation(loaded.cluster.name, keys, trees, loaded.cluster.ethertype)))


def running_keys(config: Config) -> list[tuple[int, str]]:
    """The id and check value of each key of the running agent, the active one first. Empty if no agent answers."""
    try:
        with Client(Path(config.node.control_socket), PROBE_S) as client:
            return [(key.id, key.check) for key in ask_status(client).node.keys]
    except AgentError:
        return []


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


def _omitted(config: Config) -> Iterator[str]:
    if config.cluster.segment:
        yield "segment"
    for tree in config.trees:
        plain = TreeSection(tree.name, tree.path)
        yield from (f"{key} ({tree.name})" for key in _NOT_PASSED_ON if getattr(tree, key) != getattr(plain, key))
