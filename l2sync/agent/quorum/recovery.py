"""Backup, restore and recovery of the quorum on this host."""

from __future__ import annotations

import time
from collections.abc import Callable

import msgspec
import structlog
import trio
from msgspec.structs import replace

from l2sync.base.time_units import SECOND
from l2sync.consensus import Quorum, QuorumSettings
from l2sync.consensus.log import Log
from l2sync.consensus.recovery import Backup
from l2sync.quorum.backup_file import decode_backup, encode_backup
from l2sync.quorum.recovery import recovered_state
from l2sync.replicated import ListLocks, ReplicatedState
from l2sync.replicated.recovery import unexpired_locks
from l2sync.schema.quorum import RecoveryInfo

from .client import QuorumClient
from .member import QuorumError, QuorumMember

_TIMEOUT_S = 5.0
_WRITE_TIMEOUT_S = 30.0
_POLL_S = 0.1
_PROBE_S = 2.0
"""Long enough for an election."""
_NO_SETTING = "\0"


async def take_backup(client: QuorumClient, stale: bool) -> bytes:
    """The content of a backup file. Unless ``stale``, it has all acknowledged changes. Raises QuorumError."""
    member = client.member
    if not stale:
        revision = (await client.settings(_NO_SETTING, None, 0, _TIMEOUT_S)).version
        if not await _wait_until(lambda: member.status() is None or member.state.revision >= revision, _TIMEOUT_S):
            raise QuorumError("this host's copy is behind: try again, or on the master", no_majority=True)
    return encode_backup(await member.copy(ReplicatedState()), time.time())


async def recover(client: QuorumClient, cluster: str, content: bytes | None, wait_s: float) -> RecoveryInfo:
    """Make this host a quorum of one, with its own state or that of a backup file. Raises QuorumError.

    It first waits ``wait_s`` for leases that the lost majority may have granted unseen. Nothing changes before that.
    """
    member = client.member
    quorum = await member.on()
    backup = None if content is None else _read_backup(content, cluster, quorum)
    await _refuse_if_needless(client, quorum, backup)
    # The margin is that of any lease: clocks differ in speed.
    with trio.move_on_after(wait_s * 1.01 + QuorumSettings().lease_margin / SECOND):
        while True:
            _refuse_if_led(member, backup)
            await trio.sleep(_POLL_S)
    # An agent that had just started, or whose link was down, had nobody to ask before the wait.
    await _refuse_if_outsider(member, quorum)
    if await member.on() is not quorum or member.stuck is not None:
        raise QuorumError(f"nothing was changed, because {member.stuck or 'the log had to be read again'}")
    _refuse_if_led(member, backup)
    _refuse_if_majority_answers(member)
    wall_time_us = time.time_ns() // 1000
    try:
        source = recovered_state(quorum, backup, int(wait_s * SECOND), wall_time_us)
    except ValueError as error:
        raise QuorumError(str(error)) from None
    member.recover(source, wall_time_us)
    status, locks = member.status(), unexpired_locks(member.state, 0)
    assert status is not None
    structlog.get_logger().warning("quorum_recovered", from_backup=backup is not None, former=list(status.awaited))
    await client.ask(ListLocks(), _WRITE_TIMEOUT_S)  # the answer comes after the quorum is on the disk
    return RecoveryInfo(status.awaited, len(locks), max((lock.time for lock in locks), default=0) / SECOND)


def _read_backup(content: bytes, cluster: str, quorum: Quorum) -> Backup:
    try:
        backup = decode_backup(content)
    except ValueError as error:
        raise QuorumError(str(error)) from None
    try:
        Log(ReplicatedState(), backup.snapshot, (), QuorumSettings())
    except msgspec.DecodeError:
        raise QuorumError("the backup has a state of a later release: upgrade l2sync") from None
    if backup.cluster == cluster:
        return backup
    # The quorum of another cluster may be alive, and must not lose its members to this one.
    return Backup(quorum.identity[0], cluster, 0, replace(backup.snapshot, members=(), awaited=()))


async def _refuse_if_needless(client: QuorumClient, quorum: Quorum, backup: Backup | None) -> None:
    """Raise QuorumError if this is the wrong host, or the quorum works."""
    member = client.member
    await _refuse_if_outsider(member, quorum)
    if (status := member.status()) is None:
        if backup is None:
            raise QuorumError(
                "this host has no copy of a quorum's state: run this on a surviving member; if there is none, use "
                "l2sync quorum restore FILE, or l2sync quorum start --anyway for an empty quorum"
            )
        return
    if backup is not None and backup.group != quorum.identity[0] and len(status.members) > 1:
        raise QuorumError("the backup is of another quorum: first remove the other members with l2sync quorum remove")
    try:
        await client.ask(ListLocks(), _PROBE_S)
    except QuorumError:
        # A leader whose majority has just gone steps down within two election time-outs.
        await _wait_until(lambda: member.master() != member.name, _PROBE_S)


async def _refuse_if_outsider(member: QuorumMember, quorum: Quorum) -> None:
    """Raise QuorumError if this host is no member, and a peer is one."""
    if member.status() is None:
        await member.find_members(quorum)
        if member.contacts:
            raise QuorumError(f"this host is no member of the quorum, but {member.contacts[0]} is: run this there")


def _refuse_if_majority_answers(member: QuorumMember) -> None:
    """Raise QuorumError if a majority is alive. It may have a leader that only this host does not hear."""
    status = member.status()
    if status is None or len(status.here) < status.needed:
        return
    if others := ", ".join(name for name in status.here if name != member.name):
        raise QuorumError(
            "a majority of the members answers, so the quorum may work without this host: see l2sync quorum status "
            f"on {others}; to recover anyway, first stop l2sync there"
        )


def _refuse_if_led(member: QuorumMember, backup: Backup | None) -> None:
    """Raise QuorumError if the quorum has a leader. A backup may replace the state of a quorum of one."""
    status = member.status()
    if status is None or status.master is None:
        return
    if backup is None:
        raise QuorumError(
            "the quorum has a majority, so there is nothing to recover; to drop a member: l2sync quorum remove NODE"
        )
    if others := " ".join(one.address for one in status.members if one.address != member.name):
        raise QuorumError(f"the quorum has a majority; to replace its state, first run l2sync quorum remove {others}")


async def _wait_until(condition: Callable[[], bool], timeout_s: float) -> bool:
    """Poll a condition; returns whether it came true in time."""
    deadline = trio.current_time() + timeout_s
    while not condition():
        if trio.current_time() >= deadline:
            return False
        await trio.sleep(_POLL_S)
    return True
