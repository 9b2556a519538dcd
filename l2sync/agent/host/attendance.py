"""Attendance: which nodes belong to the cluster, and which of them are away, and since when. Kept over restarts."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable
from pathlib import Path

import structlog

from l2sync.base.formats import JsonFormat
from l2sync.schema.status import AttendanceInfo, AwayInfo, PeerInfo

from .state_file import StateFile

HEARD = StateFile("heard.json", JsonFormat("the list of known nodes", dict[str, int]))
_MOST = 1024
"""The most offline nodes that are remembered. Above that, the newest names go, so invented names replace no node."""
_FORGOTTEN_S = 30 * 24 * 3600
"""A node that was away for this long (s) is forgotten, unless the configuration expects it."""
_SAVED_S = 600
"""While nodes are online, the file is saved this often (s), because after a crash it is all that is known."""


class Attendance:
    """Keeps the time when each node was last online (s since 1970), until it is banned or forgotten.

    ``expect``: the names of all nodes, if the configuration lists them. Then no other node counts as away.
    ``min_nodes``: the least number of nodes that have to be online, this one included.
    """

    def __init__(
        self,
        state_dir: Path | None = None,
        expect: Collection[str] = (),
        min_nodes: int = 0,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self.expect, self.min_nodes = frozenset(expect), min_nodes
        self._state_dir = state_dir
        self._clock = clock
        heard = state_dir and HEARD.load_or_warn(state_dir, "hosts that are away now are not reported as away")
        self._heard = heard or {}  # nodes are recorded again when they come online
        self._here: dict[str, int] = {}
        """The online nodes, and since when each has been online (s since 1970)."""
        self._trees: dict[str, tuple[str, ...]] = {}
        """The trees that each node shared with this one when it was last online. Not saved."""
        self._saved: tuple[frozenset[str], float] = (frozenset(), clock())

    def take(self, own: str, peers: Iterable[PeerInfo], banned: Collection[str]) -> AttendanceInfo:
        """Record which peers are online now; returns who is away. ``own``: this node's name."""
        now = int(self._clock())
        here = dict[str, int]()
        for peer in peers:
            if peer.state == "online":
                here[peer.name] = self._here.get(peer.name, now)
                self._heard[peer.name] = now
                self._trees[peer.name] = peer.trees
            elif peer.state == "offline" and peer.last_seen_s is not None:
                self._heard[peer.name] = max(self._heard.get(peer.name, 0), now - round(peer.last_seen_s))
        for name in (own, *banned):
            self._heard.pop(name, None)
        for name in [one for one, at in self._heard.items() if now - at > _FORGOTTEN_S and one not in self.expect]:
            del self._heard[name]
        for name in [one for one in self._heard if one not in here][_MOST:]:
            del self._heard[name]
        self._here = here
        self._trees = {name: trees for name, trees in self._trees.items() if name in self._heard}
        missed = (self.expect or self._heard.keys()) - here.keys() - {own, *banned}
        away = tuple(
            AwayInfo(name, min(now, self._heard.get(name, 0)), self._trees.get(name, ())) for name in sorted(missed)
        )
        last = max((heard for name, heard in self._heard.items() if name not in here), default=0)
        return AttendanceInfo(len(here) + len(away), len(here), away, 0 if here else min(now, last), self.min_nodes)

    def forget(self, name: str, by: str) -> None:
        """Forget a node that will not return, as was ordered on the node ``by``."""
        if self._heard.pop(name, None) is not None:
            self._saved = self._saved[0], 0.0
            structlog.get_logger().warning("node_departed", node=name, by=by)

    def since(self, name: str) -> int:
        """Since when a node has been online, or away (s since 1970); 0 if that is unknown."""
        return self._here.get(name) or self._heard.get(name, 0)

    def due(self) -> bool:
        """Whether the file has to be saved."""
        here, at = self._saved
        return here != self._here.keys() or not at or (bool(here) and self._clock() - at >= _SAVED_S)

    def save(self) -> None:
        """Save the file for the next start. Raises OSError."""
        if self._state_dir is not None:
            self._saved = frozenset(self._here), self._clock()
            HEARD.save(self._state_dir, self._heard.copy())
