"""Measures how many of our broadcast frames reach the peers, and changes the route mode if too few do (decision 39).

After every few dozen frames to all, some peers are asked by unicast how many have arrived. If far fewer arrived than
were sent, or a peer reports that it has long received none, a path probe compares the modes (`route_modes`).
"""

from __future__ import annotations

from dataclasses import dataclass
from statistics import median

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.deadlines import earliest
from l2sync.base.time_units import MS, SECOND
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.events import FanOutChanged
from l2sync.cluster.base.peer import Peer
from l2sync.cluster.base.route_modes import UNCOUNTED, FanOut, PathProbe, ProbeResult, choose, judge, suspect
from l2sync.cluster.base.state import ClusterState, OutFrame
from l2sync.frames import NOID, OVERHEAD, Asking, Header, Kind, Message, Probe, ProbePath, Tally

_ASK_AFTER = 32
_ASK_EVERY, _ASK_SELDOM = 100 * MS, 400 * MS
"""The longer interval is used while nearly all frames arrive, because each question wakes both hosts."""
_ASK_FAR = 2 * SECOND
"""A far peer is asked this often at most. The question overtakes content, which waits up to 1 s for a wide link."""
_FINE = 0.9
_ASKED = 8
_JUDGED_FROM = 48
_LOW = 0.75
_FRESH = 300 * MS
_QUESTIONS_KEPT = 256
_TRIALS_KEPT = 4
_ASKS = (80 * MS, 250 * MS)
_TRIAL_LASTS = 600 * MS
_BURST, _LONG_BURST, _SHORT_BURST = 24, 64, 8
_LARGEST_TRIED = 1400
_SAMPLED = 4
_MOST_ASKED = 32
_PAUSE_FIRST, _PAUSE_MOST = SECOND, 64 * SECOND
_RETURN_FIRST, _RETURN_MOST = 60 * SECOND, 3600 * SECOND
_ALARMS = 3
_LONGEST_GAP = 1200 * MS
_UNANSWERED, _FLOODED_SHARE, _FLOODED_FOR = 3, 0.5, 600 * SECOND
"""A peer is flooded while it owes so many counts, and for this time after a count below this share."""


@dataclass(frozen=True, slots=True)
class _Question:
    """What had been sent to all when a peer was asked for its count. ``at``: when (ns)."""

    session: int
    frames: int
    bytes: int
    at: int
    place: int


@dataclass(slots=True)
class _ReceptionStats:
    """How well one peer receives our frames to all.

    ``frames`` and ``bytes``: what had been sent at the last count. ``heard``: what had arrived. ``at``: when (ns).
    ``last_share``: the part of ``sent`` frames that arrived between the last two counts. ``share``: the same, but for a
    far peer, or along a chain, the better one of the last two. What was only late for one count has come by the next.
    """

    frames: int
    bytes: int
    heard: int
    at: int
    share: float = 1.0
    sent: int = 0
    rate: float = 0.0
    """Bits per second that arrived."""
    last_share: float = 1.0
    asked_at: int = -(1 << 60)
    judged_at: int = -(1 << 60)
    alarms: int = 0
    alarm_at: int = -(1 << 60)
    questions: int = 0
    answered: int = 0
    """The number of questions to it, and the place among them of the latest that it has answered."""
    flooded_until: int = 0
    trip: tuple[int, int] | None = None
    """When the question of its latest answer was sent, and how long the answer took (ns)."""

    @property
    def is_well(self) -> bool:
        """Whether it gets most frames, and answers in time."""
        return self.share >= _LOW and self.questions - self.answered <= 1


