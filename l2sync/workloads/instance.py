"""The state machine of one workload on one host. No I/O: `WorkloadController` executes its steps."""

from __future__ import annotations

import enum

from msgspec.structs import replace

from l2sync.base.backoff import Backoff
from l2sync.base.time_units import SECOND
from l2sync.base.transitions import Transitions
from l2sync.schema.events import Incident
from l2sync.schema.workloads import Position, Run, is_command_unit

from .incidents import last_incident
from .placement import (
    IN_SYNC,
    PlacementInput,
    can_leave,
    eligible_hosts,
    has_data,
    move_target,
    rank,
    refusal,
    start_blocker,
)
from .replicas import Replicas, covering, oldest

_RANK_DELAY = 3 * SECOND // 2
"""How long a host waits for each host that ranks before it (ns)."""
_MAX_RANK = 4
"""Caps that wait, because all the hosts before it may be unable to run the workload."""
_TARGET_HEAD_START = 10 * SECOND
"""How long the others wait for the target of a start or move, if it is online (ns)."""
_MOVE_TIMEOUT = 20 * SECOND
"""A move is abandoned if its target is not ready within this time (ns)."""
_POSITION_TIMEOUT = 5 * SECOND
"""How long a start, or the end of a run, waits for hosts to store its position (ns). A paused tree stores none."""
_RESTART_DELAY = Backoff(SECOND, 60 * SECOND)
"""Bounds of the exponential back-off before a command is restarted (ns)."""
_STABLE_RUN_TIME = 60 * SECOND
"""A run of this length (ns) resets the back-off."""
_MAX_FAILURES = 3
"""After this many early exits in a row, the workload is left to another host."""


class Phase(enum.Enum):
    """The state of a workload on this host."""

    ABSENT = "it does not run here"
    REQUESTING = "its lock is requested"
    RECORDING = "its lock is held, and the run is being recorded"
    RUNNING = "it runs here"
    PAUSING = "it has ended by itself, and will start again"
    ENDING = "it is being stopped"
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
    """An action for the controller to execute."""

    WAIT = "call `next_step` when something has changed, or soon"
    REQUEST = "request the lock, then call `requested`"
    RECORD = "write `record` by compare-and-swap, then wait for the next snapshot"
    START = "start the command, then call `started`"
    END = "stop the command; call `ended` when it has"
    SETTLE = "flush what the command has written to the other nodes, then call `settled`"
    RELEASE = "release the lock, then call `released`"


