"""Answers the control socket's requests to the quorum."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from shlex import quote

from l2sync.agent.quorum.client import INCOMPATIBLE, IncompatibleMember, QuorumClient
from l2sync.agent.quorum.common_settings import BAN, DROP_KEY, objection
from l2sync.agent.quorum.member import QuorumError, QuorumMember
from l2sync.agent.quorum.recovery import recover, take_backup
from l2sync.base.error_text import reason_of
from l2sync.cluster import MAX_BANS_BY_ONE
from l2sync.consensus import QuorumStatus
from l2sync.consensus.foreign import is_foreign, is_url
from l2sync.process.boot_clock import boot_time
from l2sync.replicated import (
    AcquireLock,
    DeleteSetting,
    GetSetting,
    ListLocks,
    ListSettings,
    LockState,
    LockStates,
    Refused,
    ReleaseLock,
    ReplicatedState,
    Resource,
    Result,
    SetSetting,
    Setting,
    Settings,
)
from l2sync.replicated.lock_queue import LockQueue
from l2sync.schema.gate import GateQuery
from l2sync.schema.quorum import (
    BackupInfo,
    GetSettingQuery,
    LeaseInfo,
    LeaseQuery,
    LocksInfo,
    LocksQuery,
    MemberInfo,
    QuorumBackupQuery,
    QuorumInfo,
    QuorumMemberQuery,
    QuorumQuery,
    QuorumRecoverQuery,
    QuorumRestoreQuery,
    QuorumStartQuery,
    QuorumStatusQuery,
    ReleaseLeaseQuery,
    RenewLeaseQuery,
    SetSettingQuery,
    SettingInfo,
    SettingsInfo,
    SettingsQuery,
)
from l2sync.schema.requests import Reply, success
from l2sync.schema.segment_locks import of_segments
from l2sync.schema.status import ProblemInfo, WorkloadState

from .gate_requests import GateRequests
from .path_names import PathNames, Refusal
from .quorum_health import Contact, WorkloadFilter, contact_of, membership_note, quorum_problems
from .workload_states import drained_hosts, workload_states

_TIMEOUT_S = 5.0
"""How long the quorum has for a request. A new master is elected within 2 s."""
_MEMBERS_TIMEOUT_S = 8.0
"""The same for changes of the member list. A host that is added first needs the whole state."""
_STATUS_TIMEOUT_S = 1.0
"""The status reports an election, and does not wait for its end. Code that acts on locks uses `LocksQuery`."""
_FOREIGN = (
    "a program that is not l2sync, and stores nothing on disk; if a majority needed its vote for a change, and it "
    "fails before others have the change, the change may be lost"
)


class QuorumRequests:
    """``away`` returns the names of this cluster's nodes that are offline. ``gate``: for members at URLs.

    ``prepare`` returns the value to store for one that a user has given. It raises ValueError if hosts could not obey
    that setting now.
    """

    def __init__(
        self,
        client: QuorumClient,
        cluster: str,
        naming: PathNames,
        away: Callable[[], list[str]],
        gate: GateRequests,
        prepare: Callable[[str, bytes], bytes],
    ) -> None:
        self._client = client
        self.cluster = cluster
        """The cluster's name."""
        self.counters = client.member.counters
        """What this host's member has counted. Empty if there is none."""
        self._naming = naming
        self._away = away
        self._gate = gate
        self._prepare = prepare
        self._known: tuple[ReplicatedState, int, tuple[WorkloadState, ...], tuple[str, ...]] | None = None
        """The workloads and the drained hosts of a state at a revision."""
        self._workload_filter = WorkloadFilter()

    def problem(self) -> str | None:
        """Why this host's member of the quorum does not work; None if it does, or if there is none. Never raises."""
        member = self._client.member
        try:
            return _lost(member.lost) or member.problem()
        except Exception as error:  # the status of the sync does not depend on the quorum
            return f"an error in the quorum: {reason_of(error)}"

    def master(self) -> str | None:
        """The master of the quorum; None if there is none, or no quorum. Never raises."""
        try:
            return self._client.member.master()
        except Exception:  # `problem` tells of it
            return None

    def workloads(self) -> tuple[WorkloadState, ...]:
        """The workloads of the cluster, if this host is a member."""
        return self._workload_filter.correct(self._recorded()[0], self._contact()[1], boot_time())

    def majority_problems(self) -> Iterable[ProblemInfo]:
        """That the majority is lost, or at risk, if this host is a member."""
        status, contact = self._contact()
        return quorum_problems(status, contact, self.workloads() if contact is Contact.NO_MAJORITY else ())

    def _contact(self) -> tuple[QuorumStatus | None, Contact]:
        member = self._client.member
        try:
            status, failing = member.status(), member.problem() is not None
        except Exception:  # `problem` tells of it
            return None, Contact.STALE
        had_master = member.counters["quorum_masters"] > 0
        return status, contact_of(status, failing=failing, stuck=member.stuck is not None, had_master=had_master)

    def membership_note(self, node: str) -> str:
        """A warning if a node is, or may be, a member of the quorum; else empty."""
        return membership_note(node, self._client.member.status(), self.master() is not None)

    def _recorded(self) -> tuple[tuple[WorkloadState, ...], tuple[str, ...]]:
        state, known = self._client.member.state, self._known
        if known is None or known[0] is not state or known[1] != state.revision:
            # A status may be asked for many times a second, and there may be thousands of workloads.
            known = self._known = state, state.revision, workload_states(state), drained_hosts(state)
        return known[2:]

    def drained(self) -> tuple[str, ...]:
        """The hosts that are drained of workloads, if this host is a member."""
        return self._recorded()[1]

    async def answer(self, query: QuorumQuery | GateQuery) -> Reply:
        """Carry out a request. Raises Refusal."""
        try:
            if not isinstance(query, GateQuery):
                return success(await self._answer(query))
            return success(await self._gate.answer(query))
        except QuorumError as error:
            # A request for a lock that may have been queued all the same ends by itself.
            unsure = error.unsure and isinstance(query, SetSettingQuery | QuorumMemberQuery)
            told = f"{error}; the change may still have been made" if unsure else str(error)
            raise Refusal("no_majority" if error.no_majority or error.unsure else "failed", told) from None

    async def _answer(self, query: QuorumQuery) -> object:
        match query:
            case QuorumStartQuery(anyway):
                await self._client.start(self.cluster, None if anyway else self._away())
            case QuorumRecoverQuery(wait_s):
                return await recover(self._client, self.cluster, None, wait_s)
            case QuorumRestoreQuery(content, wait_s):
                return await recover(self._client, self.cluster, content, wait_s)
            case QuorumBackupQuery(stale):
                return BackupInfo(await take_backup(self._client, stale))
            case GetSettingQuery(name, stale=True):
                return _setting(await self._client.member.read_stale(GetSetting(name)))
            case SettingsQuery(prefix, stale=True):
                return _settings(await self._client.member.read_stale(ListSettings(prefix)))
            case QuorumMemberQuery(node, add):
                await (self._add if add else self._client.remove)(node, _MEMBERS_TIMEOUT_S)
            case QuorumStatusQuery():
                return await self._status()
            case LocksQuery(prefix, known):
                locks = await self._client.ask(ListLocks(prefix, known), _TIMEOUT_S)
                assert isinstance(locks, LockStates)
                return LocksInfo(tuple(map(_lease, locks.locks)), locks.digest)
            case LeaseQuery():
                return await self._lock(query)
            case RenewLeaseQuery(token, wait_s):
                return _lease(await self._client.renew(token, wait_s, _TIMEOUT_S))
            case ReleaseLeaseQuery(token):
                await self._change(ReleaseLock(token))
            case GetSettingQuery(name):
                return _setting(await self._client.ask(GetSetting(name), _TIMEOUT_S))
            case SetSettingQuery():
                return await self._set(query)
            case SettingsQuery(prefix, after, wait_s):
                return _settings(await self._client.settings(prefix, after, wait_s, _TIMEOUT_S))
        return None

    async def _add(self, node: str, timeout_s: float) -> None:
        """Add a member. If it is at a URL and can't be reached, say why."""
        if "://" in node and not is_url(node):
            raise Refusal("failed", f"{node} is not the URL of a host, such as http://10.0.0.9:10000, without a path")
        if is_url(node) and not self._gate.carrier.has_gate and self._calls(node):
            raise QuorumError(f"{node}: {self._gate.carrier.problem(node)}")
        try:
            await self._client.add(node, timeout_s)
        except QuorumError as error:
            status = self._client.member.status()
            if not is_url(node) or status is None or isinstance(error, IncompatibleMember):
                raise
            if status.role != "master":
                if status.master is None:
                    raise
                told = (
                    f"{error}; the master, which has to reach it, may know why: repeat the command on {status.master}"
                )
                raise QuorumError(told, error.no_majority, error.unsure) from None
            if (problem := self._gate.carrier.problem(node)) is None:
                raise
            raise QuorumError(f"{node}: {problem}", error.no_majority, error.unsure) from None

    def _calls(self, node: str) -> bool:
        """Whether this host, as the master, has to reach a node before it can add it."""
        status = self._client.member.status()
        return status is not None and status.role == "master" and node not in [one.address for one in status.members]

    async def _change(self, change: ReleaseLock | SetSetting | DeleteSetting) -> Result:
        return _done(await self._client.change(change, _TIMEOUT_S))

    async def _lock(self, query: LeaseQuery) -> LeaseInfo:
        resources = [Resource("name", name.encode()) for name in query.names]
        resources += [Resource("lead", name.encode()) for name in query.leads]
        placed = self._naming.place(query.paths) if query.paths else {}
        resources += [Resource(f"tree:{tree}", bytes(path)) for tree, paths in placed.items() for path in paths]
        name = self._client.member.name
        holder = f"{name} ({query.purpose})" if query.purpose else name
        holder = holder.encode()[: LockQueue.MAX_HOLDER].decode(errors="ignore")
        change = AcquireLock(holder, tuple(resources), int(query.ttl_s * 1e9), wait=True)
        return _lease(_done(await self._client.lock(change, _TIMEOUT_S)))

    async def _set(self, query: SetSettingQuery) -> SettingInfo:
        name, value, version = query.name, query.value, query.version
        if value is not None:
            if reason := self._objection(name, value):
                raise Refusal("failed", reason)
            if name.startswith(BAN):
                await self._check_room_for_ban(name)
            try:
                value = self._prepare(name, value)
            except ValueError as error:
                raise Refusal("failed", str(error)) from None
        result = await self._change(DeleteSetting(name, version) if value is None else SetSetting(name, value, version))
        assert isinstance(result, Setting)
        if not result.done:
            now = f"has version {result.version}" if result.version else "does not exist"
            raise Refusal("changed", f"{name} {now}, not version {version}")
        return _setting(result)

    async def _check_room_for_ban(self, name: str) -> None:
        """Raise Refusal if the master could not apply this ban besides the others."""
        bans = await self._client.ask(ListSettings(BAN), _TIMEOUT_S)
        assert isinstance(bans, Settings)
        names = {one.name for one in bans.settings}
        if name not in names and len(names) >= MAX_BANS_BY_ONE:
            remedy = f"delete one of those that l2sync setting list {BAN} shows"
            raise Refusal("failed", f"settings can ban {MAX_BANS_BY_ONE} nodes at most: {remedy}")

    def _objection(self, name: str, value: bytes) -> str | None:
        """Why agents could not obey this setting. None: they can, as far as is known here, or it is none of theirs."""
        if reason := objection(name, value):
            return reason
        node, status = name.removeprefix(BAN), self._client.member.status()
        if node != name and status is not None and node in [one.address for one in status.members]:
            remedy = f"first run l2sync quorum remove {quote(node)}"
            return f"{node} is a member of the quorum, and members cannot be banned by a setting: {remedy}"
        if name == DROP_KEY and (away := self._away()):
            return f"{', '.join(away)} may still use this key: wait until it is online, or run l2sync forget"
        return None

    # --- status -----------------------------------------------------------------------------------

    async def _status(self) -> QuorumInfo:
        member = self._client.member
        status = member.status()
        if status is None and (member.lost is not None or member.master() is None):
            return QuorumInfo("none", problem=_lost(member.lost))
        try:
            found = await self._client.ask(ListLocks(), _STATUS_TIMEOUT_S)
            known = map(_lease, found.locks if isinstance(found, LockStates) else ())
            locks = tuple(one for one in known if not of_segments(one.resources))  # `l2sync segments` tells of these
            problem = ""
        except QuorumError:
            locks, problem = None, member.majority()
        if status is None:
            return QuorumInfo("none", master=member.master(), locks=locks, problem=problem)
        status = member.status() or status
        return QuorumInfo(
            role=status.role,
            cluster=status.cluster,
            master=status.master,
            instance=status.instance,
            decided=status.decided,
            needed=status.needed,
            members=tuple(_members(status, member)),
            awaited=status.awaited,
            locks=locks,
            problem=problem,
            votes=member.stuck is None,
            notes=tuple(self._notes(status)),
        )

    def _notes(self, status: QuorumStatus) -> Iterable[str]:
        """What users have to know about members at URLs, and about hosts that can't be added again."""
        for name in status.outdated:
            yield f"{name} answers, but its version can't read the quorum's queues: upgrade it, and it is added again"
        for one in status.members:
            if not is_url(one.address):
                continue
            # What hindered this host before is no news once the master hears the member.
            of_interest = one.address not in status.here or not self._gate.carrier.has_gate
            if one.address in status.incompatible:
                yield f"{one.address} does not count: it {INCOMPATIBLE}"
            elif of_interest and (problem := self._gate.carrier.problem(one.address)):
                yield f"{one.address}: {problem}"
        if foreign := [one.address for one in status.members if is_foreign(one)]:
            yield f"{', '.join(foreign)}: {_FOREIGN}"


