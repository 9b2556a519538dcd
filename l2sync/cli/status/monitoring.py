"""`l2sync status --check`: one line and an exit status for monitoring (Nagios, Icinga, Sensu)."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import NoReturn

import click

from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say
from l2sync.client.errors import RequestFailed
from l2sync.schema.check import Level, judged, summary
from l2sync.schema.status import Status


def check(socket: Path | None, most_away: int) -> NoReturn:
    """Print the line, and exit. ``most_away``: seconds for which a node may be away without a warning."""
    try:
        with agent(socket) as client:
            try:
                seen = ask_status(client)
            except RequestFailed as error:
                _end(Level.WARNING if error.code == "starting" else Level.CRITICAL, str(error))
    except Failure as error:
        _end(Level.CRITICAL, error.message)
    _end(judged(seen, most_away, time.time()), summary(seen), _numbers(seen))


def _numbers(seen: Status) -> str:
    """The performance data, which monitoring plots over time."""
    numbers = {
        "entries": sum(tree.entries for tree in seen.trees),
        "pending": sum(tree.pending for tree in seen.trees),
        "conflicts": sum(tree.conflicts for tree in seen.trees),
        "failing": sum(tree.failing_count for tree in seen.trees),
        "online": seen.attendance.here,
        "away": len(seen.attendance.away),
    }
    return " ".join(f"{name}={number}" for name, number in numbers.items())


def _end(level: Level, text: str, numbers: str = "") -> NoReturn:
    # Plugins separate performance data from the text with a bar, and only the first line is the summary.
    line = re.sub(r"\s+", " ", text.replace("|", "/"))
    say(f"L2SYNC {level.name} - {line}" + (f" | {numbers}" if numbers else ""))
    raise click.exceptions.Exit(level)
