"""An episode in which all hosts keep writing logs, and one misses a deployment. It is judged during the writes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random
from typing import TYPE_CHECKING

import trio

from .exemptions import Exemption
from .judges import Judge
from .kernel import MS, SECOND
from .record import Act, Change
from .scenario import Operation, Scenario

if TYPE_CHECKING:
    from .host import Host
    from .world import World

BUSY_LOGS = "busy_logs"
_SHARE = 250
"""One of so many seeds has the episode: it takes as long as several other scenarios."""
_BOUND = 60 * SECOND
_FAULTS = "kill", "restart", "cut", "pause", "stall"
_LINK, _LOG = "current", "log"


def with_busy_tree(scenario: Scenario) -> Scenario:
    """Replace a few scenarios. The old release is removed when the origin has long committed the link."""
    if scenario.seed % _SHARE != 177:
        return scenario
    rng = Random(f"busy tree {scenario.seed}")
    origin, late = rng.sample(range(scenario.hosts), 2)
    outage, removal = rng.choice((2500, 4000)), rng.choice((1500, 4500))
    operations = (
        Operation(BUSY_LOGS, n=rng.choice((100, 150)), ms=7000),
        Operation(rng.choice(_FAULTS), late, ms=outage, after_ms=1000),
        Operation("deploy", origin, "new/f", _LINK, n=rng.choice((0, 200_000)), after_ms=300),
        Operation("remove", origin, "old", after_ms=removal),
    )
    initial = (Operation("deploy", path="old/f", other=_LINK),)
    return Scenario(scenario.seed, scenario.hosts, initial, operations, slow_jobs=1)


class BusyTree(Judge):
    """While logs are written, all other changes arrive within a minute, and no agent lets the link dangle."""

    name = "busy tree"

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        link = self.record.disks[host.number].view.get(_LINK)
        for gone in (act for act in arrived if act.after is None and act.path.startswith("old/")):
            older = (act for act in self.record.by_path[_LINK] if act.host == gone.host and act.time < gone.time)
            is_behind = any(self.record.is_behind(host.number, act) for act in older)
            dangles = link is not None and link.content == gone.path
            self.check(not (dangles and is_behind), f"{host.name} has {gone} before the link", self.doubt())

    def doubt(self) -> Exemption | None:
        """A mutation may add operations that end in a hold, which nobody decides during the writes."""
        return Exemption.HELD if self.world.held_since else None

    def lacking(self) -> list[str]:
        """The paths besides the logs that not all hosts have alike."""
        views = [disk.view for disk in self.record.disks]
        paths = {path for view in views for path in view if path and not path.startswith(_LOG)}
        return sorted(path for path in paths if any(view.get(path) != views[0].get(path) for view in views))


async def write_logs(world: World, op: Operation, act: Callable[[Host, Operation], Awaitable[None]]) -> None:
    """Each host appends to its log every ``n`` ms: for ``ms``, and then until nothing else is lacking."""
    judge, end = BusyTree(world), world.now + op.ms * MS
    world.judges.append(judge)
    while world.now < end or (judge.lacking() and world.now < end + _BOUND):
        for host in world.hosts:
            await act(host, Operation("append", path=f"{_LOG}{host.number}"))
        await trio.sleep(op.n / 1000)
    judge.check(not judge.lacking(), f"while logs are written, hosts still differ in {judge.lacking()}", judge.doubt())
