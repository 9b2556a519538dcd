"""Why the quorum does not work, in words."""

from __future__ import annotations

from collections.abc import Collection

from l2sync.consensus import QuorumStatus

WAY_OUT = "if they are lost for good, run l2sync quorum recover"


def why_no_majority(status: QuorumStatus | None, stuck: str | None, online: Collection[str] = ()) -> str:
    """Why there is no majority. ``status``: None if this host is no member. ``stuck``: why its log can't be written.

    ``online``: the peers that sync with this host.
    """
    if status is None:
        return "no majority of the quorum's members has answered: run l2sync quorum status on a member"
    if stuck is not None:
        return f"this host does not vote: {stuck}"
    here, away = len(status.here), [one.address for one in status.members if one.address not in status.here]
    told = f"{here} of {len(status.members)} members {'is' if here == 1 else 'are'} here"
    if here >= status.needed and away and status.master is None:
        return f"no master: {told}, but {' or '.join(away)} may be the master of the others, and is not heard here"
    if here >= status.needed:
        return f"no majority has answered in time: {told}"
    kinds = {
        "away": [name for name in away if name not in online],
        "online but not voting, as after a reinstall": [name for name in away if name in online],
    }
    missing = "; ".join(f"{kind}: {', '.join(names)}" for kind, names in kinds.items() if names)
    return f"no majority: {told}, and {status.needed} are needed; {missing}; {WAY_OUT}"