class WorkloadInstance:
    """Decides when this host acquires, starts, stops and releases one workload.

    The workload runs here only after its run is recorded, and until the lock ends. The record shows the next lock
    holder which position a host must hold to have the workload's last writes.
    """

    def __init__(self) -> None:
        self.phase = Phase.ABSENT
        self.record = Run()
        """What to write for `Step.RECORD`."""
        self.cpu_used: float | None = None
        self.memory_used: int | None = None
        self.incident: Incident | None = None
        """The last forced end, for the run record."""
        self._token = 0
        self._since = 0
        """When this phase began (ns)."""
        self._free_since: int | None = None
        """Since when this host could start it, and nobody has it (ns)."""
        self._retry_at = 0
        self._restarts, self._problem = 0, ""
        self._generation = 0
        """The generation of the workload that has run here last."""
        self._failures = 0
        """How often that has ended in a row, each time soon after its start."""
        self._gives_up = False
        """Whether another host has to try it."""
        self._cooldown_until = 0
        """When this host may try it again (ns)."""
        self._flushed: bool | None = None
        """Whether all nodes that are online have what it wrote last; None: unknown yet."""
        self._pending_move: tuple[int, int] | None = None
        """The generation of a move to another host, and when this host first saw it (ns)."""
        self._replicas = Replicas()
        self._synced_since: int | None = None
        """Since when this host could add a position to an idle record that has none (ns)."""

    @property
    def awaits_position(self) -> bool:
        """Whether the next step waits for a position, which takes less time than snapshots are usually apart."""
        return self.phase is Phase.RECORDING or (self.phase is Phase.SETTLING and self._flushed is not None)

    def next_step(self, inputs: PlacementInput, now: int, wall_time: float) -> Step:
        """The next step. ``now``: `boot_time`, in ns. ``wall_time``: seconds since 1970."""
        match self.phase:
            case Phase.ABSENT:
                return self._when_absent(inputs, now)
            case Phase.RECORDING:
                return self._when_recording(inputs, wall_time)
            case Phase.RUNNING | Phase.PAUSING:
                return self._when_running(inputs, now)
            case Phase.ENDING:
                return self._refresh_record(inputs, now)
            case Phase.SETTLING:
                return self._when_settling(inputs, wall_time)
        return Step.WAIT

    def _when_absent(self, inputs: PlacementInput, now: int) -> Step:
        workload = inputs.declared
        if inputs.holder or workload is None or workload.wanted == "stopped" or start_blocker(inputs):
            self._free_since = None
            if workload is None:
                return Step.WAIT
            return self._announce_ready(inputs) if inputs.holder else self._extend_replicas(inputs)
        if self._free_since is None:
            self._free_since = now
        target = move_target(workload, inputs.run)
        available = inputs.online - inputs.drained
        if target != inputs.host and target in available and now < self._free_since + _TARGET_HEAD_START:
            return self._extend_replicas(inputs)  # it may still lack something
        if now < self._cooldown_until and workload.generation == self._generation:
            return Step.WAIT
        # A tree that is still syncing may be about to get later writes from another replica.
        turn = min(rank(inputs), _MAX_RANK) + (inputs.tree_state not in (None, IN_SYNC))
        if now < max(self._retry_at, self._free_since + turn * _RANK_DELAY):
            return Step.WAIT
        self._enter(Phase.REQUESTING, now)
        return Step.REQUEST

    def _announce_ready(self, inputs: PlacementInput) -> Step:
        """Record that this host is ready, if it is the target of a move, or the workload's host is drained.

        Only then is the workload stopped.
        """
        run, host = inputs.run, inputs.host
        runs = run.host == inputs.holder and not run.ended_at
        target = move_target(inputs.declared, run)
        needed = target == host if target else run.host in inputs.drained and not can_leave(inputs)
        if not runs or not needed or run.successor == host or start_blocker(inputs):
            return Step.WAIT
        self.record = replace(run, successor=host)
        return Step.RECORD

    def _extend_replicas(self, inputs: PlacementInput) -> Step:
        """While the workload runs nowhere, a replica records the nodes that have caught up with it.

        It also adds a position to a record of 0.2.0, if no other replica is named, or one of them has the same tree.
        """
        run = inputs.run
        idle = run.ended_at or run.host == inputs.host
        if not (idle and inputs.host in run.replicas and has_data(inputs, inputs.host)):
            return Step.WAIT
        position, others = run.position, set(run.replicas) - {inputs.host}
        if position is None and inputs.tree_state == IN_SYNC and (not others or others & inputs.equal):
            # An earlier position of this host may lack what the sync has brought.
            self._synced_since = inputs.taken_at if self._synced_since is None else self._synced_since
            own = covering(inputs, run.tree, self._synced_since).get(inputs.host)
            position = None if own is None else own.position
        else:
            self._synced_since = None
        record = replace(run, replicas=tuple(sorted({*run.replicas, *inputs.equal})), position=position)
        if record == run:
            return Step.WAIT
        self.record = record
        return Step.RECORD

    def _when_recording(self, inputs: PlacementInput, wall_time: float) -> Step:
        workload = inputs.declared
        if inputs.run.token == self._token:
            return Step.START
        if inputs.taken_at < self._since:
            return Step.WAIT  # the last run may have ended, and its last changes may have come, after that snapshot
        if workload is None or workload.wanted == "stopped" or start_blocker(inputs):
            return self._release()
        held = covering(inputs, workload.tree, self._since)
        if inputs.host not in held and self._may_wait_for_position(inputs, workload.tree):
            return Step.WAIT
        if workload.generation != self._generation:
            self._generation, self._failures = workload.generation, 0
        start = oldest(held.values()) if inputs.host in held else None
        self._replicas = Replicas(inputs.equal, inputs.taken_at, start)
        position = _inherited_position(inputs, workload.tree) if start is None else start.position
        self.incident = last_incident(workload, inputs.run)
        self.record = Run(
            incident=self.incident,
            host=inputs.host,
            token=self._token,
            generation=workload.generation,
            tree=workload.tree,
            since=wall_time,
            launching=is_command_unit(workload),
            replicas=tuple(sorted({inputs.host, *inputs.equal})) if workload.tree else (),
            position=position,
            position_outdated=start is None and position is not None,
            declined="" if (target := move_target(workload, inputs.run)) == inputs.host else target,
        )
        return Step.RECORD

    def _may_wait_for_position(self, inputs: PlacementInput, tree: str) -> bool:
        return tree in inputs.positions and inputs.taken_at < self._since + _POSITION_TIMEOUT

    def _when_running(self, inputs: PlacementInput, now: int) -> Step:
        workload, run = inputs.declared, inputs.run
        superseded = run.token != self._token
        paused = self.phase is Phase.PAUSING
        if (
            workload is not None
            and not (superseded or paused)
            and move_target(workload, run) not in ("", inputs.host, run.successor)
        ):
            return self._await_target(inputs, workload.generation, now)
        if (
            superseded
            or workload is None
            or workload.wanted == "stopped"
            or workload.generation != run.generation
            or can_leave(inputs)
            or (paused and (workload.engine not in inputs.engines or refusal(inputs, inputs.host)))  # others may
        ):
            if paused:
                self._settle(now)
                return Step.SETTLE
            self._enter(Phase.ENDING, now)
            return Step.END
        if (step := self._refresh_record(inputs, now)) is not Step.WAIT:
            return step
        if paused and self._failures >= _MAX_FAILURES and eligible_hosts(inputs) != {inputs.host}:
            self._gives_up, self._cooldown_until = True, self._retry_at
            self._settle(now)
            return Step.SETTLE
        return Step.START if paused and now >= self._retry_at else Step.WAIT

    def _await_target(self, inputs: PlacementInput, generation: int, now: int) -> Step:
        """Keep running until the target of a move is ready. Abandon the move after `_MOVE_TIMEOUT`."""
        if self._pending_move is None or self._pending_move[0] != generation:
            self._pending_move = generation, now
        if now < self._pending_move[1] + _MOVE_TIMEOUT:
            return self._refresh_record(inputs, now)
        self._generation = generation
        self.record = replace(inputs.run, generation=generation, declined=move_target(inputs.declared, inputs.run))
        return Step.RECORD

    def _refresh_record(self, inputs: PlacementInput, now: int) -> Step:
        """Keep the run record current, also during shutdown, when the command may still write."""
        run = inputs.run
        lag_s = self._replicas.update(inputs, now)
        position, outdated = self._replicas.position(inputs, lag_s, now)
        handing_over = inputs.host in inputs.drained or move_target(inputs.declared, run)
        record = replace(
            run,
            successor=run.successor if handing_over else "",  # it may no longer be ready at the next drain
            incident=self.incident,
            launching=False,
            restarts=self._restarts,
            problem=self._problem if self.phase is Phase.PAUSING else "",
            replicas=tuple(sorted({inputs.host, *lag_s})) if run.tree else (),
            position=position,
            position_outdated=outdated,
            lag_s=lag_s,
            cpu_used=self.cpu_used,
            memory_used=self.memory_used,
        )
        if record == run or run.token != self._token:
            return Step.WAIT
        self.record = record
        return Step.RECORD

    def _when_settling(self, inputs: PlacementInput, wall_time: float) -> Step:
        run = inputs.run
        if self._flushed is None:
            return Step.SETTLE
        if inputs.taken_at < self._since:
            return Step.WAIT
        if run.token != self._token or run.ended_at:
            return self._release()
        # If this host has become partial during the run, a flush says nothing of its writes to excluded paths.
        hosts = {inputs.host, *(inputs.equal if self._flushed and inputs.host not in inputs.partial else ())}
        held = covering(inputs, run.tree, self._since)
        # This host may be shut down next, so the others must have stored the position before the lock is released.
        if (
            self._may_wait_for_position(inputs, run.tree)
            and (hosts & inputs.positions[run.tree].held.keys()) - held.keys()
        ):
            return Step.WAIT
        position = oldest(held.values()).position if inputs.host in held else _inherited_position(inputs, run.tree)
        self.record = replace(
            run,
            ended_at=wall_time,
            replicas=tuple(sorted(hosts)) if run.tree else (),
            position=position,
            position_outdated=position is not None and inputs.host not in held,
            lag_s={},
            problem=self._problem if self._gives_up else "",
            incident=self.incident,
        )
        return Step.RECORD

    def _settle(self, now: int) -> None:
        self._flushed = None
        self._enter(Phase.SETTLING, now)

    def _release(self) -> Step:
        self._enter(Phase.RELEASING, self._since)
        return Step.RELEASE

    # --- results of steps ---------------------------------------------------------------------------

    def requested(self, token: int, now: int) -> None:
        """The lock is held under this token; 0: somebody else has it, or it could not be requested."""
        self._token = token
        self._restarts, self._problem, self._gives_up = 0, "", False
        self.cpu_used = self.memory_used = None
        self._retry_at = now if token else now + _RESTART_DELAY.first
        self._enter(Phase.RECORDING if token else Phase.ABSENT, now)

    def started(self, now: int) -> None:
        """The command runs."""
        self._enter(Phase.RUNNING, now)

    def ended(self, now: int, exit_reason: str, healthy_for: int | None = None) -> None:
        """The command has ended, with everything that it had started. ``exit_reason``: for users.

        ``healthy_for``: how long it had worked (ns), if it hung. The time that it took to notice that does not count.
        """
        if self.phase is Phase.ENDING:
            self._settle(now)
            return
        run_time = now - self._since if healthy_for is None else healthy_for
        self._failures = 0 if run_time >= _STABLE_RUN_TIME else self._failures + 1
        self._retry_at = now + _RESTART_DELAY.delay(self._failures + 1)
        self._restarts, self._problem = self._restarts + 1, exit_reason
        self._enter(Phase.PAUSING, now)

    def settled(self, flushed: bool, now: int) -> None:
        """``flushed``: all nodes that are online have what the command has written."""
        self._flushed, self._since = flushed, now

    def released(self, now: int) -> None:
        """The lock is released, or has ended. Nothing of the workload runs here."""
        self._token, self._free_since, self._retry_at = 0, None, now
        self._enter(Phase.ABSENT, now)

    def _enter(self, phase: Phase, now: int) -> None:
        self.phase, self._since = PHASES.enter(self.phase, phase), now


def _inherited_position(inputs: PlacementInput, tree: str) -> Position | None:
    """The last run's position, for a record that gets no new one; None if this host's agent knows no positions.

    After a forced start, this host may lack it too. Then no host takes over by itself until a new one is recorded.
    """
    return inputs.run.position if inputs.run.tree == tree and tree in inputs.positions else None
