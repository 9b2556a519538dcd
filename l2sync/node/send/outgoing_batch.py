"""A batch that this node sends: its entries, its data, and the progress of each receiver."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from math import inf

from l2sync.base.transitions import Transitions
from l2sync.frames import Stage
from l2sync.modtree import TreePath
from l2sync.modtree.moves import Move
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import BatchKey, ChunkRead
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.transfer import BatchSender, ChunkTable
from l2sync.transfer.receiver_rates import ALIKE


class OfferState(Enum):
    """How far this node is with a batch that it sends. Entries and data go out from the start."""

    LOCKING = auto()
    """The lock on its paths is requested."""
    LOCKED = auto()
    """This node has the lock, and waits until the receivers have the content."""
    RELEASED = auto()
    """The lock has ended, so the receivers commit. Those that were left behind may still fetch content."""
    OVER = auto()


OFFER = Transitions(
    "Outgoing batch",
    {
        OfferState.LOCKING: {OfferState.LOCKED, OfferState.OVER},
        OfferState.LOCKED: {OfferState.RELEASED, OfferState.OVER},
        OfferState.RELEASED: {OfferState.OVER},
        OfferState.OVER: set(),
    },
)


class Progress(Enum):
    """The progress of one receiver with one batch."""

    ANNOUNCED = auto()
    """It was sent the entries."""
    WANTING = auto()
    """It has asked for data, or reported what it lacks."""
    LATE = auto()
    """It was left behind: the others don't wait for it."""
    STAGED = auto()
    """It has all content."""
    COMMITTED = auto()
    """The changes are in place there."""


PROGRESS = Transitions(
    "Receiver of a batch",
    {
        Progress.ANNOUNCED: {Progress.WANTING, Progress.LATE, Progress.STAGED},
        Progress.WANTING: {Progress.LATE, Progress.STAGED},
        Progress.LATE: {Progress.STAGED},
        Progress.STAGED: {Progress.COMMITTED},
        Progress.COMMITTED: set(),
    },
)


class Pass(Enum):
    """To whom the content of a batch goes now."""

    ONLY = auto()
    """To all receivers at once."""
    NEAR = auto()
    """To those on this segment. Its frames don't leave it."""
    FAR = auto()
    """Once more, to those on other segments. Near ones that were left behind get another pass after it."""


class Lane(Enum):
    """The queue from which a batch comes (decision 121)."""

    ORDINARY = auto()
    EXPRESS = auto()
    """Small changes that overtake a backlog."""
    POINTERS = auto()
    """Links and renames. They are committed in order, and after all older changes."""


_AWAITED = (Progress.ANNOUNCED, Progress.WANTING)  # not a set: the hash of an enum member is a Python call
"""The others wait for a receiver in one of these states."""
_MAX_GAP = 1 << 15
"""A receiver joins a pass only if it has missed fewer generations. It ignores those that are twice as far ahead."""


