"""Runs this host's member of the quorum: its messages, its log, and the requests of this host's users."""

from __future__ import annotations

import contextlib
import sqlite3
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from random import Random
from typing import Protocol, TypeAlias, TypeVar

import structlog
import trio

from l2sync.agent.runtime.worker import Worker
from l2sync.base.backoff import Backoff
from l2sync.base.error_text import reason_of
from l2sync.base.time_units import SECOND
from l2sync.consensus import (
    Answer,
    DurableState,
    Effect,
    Envelope,
    Fault,
    Persist,
    Quorum,
    QuorumSettings,
    QuorumStatus,
    Send,
)
from l2sync.consensus.messages import Accept, Prepare, Start, Submit, Submitted
from l2sync.consensus.recovery import Backup
from l2sync.process.boot_clock import boot_time
from l2sync.quorum.log_store import LogLost, LogStore
from l2sync.replicated import ReplicatedState, Setting, pack, result_of
from l2sync.replicated.commands import Question, Result
from l2sync.replicated.queue_commands import AskAgain
from l2sync.store import is_damage

from .common_settings import CommonSettings
from .reasons import why_no_majority
from .waiting_receivers import WaitingReceivers

_TRIES = 4
_MOST_HELD = 16 << 20
_EACH = 1000
"""Bytes that a message takes beyond its own."""
_ASK_AGAIN = pack(AskAgain())
T = TypeVar("T", str, bytes)
Verb: TypeAlias = Callable[[Quorum], Callable[[int, T, int, int], None]]
"""Chooses one of the request methods of `Quorum`."""
_RETRY_S = 1.0
_RETRY_MOST_S = 60.0
_LATE_S = 60
_START_S = 5.0
_MARGIN_S = 1.0
"""The member answers a request when its time is over. If it hangs, as on a full disk, we wait no longer than this."""
_PATIENCE = 10 * SECOND
"""A quorum without a master is a problem after this time (ns). An election takes a second or two."""
_POLL_S = 1.0
"""A host that is no member has no copy of the state, so it asks at this interval whether something has changed."""


class QuorumError(Exception):
    """The quorum has not done what was asked. The text is for people.

    ``no_majority``: too few members have answered. ``unsure``: the change may have been made, or may yet be made.
    """

    def __init__(self, text: str, no_majority: bool = False, unsure: bool = False) -> None:
        super().__init__(text)
        self.no_majority = no_majority
        self.unsure = unsure


class Carrier(Protocol):
    """Carries messages to other hosts."""

    def send_quorum(self, messages: Sequence[Send]) -> None: ...