def _done(result: Result) -> Result:
    """The result of a change. Raises Refusal if the quorum has refused it."""
    if isinstance(result, Refused):
        raise Refusal("failed", result.reason)
    return result


def _lost(reason: str | None) -> str:
    if reason is None:
        return ""
    return (
        f"this host has lost its log, and doesn't vote until a majority of the others has added it again: {reason}; "
        "if that majority is lost for good, run l2sync quorum recover on a survivor, or l2sync quorum restore FILE"
    )


def _members(status: QuorumStatus, member: QuorumMember) -> Iterable[MemberInfo]:
    known = {**status.known, member.name: status.decided} if status.role == "master" else {}
    for one in status.members:
        behind = max(0, status.decided - known[one.address]) if one.address in known else None
        here = one.address in status.here
        yield MemberInfo(one.address, here, behind, not here and member.is_online(one.address))


def _lease(lock: Result) -> LeaseInfo:
    assert isinstance(lock, LockState)
    return LeaseInfo(lock.token, lock.held, lock.waits_for, lock.holder, tuple(map(_resource, lock.resources)))


def _resource(resource: Resource) -> str:
    space, path = resource
    text = path.decode(errors="backslashreplace")
    return f"{space.removeprefix('tree:')}:{text}" if space.startswith("tree:") else f"{space} {text}"


def _setting(setting: Result) -> SettingInfo:
    assert isinstance(setting, Setting)
    return SettingInfo(setting.name, setting.value, setting.version)


def _settings(found: Result) -> SettingsInfo:
    assert isinstance(found, Settings)
    return SettingsInfo(tuple(map(_setting, found.settings)), found.version)
