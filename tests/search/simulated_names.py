"""Scenarios with ``owners = "name"``: a name service that can be slow or away, and the judge of moves during that."""

from __future__ import annotations

import time
from concurrent.futures import Future
from functools import partial
from random import Random
from typing import TYPE_CHECKING

import trio
from msgspec.structs import replace

from l2sync.store.owners import accounts
from l2sync.store.owners.name_service import Answer, Question

from .disk import PRIVATE, State, ancestors, is_copy
from .exemptions import Exemption
from .judges import Judge
from .kernel import MS, SECOND
from .permissions import USERS
from .record import Act, Change, same_content
from .releases import SINCE_0_3_0
from .scenario import Operation, Scenario

if TYPE_CHECKING:
    from .host import Host
    from .world import World

OUTAGE = "name_outage"
FAILS, DENIES, HANGS, IS_SLOW, IS_SLOW_FOR_ONE = range(5)
"""What the service does, as ``n`` of that operation."""
_SLOW = 3 * SECOND
HEALING = 12 * SECOND
"""How soon after an outage all has arrived: a slow look-up, a health check, and a comparison of trees."""
_RESTORING = SECOND
"""How long after `l2sync restore TREE` a file that goes aside is taken for that command's work."""
_SHARE = 0.05
"""The share of scenarios with an outage."""


def has_names(scenario: Scenario) -> bool:
    """Whether a scenario's trees have their owners by name. 0.2.0 can't sync such a tree."""
    return not scenario.has_0_2_0 and any(op.do == OUTAGE for op in scenario.operations)


def with_name_outage(scenario: Scenario) -> Scenario:
    """Give some scenarios files of users, an outage, and a rename during it."""
    rng = Random(f"names {scenario.seed}")
    paths = sorted({op.path for op in scenario.initial if op.path})
    if rng.random() >= _SHARE or not paths:
        return scenario
    user, host = rng.choice(USERS), rng.randrange(scenario.hosts)
    owned = [Operation(rng.choice(("chown", "chown_all")), path=path, n=user) for path in paths if rng.random() < 0.7]
    outage = Operation(OUTAGE, host, n=rng.randrange(5), ms=rng.choice((300, 4000, 12_000, 22_000)), after_ms=1500)
    origin, after_ms = rng.randrange(scenario.hosts), rng.choice((0, 100, 1000))
    rename = Operation("rename", origin, rng.choice(paths), rng.choice(("x", "y", "e/x")), after_ms=after_ms)
    at, operations = rng.randrange(len(scenario.operations)), list(scenario.operations)
    operations[at:at] = outage, rename
    return replace(scenario, initial=(*scenario.initial, *owned), operations=tuple(operations), released=())


