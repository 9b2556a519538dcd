"""Live through a scenario, heal all, wait until it is quiet, and judge."""

from __future__ import annotations

import traceback
from collections import Counter
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from l2sync.base.transitions import Transitions, observed

from .judge import judge
from .ledger import Violation
from .plan import MS, SECOND, Scenario
from .users import Users
from .world import World

PATIENCE = 400 * SECOND
"""How long after the end of all trouble everybody may need to agree; retries wait up to 300 s."""
MEETING = 90 * SECOND
"""By then all have met who can; a session that was taken for over is challenged after 30 s."""
CLEANING = 36 * SECOND
"""By then every batch's time-out is over."""


Row = tuple[str, str, str]
"""A transition: the name of its table, the state before, and the state after."""


@dataclass
class Outcome:
    """What came of a run; ``fault`` is None where all held, else what did not, its first word naming the promise."""

    scenario: Scenario
    fault: str | None = None
    history: list[str] = field(default_factory=list)
    counts: dict[str, int] = field(default_factory=dict)
    lasted: int = 0
    transitions: Counter[Row] = field(default_factory=Counter)
    """How often each transition was made, on all nodes."""

    @property
    def promise(self) -> str:
        """Which promise is broken, by name."""
        return (self.fault or "").partition(":")[0]


def run(scenario: Scenario) -> Outcome:
    """Never raises for a fault of the product."""
    world = World(scenario)
    users = Users(world)
    outcome = Outcome(scenario)
    unlisted: list[Row] = []

    def note(table: Transitions[Any], before: Enum, after: Enum) -> None:
        row = (table.name, before.name, after.name)
        outcome.transitions[row] += 1
        if not table.allows(before, after):
            unlisted.append(row)

    try:
        with observed(note):
            _live(world, users)
    except Violation as violation:
        outcome.fault = str(violation)
    except Exception as error:
        where = traceback.extract_tb(error.__traceback__)[-1]
        outcome.fault = f"crashed: {type(error).__name__}: {error} at {where.filename}:{where.lineno} {where.name}"
        outcome.history = traceback.format_exc().splitlines()
    if unlisted:
        # what else went wrong may follow from it
        outcome.fault = f"unlisted: {unlisted[0]}" + (f"; {outcome.fault}" if outcome.fault else "")
    outcome.history = world.ledger.lines + outcome.history
    outcome.counts, outcome.lasted = dict(world.ledger.counts), world.now
    return outcome


def _live(world: World, users: Users) -> None:
    start = world.now
    for op in world.scenario.operations:
        world.at(start + op.at * MS, lambda op=op: users.do(op))
    last = max((op.at for op in world.scenario.operations), default=0)
    world.run((last + 300) * MS)
    users.make_peace()
    world.ledger.say("peace")
    for host in world.hosts:
        host.post(lambda host=host: host.store.scan(None), None)
    world.run(SECOND)
    if not world.run(MEETING, world.joined):
        raise Violation("not met: " + "; ".join(_reasons(world)))
    if not world.run(PATIENCE, world.in_sync):
        raise Violation("never: " + "; ".join(_reasons(world)))
    world.run(CLEANING)
    if not _batches_ended(world):  # a late batch is kept for a while for a receiver that was left behind
        world.run(30 * SECOND, lambda: _batches_ended(world))
    world.run(SECOND, lambda: not any(host.node.cluster.messenger.tracker.by_serial for host in world.running()))
    if not world.in_sync():
        raise Violation("not for long: " + "; ".join(_reasons(world)))
    judge(world)


def _batches_ended(world: World) -> bool:
    return not any(host.node.outgoing_batches.batches for host in world.hosts if host.node)


def _reasons(world: World) -> list[str]:
    return [f"{h.name} says {', '.join(h.node.status(h.now).reasons) or 'nothing'}" for h in world.hosts if h.node]
