"""Storage of workload declarations in quorum settings, changed by compare-and-swap."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from shlex import quote

import msgspec
from msgspec.structs import replace

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.quorum import (
    GetSettingQuery,
    LocksInfo,
    LocksQuery,
    SetSettingQuery,
    SettingInfo,
    SettingsInfo,
    SettingsQuery,
)
from l2sync.schema.requests import StatusQuery, TreeHostsQuery
from l2sync.schema.status import Status
from l2sync.schema.workloads import (
    DECLARED,
    DEFAULT_USER,
    DRAINED,
    LAST_RUN,
    LOCK,
    Run,
    Workload,
    decode_run,
    decode_workload,
    encode_workload,
    is_command_unit,
    objection,
    unit_of,
)

from .placement import PlacementInput, stale_reason
from .positions import query_positions

CANNOT_START = "cannot_start"
"""The key of a declaration's ``extra`` with the reason why it may be stored, but not started."""
_MAX_ATTEMPTS = 20


class WorkloadStore:
    """Reads and changes declarations, through this host's agent.

    Every method raises NoAgent if no agent answers, and RequestFailed. Its code is ``exists``, ``not_found``,
    ``bad_request`` (the text says what is wrong), ``no_majority``, or one of the agent's.
    """

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent

    async def all(self) -> dict[str, Workload]:
        """All declarations by name, in the order in which they were added."""
        found = await self._agent.ask(SettingsQuery(DECLARED), SettingsInfo)
        workloads = filter(None, map(declared, found.settings))
        return {one.name: one for one in sorted(workloads, key=lambda one: one.number)}

    async def get(self, name: str) -> Workload:
        """One declaration. Code ``not_found``: there is none of this name."""
        return (await self._read(name))[0]

    async def last_run(self, name: str) -> Run:
        """The last run of a workload. Its host is empty if it has never run."""
        setting = await self._agent.ask(GetSettingQuery(LAST_RUN + name), SettingInfo)
        return last_run(setting) if setting.version else Run()

    async def add(self, workload: Workload) -> Workload:
        """Declare a workload; returns it with its number. Code ``exists``: its name is taken."""
        now = time.time()
        if is_command_unit(workload):
            workload = replace(workload, user=workload.user or DEFAULT_USER)
        new = _checked(replace(workload, number=0, created_at=now, updated_at=now, rights=workload.rights or "basic"))
        await self._refuse_unknown_tree(new.tree)
        await self._refuse_shared(new)
        await self._refuse_drained(new.host)
        try:
            return await self._write(new, 0)
        except RequestFailed as error:
            if error.code != "changed":
                raise
            raise RequestFailed("exists", f"there is a workload {new.name} already") from None

    async def change(self, name: str, change: Callable[[Workload], Workload]) -> Workload:
        """Replace a declaration by what ``change`` makes of it. It is called again if somebody else was faster.

        Name, number, rights and the time of creation stay as they are.
        """
        for _ in range(_MAX_ATTEMPTS):
            before, version = await self._read(name)
            immutable = {"name": name, "number": before.number, "created_at": before.created_at}
            new = _checked(replace(change(before), **immutable, rights=before.rights, updated_at=time.time()))
            if new.tree != before.tree:
                await self._refuse_unknown_tree(new.tree)
            if _unit_key(new) != _unit_key(before):
                await self._refuse_shared(new)
            try:
                return await self._write(new, version)
            except RequestFailed as error:
                if error.code != "changed":
                    raise
        raise RequestFailed("failed", f"{name} keeps being changed by other commands; try again")

    async def start(self, name: str, host: str = "", force: bool = False) -> Workload:
        """Start a workload, on this host if one is named and it isn't running.

        ``force``: that host may start it from its tree as it is. What the workload wrote last may be missing there.
        """
        await self._refuse_drained(host)

        def change(old: Workload) -> Workload:
            new_generation = force or (
                old.wanted == "stopped" and host != ""
            )  # others let the host of a new generation go first
            generation = old.generation + new_generation
            return replace(old, wanted="running", host=host or old.host, forced=force, generation=generation)

        return await self.change(name, change)

    async def stop(self, name: str) -> Workload:
        """Stop a workload until it is started again."""
        return await self.change(name, lambda old: replace(old, wanted="stopped"))

    async def restart(self, name: str) -> Workload:
        """Restart a workload, on the same host if possible."""
        run = await self.last_run(name)

        def change(old: Workload) -> Workload:
            host = old.host and (run.host or old.host)  # the host that was named may have failed since
            return replace(old, wanted="running", host=host, generation=old.generation + 1)

        return await self.change(name, change)

    async def move(self, name: str, host: str) -> Workload:
        """Move a workload to this host. Refused if the host is offline, or may lack the workload's last writes."""
        workload, run = await self.get(name), await self.last_run(name)
        status = await self._agent.ask(StatusQuery(), Status)
        online = frozenset({status.node.name, *(peer.name for peer in status.peers if peer.state == "online")})
        if host not in online:
            raise RequestFailed("failed", f"no host {host} is online: see l2sync status")
        await self._refuse_drained(host)
        positions = (await query_positions(self._agent, [run])).positions
        inputs = PlacementInput(
            status.node.name, workload, run, online=online, positions=positions, agent_since=status.node.since
        )
        # A host that is about to store the position of a running workload says so itself when it is ready.
        is_current = host in run.replicas and not run.ended_at and await self._is_locked(name)
        if not is_current and (reason := stale_reason(inputs, host)):
            raise RequestFailed("failed", reason)

        def change(old: Workload) -> Workload:
            return replace(old, wanted="running", host=host, forced=False, generation=old.generation + 1)

        return await self.change(name, change)

    async def remove(self, name: str) -> None:
        """Remove a declaration. The host that runs the workload stops it."""
        _, version = await self._read(name)
        await self._agent.ask(SetSettingQuery(DECLARED + name, None, version), SettingInfo)
        with contextlib.suppress(RequestFailed):
            run = await self._agent.ask(GetSettingQuery(LAST_RUN + name), SettingInfo)
            # While it runs, or ends, its host has the lock, and deletes this afterwards.
            if run.version and not await self._is_locked(name):
                await self._agent.ask(SetSettingQuery(LAST_RUN + name, None, run.version), SettingInfo)

    async def _refuse_shared(self, workload: Workload) -> None:
        """Refuse a second workload with the same machine or unit: two hosts would run it at once."""
        for other in (await self.all()).values() if workload.engine != "process" else ():
            if other.name != workload.name and _unit_key(other) == _unit_key(workload):
                raise RequestFailed("failed", f"{unit_of(workload)} is already used by the workload {other.name}")

    async def _refuse_unknown_tree(self, tree: str) -> None:
        """Refuse a tree that no host is known to have: the workload would wait for ever."""
        if not tree:
            return
        status = await self._agent.ask(StatusQuery(), Status)
        own = [one.name for one in status.trees]
        if tree in own:
            return
        try:
            hosts = await self._agent.ask(TreeHostsQuery(tree), list[str])
            if hosts:
                return
        except RequestFailed as error:
            if error.code != "bad_request":
                raise
            return  # an agent of an earlier release can't tell
        away = ", ".join(one.name for one in status.attendance.away)
        unknown = f", unless it is one that is away ({away})" if away else ""
        remedy = f"name one that exists (here: {', '.join(own) or 'none'}), or add it to a host first"
        raise RequestFailed("bad_request", f"no host has a tree {tree}{unknown}: {remedy}")

    async def _refuse_drained(self, host: str) -> None:
        if host and (await self._agent.ask(GetSettingQuery(DRAINED + host), SettingInfo)).version:
            raise RequestFailed("failed", f"{host} is drained: first run l2sync workload undrain {quote(host)}")

    async def _is_locked(self, name: str) -> bool:
        locks = (await self._agent.ask(LocksQuery(LOCK + name), LocksInfo)).locks
        return any(f"name {LOCK}{name}" in one.resources for one in locks)

    async def _read(self, name: str) -> tuple[Workload, int]:
        setting = await self._agent.ask(GetSettingQuery(DECLARED + name), SettingInfo)
        found = declared(setting)
        if found is None:
            raise RequestFailed("not_found", f"there is no workload {name}: see l2sync workload list")
        return found, setting.version

    async def _write(self, workload: Workload, version: int) -> Workload:
        query = SetSettingQuery(DECLARED + workload.name, encode_workload(workload), version)
        written = await self._agent.ask(query, SettingInfo)
        return replace(workload, number=workload.number or written.version)