class Reachability(Component):
    """Measures reception, and sets the route mode in ``cluster_state.way``.

    ``first`` is the configured mode. If it fails, it is tried again from time to time. ``diagnoses`` has the probable
    fault of each mode that fails.
    """

    messages = (Probe, Tally)

    def __init__(self, cluster_state: ClusterState) -> None:
        self.cluster_state = cluster_state
        self.first = cluster_state.way
        self.diagnoses: dict[FanOut, str] = {}
        self._reception: dict[int, _ReceptionStats] = {}
        self._questions = BoundedDict[int, _Question](_QUESTIONS_KEPT)
        self._number = 0
        self._asked_frames = 0
        self._ask_at = 0
        self._turn = 0
        self._trial: PathProbe | None = None
        self._trial_after = 0
        self._pause = _PAUSE_FIRST
        self._return_at: int | None = None
        self._return_pause = _RETURN_FIRST
        self._low_rate: float | None = None

    # --- receiving --------------------------------------------------------------------------------

    def count(self, peer: Peer, header: Header, now: int) -> None:
        """Count a frame of a peer, and note its way. Only frames to all count as heard."""
        peer.came_by(header.crossed, now, self.cluster_state.settings.near_for)
        if header.dst == NOID and header.kind not in UNCOUNTED:
            self.heard(peer, 1, now, not header.handed_on)
        elif not header.handed_on:
            peer.direct_at = now

    def heard(self, peer: Peer, frames: int, now: int, direct: bool) -> None:
        """Count frames of a peer to all. ``direct``: they came without a relay."""
        peer.heard += frames
        peer.heard_at = now
        if direct:
            peer.direct_at = now

    def receive(self, peer: Peer, message: Message, header: Header, now: int) -> None:
        """A peer has sent a probe, or its counts."""
        match message:
            case Probe():
                self.probed(peer, message, OVERHEAD + header.length, now)
            case Tally():
                self.tally(peer, message, now)

    def probed(self, peer: Peer, probe: Probe, size: int, now: int) -> None:
        """Handle a probe of ``size`` bytes (with header and tag): count it, or answer with the counts."""
        seen = peer.trials.get(probe.number)
        if seen is None:
            while len(peer.trials) >= _TRIALS_KEPT:
                del peer.trials[next(iter(peer.trials))]
            seen = peer.trials[probe.number] = [0, 0, 0, 0]
        seen[3] = max(seen[3], size)
        if probe.asking is Asking.NOTHING:
            seen[probe.lane] = min(seen[probe.lane] + 1, 0xFFFF)
        elif probe.asking in (Asking.TALLY, Asking.ALIVE):
            tally = Tally(probe.number, peer.heard, min(seen[3], 0xFFFF), seen[0], seen[1], seen[2])
            self.cluster_state.emit(Kind.TALLY, tally.pack(), peer)
            if probe.asking is Asking.ALIVE:
                self._alarm(peer, now)

    def listen(self, now: int) -> None:
        """Send a unicast probe to peers whose frames to all are missing for long: they then check their route mode."""
        for peer in self.cluster_state.online():
            if now - peer.heard_at > self.cluster_state.settings.ping_interval * 3 // 2:
                self.cluster_state.emit(
                    Kind.PROBE, Probe(self.cluster_state.next_trial(), ProbePath.UNICAST, Asking.ALIVE).pack(), peer
                )

    # --- sending ----------------------------------------------------------------------------------

    def met(self, peer: Peer, now: int) -> None:
        """Begin to count for a peer that has come online."""
        peer.heard, peer.heard_at = 0, now
        peer.trials.clear()
        self._reception[peer.session] = _ReceptionStats(*self.cluster_state.sent_to_all.towards(peer), 0, now)

    def left(self, peer: Peer, now: int) -> None:
        """Drop the state of a peer that has gone offline."""
        self._reception.pop(peer.session, None)

    def tally(self, peer: Peer, tally: Tally, now: int) -> None:
        """Handle a peer's count: it belongs to the current path probe, or to a question by `_ask`."""
        if self._trial is not None and tally.number == self._trial.number:
            self._trial.answers[peer.session] = tally
            if self._trial.answers.keys() >= self._trial.asked:
                self._end_trial(now)
            return
        question = self._questions.pop(tally.number, None)
        stats = self._reception.get(peer.session)
        if question is None or stats is None or question.session != peer.session:
            return
        stats.answered, stats.trip = max(stats.answered, question.place), (question.at, now - question.at)
        sent = question.frames - stats.frames
        heard = tally.heard - stats.heard
        if sent >= _JUDGED_FROM:
            may_overtake = peer.far or self.cluster_state.way is FanOut.CHAIN
            stats.share = max(heard / sent, stats.last_share) if may_overtake else heard / sent
            stats.last_share, stats.sent, stats.judged_at = heard / sent, sent, now
            size = (question.bytes - stats.bytes) / sent
            stats.rate = max(heard, 0) * size * 8 * SECOND / max(question.at - stats.at, 1)
            stats.frames, stats.bytes, stats.heard, stats.at = question.frames, question.bytes, tally.heard, question.at
            if stats.share < _LOW:
                self.cluster_state.doubt_size([peer.session])
            if stats.share < _FLOODED_SHARE and self._any_is_well():
                stats.flooded_until = now + _FLOODED_FOR
            self._look(now)

    def flooded(self, now: int) -> list[int]:
        """The ids of the peers whose links can't take our frames to all, although another peer's link can."""
        found = [
            self.cluster_state.sessions[session].id
            for session, stats in self._reception.items()
            if (now < stats.flooded_until or stats.questions - stats.answered >= _UNANSWERED)
            and session in self.cluster_state.sessions
        ]
        return found if found and self._any_is_well() else []

    def _any_is_well(self) -> bool:
        return any(stats.is_well for stats in self._reception.values())

    def _look(self, now: int) -> None:
        """Begin a path probe if a peer has lately received far fewer frames than were sent."""
        low = [stats for stats in self._reception.values() if now - stats.judged_at <= _FRESH and stats.share < _LOW]
        if low and self._trial is None and now >= self._trial_after:
            self._low_rate = median(stats.rate for stats in low)
            self._begin_trial(_BURST, _LARGEST_TRIED, now)

    def _alarm(self, peer: Peer, now: int) -> None:
        """Handle a peer's report that none of our frames to all reach it, though unicast works both ways."""
        stats = self._reception.get(peer.session)
        if stats is None:
            return
        stats.alarms = stats.alarms + 1 if now - stats.alarm_at < _LONGEST_GAP else 1
        stats.alarm_at = now
        if stats.alarms >= _ALARMS and self._trial is None and now >= self._trial_after:
            self._low_rate = None
            self._begin_trial(_SHORT_BURST, 64, now)

    def _reached(self) -> list[Peer]:
        """The peers that hear us directly. What a relay passes on says nothing about our route mode."""
        return [peer for peer in self.cluster_state.online() if peer.relay.reached and peer.address is not None]

    def _fine(self, now: int) -> bool:
        """Whether all near peers have lately received nearly all frames to all."""
        far = {peer.session for peer in self.cluster_state.online() if peer.far}
        near = (stats for session, stats in self._reception.items() if session not in far)
        return all(
            stats.share >= _FINE and now - stats.judged_at <= 2 * _ASK_SELDOM and stats.answered == stats.questions
            for stats in near
        )

    def _may_ask(self, peer: Peer, now: int) -> bool:
        stats = self._reception.get(peer.session)
        return not peer.far or stats is None or now - stats.asked_at >= _ASK_FAR

    def _ask(self, now: int) -> None:
        online = sorted((peer for peer in self._reached() if self._may_ask(peer, now)), key=lambda peer: peer.id)
        self._asked_frames, self._ask_at = self._told(), now + (_ASK_SELDOM if self._fine(now) else _ASK_EVERY)
        for place in range(min(_ASKED, len(online))):
            peer = online[(self._turn + place) % len(online)]
            if (stats := self._reception.get(peer.session)) is not None:
                stats.asked_at, stats.questions = now, stats.questions + 1
            self.ask(peer, now)
        self._turn += _ASKED

    def ask(self, peer: Peer, now: int) -> None:
        """Ask a peer for its count. The answer also gives `latest_trip`."""
        number = self.cluster_state.next_trial()
        if (stats := self._reception.get(peer.session)) is not None:
            sent = self.cluster_state.sent_to_all.towards(peer)
            self._questions[number] = _Question(peer.session, *sent, now, stats.questions)
        self.cluster_state.emit(Kind.PROBE, Probe(number, ProbePath.UNICAST, Asking.TALLY).pack(), peer)

    def latest_trip(self, peer: Peer) -> tuple[int, int] | None:
        """When the question of a peer's latest count was sent, and how long the answer took (ns)."""
        return None if (stats := self._reception.get(peer.session)) is None else stats.trip

    # --- path probes ------------------------------------------------------------------------------

    def retry_first(self) -> None:
        """Try the configured mode again at once, if another one is in use."""
        if self._return_at is not None:
            self._return_at = 0

    def _begin_trial(self, count: int, size: int, now: int) -> None:
        online = self._reached()
        if not online:
            return
        asked = self.cluster_state.rng.sample(online, min(_MOST_ASKED, len(online)))
        sampled = asked[:_SAMPLED]
        self._number = self.cluster_state.next_trial()
        padding = bytes(max(0, min(size, self.cluster_state.room) - 6))
        lanes: list[tuple[ProbePath, Peer | None]] = [(ProbePath.UNICAST, peer) for peer in sampled]
        lanes += [(ProbePath.BROADCAST, None)] + [(ProbePath.MULTICAST, None)] * (self.cluster_state.group is not None)
        for _ in range(count):
            # The order is random, because a full queue may drop, say, every third frame. In a fixed order, these would
            # always be frames of the same mode.
            self.cluster_state.rng.shuffle(lanes)
            for lane, peer in lanes:
                self._send(lane, peer, padding)
        self._trial = PathProbe(
            self._number,
            count,
            frozenset(peer.session for peer in sampled),
            frozenset(peer.session for peer in asked),
            [now + after for after in _ASKS],
            now + _TRIAL_LASTS,
        )
        self.cluster_state.counters["trials"] += 1

    def _send(self, lane: ProbePath, peer: Peer | None, padding: bytes) -> None:
        body = Probe(self._number, lane, Asking.NOTHING, padding).pack()
        if peer is not None:
            self.cluster_state.emit(Kind.PROBE, body, peer)
        else:
            address = self.cluster_state.group if lane is ProbePath.MULTICAST else None
            self.cluster_state.queue(OutFrame(Kind.PROBE, NOID, self.cluster_state.next_serial(), body, address))

    def _ask_again(self, trial: PathProbe, now: int) -> None:
        trial.ask_at.pop(0)
        for session in trial.asked - trial.answers.keys():
            peer = self.cluster_state.sessions.get(session)
            if peer is not None:
                self.cluster_state.emit(Kind.PROBE, Probe(trial.number, ProbePath.UNICAST, Asking.TALLY).pack(), peer)

    def _end_trial(self, now: int) -> None:
        assert self._trial is not None
        trial, self._trial = self._trial, None
        verdict = judge(trial)
        if verdict.judged:
            self._note(verdict)
        chosen = choose(verdict, self.first, self.cluster_state.way)
        if chosen is FanOut.CHAIN and len(self._reached()) < len(self.cluster_state.online()):
            # A relay chain needs every node to hear the next one. It would break where two don't hear each other.
            chosen = self.cluster_state.way
        if chosen is self.cluster_state.way:
            self._pause = min(2 * self._pause, _PAUSE_MOST)
        else:
            self._change(chosen, now)
        self._trial_after = now + self._pause
        self._return_at = now + self._return_pause if self.cluster_state.way is not self.first else None

    def _note(self, found: ProbeResult) -> None:
        for way, deaf in found.unreachable.items():
            names = [
                self.cluster_state.sessions[session].name for session in deaf if session in self.cluster_state.sessions
            ]
            rate = self._low_rate if way is self.cluster_state.way else None
            if way in found.works or not names:
                self.diagnoses.pop(way, None)
            elif way is self.cluster_state.way or way not in self.diagnoses:
                self.diagnoses[way] = suspect(way, found, names, rate) or ""

    def _change(self, way: FanOut, now: int) -> None:
        before, self.cluster_state.way = self.cluster_state.way, way
        self._pause = _PAUSE_FIRST
        self._return_pause = min(2 * self._return_pause, _RETURN_MOST) if way is not self.first else self._return_pause
        for stats in self._reception.values():
            stats.judged_at = -(1 << 60)
        self.cluster_state.report(FanOutChanged(before, way, self.diagnoses.get(before, "")))

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Ask peers for counts, continue a path probe, and try the configured mode again, if these are due."""
        trial = self._trial
        if trial is not None and now >= trial.ends_at:
            self._end_trial(now)
        elif trial is not None and trial.ask_at and now >= trial.ask_at[0]:
            self._ask_again(trial, now)
        if self._trial is None and self._return_at is not None and now >= self._return_at:
            self._return_at = now + self._return_pause
            self._low_rate = None
            self._begin_trial(_LONG_BURST, _LARGEST_TRIED, now)
        if self._asks() and now >= self._ask_at:
            self._ask(now)

    def _asks(self) -> bool:
        return self._told() - self._asked_frames >= _ASK_AFTER and self.cluster_state.id != NOID

    def _told(self) -> int:
        """The number of frames sent to all, without pings: a peer that misses our pings reports that by itself."""
        return self.cluster_state.sent_to_all.frames - self.cluster_state.sent_to_all.pings

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        times = [self._return_at] if self._trial is None else [*self._trial.ask_at[:1], self._trial.ends_at]
        if self._asks():
            times.append(self._ask_at)
        return earliest(times)
