"""`l2sync status --check`: one line and an exit status for monitoring (Nagios, Icinga, Sensu)."""

from __future__ import annotations

import re
import time
from enum import IntEnum
from pathlib import Path
from typing import NoReturn

import click

from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.connection import agent
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say
from l2sync.client.errors import RequestFailed
from l2sync.schema.status import Status
from l2sync.schema.wording import count

_WARNING_CODES = (
    "unshared",
    "few",
    "interface",
    "quorum",
    "redundancy",
    "hook",
    "hooks",
    "segments",
    "reload",
    "restart",
    "group",
    "gate",
    "leases",
    "conflicts",
    "mounted",
)


class Level(IntEnum):
    """Exit statuses of monitoring plugins."""

    OK = 0
    WARNING = 1
    CRITICAL = 2


_CRITICAL = {"held", "paused", "refused", "link", "index", "options", "majority"}
_QUIET = {"away", "local", "waiting"}
"""Problems that are no warning by themselves. A node that is away becomes one after ``--max-away``."""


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
    _end(judged(seen, most_away), _line(seen), _numbers(seen))


def judged(seen: Status, most_away: int) -> Level:
    """Critical: a user has to act, or this node is alone for too long. Warning: something is not in sync, or away."""
    codes = {problem.code for problem in seen.problems}
    if codes & _CRITICAL or ("alone" in codes and time.time() - seen.attendance.alone_since > most_away):
        return Level.CRITICAL
    missed = any(time.time() - one.since > most_away for one in seen.attendance.away)
    behind = not seen.in_sync and "waiting" not in codes
    dead = any(queue.dead for queue in seen.queues)
    return Level.WARNING if missed or behind or dead or codes - _QUIET else Level.OK


def _line(seen: Status) -> str:
    few = [problem.text for problem in seen.problems if problem.code in _WARNING_CODES]
    few += _dead_letters(seen)
    verdict = seen.verdict or "no verdict, since the agent is an older version"
    outage = [problem.text for problem in seen.problems if problem.code == "majority"]
    return "; ".join([*outage, verdict, *(text for text in (*seen.reasons, *few) if text not in verdict)])


def _dead_letters(seen: Status) -> list[str]:
    queues = [queue for queue in seen.queues if queue.dead]
    if not queues:
        return []
    where = (queues[0].name or f"queue {queues[0].number}") if len(queues) == 1 else f"{len(queues)} queues"
    total = count(sum(queue.dead for queue in queues), "dead letter")
    return [f"{total} in {where} (to send again: l2sync queue redrive)"]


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
