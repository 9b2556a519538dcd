"""Stand-in locks, which keep the grace of a vanished node's user locks on nodes that never saw them (decision 132)."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.delivery.messenger import Messenger
from l2sync.frames import Kind, Lock, Purpose, Unlockall

from .lock_table import FIRST_STAND_IN, HELD, LockEntry, LockTable

_NUMBERS = (1 << 32) - FIRST_STAND_IN


class StandIns:
    """The user locks that this node announces in its own name, for the grace period of a peer's.

    A stand-in is never granted and waits for nothing: it only makes others wait. It lasts the whole grace even if the
    peer returns, because other nodes may not have met the peer again by then.

    Its logical time is `HELD`, because agents that know no stand-ins order by that alone, and a session's first request
    has time 1.
    """

    def __init__(self, cluster_state: ClusterState, messenger: Messenger, table: LockTable) -> None:
        self._state, self._messenger, self._table = cluster_state, messenger, table
        self._entries: list[LockEntry] = []
        self._count = 0

    def add(self, locks: Iterable[LockEntry], now: int) -> None:
        """Announce a stand-in for each tree of these locks. It takes the whole tree if their paths are too many.

        Stand-ins share the limits of this node's users, so that a peer's locks can't crowd out this node's batches.
        """
        state, by_tree = self._state, dict[int, set[bytes]]()
        for lock in locks:
            by_tree.setdefault(lock.tree, set()).update(lock.paths)
        for tree, wanted in by_tree.items():
            choices = tuple(sorted(wanted)), (b"",)
            paths = next((paths for paths in choices if self._table.spare(state.session, paths)), None)
            if paths is None:
                break
            number = FIRST_STAND_IN + self._count % _NUMBERS
            self._count += 1
            entry = LockEntry(state.session, number, state.id, HELD, tree, Purpose.USER, paths)
            entry.ends_at = now + state.settings.claim_outlives
            self._table.add(entry)
            self._entries.append(entry)
            self._announce(entry, now)

    def announce_all(self, now: int) -> None:
        """Send all stand-ins again, for a peer that is new."""
        for entry in self._entries:
            self._announce(entry, now)

    def expire(self, now: int) -> bool:
        """Release those whose time is over; returns whether there were any."""
        ended = [entry for entry in self._entries if now >= entry.ends_at]
        for entry in ended:
            self._entries.remove(entry)
            self._table.release(*entry.key)
            self._messenger.send(Kind.UNLOCKALL, Unlockall(entry.number, False).pack(), now, None)
        return bool(ended)

    def _announce(self, entry: LockEntry, now: int) -> None:
        lock = Lock(entry.number, entry.lamport, entry.tree, Purpose.USER, entry.paths)
        self._messenger.send(Kind.LOCK, lock.pack(), now, None)
