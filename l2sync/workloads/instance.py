"""One workload on one host: what to do next. Pure: the supervisor does it, and says what has come of it."""

from __future__ import annotations

import enum

from msgspec.structs import replace

from l2sync.base.time_units import SECOND
from l2sync.base.transitions import Transitions
from l2sync.schema.workloads import Run

from .placement import Situation, able_hosts, heir, obstacle, rank

_TURN = 3 * SECOND // 2
"""A host with a higher rank lets each host before it have so much time (ns)."""
_MOST_TURNS = 4
"""It lets no more hosts go first, because all of them may be unable to run it."""
_HEIR = 10 * SECOND
"""So much time has the host that an order names (ns), if it is online."""
_READY = 20 * SECOND
"""If that host isn't ready to go on with a running workload after this time (ns), the workload stays where it is."""
_LAG = 5 * SECOND
"""A node that is online counts as a replica for so long after its tree was last equal (ns)."""
_FIRST_DELAY, _LONGEST_DELAY = SECOND, 60 * SECOND
"""The time before a command that has ended is started again (ns). It doubles each time."""
_STEADY = 60 * SECOND
"""A command that has run for so long (ns) is started again at once."""
_MOST_FAILURES = 3
"""If the command has ended so often by itself, each time soon after its start, another host has to try."""


class Phase(enum.Enum):
    """What this host does for a workload."""

    ABSENT = "it does not run here"
    REQUESTING = "its lock is requested"
    RECORDING = "its lock is held, and the run is being recorded"
    RUNNING = "it runs here"
    PAUSING = "it has ended by itself, and will start again"
    ENDING = "it has been told to end"
    SETTLING = "it has ended, and the others get what it wrote last"
    RELEASING = "its lock is being released"


PHASES = Transitions(
    "Workload on a host",
    {
        Phase.ABSENT: {Phase.REQUESTING},
        Phase.REQUESTING: {Phase.RECORDING, Phase.ABSENT},
        Phase.RECORDING: {Phase.RUNNING, Phase.RELEASING, Phase.ABSENT},
        Phase.RUNNING: {Phase.PAUSING, Phase.ENDING, Phase.ABSENT},
        Phase.PAUSING: {Phase.RUNNING, Phase.SETTLING, Phase.ABSENT},
        Phase.ENDING: {Phase.SETTLING, Phase.ABSENT},
        Phase.SETTLING: {Phase.RELEASING, Phase.ABSENT},
        Phase.RELEASING: {Phase.ABSENT},
    },
)


class Step(enum.Enum):
    """What the supervisor has to do."""

    WAIT = "look again when something has changed, or soon"
    REQUEST = "request the lock, then call `requested`"
    RECORD = "write `Instance.record` if nobody else has written since the situation was seen, then look again"
    START = "start the command, then call `started`"
    END = "tell the command to end; call `ended` when it has"
    SETTLE = "flush what the command has written to the other nodes, then call `settled`"
    RELEASE = "release the lock, then call `released`"


