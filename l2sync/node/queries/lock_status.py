"""Which locks the status lists, and which of them as held. No grant depends on this."""

from __future__ import annotations

from l2sync.cluster import LockEntry
from l2sync.cluster.lock.lock_table import HELD, LockState, is_stand_in, is_waiting
from l2sync.frames import Purpose
from l2sync.frames.ping_extensions import ANNOUNCE_GRANTS
from l2sync.node.base.context import Context


def shown_locks(ctx: Context) -> list[LockEntry]:
    """All locks and requests. Each node announces stand-ins, so one is shown only if it adds a path."""
    shown = [lock for lock in ctx.cluster.locks if not is_stand_in(lock)]
    locked: dict[int, set[bytes]] = {}
    for lock in shown:
        if lock.purpose == Purpose.USER and (lock.state is LockState.OUTLIVING or is_held(ctx, lock)):
            locked.setdefault(lock.tree, set()).update(lock.paths)
    for lock in filter(is_stand_in, ctx.cluster.locks):
        paths = locked.setdefault(lock.tree, set())
        if not paths.issuperset(lock.paths):
            paths.update(lock.paths)
            shown.append(lock)
    return shown


def is_held(ctx: Context, lock: LockEntry) -> bool:
    """Whether a lock is held. A peer announces that of its users' locks.

    Batches, older agents and offline nodes announce no grants. Their locks count as held if they wait for no other.
    """
    if is_stand_in(lock):
        return True
    if lock.session == ctx.cluster.session:
        return lock.granted
    peer = ctx.cluster.session_peer(lock.session)
    if lock.purpose == Purpose.USER and peer is not None and ctx.supports(peer, ANNOUNCE_GRANTS):
        return lock.lamport == HELD
    return not is_waiting(ctx.cluster.locks, lock)
