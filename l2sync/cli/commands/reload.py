"""`l2sync reload`: reload the configuration and the key file."""

from __future__ import annotations

import re
import time
from pathlib import Path

import click

from l2sync.cli.base.connection import agent, socket_option
from l2sync.cli.base.output import say
from l2sync.client.blocking import Client
from l2sync.client.errors import RequestFailed
from l2sync.schema.requests import ReloadQuery

from .key_rotation import POLL_S, keys_by_host, timeout_option

_EARLY_STEP = re.compile(
    r"(\S+) (?:has not announced its keys|has not loaded key|still uses key|knows no key|still seals with key)"
)
"""The objections of `node.peers.key_rotation` that end when a peer catches up. No release gives them a code.

The last two are the words of 0.3.0, whose agent may still run after an upgrade.
"""


@click.command()
@timeout_option
@socket_option
def reload(timeout: float, socket: Path | None) -> None:
    """Make the agent reload its configuration and its key file.

    If one of them has an error, the command names it, and the agent keeps its settings. It also refuses keys that would
    cut off a host that is online. `state_dir`, `control_socket` and `control_group` change only with a restart: the
    command applies all else, names them, and fails. `l2sync status` shows what was not applied.

    The gate reads [gate] and [overlay] again at SIGHUP. `systemctl reload l2sync` reloads both.
    \f
    The command returns when the new settings are in force, or exits with 1. In a key rotation it waits for hosts that
    have yet to take the step before.
    """
    with agent(socket) as client:
        try:
            client.request(ReloadQuery())
        except RequestFailed as error:
            if not timeout or not _EARLY_STEP.search(str(error)):
                raise
            hosts = ", ".join(dict.fromkeys(_EARLY_STEP.findall(str(error))))
            say(f"l2sync: waiting for {hosts} to reload the key file", err=True)
            _retry(client, time.monotonic() + timeout)
    say("the configuration and the keys are reloaded")


def _retry(client: Client, deadline: float) -> None:
    """Reload whenever a host's keys have changed: not more often, as each refusal is logged. Raises RequestFailed."""
    while True:
        keys = keys_by_host(client)
        try:
            client.request(ReloadQuery())
            return
        except RequestFailed as error:
            if not _EARLY_STEP.search(str(error)) or time.monotonic() >= deadline:
                raise
        while keys_by_host(client) == keys and time.monotonic() < deadline:
            time.sleep(POLL_S)