class QuorumMember:
    """At first it is off: no thread, no file, no timer. A user's request, or a master that adds this host, starts it.

    Its methods run in the thread of trio's loop. The log is read and written by a thread of its own.
    """

    def __init__(
        self,
        name: str,
        state_dir: Path,
        carrier: Carrier,
        peers: Callable[[], tuple[str, ...]],
        common_settings: CommonSettings,
        rng: Random,
        clock: Callable[[], int] = boot_time,
        settings: QuorumSettings | None = None,
        distrusted: str | None = None,
    ) -> None:
        self.name = name
        self.distrusted = distrusted
        """A reason why the log may be older than it was, if the agent knows one. It is then not used."""
        self.lost: str | None = None
        """Why this host has lost its log, until the quorum has added it again."""
        self.stuck: str | None = None
        """Why the log can't be written now. The member is silent meanwhile."""
        self.counters = Counter[str]()
        """See "Counters" in docs/reference/commands.md."""
        self._store = LogStore(state_dir)
        self._carrier = carrier
        self._peers = peers
        self._rng = rng
        self._clock = clock
        self._settings = settings
        self._quorum: Quorum | None = None
        self.state = ReplicatedState()
        self._worker: Worker | None = None
        self._master: str | None = None
        """The master, as it was last logged."""
        self._no_master_since = 0
        """When the quorum was last found to have no master, or this member began (ns)."""
        self._wanted = False
        """Whether a user has asked for something, so that the member has to start."""
        self._started = trio.Event()
        self._failure = "its log is still being read"
        """Why the member has not started."""
        self.contacts: tuple[str, ...] = ()
        """Peers that have answered as members of a quorum, while this host is none."""
        self._answered = trio.Event()
        self._inbox: list[Envelope] = []
        self._held = 0
        """The bytes of the messages in the inbox."""
        self._waiters: dict[int, Callable[[Answer], None]] = {}
        self._requests = 0
        self._wake = trio.Event()
        self._news = trio.Event()
        """Set, and replaced, when the state has changed here."""
        self.common_settings = common_settings
        """The settings that all agents obey."""
        self.settings_changed_at = 0
        """The revision of the last change of a setting."""
        self.receivers = WaitingReceivers(lambda: self.state)
        """The users of this host that wait for a message of a queue."""
        self._log = structlog.get_logger()

    # --- messages ---------------------------------------------------------------------------------

    def receive(self, envelope: Envelope, size: int) -> None:
        """Take a message of ``size`` bytes. A member that is off starts only for a master, or a candidate for master.

        While the disk is slow, messages beyond `_MOST_HELD` are dropped: they may get lost anyway.
        """
        if isinstance(envelope.message, Submitted):
            own = self.state if self._quorum is not None and self._quorum.identity[0] else None
            if self.common_settings.hear(envelope.group, envelope.message, self._clock(), own):
                return
            if envelope.message.result == _ASK_AGAIN:
                self.receivers.called()
                return
        elif isinstance(envelope.message, Submit) and envelope.message.what == "question":
            self.receivers.note(envelope.sender.address, envelope.message.body)
        if self._quorum is None and not isinstance(envelope.message, Accept | Prepare | Start):
            return
        if isinstance(envelope.message, Submitted) and not envelope.group:
            return  # a host that only asks the quorum itself can't answer for it
        if self._inbox and self._held + size + _EACH > _MOST_HELD:
            self.counters["quorum_dropped"] += 1
            return
        self._held += size + _EACH
        if isinstance(envelope.message, Submitted) and envelope.sender.address not in self.contacts:
            self.contacts += (envelope.sender.address,)
            self._answered.set()
        self._inbox.append(envelope)
        self._wake.set()

    def peer_lost(self, name: str) -> None:
        """Take note that a peer is offline."""
        if self._quorum is not None:
            self._quorum.address_gone(name, self._clock())
            self._wake.set()

    # --- the loop ---------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run until cancelled. An error ends only what the member knows in memory, as a crash would."""
        backoff = Backoff(_RETRY_S, _RETRY_MOST_S)
        try:
            while True:
                began = trio.current_time()
                try:
                    await self._run()
                except Exception as error:
                    self.counters["quorum_failed"] += 1
                    if trio.current_time() > began + _RETRY_MOST_S:
                        backoff.reset()  # it has worked since the last error
                    self._failure = reason_of(error)
                    self._log.error("quorum_failed", reason=str(error), again_s=backoff.next_delay, exc_info=error)
                self._give_up()
                await trio.sleep(backoff.fail())
        finally:
            with trio.CancelScope(shield=True):
                await self._close()

    async def _close(self) -> None:
        if self._worker is not None:
            with contextlib.suppress(Exception):
                await self._worker.finish(self._store.close)
            await self._worker.close()

    def _give_up(self) -> None:
        """Fail all requests, and forget the state in memory. The log is read again."""
        self._started.set()  # before it is replaced, because who waits for it looks at the new one then
        self._quorum, self._started = None, trio.Event()
        self._inbox, self._held = [], 0
        waiters, self._waiters = self._waiters, {}
        for number, answered in waiters.items():
            answered(Answer(number, b"", Fault.STATE, unsure=True))

    async def _run(self) -> None:
        if self._store.exists():
            await self._begin()
        while True:
            self._wake = trio.Event()
            if self._quorum is None and (self._inbox or self._wanted):
                await self._begin()
            if self._quorum is not None:
                await self._turn(self._quorum)
            if self._inbox or self._wake.is_set():
                await trio.lowlevel.checkpoint()
                continue
            with trio.move_on_after(self._rest()):
                await self._wake.wait()

    async def _turn(self, quorum: Quorum) -> None:
        """Pass on what has arrived, and carry out what follows from it."""
        # All messages that have arrived share one write to the disk.
        inbox, self._inbox, self._held = self._inbox, [], 0
        for envelope in inbox:
            quorum.receive(envelope, self._clock())
        deadline = quorum.next_deadline()
        if deadline is not None and deadline <= self._clock():
            quorum.handle_timer(self._clock())
        for _, run in groupby(quorum.take_effects(), type):
            effects = list(run)
            # Messages in a row are passed on together, so that the driver acts once for all of them.
            if sends := [effect for effect in effects if isinstance(effect, Send)]:
                self._carrier.send_quorum(sends)
            else:
                await self._carry_out(effects)
        self._tell_news(quorum)

    async def _carry_out(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Persist):
                await self._persist(effect)
            elif isinstance(effect, Answer) and (answered := self._waiters.pop(effect.request, None)) is not None:
                answered(effect)

    def _rest(self) -> float:
        deadline = None if self._quorum is None else self._quorum.next_deadline()
        return float("inf") if deadline is None else max(0.0, (deadline - self._clock()) / SECOND)

    def _tell_news(self, quorum: Quorum) -> None:
        if news := self.state.take_news():
            if any(isinstance(one, Setting) for one in news):
                self.settings_changed_at = self.state.revision
            self._news.set()
            self._news = trio.Event()
        if (afar := self.receivers.look()) and quorum.leads:
            group, me = quorum.identity
            notice = Envelope(group, me, Submitted(0, 0, _ASK_AGAIN, Fault.NONE, me.address))
            self._carrier.send_quorum([Send(host, notice) for host in afar])
        self._note_master(quorum)
        if quorum.identity[0]:
            self.common_settings.read(quorum, self.state, news, self._clock())
            if told := self.common_settings.spread(quorum, self.state, self._peers, self._clock()):
                self._carrier.send_quorum(told)
        if self.lost is not None and quorum.status(self._clock()).role != "none":
            self._log.info("quorum_rejoined", node=self.name)
            self.lost = None

    def _note_master(self, quorum: Quorum) -> None:
        """Log it when the quorum has another master, or none."""
        master = quorum.master(self._clock())
        if master == self._master:
            return
        self._master, self._no_master_since = master, self._clock()
        if master is not None:
            self.counters["quorum_masters"] += 1
            self._log.info("quorum_master", master=master)
        elif self.status() is not None:
            self._log.warning("quorum_no_master", reason="the last master has been silent for a second")

    # --- the log ----------------------------------------------------------------------------------

    async def _begin(self) -> None:
        """Read the log, if there is one, and start the member."""
        self._worker = self._worker or Worker("quorum")
        try:
            kept = await self._worker.run(self._load)
        except LogLost as lost:
            kept, self.lost = None, str(lost)
            remedy = "none needed if a majority of the other members is here: they add this host again"
            self._log.error("quorum_log_lost", reason=self.lost, remedy=remedy)
        self.state = ReplicatedState()
        self._master, self._no_master_since = None, self._clock()
        self._quorum = Quorum(self.name, self.state, kept, self._rng, self._clock(), self._settings)
        self._started.set()

    def _load(self) -> DurableState | None:
        if self.distrusted is not None and self._store.exists():
            reason, self.distrusted = self.distrusted, None
            raise LogLost(f"{reason}; the log was moved to {self._store.set_aside()}")
        return self._store.load_as(self.name)

    async def _persist(self, told: Persist) -> None:
        """Write to the log, and try again until that succeeds: nothing may be sent before."""
        assert self._worker is not None
        while True:
            try:
                await self._worker.run(lambda: self._store.write(told))
                self.counters["quorum_writes"] += 1
                if self.stuck is not None:
                    self._log.info("quorum_log_written_again")
                    self.stuck = None
                return
            except (OSError, sqlite3.Error) as error:
                if is_damage(error):
                    self.distrusted = str(error)
                    raise
                if self.stuck is None:
                    self._log.error("quorum_log_not_written", reason=str(error), again_s=_RETRY_S)
                self.stuck = f"its log can't be written: {error}"
            await trio.sleep(_RETRY_S)

    # --- requests ---------------------------------------------------------------------------------

    def status(self) -> QuorumStatus | None:
        """The quorum as this host sees it; None if it is no member."""
        status = None if self._quorum is None else self._quorum.status(self._clock())
        if status is None or not status.members:
            return None
        if status.here_surely or status.master is None:
            return status  # without a master, this host asks all members for their votes, so it hears them itself
        # A master of another program doesn't say whom it hears, so the presence on the segment has to do.
        here = {self.name, *status.here, *self._peers()}
        return replace(status, here=tuple(one.address for one in status.members if one.address in here))

    def master(self) -> str | None:
        """The master, also if this host is no member. None: none was heard lately."""
        status = self.status()
        return self.common_settings.master(self._clock()) if status is None else status.master

    def problem(self) -> str | None:
        """Why this member does not work, if that lasts for more than some seconds. None: it works, or there is none."""
        if self.status() is None:
            return None
        waited = self._clock() - self._no_master_since if self._master is None else 0
        return self.majority() if self.stuck is not None or waited > _PATIENCE else None

    def majority(self) -> str:
        """Why there is no majority, in words."""
        return why_no_majority(self.status(), self.stuck, self._peers())

    def is_online(self, name: str) -> bool:
        """Whether this peer syncs with this host, whether it votes or not."""
        return name in self._peers()

    async def on(self, timeout_s: float = _START_S) -> Quorum:
        """Start the member if it is off. Raises QuorumError if that takes too long, as when its log can't be read."""
        if self._quorum is not None:
            return self._quorum
        self._wanted = True
        self._wake.set()
        with trio.move_on_after(timeout_s):
            while self._quorum is None:
                await self._started.wait()
        if self._quorum is None:
            raise QuorumError(f"this host's member of the quorum does not run: {self._failure}", no_majority=True)
        return self._quorum

    def bootstrap(self, cluster: str) -> None:
        """Start a quorum with this host as its only member. Raises ValueError if it is a member already."""
        assert self._quorum is not None
        self._quorum.bootstrap(cluster, self._clock())
        self.lost = None
        self._wake.set()

    def recover(self, source: Backup, wall_time_us: int) -> None:
        """Become the only member, with this state."""
        assert self._quorum is not None
        self._quorum.recover(source, wall_time_us, self._clock())
        self.lost = None
        self._wake.set()

    async def copy(self, into: ReplicatedState) -> Backup:
        """Copy this member's state; without a master, all that a recovery would keep. Raises QuorumError."""
        quorum = await self.on()
        if not quorum.identity[0]:
            raise QuorumError("this host is no member of a quorum, so it has no copy of the state: ask a member")
        return quorum.backup(into, with_accepted=self.master() is None)

    async def read_stale(self, question: Question) -> Result:
        """Answer from this member's copy, which may lack acknowledged changes. Raises QuorumError."""
        state = self.state
        if self.status() is None or self.master() is None:
            await self.copy(state := ReplicatedState())
        return result_of(state.read(pack(question)))

    async def find_members(self, quorum: Quorum, timeout_s: float = _START_S) -> None:
        """Ask all peers who is a member: for a second, or ``timeout_s`` if the master is online, and may be slow."""
        self.contacts, self._answered = (), trio.Event()
        for _ in range(int(_TRIES * max(1, timeout_s if self.master() in self._peers() else 0))):
            if not (peers := self._peers()):
                return
            question = Envelope(0, quorum.identity[1], Submit(0, 0, b"", "question"))
            self._carrier.send_quorum([Send(name, question) for name in peers])
            with trio.move_on_after(1 / _TRIES):
                await self._answered.wait()
                return

    async def submit(
        self, verb: Verb[T], body: T, timeout_s: float, late: Callable[[Answer], None] | None = None
    ) -> Answer:
        """Pass a request to the quorum, and wait for its end. Raises QuorumError if no member is found.

        ``late``: the request stays alive for a minute. This is called if its answer comes when nobody waits any more.
        """
        quorum, began = await self.on(timeout_s), trio.current_time()
        if not quorum.identity[0]:
            if not self.contacts:
                await self.find_members(quorum, timeout_s)
            if not self.contacts:
                remedy = "if the cluster has none yet, run l2sync quorum start on one host only"
                remedy += "; if all members are lost for good, l2sync quorum restore FILE"
                raise QuorumError(f"no member of a quorum answers; {remedy}", no_majority=True)
            quorum.ask_at(self.contacts)
            timeout_s = max(min(timeout_s, 1), timeout_s - (trio.current_time() - began))
        self._requests += 1
        number, done, answers = self._requests, trio.Event(), list[Answer]()

        def answered(answer: Answer) -> None:
            answers.append(answer)
            done.set()

        self._waiters[number] = answered
        try:
            try:
                verb(quorum)(number, body, self._clock(), int((_LATE_S if late else timeout_s) * SECOND))
            except ValueError as error:  # the request is too large
                raise QuorumError(str(error)) from None
            self._wake.set()
            with trio.move_on_after(timeout_s if late else timeout_s + _MARGIN_S):
                await done.wait()
        finally:
            if not answers and late:
                self._waiters[number] = late
            elif not answers:
                self._waiters.pop(number, None)
                quorum.cancel(number)
        answer = answers[0] if answers else Answer(number, b"", Fault.MAJORITY, unsure=True)
        if answer.fault is Fault.MAJORITY:
            self.contacts = ()  # they may be gone, so the next request looks for members again
        return answer

    def post(self, change: bytes) -> None:
        """Make a change, if that is possible within a minute. Nobody waits for it."""
        if self._quorum is not None:
            self._requests += 1
            self._quorum.change(self._requests, change, self._clock(), _LATE_S * SECOND)
            self._wake.set()

    async def hear_news(self) -> None:
        """Wait until the state has changed here. A host without a copy of the state waits for a second."""
        if self.status() is None:
            await trio.sleep(_POLL_S)
        else:
            await self._news.wait()
