"""The pace and the route of bulk data to near receivers: which of them are slow, and whether it goes by multicast."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from l2sync.base.time_units import MS, SECOND
from l2sync.cluster import FanOut, Peer
from l2sync.frames import Repair
from l2sync.frames.ping_extensions import BACKLOGS
from l2sync.node.api import BatchKey
from l2sync.node.base.context import Context
from l2sync.node.receive.incoming_batch import IncomingBatch
from l2sync.transfer import PacerSettings
from l2sync.transfer.measuring_pacer import LONG_QUEUE, MeasuringPacer, SlowPacer
from l2sync.transfer.receiver_rates import ASSUMED_RATE, ReceiverRates, Round
from l2sync.transfer.route_trial import RouteTrial

from .outgoing_batch import OutgoingBatch

_BRIEF = 20 * MS
"""Content that the slowest link carries in this time (ns) goes to all at once."""
_SLOW_SETTINGS = PacerSettings(least_rate=20_000, burst=8 << 10, loss_margin=0.05)
"""A slow link has a short queue, and each lost frame may be a lock that all wait for."""
_REVIEW_INTERVAL = 100 * MS
_SENDING = 2 * SECOND
"""Another origin is taken to send for so long (ns) after its last content, since other receivers may lack more."""
_ASKED = 3
"""So many peers are asked, to find a queue on this node's own link."""


