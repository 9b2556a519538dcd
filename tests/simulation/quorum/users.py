"""Users of a simulated quorum. They read and write settings, take locks, and report their answers to the judge."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from math import inf
from typing import Any

from l2sync.consensus import Answer, Fault
from l2sync.replicated import (
    AcquireLock,
    DeleteSetting,
    GetSetting,
    HeldLock,
    LockState,
    ReleaseLock,
    RenewLock,
    Resource,
    SetSetting,
    Setting,
    pack,
    result_of,
)
from tests.rig.quorum.linearizable import Operation

from .judge import Hold
from .world import MS, SECOND, Host, World

PATIENCE = 3 * SECOND


class User(ABC):
    """Does one operation after the other on one host."""

    def __init__(self, world: World, host: Host) -> None:
        self.world = world
        self.host = host
        self.rng = world.rng
        self._asked = 0
        world.after(self.rng.randrange(SECOND), self.go_on, 0)

    @abstractmethod
    def do(self) -> None:
        """Begin the next operation."""

    def go_on(self, asked: int) -> None:
        """Begin the next operation, unless the last one was answered since."""
        if asked != self._asked or not self.world.trouble:
            return
        self._asked += 1
        if self.host.up and not self.host.stopped:
            self.do()
        else:
            self.rest()

    def rest(self) -> None:
        """Begin the next operation after a while."""
        self._asked += 1
        self.world.after(self.rng.randrange(10 * MS, 400 * MS), self.go_on, self._asked)

    def ask(self, verb: str, body: Any, answered: Callable[[Answer], None]) -> None:
        """Ask the quorum. A user goes on without an answer, because its host may have been killed, or its disk full."""
        asked = self._asked
        self.world.after(PATIENCE + SECOND, self.go_on, asked)

        def in_time(answer: Answer) -> None:
            if asked == self._asked:
                answered(answer)

        self.host.request(getattr(self.host.quorum, verb), pack(body), PATIENCE, in_time)

    def keep(self, history: list[Operation], what: tuple[Any, ...]) -> Callable[[Answer, Any], None]:
        """Record the start of an operation. Call the returned function with its answer."""
        history.append(Operation(self.world.now, inf, what))
        mine = history[-1]

        def ended(answer: Answer, result: Any) -> None:
            history.remove(mine)
            if answer.fault is Fault.NONE:
                history.append(Operation(mine.start, self.world.now, what, result))
            elif answer.unsure:
                history.append(mine)

        return ended


class Settler(User):
    """Reads and writes settings."""

    def __init__(self, world: World, host: Host) -> None:
        super().__init__(world, host)
        self._seen = dict.fromkeys("xyz", 0)

    def do(self) -> None:
        name = self.rng.choice("xyz")
        value = b"%d" % self.rng.randrange(10**6)
        verb = self.rng.choice(["get", "get", "set", "set", "swap", "swap", "drop"])
        version = self._seen[name] if verb == "swap" else None
        what = {"get": ("get",), "set": ("set", value), "swap": ("swap", value, version), "drop": ("drop",)}[verb]
        ended = self.keep(self.world.judge.settings[name], what)

        def answered(answer: Answer) -> None:
            result = result_of(answer.result) if answer.result else None
            if isinstance(result, Setting):
                self._seen[name] = result.version
                ended(answer, (result.done, result.value, result.version))
            else:
                ended(answer, None)
            self.rest()

        if verb == "get":
            self.ask("ask", GetSetting(name), answered)
        else:
            self.ask("change", DeleteSetting(name) if verb == "drop" else SetSetting(name, value, version), answered)


class Locker(User):
    """Takes a lock, holds it for a while, and releases it. Some users wait for the lock, as leaders do."""

    TIME = 2 * SECOND

    def __init__(self, world: World, host: Host, waits: bool) -> None:
        super().__init__(world, host)
        self._waits = waits
        self._space = "lead" if waits else "name"
        self._name = self.rng.choice(["a", "b"])
        self._holding: HeldLock | None = None
        self._hold: Hold | None = None
        self._until = 0
        self._claim = 0

    def do(self) -> None:
        if self._holding is None:
            self._take()
        elif self.world.now < self._until:
            self._renew()
        else:
            self._give_back()

    def _take(self) -> None:
        self._claim = self.world.number()
        claim, asked = self._claim, self.host.now
        ended = self.keep(self._history(), ("claim", claim))
        self._may_end(claim, self.host.true(asked + self.TIME))

        def answered(answer: Answer) -> None:
            standing = result_of(answer.result) if answer.result else None
            ended(answer, standing.token if isinstance(standing, LockState) else None)
            if isinstance(standing, LockState) and standing.token:
                self._holding = HeldLock(standing.token, self.TIME, asked)
                self._until = self.world.now + self.rng.randrange(4 * SECOND)
                self._stands(standing)
            self.rest()

        resources = (Resource(self._space, self._name.encode()),)
        self.ask("change", AcquireLock(self.host.address, resources, self.TIME, self._waits), answered)

    def _history(self) -> list[Operation]:
        return [] if self._waits else self.world.judge.locks[self._name]

    def _may_end(self, claim: int, since: int) -> None:
        """Record when the master may end the lock at the earliest."""
        history = self._history()
        for one in [one for one in history if one.what == ("expire", claim)]:
            history.remove(one)
        history.append(Operation(0 if self.world.jumps else since, inf, ("expire", claim)))

    def _stands(self, standing: LockState) -> None:
        """Record that the lock is held until its time ends."""
        assert self._holding
        until = self.host.true(self._holding.ends_at)
        if not standing.held or until <= self.world.now:
            return
        self._may_end(self._claim, until)
        self._hold = self._hold or Hold(standing.token, self.world.now, until)
        self._hold.until = until
        if not self.world.jumps:
            self.world.judge.holds(f"{self._space} {self._name}", self._hold)

    def _renew(self) -> None:
        holding, asked = self._holding, self.host.now
        assert holding

        def answered(answer: Answer) -> None:
            standing = result_of(answer.result) if answer.result else None
            if isinstance(standing, LockState) and standing.token:
                holding.renewed(asked)
                self._stands(standing)
            elif answer.fault is not Fault.MAJORITY:
                self._holding = self._hold = None
            self.rest()

        self.ask("ask", RenewLock(holding.token), answered)

    def _give_back(self) -> None:
        assert self._holding
        token, self._holding = self._holding.token, None
        if self._hold:
            self._hold.until = min(self._hold.until, self.world.now)
            self._hold = None
        ended = self.keep(self._history(), ("release", self._claim))

        def answered(answer: Answer) -> None:
            ended(answer, True)
            self.rest()

        self.ask("change", ReleaseLock(token), answered)
