"""Shows on a terminal what a flush waits for, and erases that at its end."""

from __future__ import annotations

import select

from rich.live import Live

from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.console import error_console
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError, Unresponsive
from l2sync.schema.status import Status

from .layout import Block, Text
from .transfers import transfers
from .watch import Fitted

_INTERVAL_S = 1.0
_MAX_REASONS = 5


def show_until_reply(client: Client, tree: str | None) -> None:
    """Update the display on standard error until the client's reply has come. Raises Unresponsive."""
    with Live(console=error_console(), auto_refresh=False, transient=True, redirect_stdout=False) as live:
        try:
            with client.another() as other:
                while True:
                    live.update(Fitted(render_wait(ask_status(other), tree)), refresh=True)
                    if select.select([client], (), (), _INTERVAL_S)[0]:
                        return
        except Unresponsive:
            raise
        except AgentError:
            return  # the flush's own connection tells what has happened


def render_wait(status: Status, tree: str | None) -> list[Block]:
    """What keeps one tree, or all (None), from being in sync."""
    others = {one.name for one in status.trees if tree not in (None, one.name)}
    reasons = [reason for reason in status.reasons if reason.partition(": ")[0] not in others]
    lines = [Text(f"l2sync: waiting: {one}") for one in reasons[:_MAX_REASONS] or ["not all nodes have answered yet"]]
    return [*lines, *transfers([one for one in status.trees if one.name not in others])]