class NearReceivers:
    """Gives each slow receiver a pacer of its own, and all others ``pacer`` (decisions 159 and 160).

    Multicast would flood a slow link, and drown the pings and locks on it. So it is avoided while a peer is slow.
    Invariant: ``slow_pacers`` has the peers of ``rates.slow``.
    """

    def __init__(self, context: Context, incoming: Mapping[BatchKey, IncomingBatch]) -> None:
        self.ctx = context
        self._incoming = incoming
        self.rates, self.trial = ReceiverRates(), RouteTrial()
        self.pacer = MeasuringPacer(ignored=self.rates.suspects)
        self.slow_pacers: dict[int, SlowPacer] = {}
        self._upstreams: dict[int, int | None] = {}
        """For each node in the chains of the latest bulk data, the node before it."""
        self._way = context.cluster.cluster_state.way
        self._review_at = 0
        self._content_at: dict[int, int] = {}
        """By origin, when a large batch last made progress here (ns)."""
        self._origins = 1
        """The number of nodes that sent bulk data in the latest round, with this one."""

    def add(self, peer: int) -> None:
        """A peer is online. It may be faster than those that have set the pace so far."""
        self.rates.add(peer)
        if self.pacer.cuts and self.pacer.rate < min(ASSUMED_RATE, self.pacer.settings.most_rate):
            self._restart(ASSUMED_RATE)

    def remove(self, peer: int) -> None:
        """A peer is offline."""
        self.rates.remove(peer)
        self._content_at.pop(peer, None)
        self.pacer.forget_speed(peer)
        self._follow_rates()

    def limit(self, most_rate: int | None) -> None:
        """Set the highest rate in bytes per second; None: there is none."""
        for pacer in self.pacer, *self.slow_pacers.values():
            pacer.limit(most_rate)

    def review(self, now: int) -> bool:
        """Drop results that are old, or no longer apply. Returns whether the set of slow receivers has changed."""
        way, self._way = self._way, self.ctx.cluster.cluster_state.way
        if way is not self._way:
            self.trial = RouteTrial()
        if now < self._review_at or not (self.slow_pacers or self.trial.uses_chain):
            return False
        self._review_at = now + _REVIEW_INTERVAL
        if not self._can_chain():
            self.trial = RouteTrial()
            self.rates.slow.clear()
        self.rates.expire(now)
        if (rate := self.trial.expire(now, self.pacer.rate)) is not None:
            self._restart(rate, slow_start=False)
        return self._follow_rates()

    def _can_chain(self) -> bool:
        """Whether bulk chains work. They came with the same release as backlogs, and don't cross bridges."""
        cluster_state = self.ctx.cluster.cluster_state
        return cluster_state.way is not FanOut.CHAIN and not any(
            peer.far or (peer.pinged and not self.ctx.supports(peer, BACKLOGS)) for peer in self.ctx.online()
        )

    # --- measuring --------------------------------------------------------------------------------

    def on_report(self, peer: int, report: Repair, left: int, receivers: Collection[int], now: int) -> bool:
        """Take a report on a batch with so many unsent bytes. Returns whether the set of slow receivers has changed."""
        pacer = self.slow_pacers.get(peer, self.pacer)
        is_relayed = pacer is self.pacer and self._upstreams.get(peer) is not None
        is_busy = pacer.backlog or left > 0 or len(report.lacks) > 1
        delivery = pacer.delivery(peer, report, now)
        this = None if delivery is None else self.rates.measure(peer, delivery, is_relayed, is_busy, now)
        has_changed = this is not None and self._judge(peer, this, left, receivers)
        if pacer is self.slow_pacers.get(peer, self.pacer):
            pacer.on_report(peer, report, now)
            if this is not None and this.got and isinstance(pacer, SlowPacer):
                pacer.end_round(this.rate, this.loss, self.rates.slow[peer])
        return has_changed

    def _judge(self, peer: int, this: Round, left: int, receivers: Collection[int]) -> bool:
        was_suspect = peer in self.rates.suspects
        self._note_answers(peer)
        origins_before, self._origins = self._origins, self._count_origins(this.ended)
        self.rates.judge(peer, this, self._upstreams, self._origins)
        for other in self._controls(peer):
            self.ctx.cluster.reachability.ask(other, this.ended)
        if (self.rates.suspects or self.rates.slow.keys() - self.slow_pacers.keys()) and not self._can_chain():
            self.rates.interrupt()
            self.rates.slow.clear()
        if self._follow_rates():
            return True
        is_new_suspect = peer in self.rates.suspects and not was_suspect and not self._upstreams
        if is_new_suspect or origins_before > 1:
            # A suspect's first losses may have lowered the rate already. Other origins may lower it to half its share.
            least = self.rates.proven() / (1 if self._origins == 1 else 2 * self._origins)
            self.pacer.rate = min(max(self.pacer.rate, least), self.pacer.settings.most_rate)
        if peer not in self.slow_pacers and not self.pacer.is_routed:
            if this.least_queue > LONG_QUEUE and this.ended - this.began < LONG_QUEUE:
                self.pacer.slow_down(this.rate / max(1 - this.loss, 0.1))
            self._try_routes(peer, this, left, receivers)
        return False

    def _count_origins(self, now: int) -> int:
        for batch in self._incoming.values():
            if not batch.is_small:
                self._content_at[batch.peer] = max(batch.progress_at, self._content_at.get(batch.peer, 0))
        return 1 + sum(now - at < _SENDING for at in self._content_at.values())

    def _controls(self, peer: int) -> list[Peer]:
        """The peers whose answers tell whether a receiver's queue is on this node's own link, if that is in doubt."""
        if not self.rates.doubts_own_link(peer):
            return []
        others = (other for other in self.ctx.online() if other.id != peer and not other.far)
        return sorted(others, key=lambda other: other.id in self.slow_pacers)[:_ASKED]

    def _note_answers(self, peer: int) -> None:
        for other in self._controls(peer):
            self.rates.note_trip(other.id, other.rtt_ns)
            if (answer := self.ctx.cluster.reachability.latest_trip(other)) is not None:
                self.rates.note_answer(other.id, *answer)

    def _try_routes(self, peer: int, this: Round, left: int, receivers: Collection[int]) -> None:
        rate = None
        if self.trial.is_running:
            rate = self.trial.compare(peer, this, receivers, may_end=not self.rates.suspects)
        elif not self._upstreams and not self.trial.uses_chain and self._origins == 1:
            rate = self.trial.watch(peer, this, left)
            if rate is not None and not self._can_chain():
                self.trial, rate = RouteTrial(), None
        if rate is not None:
            self._restart(rate, slow_start=self.trial.uses_chain and not self.trial.is_running)

    def _follow_rates(self) -> bool:
        """Make and drop the pacers of slow receivers. Returns whether there was any to make or drop."""
        slow = self.rates.slow
        if slow.keys() == self.slow_pacers.keys():
            return False
        for peer in self.slow_pacers.keys() - slow.keys():
            del self.slow_pacers[peer]
        for peer in slow.keys() - self.slow_pacers.keys():
            self._set_apart(peer, slow[peer])
        return True

    def _set_apart(self, peer: int, rate: float) -> None:
        settings = replace(_SLOW_SETTINGS, most_rate=self.pacer.settings.most_rate)
        pacer = self.slow_pacers[peer] = SlowPacer(settings, link_rate=rate, base_delay=self.rates.least_trip(peer))
        pacer.restart(0.9 * rate, self.ctx.cluster.cluster_state.serial, slow_start=False)
        self.pacer.forget(peer)
        self.pacer.forget_speed(peer)
        if self.trial.is_running:
            self.trial = RouteTrial()
        if peer in self._upstreams.values():  # what it has yet to pass on would count as lost
            self._restart(self.pacer.rate)
        self.pacer.speed_up(self.rates.proven())

    def find_stalled(self, peers: Iterable[int]) -> list[int]:
        """Those of these slow receivers that answer no data. From now on, all others are served before them."""
        stalled = [peer for peer in peers if self.slow_pacers[peer].is_unanswered(self.ctx.settings.stage_timeout)]
        for peer in stalled:
            self.rates.set_slow(peer, 0)
        return stalled

    def _restart(self, rate: float, slow_start: bool = True) -> None:
        self.pacer.restart(rate, self.ctx.cluster.cluster_state.serial, slow_start)
        self.rates.interrupt()
        self.trial.interrupt()

    # --- routing ----------------------------------------------------------------------------------

    def avoids_multicast(self, batch: OutgoingBatch, now: int) -> bool:
        """Whether a batch's bulk data had better take a chain. A flooded peer that needs none of it reports nothing."""
        if batch.far:
            return False
        if self.slow_pacers or self.trial.uses_chain:
            return True
        flooded = self.ctx.cluster.reachability.flooded(now)
        return bool(flooded) and not batch.receivers().issuperset(flooded) and self._can_chain()

    @property
    def bulk_bytes(self) -> float:
        """More content than this is bulk data."""
        slowest = min(self.rates.slow.values(), default=float("inf"))
        return min(self.ctx.settings.small_bytes, slowest * _BRIEF / SECOND)

    def note_route(self, chains: list[list[Peer]]) -> None:
        """Bulk data of ``pacer`` goes along these chains; without any, to all at once."""
        self._upstreams = {
            peer.id: chain[at - 1].id if at else None for chain in chains for at, peer in enumerate(chain)
        }
        self.pacer.hops = max(map(len, chains), default=1) - 1

    def diagnoses(self, now: int) -> list[str]:
        """For the status: the slow receivers, and a limit on multicast."""
        lines = [
            f"data reaches {self.ctx.name_of(peer)} at only {_mbits(self.rates.typical(peer))}, "
            "so it gets large changes after the others: check its link, disk and load"
            for peer in sorted(self.rates.slow)
        ]
        cluster_state = self.ctx.cluster.cluster_state
        if (limit := self.trial.limit(now)) is not None:
            way = "multicast" if cluster_state.underlay.is_udp_only else cluster_state.way.value
            lines.append(
                f"{way} is throttled on this segment to about {_mbits(limit)}, "
                "so large changes go from host to host: check the switch's storm control"
            )
        return lines


def _mbits(rate: float) -> str:
    mbits = rate * 8 / 1e6
    return f"{mbits:,.{int(mbits < 10)}f} Mbit/s"
