"""Builds the state with which a recovered quorum begins, from a survivor's own or from a backup. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from l2sync.consensus import Quorum, QuorumSettings
from l2sync.consensus.log import Log
from l2sync.consensus.recovery import Backup, jump
from l2sync.replicated import ReplicatedState
from l2sync.replicated.recovery import restart_tokens, unexpired_locks

from .restored_workloads import forget_replicas


def recovered_state(quorum: Quorum, backup: Backup | None, waited: int, wall_time_us: int) -> Backup:
    """What to pass to `Quorum.recover`. No lease was granted or renewed for ``waited`` ns.

    Raises msgspec.DecodeError if the backup's state can't be decoded, and ValueError with a text for people.
    """
    own, state = ReplicatedState(), ReplicatedState()
    source = quorum.backup(own, with_accepted=True)
    # A host that is a quorum by itself has gone on renewing its leases.
    stand_ins = unexpired_locks(own, 0 if quorum.leads else waited)
    source = backup or source
    log = Log(state, source.snapshot, (), QuorumSettings())
    if backup is not None:
        stand_ins += unexpired_locks(state, waited)
    restart_tokens(state, jump(max(own.revision, state.revision), wall_time_us), stand_ins)
    if backup is not None:
        forget_replicas(state)
    return replace(source, snapshot=log.snapshot())
