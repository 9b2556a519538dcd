"""The rules of locks, checked at each grant."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from l2sync.cluster import Cluster, Event, Granted, LockEntry
from l2sync.cluster.lock.lock_manager import HELD
from l2sync.frames import Purpose
from l2sync.node.base.component import Component

from .ledger import Violation

if TYPE_CHECKING:
    from .host import Host
    from .world import World


@dataclass(eq=False)
class _Grant:
    """A lock that was granted. ``online``: the sessions whose acks it rests on."""

    host: Host
    cluster: Cluster
    lock: LockEntry
    online: frozenset[int]

    @property
    def released(self) -> bool:
        return self.cluster.locks.get(*self.lock.key) is None

    @property
    def running(self) -> bool:
        """Whether the agent that got it still runs."""
        return self.host.node is not None and self.host.node.cluster is self.cluster


class _Listener(Component):
    """Passes a node's cluster events to the judge, before the node's components get them."""

    def __init__(self, judge: LockJudge, host: Host) -> None:
        self._judge, self._host, self._cluster = judge, host, host.node.cluster

    def cluster_reported(self, event: Event, now: int) -> None:
        if isinstance(event, Granted):
            self._judge.granted(self._host, self._cluster, event.number)


class LockJudge:
    """Overlapping locks never have two holders that each had the other online."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._held: list[_Grant] = []
        self._user_grants: list[_Grant] = []
        """All locks that users ever got, oldest first."""

    def started(self, host: Host) -> None:
        """Listen to an agent that has just started."""
        components = host.node.components
        components.arrange(_Listener(self, host), *components.in_order)

    def granted(self, host: Host, cluster: Cluster, number: int) -> None:
        """Check a grant. Raises Violation."""
        lock = cluster.locks.get(cluster.session, number)
        if lock is None:
            return
        # A batch under a user's lock awaits no ack, so it excludes only the nodes that the user's lock excludes.
        parent = self._user_grant_over(lock) if lock.lamport == HELD else None
        online = parent.online if parent else frozenset(peer.session for peer in cluster.cluster_state.online())
        grant = _Grant(host, cluster, lock, online)
        self._held = [other for other in self._held if not other.released]
        for other in self._held:
            if other.cluster is not cluster and other.lock.overlaps(lock):
                self._check_exclusion(grant, other)
        self._held.append(grant)
        if lock.purpose == Purpose.USER:
            self._user_grants.append(grant)

    def _user_grant_over(self, batch: LockEntry) -> _Grant | None:
        own = (grant for grant in reversed(self._user_grants) if grant.lock.session == batch.session)
        return next((grant for grant in own if grant.lock.covers(batch.paths)), None)

    def _check_exclusion(self, new: _Grant, old: _Grant) -> None:
        if old.running and old.lock.session in new.online and new.lock.session in old.online:
            paths = sorted({*new.lock.paths, *old.lock.paths})
            raise Violation(f"two holders: {new.host.name} and {old.host.name} both hold {paths}")