class Instance:
    """Decides on one workload on one host.

    The workload runs here only between a recorded run and the end of the lock. Whoever holds the lock next sees in the
    record which hosts have what was written.
    """

    def __init__(self) -> None:
        self.phase = Phase.ABSENT
        self.record = Run()
        """What to write for `Step.RECORD`."""
        self.cpu_used: float | None = None
        self.memory_used: int | None = None
        self._token = 0
        self._since = 0
        """When this phase began (ns)."""
        self._free_since: int | None = None
        """Since when this host could start it, and nobody has it (ns)."""
        self._again_at = 0
        self._delay = _FIRST_DELAY
        self._restarts, self._problem = 0, ""
        self._generation = 0
        """The generation of the workload that has run here last."""
        self._failures = 0
        """How often that has ended in a row, each time soon after its start."""
        self._gives_up = False
        """Whether another host has to try it."""
        self._rest_until = 0
        """When this host may try it again (ns)."""
        self._flushed: bool | None = None
        """Whether all nodes that are online have what it wrote last; None: unknown yet."""
        self._ordered: tuple[int, int] | None = None
        """The generation of an order to move it elsewhere, and since when this host knows of that order (ns)."""
        self._equal_at: dict[str, int] = {}
        """When each node's tree was last equal to this host's (ns)."""

    def next(self, situation: Situation, now: int, clock: float) -> Step:
        """Decide. ``now``: ns, of a clock that goes on while the host is suspended. ``clock``: seconds since 1970."""
        self._equal_at |= dict.fromkeys(situation.equal, situation.seen_at)
        match self.phase:
            case Phase.ABSENT:
                return self._when_absent(situation, now)
            case Phase.RECORDING:
                return self._when_recording(situation, clock)
            case Phase.RUNNING | Phase.PAUSING:
                return self._when_running(situation, now)
            case Phase.ENDING:
                return self._update(situation, now)
            case Phase.SETTLING:
                return self._when_settling(situation, clock)
        return Step.WAIT

    def _when_absent(self, situation: Situation, now: int) -> Step:
        told = situation.declared
        if situation.holder or told is None or told.wanted == "stopped" or obstacle(situation):
            self._free_since = None
            if told is None:
                return Step.WAIT
            return self._offer(situation) if situation.holder else self._vouch(situation)
        if self._free_since is None:
            self._free_since = now
        named = heir(told, situation.run)
        if named != situation.host and named in situation.online and now < self._free_since + _HEIR:
            return self._vouch(situation)  # it may still lack something
        if now < self._rest_until and told.generation == self._generation:
            return Step.WAIT
        if now < max(self._again_at, self._free_since + min(rank(situation), _MOST_TURNS) * _TURN):
            return Step.WAIT
        self._enter(Phase.REQUESTING, now)
        return Step.REQUEST

    def _offer(self, situation: Situation) -> Step:
        """While it runs elsewhere, but is to move here: say so when this host is ready. Only then it is ended there."""
        run, here = situation.run, situation.host
        runs = run.host == situation.holder and not run.ended_at
        if not runs or heir(situation.declared, run) != here or run.successor == here or obstacle(situation):
            return Step.WAIT
        self.record = replace(run, successor=here)
        return Step.RECORD

    def _vouch(self, situation: Situation) -> Step:
        """While it runs nowhere, its replicas add the nodes that have become equal to them."""
        run = situation.run
        replicas = tuple(sorted({*run.replicas, *situation.equal}))
        idle = run.ended_at or run.host == situation.host
        if not (idle and situation.host in run.replicas) or replicas == run.replicas:
            return Step.WAIT
        self.record = replace(run, replicas=replicas)
        return Step.RECORD

    def _when_recording(self, situation: Situation, clock: float) -> Step:
        told = situation.declared
        if situation.run.token == self._token:
            return Step.START
        if situation.seen_at < self._since:
            return Step.WAIT  # the last run may have ended, and its last changes may have come, after that look
        if told is None or told.wanted == "stopped" or obstacle(situation):
            return self._release()
        if told.generation != self._generation:
            self._generation, self._failures, self._delay = told.generation, 0, _FIRST_DELAY
        self.record = Run(
            host=situation.host,
            token=self._token,
            generation=told.generation,
            tree=told.tree,
            since=clock,
            replicas=tuple(sorted({situation.host, *situation.equal})) if told.tree else (),
            declined="" if (named := heir(told, situation.run)) == situation.host else named,
        )
        return Step.RECORD

    def _when_running(self, situation: Situation, now: int) -> Step:
        told, run = situation.declared, situation.run
        overtaken = run.token != self._token
        paused = self.phase is Phase.PAUSING
        if (
            told is not None
            and not (overtaken or paused)
            and heir(told, run) not in ("", situation.host, run.successor)
        ):
            return self._await_heir(situation, told.generation, now)
        if (
            overtaken
            or told is None
            or told.wanted == "stopped"
            or told.generation != run.generation
            or (paused and told.engine not in situation.engines)  # others may offer it
        ):
            if paused:
                self._settle(now)
                return Step.SETTLE
            self._enter(Phase.ENDING, now)
            return Step.END
        if (step := self._update(situation, now)) is not Step.WAIT:
            return step
        if paused and self._failures >= _MOST_FAILURES and able_hosts(situation) != {situation.host}:
            self._gives_up, self._rest_until = True, self._again_at
            self._settle(now)
            return Step.SETTLE
        return Step.START if paused and now >= self._again_at else Step.WAIT

    def _await_heir(self, situation: Situation, generation: int, now: int) -> Step:
        """It is to move to a host that isn't ready yet, and runs on until then. If that takes too long, it stays."""
        if self._ordered is None or self._ordered[0] != generation:
            self._ordered = generation, now
        if now < self._ordered[1] + _READY:
            return self._update(situation, now)
        self._generation = generation
        self.record = replace(situation.run, generation=generation, declined=heir(situation.declared, situation.run))
        return Step.RECORD

    def _update(self, situation: Situation, now: int) -> Step:
        """Keep the record true, also while the command ends, because it may still write."""
        run = situation.run
        record = replace(
            run,
            restarts=self._restarts,
            problem=self._problem if self.phase is Phase.PAUSING else "",
            replicas=self._replicas(situation, now),
            cpu_used=self.cpu_used,
            memory_used=self.memory_used,
        )
        if record == run or run.token != self._token:
            return Step.WAIT
        self.record = record
        return Step.RECORD

    def _replicas(self, situation: Situation, now: int) -> tuple[str, ...]:
        """The hosts that have what it has written, but for the last seconds."""
        if not situation.run.tree:
            return ()
        lately = {host for host, at in self._equal_at.items() if now - at <= _LAG}
        return tuple(sorted({situation.host} | (lately & situation.online)))

    def _when_settling(self, situation: Situation, clock: float) -> Step:
        run = situation.run
        if self._flushed is None:
            return Step.SETTLE
        if situation.seen_at < self._since:
            return Step.WAIT
        if run.token != self._token or run.ended_at:
            return self._release()
        others = situation.equal if self._flushed else ()
        replicas = tuple(sorted({situation.host, *others})) if run.tree else ()
        problem = self._problem if self._gives_up else ""
        self.record = replace(run, ended_at=clock, replicas=replicas, problem=problem)
        return Step.RECORD

    def _settle(self, now: int) -> None:
        self._flushed = None
        self._enter(Phase.SETTLING, now)

    def _release(self) -> Step:
        self._enter(Phase.RELEASING, self._since)
        return Step.RELEASE

    # --- what has come of a step -------------------------------------------------------------------

    def requested(self, token: int, now: int) -> None:
        """The lock is held under this token; 0: somebody else has it, or it could not be requested."""
        self._token = token
        self._restarts, self._problem, self._gives_up = 0, "", False
        self.cpu_used = self.memory_used = None
        self._again_at = now if token else now + _FIRST_DELAY
        self._enter(Phase.RECORDING if token else Phase.ABSENT, now)

    def started(self, now: int) -> None:
        """The command runs."""
        self._enter(Phase.RUNNING, now)

    def ended(self, now: int, how: str) -> None:
        """The command has ended, with everything that it had started. ``how``: for people."""
        if self.phase is Phase.ENDING:
            self._settle(now)
            return
        if now - self._since >= _STEADY:
            self._delay, self._failures = _FIRST_DELAY, 0
        else:
            self._delay, self._failures = min(2 * self._delay, _LONGEST_DELAY), self._failures + 1
        self._again_at = now + self._delay
        self._restarts, self._problem = self._restarts + 1, how
        self._enter(Phase.PAUSING, now)

    def settled(self, flushed: bool, now: int) -> None:
        """``flushed``: all nodes that are online have what the command has written."""
        self._flushed, self._since = flushed, now

    def released(self, now: int) -> None:
        """The lock is released, or has ended. Nothing of the workload runs here."""
        self._token, self._free_since, self._again_at = 0, None, now
        self._enter(Phase.ABSENT, now)

    def _enter(self, phase: Phase, now: int) -> None:
        self.phase, self._since = PHASES.enter(self.phase, phase), now