@dataclass(slots=True)
class OutgoingBatch:
    """One batch that this node sends.

    It ends when each receiver has committed it or gone offline, or when the time for late receivers is over.
    ``audience`` has the progress of each receiver, ``heard`` the time (ns) of its last message on this batch.
    """

    key: BatchKey
    shared: SharedTree
    entries: PackedEntries
    table: ChunkTable
    batch_sender: BatchSender
    audience: dict[int, Progress]
    started: int
    heard: dict[int, int] = field(default_factory=dict)
    state: OfferState = OfferState.LOCKING
    released_at: int = 0
    only_far_since: int | None = None
    """Since when the commit waits for nobody but receivers on other segments (ns)."""
    far: set[int] = field(default_factory=set)
    """The receivers on other segments."""
    current_pass: Pass = Pass.ONLY
    lane: Lane = Lane.ORDINARY
    move: Move | None = None
    """If it is a moved directory: that. ``entries`` has its tops."""
    is_part: bool = False
    """Whether it is a part of a new subtree."""
    tiny: bool = False
    """Whether it has so little content that it may be sent while the window is closed."""
    is_bulk: bool = field(default=False, init=False)
    """Whether its data takes a bulk chain, where those are in use."""
    slow_receivers: frozenset[int] = frozenset()
    """The receivers of the present pass, if that is one for slow receivers."""
    postponed: dict[int, list[tuple[int, int]] | None] = field(default_factory=dict)
    """The receivers that wait for faster ones, with what they have asked for. None: it is silent, and has to ask."""
    multicast_generations: int = 0
    """The number of the next generation when data last went to all."""
    precedes_pointers: bool = False
    """Whether the tree's current group of pointers waits for its commit."""
    maybe_missed: bool = False
    """A peer came online, or was catching up, before the batch was released. It may not get the batch."""
    reminded_at: int = 0
    """When the receivers were last reminded that content is still to come (ns)."""
    last_write: tuple[int, int] = (0, 0)
    """The dot of this node's last write to the tree when the batch began."""
    provisional: bool = False
    """Whether that write is not known to be final. Then the batch must not be committed."""
    confirmed: bool = False
    """Whether a confirmer has replied to it (`WriteCounter`)."""
    withdrawn: set[TreePath] = field(default_factory=set)
    """The paths of the entries whose content could not be read. Receivers may commit the batch without them."""
    _next_wants: dict[int, list[tuple[int, int]]] = field(default_factory=dict)
    """What the receivers that wait for their pass have asked for."""
    _generations: dict[Pass, int] = field(default_factory=dict)
    """The number of the next generation at the end of the last pass of each kind."""
    _unheard: dict[int, int] = field(default_factory=dict)
    """For each receiver that was ever postponed, the number of the next generation when it last was."""

    @property
    def number(self) -> int:
        return self.key[1]

    @property
    def all_entries(self) -> PackedEntries:
        """Its entries, with those that receivers derive."""
        return self.entries if self.move is None else self.move.entries

    @property
    def locked(self) -> bool:
        """Whether this node holds the lock of the batch."""
        return self.state is OfferState.LOCKED

    @property
    def released(self) -> bool:
        """Whether the lock has ended, so that the receivers commit."""
        return self.state is OfferState.RELEASED

    @property
    def was_reissued(self) -> bool:
        """Whether the provisional versions that it may have were replaced, so that it has to be withdrawn."""
        counter = self.shared.write_counter
        return self.provisional and (counter.retired or counter.replica != self.last_write[0])

    @property
    def holds_up_pointers(self) -> bool:
        """Whether the tree's current group of pointers follows this batch. If not, the batch is newer than it."""
        return self.precedes_pointers or self.lane is Lane.POINTERS

    def enter(self, state: OfferState) -> None:
        """Note how far this node is with the batch."""
        self.state = OFFER.enter(self.state, state)

    def _progress(self, peer: int, progress: Progress) -> None:
        # A receiver that was offline has no progress here: it begins with what it says first.
        self.audience[peer] = PROGRESS.enter(self.audience.get(peer, progress), progress)

    def wants(self, peer: int, ranges: Iterable[tuple[int, int]], now: int) -> None:
        """A receiver asks for chunks, by ranges of indexes. Indexes beyond the table are ignored."""
        last = len(self.table.chunks) - 1
        cut = [(first, min(end, last)) for first, end in ranges if first <= last]
        if self.audience.get(peer) in (Progress.ANNOUNCED, Progress.WANTING, None):
            self._progress(peer, Progress.WANTING)
        self.heard[peer] = now
        if peer in self.postponed:
            self.postponed[peer] = cut
        elif not self.waits_for_its_pass(peer):
            self.batch_sender.want(peer, cut, now)
        elif self.audience[peer] in (Progress.WANTING, Progress.LATE):
            self._next_wants[peer] = cut
            if self.current_pass is Pass.FAR:
                self._progress(peer, Progress.LATE)  # it was offline, and must not make the commit wait for this pass

    def waits_for_its_pass(self, peer: int) -> bool:
        """Whether the content goes to the other side of the wide links now."""
        return self.current_pass is (Pass.NEAR if peer in self.far else Pass.FAR)

    def receivers(self) -> set[int]:
        """The receivers for which data is sent now."""
        return self._awaited().difference(self.postponed) | self.batch_sender.active_peers

    def _awaited(self) -> set[int]:
        return {peer for peer, progress in self.audience.items() if progress in _AWAITED}

    def serve_near_first(self) -> None:
        """Begin with a pass for the near receivers. Nothing may have been sent."""
        self._begin_pass(Pass.NEAR, self.audience.keys() - self.far)

    def begin_next_pass(self, now: int) -> bool:
        """Begin the next pass, if this one is over and a receiver waits. Returns whether it has begun now.

        Far receivers don't wait for a near one that was left behind. That one asks again.
        """
        if self.current_pass is Pass.ONLY:
            return False
        is_near = self.current_pass is Pass.NEAR
        waiting = self._awaited() | self._next_wants.keys()
        if not waiting or not all(map(self.waits_for_its_pass, waiting)) or (not is_near and self.batch_sender.peers):
            return False
        self._begin_pass(Pass.FAR if is_near else Pass.NEAR, waiting)
        self.heard.update(dict.fromkeys(waiting, now))
        for peer, ranges in sorted(self._next_wants.items()):
            self.batch_sender.want(peer, ranges, now)
        self._next_wants.clear()
        return True

    def _begin_pass(self, which: Pass, audience: Iterable[int]) -> None:
        self._generations[self.current_pass] = self.batch_sender.next_generation
        self.current_pass = which
        self.batch_sender = BatchSender(self.number, self.table, self.batch_sender.room, audience=audience)
        # Near receivers have heard all passes. Far ones would take the generations of near passes for lost.
        first = max(self._generations.values()) if which is Pass.NEAR else self._generations.get(which, 0)
        self.batch_sender.next_generation = first

    @property
    def has_slow(self) -> bool:
        """Whether any of its receivers is served apart for its speed, or ever was."""
        return bool(self._unheard or self.slow_receivers)

    def postpone(self, peer: int) -> None:
        """Take a receiver out of the present pass. It asks again for what it lacks."""
        if peer not in self.postponed:
            self.postponed[peer], self._unheard[peer] = [], self.batch_sender.next_generation
            self.batch_sender.forget(peer)

    def regroup(self, slow: Mapping[int, float], now: int) -> None:
        """Serve the fastest receivers that lack content, and have the commit wait for no slower ones.

        ``slow``: the rates of the slow receivers. A provisional batch waits for all, since any may be its confirmer.
        """
        fastest = max((slow.get(peer, inf) for peer in self.audience), default=inf)
        for peer in () if self.provisional else self._awaited():
            if slow.get(peer, inf) < ALIKE * fastest:
                if peer not in self.batch_sender.peers:
                    self.postpone(peer)
                self._progress(peer, Progress.LATE)
        served = self.receivers() | self.batch_sender.peers
        asking = {peer for peer, ranges in self.postponed.items() if ranges}
        top = max((slow.get(peer, inf) for peer in served | asking), default=inf)
        for peer in sorted(served):
            if slow.get(peer, inf) < ALIKE * top:
                self.postpone(peer)
        waiting = (peer for peer, ranges in self.postponed.items() if ranges is not None)
        due = [peer for peer in waiting if ALIKE * top <= slow.get(peer, inf) <= top / ALIKE and (served or asking)]
        if served <= self.postponed.keys() and self._unheard:
            self._renew_sender(due)
        for peer in due:
            if 0 <= self.batch_sender.next_generation - self._first_unheard(peer) < _MAX_GAP:
                self.heard[peer] = now
                self.batch_sender.want(peer, self.postponed.pop(peer) or (), now)
        receivers = self.receivers()
        self.slow_receivers = frozenset(receivers if receivers <= slow.keys() else ())

    def _first_unheard(self, peer: int) -> int:
        return max(self._unheard[peer], self.multicast_generations)

    def _renew_sender(self, audience: Collection[int]) -> None:
        """Drop what the former receivers have asked for, and go on with generations that are new to these."""
        first = max(map(self._first_unheard, audience), default=self.batch_sender.next_generation)
        self.batch_sender = BatchSender(self.number, self.table, self.batch_sender.room)
        self.batch_sender.next_generation = first
        self._unheard.update(dict.fromkeys(audience, first))

    def give_up_stalled(self, stalled: Iterable[int], now: int, timeout: int) -> list[int]:
        """Stop serving receivers that hold up a pass, until they ask again. Returns them.

        These are the ``stalled`` ones that are or were slow. While another receiver waits for its pass, so are the
        late ones that were silent for ``timeout`` ns.
        """
        gone = set(stalled) & self.batch_sender.active_peers & (self._unheard.keys() | self.slow_receivers)
        if any(self.postponed.values()):
            late = (peer for peer in self.batch_sender.peers if self.audience.get(peer) is Progress.LATE)
            gone.update(peer for peer in late if now - self._silent_since(peer) >= timeout)
        for peer in sorted(gone):
            self.postpone(peer)
            self.postponed[peer] = None
        return sorted(gone)

    def reports(self, peer: int, now: int) -> None:
        """A receiver reports. It may get all its data from what others asked for, and so never ask itself."""
        self.heard[peer] = now
        if self.audience.get(peer) is Progress.ANNOUNCED:
            self._progress(peer, Progress.WANTING)

    def done(self, peer: int, stage: Stage, now: int) -> None:
        """A receiver has staged or committed the batch."""
        self.heard[peer] = now
        if self.audience.get(peer) is not Progress.COMMITTED:
            self._progress(peer, Progress.STAGED)
        if stage is Stage.COMMITTED:
            self._progress(peer, Progress.COMMITTED)
        self._next_wants.pop(peer, None)
        self.postponed.pop(peer, None)
        self.batch_sender.forget(peer)

    def drop(self, peer: int) -> None:
        """Forget a receiver that went offline."""
        self.audience.pop(peer, None)
        self.heard.pop(peer, None)
        self.postponed.pop(peer, None)
        self._next_wants.pop(peer, None)
        self.batch_sender.forget(peer)

    def leave_behind(self, peer: int) -> None:
        """A receiver is too slow: the others no longer wait for it. It may finish later."""
        if self.audience.get(peer) in _AWAITED:
            self._progress(peer, Progress.LATE)
            if peer not in self.postponed:
                self.batch_sender.defer(peer)

    def note_far(self, far: Collection[int], now: int) -> None:
        """Note whether the commit waits for receivers on other segments alone, while others have the content."""
        awaited = self._awaited()
        if (
            self.state is not OfferState.LOCKED
            or not awaited
            or not awaited <= set(far)
            or awaited == set(self.audience)
        ):
            self.only_far_since = None
        elif self.only_far_since is None:
            self.only_far_since = now

    def go_on_without_far(self, now: int, wait: int) -> int:
        """After ``wait`` ns, wait no longer for other segments; returns how many receivers that concerns.

        Their link is another way than that of the others, so they still get the content in its turn.
        """
        if self.only_far_since is None or now - self.only_far_since < wait:
            return 0
        late = self._awaited()
        for peer in late:
            self._progress(peer, Progress.LATE)
        return len(late)

    def _silent_since(self, peer: int) -> int:
        """In ns. Content is pushed unasked, so a receiver may be served that was never heard."""
        return self.heard.get(peer, self.started)

    def _late_far(self) -> list[int]:
        """The far receivers that the commit does not wait for, but the data does."""
        return sorted(p for p in self.far & self.batch_sender.active_peers if self.audience.get(p) is Progress.LATE)

    def defer_far(self, slow: Collection[int]) -> None:
        """Serve those late far receivers last that are slow, unless all are."""
        if self.far and self.batch_sender.active_peers.difference(slow):
            for peer in self._late_far():
                if peer in slow:
                    self.batch_sender.defer(peer)

    def give_up_far(self, now: int, timeout: int) -> list[int]:
        """Stop serving late far receivers that were silent for ``timeout`` ns, until they ask again. Returns them."""
        gone = [peer for peer in self._late_far() if now - self._silent_since(peer) >= timeout] if self.far else []
        for peer in gone:
            self.batch_sender.forget(peer)
        return gone

    def silent(self, now: int, timeout: int) -> list[int]:
        """Receivers that should make progress, and have not been heard of for ``timeout`` ns."""
        return [peer for peer in self._served_now() if now - self._silent_since(peer) >= timeout]

    def _served_now(self) -> list[int]:
        return [
            peer for peer, state in self.audience.items() if state in _AWAITED and not self.waits_for_its_pass(peer)
        ]

    def ready(self) -> bool:
        """Whether to commit: the lock is granted, and every receiver has staged the batch or was left behind."""
        return self.state is OfferState.LOCKED and not any(p in _AWAITED for p in self.audience.values())

    def over(self, now: int, late_timeout: int) -> bool:
        """Whether no receiver needs this batch any more."""
        if not self.released:
            return False
        if all(progress is Progress.COMMITTED for progress in self.audience.values()):
            return True
        return now - self._last_heard >= late_timeout

    @property
    def _last_heard(self) -> int:
        """When the lock ended, or a receiver was last heard of after that (ns)."""
        return max([self.released_at, *self.heard.values()])

    def next_deadline(self, timeout: int, late_timeout: int, remote_wait: int) -> int | None:
        """When a receiver is left behind, or `over` is true because time is up (ns); None if neither will be."""
        times = [self._silent_since(peer) + timeout for peer in self._served_now()]
        if self.only_far_since is not None:
            times.append(self.only_far_since + remote_wait)
        return min([*times, self._last_heard + late_timeout] if self.released else times, default=None)

    @property
    def served(self) -> bool:
        """Whether every receiver has all content."""
        return all(progress in (Progress.STAGED, Progress.COMMITTED) for progress in self.audience.values())

    def drop_table(self) -> None:
        """Free the chunk table of a batch that is `served`."""
        if self.table.chunks:
            self.table = ChunkTable()
            self.batch_sender = BatchSender(self.number, self.table, self.batch_sender.room)

    def lacking(self) -> list[int]:
        """Receivers that have not committed the batch."""
        return [peer for peer, progress in self.audience.items() if progress is not Progress.COMMITTED]

    def reads(self, limit: int) -> tuple[ChunkRead, ...]:
        """The next chunks to read from this host's files, about ``limit`` bytes of them."""
        places, chunks, paths = self.table.places, self.table.chunks, self.entries.paths
        wanted = [(index, *places[index], *chunks[index]) for index in self.batch_sender.needed(limit)]
        return tuple([ChunkRead(index, paths[at], start, size, digest) for index, at, start, digest, size in wanted])