def declared(setting: SettingInfo) -> Workload | None:
    """The declaration in a setting; None if there is none that this version understands.

    Versions are never used twice. So the first version of a setting is the workload's number, and each change keeps it.
    """
    try:
        workload = decode_workload(setting.value)
    except msgspec.DecodeError:
        return None
    return replace(workload, number=workload.number or setting.version)


def _unit_key(workload: Workload) -> tuple[str, str]:
    return workload.engine, unit_of(workload) if workload.engine != "process" else ""


def last_run(setting: SettingInfo, workload: Workload | None = None) -> Run:
    """The last run in a setting. If this version does not understand it, no host is known to have what was written."""
    try:
        return decode_run(setting.value)
    except msgspec.DecodeError:
        return Run(host="?", tree=workload.tree if workload else "", replicas=("?",))


def _checked(workload: Workload) -> Workload:
    """The workload, if it can be one. Raises RequestFailed."""
    if workload.wanted == "running" and CANNOT_START in workload.extra:
        raise RequestFailed("bad_request", f"{workload.name} can't be started: {workload.extra[CANNOT_START]}")
    if reason := objection(workload):
        raise RequestFailed("bad_request", reason)
    try:
        return decode_workload(msgspec.json.encode(workload))
    except msgspec.DecodeError as error:
        raise RequestFailed("bad_request", str(error)) from None
