"""Prepares the state of a survivor, or of a backup, for a recovered quorum."""

from __future__ import annotations

from .commands import AcquireLock, ListLocks, LockState, LockStates, ReleaseLock, pack, result_of
from .state_machine import ReplicatedState

HOLDER = "recovery"
"""The holder of a lock that stands in for a lease from before a recovery."""


def unexpired_locks(state: ReplicatedState, waited: int) -> list[AcquireLock]:
    """Stand-ins for the locks that may still be held when none was renewed for ``waited`` ns.

    Queued requests count too: the lost majority may have granted them.
    """
    times = state.leases()
    return [
        AcquireLock(HOLDER, lock.resources, times[lock.token] - waited, wait=True)
        for lock in _locks(state)
        if times[lock.token] > waited
    ]


def restart_tokens(state: ReplicatedState, revision: int, stand_ins: list[AcquireLock]) -> None:
    """Continue at ``revision``, with the stand-ins as the only locks. Raises ValueError if they are too many.

    No old token may be renewed or granted, because the lost majority may have granted a larger one.
    """
    for lock in reversed(_locks(state)):
        state.apply(pack(ReleaseLock(lock.token)))
    state.revision = max(state.revision, revision)
    for request in stand_ins:
        if not isinstance(result_of(state.apply(pack(request))), LockState):
            raise ValueError("there are too many locks that may still be held: give a longer --wait")


def _locks(state: ReplicatedState) -> tuple[LockState, ...]:
    found = result_of(state.read(pack(ListLocks())))
    assert isinstance(found, LockStates)
    return found.locks
