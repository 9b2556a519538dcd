"""Announces the states of this node's trees to all, with the pings."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from l2sync.base.wakeups import Wake
from l2sync.cluster import Event, Joined, PeerOffline, PeerOnline, PeerPinged
from l2sync.cluster.base.peer import excludes_of
from l2sync.frames import NO_NOTE, TreeNote, TreeState, features_state, note_state
from l2sync.frames.partial_trees import pattern_states
from l2sync.frames.ping_extensions import PARTIAL, epoch_state, joining_state
from l2sync.frames.settings_digest import with_settings_digest
from l2sync.node.api import DiskEvent
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness
from l2sync.node.tree.shared_tree import SharedTree

_MAX_PROJECTIONS = 512
"""Limit for all trees together, so that peers can't make this node's pings too large."""


class DigestAnnouncer(Component):
    """Announces the trees' digests when they may have changed. ``sending``: whether a tree has an outgoing batch."""

    def __init__(self, context: Context, sending: Callable[[SharedTree], bool]) -> None:
        self.ctx = context
        self._sending = sending
        self._changed = True
        self._at: int | None = None
        self._stands: list[tuple[str, int]] = []
        """By tree: name and state as they were last announced."""
        self._partial: set[int] = set()
        """The sessions of the partial peers for which projections were last announced."""
        self._changes = 0
        """Of all trees together, what had changed when it was last checked."""

    def changed(self) -> None:
        """A digest or a tree's state may have changed."""
        self._changed = True

    def cluster_reported(self, event: Event, now: int) -> None:
        """Announce all trees after joining, and to a new peer, which an outdated digest would tell it lacks nothing."""
        if isinstance(event, Joined):
            self.changed()
        elif isinstance(event, PeerOnline) and self._at is not None:
            self._announce(now)
        elif isinstance(event, PeerOffline) and event.session in self._partial:
            self.changed()
        elif isinstance(event, PeerPinged) and (peer := self.ctx.cluster.peers.get(event.id)) is not None:
            self._changed |= bool(excludes_of(peer)) and peer.session not in self._partial

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """Each event of a disk may change its tree."""
        self.changed()

    def forget(self, shared: SharedTree, now: int) -> None:
        """The tree is paused from now on."""
        self.changed()

    def settle(self, now: int) -> None:
        """Announce what may have changed. A tree's state goes out at once; a digest is costly, and may wait."""
        changes, changed = self.ctx.settings_digest, self._changed  # another digest changes the sum too
        for shared in self.ctx.trees.values():
            changes += shared.tree.changes + shared.ignored.changes
            changed = changed or shared.changed_at >= now
        if not changed and changes == self._changes:
            return
        self._changed, self._changes = False, changes
        stands = [(shared.name, _readiness(shared)) for shared in self.ctx.trees.values()]
        if stands != self._stands or not any(map(self._sending, self.ctx.trees.values())):
            self._stands = stands
            self._announce(now)
        elif self._at is None:
            self._at = now + Wake.DIGEST.delay

    def handle_timer(self, now: int) -> None:
        """Announce what has waited long enough."""
        if self._at is not None and self._at <= now:
            self._announce(now)

    def next_deadline(self) -> int | None:
        """When to announce what waits (ns); None if nothing does."""
        return self._at

    def _announce(self, now: int) -> None:
        self._at = None
        states = [
            TreeState(shared.tag, shared.digest, shared.ignored.compared.alive, _readiness(shared), shared.replica)
            for shared in self.ctx.trees.values()
        ]
        partial = [peer for peer in self.ctx.online() if excludes_of(peer)]
        self._partial = {peer.session for peer in partial}
        for at, shared in enumerate(self.ctx.trees.values()):
            states += _extensions(shared)
            if shared.setup.exclude:
                states += pattern_states(states[at], shared.setup.exclude.text)
                states[at] = replace(states[at], state=TreeReadiness.PAUSED)
        projections = [
            projection for shared in self.ctx.trees.values() for projection in shared.parts.announcements(partial)
        ]
        states += projections[:_MAX_PROJECTIONS]
        if self.ctx.features:
            states.append(with_settings_digest(features_state(self.ctx.features), self.ctx.settings_digest))
        self.ctx.cluster.announce(states, now)


def _extensions(shared: SharedTree) -> Iterator[TreeState]:
    """What pings say of a tree that has options, that a user has paused, that has lost something, or that is new."""
    if shared.epoch:
        yield epoch_state(shared.tag, shared.epoch)
    if shared.joining or (shared.first and shared.outage is None):
        yield joining_state(shared.name)
    options = shared.setup.options | PARTIAL if shared.setup.exclude else shared.setup.options
    if (note := TreeNote(options, shared.holds.paused_until)) != NO_NOTE:
        yield note_state(shared.note_tag, note)
    if shared.setup.options:
        # To an older agent the tree looks paused here. If it looked absent, that agent would claim to be in sync.
        yield TreeState(shared.name_tag, shared.digest, shared.tree.alive, TreeReadiness.PAUSED, shared.replica)


def _readiness(shared: SharedTree) -> int:
    flags = TreeFlag.RECEIVES * shared.receives_only | TreeFlag.SENDS * shared.sends_only
    flags |= TreeFlag.APART * shared.is_apart
    flags |= TreeFlag.KEEPS * (shared.holds.deletions is not None and shared.holds.deletions.loss is not None)
    flags |= TreeFlag.LOST * shared.has_lost_state
    return _stand(shared) | flags


def _stand(shared: SharedTree) -> TreeReadiness:
    if shared.holds.whole_tree is not None and shared.holds.paused_until is None:
        return TreeReadiness.HELD
    if shared.paused is not None:
        return TreeReadiness.PAUSED
    return TreeReadiness.READY if shared.scanned else TreeReadiness.SCANNING
