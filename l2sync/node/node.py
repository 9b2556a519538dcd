"""The protocol of one node: frames, disk events, user requests and the time go in, effects come out. Pure.

The driver calls `take_effects` after every call that it makes, and carries the effects out in order. It calls
`handle_timer` no later than `next_deadline` says. Among the effects of one call, entries are persisted before
anything that announces them is sent.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from random import Random
from types import MappingProxyType

from l2sync import __version__
from l2sync.base.wakeups import Urgency, Wake
from l2sync.cluster import BanRecord, Cluster, ClusterSettings, Delivered, Event, FanOut, PeerOffline
from l2sync.consensus import Send as SendToQuorum
from l2sync.frames import NOID, OVERHEAD, Keyring, KnownKey, TreeState, group_address, tree_tag
from l2sync.modtree import ROOT, Entry, TreePath
from l2sync.schema.status import Status

from .api import DiskEvent, Effect, Hear, NodeSettings, Request, Stored, TakenUp, TreeSetup
from .base.context import Context
from .base.frame_output import FrameSender
from .components import Components
from .dispatch import MessageDispatcher
from .frame_input import DataFrameReceiver, Frames
from .tree.change_history import Listener
from .tree.conflict_copies import Conflict, conflicts_in
from .tree.local_only import LocalChange
from .tree.shared_tree import SharedTree

_DUTY = attrgetter("duty")


class Node:
    """One node: it joins the cluster and keeps its trees the same as those of the other nodes.

    ``mtu`` is the size of a frame in bytes, without the Ethernet header. ``session`` and ``nonce`` are random, and
    drawn at each start. ``registry`` maps node names to node ids, as the last run left it. All times are in ns of one
    monotonic clock.
    """

    def __init__(
        self,
        *,
        name: str,
        session: int,
        nonce: bytes,
        trees: Iterable[TreeSetup],
        keyring: Keyring,
        mtu: int,
        registry: Mapping[str, int],
        rng: Random,
        settings: NodeSettings | None = None,
        cluster_settings: ClusterSettings | None = None,
        bans: Iterable[BanRecord] = (),
        destination: FanOut = FanOut.BROADCAST,
        listeners: Mapping[str, Listener] = MappingProxyType({}),
    ) -> None:
        chosen = settings or NodeSettings()
        self.keyring = keyring
        self.cluster = Cluster(
            name=name,
            session=session,
            nonce=nonce,
            room=mtu - OVERHEAD,
            registry=registry,
            rng=rng,
            mtu=mtu,
            settings=cluster_settings,
            bans=bans,
            destination=destination,
            group=group_address(keyring.tag),
            draw=partial(keyring.draw, b"nonce"),
        )
        self.cluster.liveness.version = __version__.encode()
        self.keys_changed()
        draw = partial(keyring.draw, b"replica")
        shared = {setup.name: SharedTree(setup, chosen, draw, on_change=listeners.get(setup.name)) for setup in trees}
        self.ctx = Context(name, self.cluster, shared, chosen, rng)
        self.counters = self.ctx.counters
        self.frame_sender = FrameSender(self.ctx, keyring)
        self.components = Components(self.ctx, self.frame_sender.send_data)
        self.outgoing_batches = self.components.outgoing_batches
        self.incoming_batches = self.components.incoming_batches
        self.data_receiver = DataFrameReceiver(self.ctx, keyring, self.incoming_batches)
        self.message_dispatcher = MessageDispatcher(
            self.ctx, keyring, self.components.in_order, self.data_receiver, self.components.version_mismatches
        )
        self._untaken: deque[Event] = deque()
        """Events of the cluster that have not been handled yet."""
        self._said = False
        """Whether a frame of this run was handled that may have consequences, so that `_after` has to run."""
        self._taken_trees: tuple[TreeState, ...] | None = None
        """The states of the trees in the last ping that the driver has taken."""
        self._sent_trees: tuple[TreeState, ...] | None = None
        """The same for the last ping that it is known to have sent. So these states are durable."""
        self._hurried_since: int | None = None
        """Since when `hurries` has seen a small change at each call (ns)."""
        self._deadline: int | None = None
        self._deadline_known = False
        """Whether ``_deadline`` still holds. Each call to the node ends that, but for those of the quorum."""

    @property
    def trees(self) -> Mapping[str, SharedTree]:
        """The trees by name. A tree that is taken up again after an error is another object than before."""
        return self.ctx.trees

    @property
    def refused(self) -> str | None:
        """Why the cluster has refused this node; None if it has not."""
        return self.components.cluster_reports.refused

    @property
    def outworn(self) -> str | None:
        """Why this session must end and a new one begin, as by a restart; None while it need not."""
        return self.components.cluster_reports.outworn

    # --- what the driver calls --------------------------------------------------------------------

    def start(self, now: int) -> None:
        """Begin to join the cluster. Call this once."""
        self.ctx.now = now
        self.cluster.start(now)
        self._after(now)

    def tell_wall(self, wall: int, now: int) -> None:
        """Set the time of day (``wall``: seconds since 1970). Call this before the start, and each minute or so."""
        self.ctx.now = self.ctx.wall_told = now
        self.components.tombstone_gc.tell_wall(wall)
        self.components.digest_announcer.changed()
        if self.cluster.id != NOID:
            self._after(now)

    def keys_changed(self) -> None:
        """Announce, with the next ping, the keys that this node knows now."""
        self.cluster.liveness.keys = tuple(KnownKey(*key) for key in self.keyring.known())

    def resumed(self, reason: str, now: int) -> None:
        """The host was suspended, or its memory was restored from a snapshot, as its clocks show."""
        self.cluster.resumed(reason)
        self._after(now)

    def leave(self, now: int, text: str = "shutting down") -> None:
        """Tell the cluster that this node leaves.

        An outworn session says nothing: a copy of this host may use the same session, and would leave with it.
        """
        if self.outworn is not None:
            return
        self.components.rollback_guard.end_session()
        self.cluster.leave(text, now)
        self._after(now)

    def receive(self, frame: bytes, now: int, source: bytes | None = None) -> None:
        """Take one frame, without its Ethernet header. ``source`` is the MAC address that it came from.

        A bad frame raises nothing: it is counted in ``counters`` and dropped.
        """
        self.receive_run(((frame, source),), 0, now)

    def receive_run(self, frames: Frames, at: int, now: int) -> int:
        """Take the frame or run at index ``at``, and the data frames of the same sender that follow it.

        Returns the index after the last frame that was taken. Everything that is kept of a frame is copied, so its
        buffer may be reused after the call.
        """
        self.ctx.now = now
        end = self.data_receiver.take(frames, at, now)
        if end == at:
            end = at + 1
            item, source = frames[at]
            for frame in (item,) if isinstance(item, bytes) else item:
                self._said |= self.message_dispatcher.take(frame, source, now) or bool(
                    self.cluster.cluster_state.events
                )
                self._handle_events(now)
        else:
            self._deadline_known = False
        if self.cluster.cluster_state.budget.exceeded:
            self._make_room(now)
        if self._said and end == len(frames):
            self._after(now)
        elif self.cluster.cluster_state.out:
            self.frame_sender.flush()
        return end

    def _make_room(self, now: int) -> None:
        """Drop the incomplete data of sessions until the memory budget is kept, the largest debt first (decision 56).

        Such a session begins again: what it had announced is sent once more.
        """
        budget = self.cluster.cluster_state.budget
        while (session := budget.debtor(now)) is not None:
            self.cluster.evict(session, self.ctx.settings.most_held, now)
            self.incoming_batches.evict(session)
            self.message_dispatcher.forget(session)
            budget.forget(session)
            self._said = True

    def disk_reported(self, event: DiskEvent, now: int) -> None:
        """Take one event of a tree's disk."""
        self.ctx.now = now
        shared = self.ctx.trees[event.tree]
        # After an error, other events answer questions from before it, or report what will be scanned again.
        if shared.outage is None or isinstance(event, Stored | TakenUp):
            for component in self.components.disk_listeners:
                component.disk_reported(shared, event, now)
        self._after(now)

    def submit(self, request: Request, now: int) -> None:
        """Take a user's request. Its `Answer` follows as an effect, at once or later."""
        self.ctx.now = now
        for component in self.components.in_order:
            component.submit(request, now)
        self._after(now)

    def send_quorum(self, messages: Iterable[SendToQuorum], now: int) -> None:
        """Send messages of the quorum's member on this host to peers. They may get lost."""
        for message in messages:
            if self.components.quorum_carrier.send(message, now):
                self._deadline_known = False
        self.frame_sender.flush()

    def restored(self, tree: str, paths: Iterable[TreePath]) -> None:
        """A user has restored these paths, which other nodes had deleted. Call this before a scan reports them."""
        self.components.kept_deletions.restored(self.ctx.trees[tree]).update(paths)

    def handle_timer(self, now: int) -> None:
        """Do everything that is due at this time."""
        self.ctx.now = self.ctx.timed_at = now
        self.cluster.handle_timer(now)
        self._handle_events(now)
        for component in self.components.timed:
            component.handle_timer(now)
        self._after(now)

    def break_off(self, error: Exception, now: int, tree: str | None = None) -> bool:
        """Contain an error that a call to this node has raised: only the tree that it concerns stops (decision 52).

        ``tree`` names that tree if the caller knows it; else the traceback tells. The tree is paused, and taken up
        again after a while. Returns False if the error did not concern exactly one tree. Then the node's state may be
        wrong, and the caller must not go on with it.
        """
        if not self.components.tree_outages.begin(error, now, tree):
            return False
        self._after(now)
        return True

    def next_deadline(self, now: int) -> int | None:
        """The time (ns) by which `handle_timer` must be called; None if nothing is due."""
        if self._deadline_known:
            return self._deadline
        due = self.cluster.next_deadline()
        for component in self.components.timed:
            if (at := component.next_deadline()) is not None and (due is None or at < due):
                due = at
        self._deadline, self._deadline_known = due, True
        return due

    @property
    def ping_urgency(self) -> Urgency:
        """How soon pings that have arrived are to be read."""
        awaited = self.components.requests.waiting or self.cluster.lock_manager.unagreed
        awaited = awaited or self.ctx.awaits_trees()
        return Wake.AWAITED_PING.urgency if awaited else Wake.PING.urgency

    def hurries(self, now: int) -> bool:
        """Whether a small change is on its way, for which work that nobody waits for is put off.

        If such changes follow each other without a gap, this ends after the delay of `Wake.BESIDE_CHANGE`.
        """
        if not self.outgoing_batches.has_tiny and not self.incoming_batches.has_small:
            self._hurried_since = None
            return False
        if self._hurried_since is None:
            self._hurried_since = now
        return now - self._hurried_since < Wake.BESIDE_CHANGE.delay

    def needs_pings(self, now: int) -> bool:
        """Whether waiting pings have to be read before `handle_timer`. They have if it checks for silent peers."""
        if not self.hurries(now):
            return True
        due = self.cluster.next_deadline()
        return due is not None and due <= now

    @property
    def expected_bytes(self) -> int | None:
        """Bytes of content, about, that are still to arrive for the next batch; None if that is not known yet."""
        return self.incoming_batches.expected_bytes

    def take_effects(self) -> list[Effect]:
        """Return what the driver has to do now, in this order: persist, send, disk work, notify.

        The order is kept because a node announces only what its index holds already.
        """
        self._sent_trees, self._taken_trees = self._taken_trees, self.cluster.liveness.told_trees
        effects, self.ctx.effects = self.ctx.effects, []
        if len(effects) > 1:
            effects.sort(key=_DUTY)
        return effects

    def keep_alive(self, now: int) -> list[Effect]:
        """Return frames that may overtake all other effects, while the driver waits for the disk: acks, and a ping.

        They announce nothing that isn't durable. After two thirds of ``claim_patience`` without `handle_timer` there
        are none: peers must take this node offline before they give up waiting for the messages that its acks name.
        """
        if now - self.ctx.timed_at > self.cluster.cluster_state.settings.claim_patience * 2 // 3:
            return []
        self.frame_sender.flush()
        waiting = len(self.ctx.effects)
        self.cluster.keep_alive(self._sent_trees, now)
        self.frame_sender.flush()
        frames, self.ctx.effects[waiting:] = self.ctx.effects[waiting:], []
        return frames

    # --- what follows -----------------------------------------------------------------------------

    def _after(self, now: int) -> None:
        """End a call of the driver: let all components draw their conclusions, and send what they want to send."""
        self._said = self._deadline_known = False
        cluster_state = self.cluster.cluster_state
        if self._untaken or cluster_state.events:
            self._handle_events(now)
        for component in self.components.settling:
            component.settle(now)
            if cluster_state.events:
                self._handle_events(now)
        if (heard := self.cluster.to_hear()) is not None:
            self.ctx.emit(Hear(heard))
        if cluster_state.out:
            self.frame_sender.flush()

    def _handle_events(self, now: int) -> None:
        """Pass on what the cluster machine has reported, in order."""
        cluster_state = self.cluster.cluster_state
        while self._untaken or cluster_state.events:
            self._untaken.extend(self.cluster.take_events())
            event = self._untaken[0]
            if isinstance(event, Delivered):
                self._untaken.popleft()
                self.message_dispatcher.deliver(event, now)
                continue
            # The event concerns all trees. If one of them fails, the event stays, and the others still get it.
            for component in self.components.cluster_listeners:
                component.cluster_reported(event, now)
            if isinstance(event, PeerOffline):
                self.message_dispatcher.forget(event.session)
            self._untaken.popleft()

    # --- what it reports --------------------------------------------------------------------------

    def conflicts(self, tree: str) -> list[TreePath]:
        """The paths of the conflict copies in a tree."""
        return sorted(self.ctx.trees[tree].tree.conflicts)

    def in_conflict(self, tree: str) -> list[Conflict]:
        """The conflicts of a tree: each file with its conflict copies."""
        return conflicts_in(self.ctx.trees[tree].tree)

    def peers_with(self, tree: str) -> list[str]:
        """The peers that have last announced a tree of this name, which this node need not have."""
        tag = tree_tag(tree)
        return [peer.name for peer in self.ctx.cluster.peers.values() if any(one.tree == tag for one in peer.trees)]

    def local_changes(self, tree: str) -> list[LocalChange]:
        """The local changes of a receive-only tree."""
        shared = self.ctx.trees[tree]
        return list(shared.local_only.changes(shared.tree, ROOT))

    def being_sent(self, tree: str) -> list[Sequence[Entry]]:
        """The entries of each outgoing batch of a tree that a peer has yet to commit."""
        batches = self.outgoing_batches.batches.values()
        return [batch.entries for batch in batches if batch.shared.name == tree and batch.lacking()]

    def is_out(self, tree: str) -> bool:
        """Whether work on the tree has stopped after an error, until it is taken up again."""
        return self.ctx.trees[tree].outage is not None

    def undoes(self, tree: str, path: TreePath) -> bool:
        """Whether ``l2sync restore`` of this path undoes local changes of a receive-only tree."""
        shared = self.ctx.trees[tree]
        asked = shared.holds.whole_tree is not None or shared.question is not None or bool(shared.holds.by_peers)
        return shared.receives_only and not asked and (path == ROOT or bool(shared.local_only.below(path)))

    def lacking(self, tree: str | None = None) -> list[str]:
        """Sentences that name the nodes that lack something, and what they lack."""
        return self.components.requests.lacking(tree) + self.components.requests.unread(tree)

    def waiting_paths(self, tree: str | None) -> list[str]:
        """Sentences that name the paths which wait for a file to be closed, here or on a peer."""
        return self.components.requests.waiting_paths(tree)

    def lag(self, tree: str, scanned_until: int | None, now: int) -> dict[str, int]:
        """How far each peer is behind with a tree, at most (ns). See `ReplicationLag.measure`."""
        self.ctx.now = now
        lag = self.components.replication_lag.measure(tree, scanned_until, now)
        self._after(now)
        return lag

    def disagreeing(self) -> list[str]:
        """Sentences that name the nodes that keep locks from being granted."""
        return self.components.requests.disagreeing()

    def status(self, now: int) -> Status:
        """The state of the node and of all its trees, for ``l2sync status``."""
        return self.components.status_builder.status(now, self.refused)
