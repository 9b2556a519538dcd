"""Runs one scenario. The process is not used for anything else afterwards."""

from __future__ import annotations

import gc
import logging
import os
import signal
import sys
import traceback
from collections.abc import Awaitable, Callable
from enum import Enum
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

import structlog
import trio
from msgspec.structs import replace

from l2sync.agent import node_runtime
from l2sync.base.transitions import observed
from l2sync.schema.status import Status

from . import kernel
from .disk import ancestors, is_copy
from .exemptions import Exemption
from .host import Host, current_agent, replace_io
from .ignoring_hosts import IgnoringWorld
from .kernel import SECOND
from .operations import Commands, act_at_once, carry_out
from .partial_hosts import PartialWorld
from .releases import Release
from .rights_judges import is_replaceable, would_hand_over
from .scenario import Operation, Outcome, Scenario
from .simulated_hashing import SimulatedHashing
from .simulated_names import has_names
from .simulated_staging import SimulatedStaging
from .world import Trouble, World

CONVERGENCE = 90 * SECOND
"""How long the hosts may take to agree once all faults have ended."""
_CALM_S = 1.5
"""For how long they must then stay in sync."""
_CPU_S = 60
_HOME = Path("/dev/shm")
"""A tmpfs of the run's own is mounted there."""
_WARM_UP = Scenario(
    0,
    3,
    operations=tuple(Operation("save", number % 3, f"d/{number}", after_ms=60) for number in range(12)),
    released=(2,),
)


def prepare(warm_ups: int) -> None:
    """Do once what all runs need. A warm-up fills the libraries' caches, and more of them specialize more bytecode."""
    replace_io()
    os.umask(0o022)
    for scenario in (replace(_WARM_UP, release=Release.V0_3_0), *[_WARM_UP] * warm_ups):
        _run(scenario, lambda outcome: sys.exit(f"{outcome.judge}: {outcome.fault}"), _warm_up)


def run(scenario: Scenario, finish: Callable[[Outcome], NoReturn]) -> None:
    """``finish`` gets the outcome, and must end the process."""
    signal.setitimer(signal.ITIMER_PROF, _CPU_S)
    _run(scenario, finish, _judge)


def _run(scenario: Scenario, finish: Callable[[Outcome], NoReturn], main: Callable[[World], Awaitable[None]]) -> None:
    kernel.own_mounts()
    kernel.mount_tmpfs(_HOME, 1 << 20)
    kind = PartialWorld if scenario.excludes else IgnoringWorld if scenario.ignores else World
    world = kind(scenario, _HOME, finish)
    if scenario.hashing_ms:
        SimulatedHashing(scenario.seed, scenario.hashing_ms, lambda: world.working).install()
    SimulatedStaging(scenario.seed, scenario.staging_ms, lambda: world.working).install()
    if scenario.batch_entries:
        node_runtime.NodeSettings = partial(node_runtime.NodeSettings, batch_entries=scenario.batch_entries)
    if has_names(scenario):
        world.names.install()
    gc.disable()  # when it runs depends on what the process did before it forked
    scheduling = import_module("trio._core._run")  # as pytest-trio does for Hypothesis
    scheduling._ALLOW_DETERMINISTIC_SCHEDULING = True  # noqa: SLF001
    scheduling._r.seed(scenario.seed)  # noqa: SLF001
    structlog.configure([partial(_log, world)], structlog.make_filtering_bound_logger(logging.INFO))
    signal.signal(signal.SIGPROF, lambda _, frame: world.fail("errors", "no end: " + _stack(frame)))
    with observed(partial(_transition, world)):
        trio.run(_with_agents, main, world, clock=world.timeline, instruments=[world.timeline])


def _stack(frame: Any) -> str:
    return "".join(traceback.format_stack(frame, limit=12))


