"""The result of `l2sync status --check`: a level and one line. The command and the event ``check`` both use it."""

from __future__ import annotations

from enum import IntEnum

from .status import Status
from .wording import count

MAX_AWAY_S = 3600
"""The default of ``--max-away``, by which the event goes."""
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


_CRITICAL = {"held", "paused", "refused", "link", "index", "options", "majority", "restore"}
_QUIET = {"away", "local", "waiting"}
"""Problems that are no warning by themselves. A node that is away becomes one after ``--max-away``."""


def judged(seen: Status, most_away: int, now: float) -> Level:
    """Critical: a user has to act, or this node is alone for too long. Warning: something is not in sync, or away.

    ``most_away``: seconds. ``now``: seconds since 1970.
    """
    codes = {problem.code for problem in seen.problems}
    if codes & _CRITICAL or ("alone" in codes and now - seen.attendance.alone_since > most_away):
        return Level.CRITICAL
    missed = any(now - absent.since > most_away for absent in seen.attendance.away)
    behind = not seen.in_sync and "waiting" not in codes
    dead = any(queue.dead for queue in seen.queues)
    return Level.WARNING if missed or behind or dead or codes - _QUIET else Level.OK


def summary(seen: Status) -> str:
    """The verdict, with all that makes it less than OK."""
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