class SimulatedNames:
    """The name services of all hosts. Each id has a name, the same everywhere, because the oracle compares ids."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._outages: dict[Host, list[tuple[int, int]]] = {host: [] for host in world.hosts}
        self._failed_until: dict[int, int] = {}
        """By id: the end of the last outage that a look-up of it has met."""
        """By host: what its service does, and until when (ns)."""

    def install(self) -> None:
        """Change the releases for the rest of this process."""
        # Most outages are shorter than the real lifetime, and would go unnoticed.
        lifetime = Random(f"lifetime {self._world.scenario.seed}").choice((SECOND, SECOND, accounts.LIFETIME))
        for release in SINCE_0_3_0:
            service = release.module("store.owners.name_service")
            service.start, service.wait = self._start, _wait
            release.module("store.owners.accounts").LIFETIME = lifetime
        self._world.judges.append(Moves(self._world))

    async def outage(self, host: Host, op: Operation) -> None:
        with self._world.trouble(host, "names"):
            self._outages[host].append((op.n, self._world.now + op.ms * MS))
            await trio.sleep(op.ms / 1000)

    def excuse(self, act: Act) -> Exemption | None:
        """The exemption for an act if a look-up has failed or hung that its path needs, or a directory above it."""
        acts = (other for path in (act.path, *ancestors(act.path)) for other in self._world.record.by_path[path])
        numbers = {number for other in acts if other.after for number in _ids(other.after) if number}
        has_failed = any(self._failed_until.get(number, 0) > act.time - HEALING for number in numbers)
        return Exemption.FAILING_FILE if has_failed else None

    def _start(self, question: Question) -> Future[Answer]:
        world, future = self._world, Future[Answer]()
        is_name = isinstance(question, world.working.release.module("modtree").Account)
        number = int(question.name[1:]) if is_name else question.number
        kind, end = next((one for one in self._outages[world.working.host] if one[1] > world.now), (None, 0))
        found = None if kind in (FAILS, DENIES) else (b"u%d" % number, number)
        answer = partial(_answer, future, found, "Connection refused" if kind == FAILS else "")
        is_late = kind in (HANGS, IS_SLOW) or (kind == IS_SLOW_FOR_ONE and number == USERS[0])
        if is_late or found is None:
            self._failed_until[number] = max(end, self._failed_until.get(number, 0))
        if is_late:
            world.timeline.at(end if kind == HANGS else world.now + _SLOW, answer)
        else:
            answer()
        return future


def _ids(state: State) -> set[int]:
    """The owner, the group, and the users and groups that the ACLs name."""
    named = (name.partition(":")[2] for name, _ in (*state.acl, *state.default_acl))
    return {state.uid, state.gid, *(int(number) for number in named if number)}


def _answer(future: Future[Answer], found: tuple[bytes, int] | None, error: str) -> None:
    future.set_result(Answer(found, error, time.monotonic_ns()))


def _wait(future: Future[Answer], timeout: int) -> None:
    """A disk job takes no simulated time, so an answer comes at once or late."""


class Moves(Judge):
    """A host loses the old name of a moved file only when it has the new one, and gets that soon after an outage."""

    name = "moves"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._new_names: dict[Act, Act] = {}

    def user_acted(self, host: Host, acts: list[Act]) -> None:
        files = [act for act in acts if act.moved and act.after and act.after.kind == "file" and not is_copy(act.path)]
        for old in (act for act in acts if act.moved and act.after is None and not is_copy(act.path)):
            self._new_names.update((old, new) for new in files if new.after == old.before)

    def agent_changed(self, host: Host, changes: list[Change], arrived: list[Act]) -> None:
        removed = {path: before for path, before, after in changes if after is None}
        if host.in_doubt and host.restored_at is not None and self.world.now - host.restored_at < _RESTORING:
            aside = [after for path, _, after in changes if path.startswith(f"{PRIVATE}/aside/")]
            removed = {path: file for path, file in removed.items() if not any(same_content(file, x) for x in aside)}
        for old in arrived:
            new = self._new_names.get(old)
            if new and same_content(removed.get(old.path), old.before) and not self._is_removed(old, new):
                is_there = not self.record.is_behind(host.number, new) or self.record.disks[host.number].holds(new)
                self.check(is_there, f"{host.name} has removed {old.path} before {new}", self._doubt(new))

    def converged(self) -> None:
        world = self.world
        if any(one.kind != "names" for one in world.troubles) or world.scenario.loss or world.commanded_at:
            return
        ended = max(one.end or 0 for one in world.troubles)
        for (host, act), time_ns in world.first_arrivals.items():
            if act.moved:
                fault = f"{host.name} has got {act} {(time_ns - ended) / SECOND:.1f} s after the outage"
                self.check(time_ns < max(ended, self.record.acts[-1].time) + HEALING, fault)

    def _is_removed(self, old: Act, new: Act) -> bool:
        """Whether another act has removed one of the names, or a directory above the new one. Then none need stay."""
        acts = (act for path in (old.path, new.path, *ancestors(new.path)) for act in self.record.by_path[path])
        return any(act.after is None and act.time != new.time and not new.follows(act) for act in acts)

    def _doubt(self, new: Act) -> Exemption | None:
        writes = (act for act in self.record.by_path[new.path] if not act.is_of_rights)
        if any(not new.follows(act) and act.time != new.time for act in writes):
            return Exemption.AMBIGUOUS
        is_rescanned = self.world.troubled(self.world.hosts[new.host], new.time, "wiped")
        if is_rescanned and self.world.names.excuse(new) and self.is_listed_as_failing(new):
            return Exemption.FAILING_FILE  # it was readable when it was indexed, so nothing holds its old name
        if self.is_unrecognizable(new):
            return Exemption.UNWATCHED
        return self.record.void.get(new)