def _log(world: World, logger: object, level: str, fields: dict[str, Any]) -> NoReturn:
    """Put an agent's log into the history. An unexpected exception is a fault, and so is a protocol violation."""
    agent, error = current_agent(), fields.pop("exc_info", None)
    text = " ".join(str(value) if key == "event" else f"{key}={value}" for key, value in fields.items())
    world.note(agent.host.name if agent else "", f"  {level}: {text}")
    if error and agent is not None and not agent.host.runs_0_2_0:
        error = error if isinstance(error, BaseException) else sys.exception()
        world.fail("errors", f"{agent.host.name}: {fields['event']}: " + "".join(traceback.format_exception(error)))
    if agent and fields["event"] in ("waiting_at_start", "waiting_for_link", "started"):
        agent.is_waiting = fields["event"] != "started"
    if agent and fields["event"] == "started":
        agent.host.started_at.append(world.now)
    if agent and fields["event"] == "tree_joined":
        agent.host.joined_at = world.now
    if agent and fields["event"] in ("peer_online", "peer_offline"):
        world.is_online[agent.host, fields["peer"]] = fields["event"] == "peer_online"
    if agent and fields["event"] == "index_not_writable" and agent.host.runs_0_2_0 and agent.host.full:
        world.index_refused.setdefault(agent.host.number, world.now)
    if agent and fields["event"] == "private_directory_restored":  # `chown -R` has cost it all that was staged
        if not any(
            op.do in ("chown_all", "chmod_all", "setfacl_all", "wipe") and not op.path
            for op in world.scenario.operations
        ):
            world.fail("errors", f"{agent.host.name} distrusts a private directory that no user has changed")
        world.troubles.append(Trouble(agent.host, "untrusted", world.now - 5 * SECOND, world.now))
    if agent and "no space left" in str(fields.get("reason")).lower():
        world.space.ran_out(agent.host)
    if agent and fields["event"] == "deletion_waits":
        world.in_grace.add(agent.host)
    if agent and fields["event"] == "tree_held":
        world.held_since.setdefault(agent.host, world.now)
        if fields["reason"].startswith("held"):
            world.whole_holds.append(Trouble(host=agent.host, kind="hold", start=world.now))
    if agent and fields["event"] == "tree_released":
        world.hold_ended(agent.host, has_lapsed=fields["reason"].endswith("files are back"))
    if agent and fields["event"] == "peer_misbehaves":
        pair = (host for host in world.hosts if host is agent.host or host.name == fields["peer"])
        if not any(host.runs_0_2_0 for host in pair):
            world.fail("errors", text)
    raise structlog.DropEvent


def _transition(world: World, table: Any, before: Enum, after: Enum) -> None:
    world.transitions.add(transition := f"{table.name}: {before.name} to {after.name}")
    if not table.allows(before, after):
        world.fail("errors", f"a transition that its table lacks: {transition}")


async def _with_agents(main: Callable[[World], Awaitable[None]], world: World) -> None:
    async with trio.open_nursery() as world.agents:
        await world.guarded(partial(main, world))


async def _warm_up(world: World) -> None:
    await _play(world)
    for host in world.hosts:
        await host.end(kill=False)


async def _judge(world: World) -> None:
    await _play(world)
    world.judged["convergence"] += 1
    for judge in world.judges:
        judge.converged()
    world.finish()


async def _play(world: World) -> None:
    first, *others = world.hosts
    world.user_acted(first)
    for op in world.scenario.initial:
        act_at_once(first, op)
    await first.start()
    for host in others:
        world.agent_worked(host, commanded=False)
        host.configure(invited=not host.runs_0_2_0)
        await host.start()
    await _converge(world, 0)
    world.began = world.now
    world.note("", "the scenario begins")
    async with trio.open_nursery() as operations:
        for op in world.scenario.operations:
            await trio.sleep(max(op.after_ms, 0.01) / 1000)
            operations.start_soon(world.guarded, partial(carry_out, world, op))
    world.note("", "all faults have ended")
    await _converge(world, _CALM_S)


async def _converge(world: World, calm_s: float) -> None:
    """Return when all trees have been equal for a time, and all agents say so."""
    began, pause, calm, has_restarted, has_repeated = world.now, 0.4, False, False, False
    while True:
        for _ in range(8):  # a status is expensive
            await trio.sleep(calm_s if calm else pause)
            if calm or world.difference() is None:
                break
        statuses = [await _attend(world, host) for host in world.hosts]
        lacking = world.difference() or next(filter(None, map(_not_in_sync, world.hosts, statuses, strict=True)), None)
        if lacking is None and (calm or not calm_s):
            return
        if lacking is not None and world.now - began > CONVERGENCE:
            if not has_restarted and (stale := world.needing_full_scan()):
                for host, reason in stale.items():
                    world.excuse_difference(reason)
                    await carry_out(world, Operation("restart", host.number))
                began, has_restarted = world.now, True
                continue
            if stuck := _stuck_on_rights(world, statuses):
                for host in stuck:
                    world.excuse_difference(Exemption.OF_0_2_0 if host.runs_0_2_0 else Exemption.OF_0_3_0)
                    await carry_out(world, Operation("restart", host.number, n=1))
                began = world.now
                continue
            for host, status in zip(world.hosts, statuses, strict=True):
                host.note(f"status: {_not_in_sync(host, status) or 'in sync'}")
            _end_if_refused_rightly(world, statuses)
            if has_repeated or not await _repeat_unproven_chowns(world, statuses):
                world.fail("convergence", lacking)
            began, has_repeated = world.now, True
        calm, pause = lacking is None, min(pause * 1.2, 1)


