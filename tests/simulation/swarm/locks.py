"""The rules of locks, checked at each grant."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from l2sync.cluster import Cluster, Event, Granted, LockEntry, PeerOffline
from l2sync.cluster.lock.lock_table import HELD
from l2sync.frames import Purpose
from l2sync.node.base.component import Component

from .ledger import Violation
from .plan import MS, SECOND

if TYPE_CHECKING:
    from .host import Host
    from .world import World

GRACE = 10 * SECOND
"""How long a user's lock lasts after its node was missed. Stated here again, so that the setting is judged too."""


@dataclass(eq=False)
class _Grant:
    """A lock that was granted. ``online``: the sessions whose acks it rests on."""

    host: Host
    cluster: Cluster
    lock: LockEntry
    online: frozenset[int]
    witnesses: set[int] = field(default_factory=set)
    """Of a user's lock: the sessions that had its request when it was granted, and have not missed its node since."""
    graces: dict[int, tuple[Host, int]] = field(default_factory=dict)
    """Of a user's lock, by session: the host that knew it and missed its node, and when (ns, on that host's clock)."""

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
        elif isinstance(event, PeerOffline):
            self._judge.missed(self._host, self._cluster, event.session)


class LockJudge:
    """Overlapping locks never have two holders that each had the other online, and a user's lock has its grace.

    The grace: if a node misses the holder of a user's lock, neither that node nor any that has it online is granted an
    overlapping lock within 10 s. Only a partition excuses a grant: then nobody could tell the new holder.
    """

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
                if parent is None:
                    self._check_grace(grant, other)
        self._held.append(grant)
        if lock.purpose == Purpose.USER:
            self._user_grants.append(grant)
            clusters = (other.node.cluster for other in self.world.running())
            grant.witnesses = {other.session for other in clusters if other.locks.get(*lock.key) is not None}

    def missed(self, host: Host, cluster: Cluster, session: int) -> None:
        """A node has taken a session offline: the grace of those of its users' locks that the node knew begins."""
        for grant in self._user_grants:
            known = cluster.session in grant.witnesses or cluster.locks.get(*grant.lock.key) is not None
            if grant.lock.session == session and known:
                grant.witnesses.discard(cluster.session)
                grant.graces[cluster.session] = host, host.now

    def _user_grant_over(self, batch: LockEntry) -> _Grant | None:
        own = (grant for grant in reversed(self._user_grants) if grant.lock.session == batch.session)
        return next((grant for grant in own if grant.lock.covers(batch.paths)), None)

    def _check_exclusion(self, new: _Grant, old: _Grant) -> None:
        if old.running and old.lock.session in new.online and new.lock.session in old.online:
            paths = sorted({*new.lock.paths, *old.lock.paths})
            raise Violation(f"two holders: {new.host.name} and {old.host.name} both hold {paths}")

    def _check_grace(self, new: _Grant, old: _Grant) -> None:
        # After 30 s of disagreement on who is online, batches no longer wait for what other nodes know.
        informed = new.online if new.lock.purpose == Purpose.USER or not new.cluster.lock_manager.dissenting() else ()
        for session, (witness, since) in old.graces.items():
            if witness.now - since < GRACE and (session == new.lock.session or session in informed):
                raise Violation(
                    f"no grace: {new.host.name} holds {list(new.lock.paths)} only {(witness.now - since) // MS} ms "
                    f"after {witness.name} missed {old.host.name}, whose user held {list(old.lock.paths)}"
                )
