"""The driver: passes disk events, requests and the time to a node, and carries out the node's effects in order.

The node gets the time only when all its earlier effects are done. So a full link slows the node down, within the
limit of `Backpressure`, and no queue grows. While an effect waits for the disk, only pings and acks overtake it. If new
writes follow each other without a gap, the node gets the time between two of them.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext

import trio

from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.base.error_text import reason_of
from l2sync.base.wakeups import Urgency, Wake
from l2sync.consensus import Send as SendToQuorum
from l2sync.node import Node, api

from .backpressure import Backpressure
from .effect_runner import EffectHandlers, EffectRunner, any_slow
from .frame_reader import FrameReader
from .interfaces import SocketLink
from .peer_calls import PeerCalls
from .send_monitor import SendMonitor
from .standby_pings import standby_pings
from .tree_executor import TreeExecutor

_TURN = 3_000_000
"""The driver works for this long (ns) before it lets other tasks run."""
_LULL = 20_000_000
"""If nothing has come in for this long (ns), a deadline that the node no longer names is dropped."""
_STARVED = 100_000_000
"""After effects have followed each other for so long (ns), the node gets the time although more of them are due."""
_MAX_LAG = 500_000_000
"""If effects have waited so long (ns) for the disk, no further changes are scanned until they are done."""
KEEP_ALIVE_S = 0.5
"""While effects wait for the disk, a ping and the acks that are owed are sent this often (s)."""
CHANGES_PER_PING = 5000
"""The changes of one scan that a node judges within a second, even on a host that is short of CPU time."""
_MAX_STANDBY_PINGS = 20
_NO_DEADLINE = -1
"""Differs from each deadline of a node, and from None."""


class Driver:
    """Runs one node on one link, in the thread of trio's loop. Effects are carried out in the node's order."""

    def __init__(
        self,
        node: Node,
        link: SocketLink,
        handlers: EffectHandlers,
        coalesced_timers: CoalescedTimers,
        clock: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self.coalesced_timers = coalesced_timers
        """Timers of other tasks, which run when the driver is awake anyway."""
        self.node = node
        self.link = link
        self.tree_executors: dict[str, TreeExecutor] = {}
        self.reader = FrameReader(node, link, clock, self._run_timers, self._frame_failed)
        """Reads the incoming frames."""
        backpressure = Backpressure(link, node.outgoing_batches.pacing.near.on_link_full)
        self.peer_calls = PeerCalls(self.ask, self.submit, lambda: [peer.name for peer in node.ctx.online()])
        self.effect_runner = EffectRunner(
            link, backpressure, self.tree_executors, handlers, self._answered, self.peer_calls.receive, self._contain
        )
        self._send_monitor = SendMonitor(link, node.cluster.audibility, backpressure, self.reader.set_mute)
        self._failure: Exception | None = None
        self._clock = clock
        self._wake = trio.Event()
        self._nap: trio.CancelScope | None = None
        """The scope in which `_run_loop` sleeps; None while it works."""
        self._due: int | None = None
        """When the node is to be given the time, if the driver is awake then (ns)."""
        self._next: int | None = None
        """When the driver has to wake up (ns)."""
        self._nap_until: int | None = _NO_DEADLINE
        """The deadline of the node at which the nap ends (ns). Most calls to the node leave it as it is."""
        self._asked_at = 0
        """When the node was last asked for its deadline (ns)."""
        self._left: list[api.Effect] = []
        """Effects that were taken from the node, but not carried out yet. They come before all later ones."""
        self._disk_wait = trio.CancelScope()
        """The scope in which `_keep_alive` sleeps. It has a deadline only while effects wait for the disk."""
        self._waits_for_disk = False
        self._persisting: tuple[int, frozenset[str]] = 0, frozenset()
        """While effects wait for the disk: since when (ns), and the trees whose indexes they write."""
        self._acting = False
        self._idle = trio.Event()
        self._waiters: dict[int, Callable[[api.Answer], None]] = {}
        self._requests = 0

    async def run(self) -> None:
        """Start the node, and run it until cancelled. Raises the error that `fail` was given."""
        self.node.start(self._clock())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.reader.run, self._act)
            nursery.start_soon(self.reader.keep_up, self._act)
            nursery.start_soon(self._keep_alive)
            nursery.start_soon(self.peer_calls.run)
            nursery.start_soon(self._run_loop)

    def tell_wall(self) -> None:
        """Tell the node the time of day."""
        with self._contained():
            self.node.tell_wall(int(time.time()), self._clock())
        self._wake.set()

    def resumed(self, reason: str) -> None:
        """Tell the node that the host was suspended, or restored from a snapshot of its memory."""
        with self._contained():
            self.node.resumed(reason, self._clock())
        self._wake.set()

    def report(self, event: api.DiskEvent) -> None:
        """Pass a disk event to the node. Never raises."""
        try:
            with self._pinging(event):
                self.node.disk_reported(event, self._clock())
        except Exception as error:
            self._contain(error)
        self._act()

    def _pinging(self, event: api.DiskEvent) -> AbstractContextManager[None]:
        """A block in which the node takes an event. A large scan is judged as a whole, which may take seconds."""
        count = len(event.observations) // CHANGES_PER_PING if isinstance(event, api.Observed) else 0
        if count < 2 or self.effect_runner.stuck is not None:
            return nullcontext()
        rounds = [self.node.keep_alive(self._clock()) for _ in range(min(count, _MAX_STANDBY_PINGS))]
        return standby_pings(rounds, self.effect_runner.carry_out_now)

    def index_lags(self, tree: str) -> bool:
        """Whether writes to a tree's index have held up all effects for long, though they succeed."""
        since, trees = self._persisting
        return tree in trees and self.effect_runner.stuck is None and self._clock() - since > _MAX_LAG

    def fail(self, error: Exception) -> None:
        """End `run` with this error, because something has failed that all trees need."""
        self._failure = error
        self._wake.set()

    @contextmanager
    def _contained(self) -> Iterator[None]:
        """Contain an error that the node raises: it ends the work on one tree, or else the session (decision 52)."""
        try:
            yield
        except Exception as error:
            self._contain(error)

    def _frame_failed(self, error: Exception) -> None:
        """Contain an error that an incoming frame caused. It never ends the session, only the work on a tree.

        A tree may have been left half changed. All other state is sent again by the cluster.
        """
        with self._contained():
            self.node.break_off(error, self._clock())

    def _contain(self, error: Exception, tree: str | None = None) -> None:
        while True:
            try:
                if not self.node.break_off(error, self._clock(), tree):
                    self.fail(error)
                return
            except Exception as another:
                # The new error may belong to another tree, or to none. This ends, as each tree is stopped only once.
                error, tree = another, None

    def submit(self, make: Callable[[int], api.Request], answered: Callable[[api.Answer], None] | None = None) -> int:
        """Pass a request to the node under a new number, which is returned. ``answered`` is called with the answer."""
        self._requests += 1
        if answered is not None:
            self._waiters[self._requests] = answered
        number = self._requests
        self.reader.catch_up()
        try:
            self.node.submit(make(number), self._clock())
        except Exception as error:
            self._contain(error)
            if (waiter := self._waiters.pop(number, None)) is not None:
                waiter(api.Answer(number, False, f"an error in the agent, see its log: {reason_of(error)}"))
        self._act()
        return number

    def send_quorum(self, messages: Sequence[SendToQuorum]) -> None:
        """Send messages of the quorum's member on this host to peers. Never raises."""
        with self.effect_runner.quorum_contained():
            self.node.send_quorum(messages, self._clock())
        self._act()

    def catch_up(self) -> None:
        """Pass all frames that have arrived to the node, also those that would otherwise wait."""
        self.reader.catch_up()
        self._act()

    def _answered(self, answer: api.Answer) -> None:
        if (answered := self._waiters.pop(answer.request, None)) is not None:
            answered(answer)

    def cancel(self, request: int) -> None:
        """Cancel a request. If it was for a lock, the lock is released."""
        self._waiters.pop(request, None)
        with self._contained():
            self.node.submit(api.CancelRequest(request), self._clock())
        self._wake.set()

    async def ask(self, make: Callable[[int], api.Request]) -> tuple[int, api.Answer]:
        """Pass a request to the node, and wait; returns its number and the answer. Cancellation cancels the request."""
        event, answers = trio.Event(), list[api.Answer]()

        def answered(answer: api.Answer) -> None:
            answers.append(answer)
            event.set()

        number = self.submit(make, answered)
        try:
            await event.wait()
        except BaseException:
            self.cancel(number)
            raise
        return number, answers[0]

    async def leave(self) -> None:
        """Send the goodbye; returns when it and all earlier effects are carried out."""
        self.node.leave(self._clock())
        self._idle = trio.Event()
        self._wake.set()
        await self._idle.wait()

    # --- effects ----------------------------------------------------------------------------------

    def _act(self) -> None:
        """Carry out the node's effects now. If none of them has to wait, `_run_loop` needn't wake up for them."""
        if self._acting:
            return
        if self._nap is None or self._failure is not None or self._wake.is_set():
            self._wake.set()
            return
        self._acting = True
        try:
            if not self._act_at_once():
                self._wake.set()
        except Exception as error:
            self.fail(error)
        finally:
            self._acting = False

    def _act_at_once(self) -> bool:
        """Carry out effects while none has to wait; returns whether all are done. If not, `_run_loop` goes on."""
        assert self._nap is not None
        end = self._clock() + _TURN
        while True:
            while effects := self.node.take_effects():
                if any_slow(effects):
                    self._left = effects
                    return False
                for number, effect in enumerate(effects):
                    if (left := self.effect_runner.carry_out_now(effect)) is not None:
                        self._left = [left, *effects[number + 1 :]]
                        return False
            now = self._clock()
            if not self._time_is_up(now):
                if self._next != self._nap_until or self.node.ping_urgency is Urgency.SOON:
                    self._nap.deadline = trio.current_time() + self._rest(now)
                return True
            if now >= end or self._failure is not None:
                return False

    def _time_is_up(self, now: int) -> bool:
        """Give the node the time if its deadline has passed; returns whether the node ran."""
        try:
            return self._give_time(now)
        except Exception as error:
            self._contain(error)
            return True

    def _give_time(self, now: int) -> bool:
        deadline = self._next = self.node.next_deadline(now)
        # While frames keep coming in, the node may name ever later deadlines. We keep the first one, so that the node
        # gets the time at last; the frames wake us anyway. After a lull, only the node's latest deadline counts.
        if now - self._asked_at > _LULL:
            self._due = None
        self._asked_at = now
        if self._due is None or (deadline is not None and deadline < self._due):
            self._due = deadline
        if self._due is None or self._due > now:
            return False
        self._due = None
        if self.node.needs_pings(now):
            self.reader.catch_up_if_stale(now)
            now = self._clock()
        self._send_monitor.handle_timer(now)
        self.node.handle_timer(now)
        return True

    async def _carry_out_slow(self, effects: list[api.Effect]) -> None:
        """Carry out effects of which some wait for the disk."""
        self._waits_for_disk, self._disk_wait.deadline = True, trio.current_time() + KEEP_ALIVE_S
        self._persisting = self._clock(), frozenset([one.tree for one in effects if isinstance(one, api.Persist)])
        await self.effect_runner.carry_out(effects)
        self._waits_for_disk, self._disk_wait.deadline, self._persisting = False, math.inf, (0, frozenset())

    async def _keep_alive(self) -> None:
        """Keep peers from taking this node offline while a write to an index waits, as behind a long scan.

        Not if the write fails: then peers should go on without this node.
        """
        while True:
            with self._disk_wait:
                await trio.sleep_forever()
            self._disk_wait = trio.CancelScope()
            if not self._waits_for_disk:
                continue
            self._disk_wait.deadline = trio.current_time() + KEEP_ALIVE_S
            if self.effect_runner.stuck is None:
                with self._contained():
                    for frame in self.node.keep_alive(self._clock()):
                        self.effect_runner.carry_out_now(frame)  # if the link has no room, it is lost

    async def _run_loop(self) -> None:
        turn = timed = self._clock()
        while True:
            if self._failure is not None:
                raise self._failure
            effects, self._left = self._left or self.node.take_effects(), []
            if any_slow(effects):
                await self._carry_out_slow(effects)
                turn = self._clock()  # other tasks have run meanwhile
            elif effects:
                await self.effect_runner.carry_out(effects)
            if self._clock() - turn > _TURN:
                await trio.lowlevel.checkpoint()
                turn = self._clock()
            now = self._clock()
            if effects and not (any_slow(effects) and now - timed > _STARVED):
                continue
            timed = now
            if self._time_is_up(now) or effects:
                continue
            self._idle.set()
            self._wake = trio.Event()
            with trio.move_on_after(self._rest(now)) as self._nap:
                await self._wake.wait()
            timed_out, self._nap = self._nap.cancelled_caught, None
            if self.node.ping_urgency is Urgency.SOON:
                self.reader.catch_up()
            if timed_out:  # else it was woken for work that somebody waits for
                self._run_timers()
            turn = timed = self._clock()

    def _run_timers(self) -> None:
        """Let the coalesced timers that are due run, unless somebody waits for a small change."""
        if not self.node.hurries(self._clock()):
            self.coalesced_timers.awake()

    def _rest(self, now: int) -> float:
        """The time until the driver has to wake up by itself (s). The caller makes that the end of the nap."""
        rest = (self._next - now) / 1e9 if self._next is not None else float("inf")
        # Pings don't wake the driver, so it has to look for them while something waits for them.
        awaited = self.node.ping_urgency is Urgency.SOON
        self._nap_until = _NO_DEADLINE if awaited else self._next
        return min(rest, Wake.AWAITED_PING.delay_s) if awaited else rest