def _stuck_on_rights(world: World, statuses: list[Status | None]) -> list[Host]:
    """The hosts whose old agent lists a directory as failing, of which a user has changed the rights."""
    changed = {act.path for act in world.record.acts if act.is_of_rights and act.after.kind == "dir"}
    pairs = ((host, status) for host, status in zip(world.hosts, statuses, strict=True) if status and host.is_old)
    return [host for host, status in pairs if any(failure.path in changed for failure in status.trees[0].failing)]


def _end_if_refused_rightly(world: World, statuses: list[Status | None]) -> None:
    """End the run without a fault if the trees differ only in directories that must wait.

    Paths above and below those may wait with them. A status must name each.
    """
    refused = {
        failure.path
        for host, status in zip(world.hosts, statuses, strict=True)
        for failure in (status.trees[0].failing if status else ())
        if "by hand" in failure.reason and would_hand_over(world, host, failure.path)
    }
    failing = {failure.path for status in filter(None, statuses) for failure in status.trees[0].failing}
    waiting = {path for path in failing if not refused.isdisjoint(ancestors(path))}
    refused |= waiting | failing.intersection(above for path in refused for above in ancestors(path))
    refused |= {f".l2sync/conflicts/*/{path.rpartition('/')[2]}" for path in waiting if is_copy(path)}
    if refused and world.difference(refused) is None:
        world.excuse_difference(Exemption.PRIVATE_DIRECTORY)
        world.finish()


async def _repeat_unproven_chowns(world: World, statuses: list[Status | None]) -> bool:
    """Repeat a directory's ``chown`` where the status asks for it, if an old agent's rights of it came in between.

    Their versions don't prove that the directory has kept its inode. Returns whether there was any.
    """
    repeated = list[Operation]()
    for host, status in zip(world.hosts, statuses, strict=True):
        for failure in status.trees[0].failing if status else ():
            acts = [act for act in world.record.by_path[failure.path] if act.is_of_rights]
            chowns = [act for act in acts if act.host != host.number and act.after.uid != act.before.uid]
            here = world.record.disks[host.number].view.get(failure.path)
            is_private = here is not None and here.kind == "dir" and here.mode & 0o005 != 0o005
            if not (chowns and is_private and is_replaceable(world.record, failure.path, here)):
                continue
            involved = [act for act in acts if act is chowns[-1] or act.is_concurrent(chowns[-1])]
            is_unproven = any(world.hosts[act.host].ran(world.scenario.release, act.time) for act in involved)
            if is_unproven and "by hand" in failure.reason:
                world.excuse_difference(Exemption.OF_0_2_0 if world.scenario.has_0_2_0 else Exemption.OF_0_3_0)
                repeated.append(Operation("chown", host.number, failure.path, n=chowns[-1].after.uid))
    for operation in repeated:
        await carry_out(world, operation)
    return bool(repeated)


async def _attend(world: World, host: Host) -> Status | None:
    """Ask for the status. End a pause whose `resume` has met no agent, and decide what is held with good reason.

    Take back a restore that was interrupted.
    """
    with trio.move_on_after(10):
        if (status := await world.status(host)) is not None:
            tree = status.trees[0]
            if tree.paused_until is not None:
                await Commands(host).resume()
            for failure in tree.failing:
                if isinstance(world, PartialWorld | IgnoringWorld):
                    world.attend(host, failure.path, failure.reason)
            for problem in (problem for problem in status.problems if problem.code == "restore"):
                await Commands(host).take_back(problem.text)
            asks = host.in_doubt and any(problem.code == "held" for problem in status.problems)
            if asks or any(held.by == host.name for held in tree.held):
                host.note(f"held: {'; '.join(status.reasons)}")
                await Commands(host).decide(Operation("decide", n=world.scenario.approve))
        return status
    return None


def _not_in_sync(host: Host, status: Status | None) -> str | None:
    if status is None:
        return f"{host.name} does not answer"
    if status.in_sync and status.attendance.here == len(host.world.hosts) - 1:
        return None
    return f"{host.name} says {status.verdict}: {'; '.join(status.reasons)}"
