"""The witness's vote: one message in, one answer out, and what it has promised on the disk before."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from pathlib import Path
from random import Random

import structlog
import trio

from l2sync.consensus import (
    DurableState,
    Envelope,
    Member,
    Message,
    Persist,
    Quorum,
    QuorumSettings,
    QuorumStatus,
    Send,
)
from l2sync.consensus.foreign import refuse
from l2sync.process.boot_clock import boot_time
from l2sync.quorum.log_store import LogLost, LogStore
from l2sync.replicated import ReplicatedState
from l2sync.store import is_damage


class NoAnswer(Exception):
    """The witness can't answer now, because its log can't be read or written. The text is the reason."""


class Voter:
    """A member of a quorum that never becomes master, and only answers.

    So it needs no address of its members, no timer and no queue. Messages are answered one after the other. If the
    log can't be written, nothing is answered. The next message tries to write it again, so the witness comes back by
    itself.
    """

    def __init__(self, state_dir: Path, rng: Random, clock: Callable[[], int] = boot_time) -> None:
        self._store = LogStore(state_dir)
        self._rng = rng
        self._clock = clock
        self._quorum: Quorum | None = None
        self.state = ReplicatedState()
        """The witness's copy. It serves nobody here."""
        self._unwritten: list[Persist] = []
        """What is to be written before the next answer."""
        self._turn = trio.Lock()
        self._damage: str | None = None
        """How the log was found to be damaged. Then it is not used any more."""
        self.stuck: str | None = None
        """Why the last message was not answered."""
        self._log = structlog.get_logger()

    async def answer(self, envelope: Envelope) -> Envelope | None:
        """Take a message, and return the answer; None: this host is no member, and has nothing to say.

        Raises NoAnswer. A message that was not answered may be sent again.
        """
        answer = None
        # A sender that gives up must not keep a vote from the disk, so nothing here is cancelled.
        with trio.CancelScope(shield=True):
            async with self._turn:
                try:
                    answer = await self._answer(envelope)
                except (OSError, sqlite3.Error) as error:
                    raise self._failed(error) from error
        return answer

    async def _answer(self, envelope: Envelope) -> Envelope | None:
        quorum = await self._begun()
        await self._write()
        quorum.receive(envelope, self._clock())
        self.state.forget_news()
        effects = quorum.take_effects()
        self._unwritten = [effect for effect in effects if isinstance(effect, Persist)]
        await self._write()
        if self.stuck is not None:
            self._log.info("witness_votes_again")
            self.stuck = None
        return next((effect.envelope for effect in effects if isinstance(effect, Send)), None)

    async def refuse(self, asked: Message) -> Envelope:
        """The answer to a member that runs another program. Raises NoAnswer."""
        await self.start()
        assert self._quorum is not None
        _, me = self._quorum.identity
        return Envelope(0, me, refuse(asked, self._quorum.status(self._clock()).instance, is_master=False))

    async def start(self) -> None:
        """Read the log. Raises NoAnswer if it can't be read now; the next message tries again."""
        async with self._turn:
            try:
                await self._begun()
            except (OSError, sqlite3.Error) as error:
                raise self._failed(error) from error

    def status(self) -> QuorumStatus | None:
        """The quorum as the witness sees it; None if it is no member."""
        status = None if self._quorum is None else self._quorum.status(self._clock())
        return status if status is not None and status.members else None

    @property
    def me(self) -> Member | None:
        """This member, as the others name it."""
        return None if self._quorum is None else self._quorum.identity[1]

    async def close(self) -> None:
        """Close the log."""
        with trio.CancelScope(shield=True):
            async with self._turn:
                await trio.to_thread.run_sync(self._store.close)

    async def _begun(self) -> Quorum:
        """The member, with what its log holds."""
        if self._quorum is None:
            try:
                kept = await trio.to_thread.run_sync(self._load)
            except LogLost as lost:
                kept = None
                remedy = "none needed if a majority of the other members is here: they add the witness again"
                self._log.error("quorum_log_lost", reason=str(lost), remedy=remedy)
            settings = QuorumSettings(may_lead=False)
            self.state = ReplicatedState()
            self._quorum = Quorum("", self.state, kept, self._rng, self._clock(), settings)
        return self._quorum

    def _load(self) -> DurableState | None:
        if self._damage is not None:
            reason, self._damage = self._damage, None
            raise LogLost(f"{reason}; the log was moved to {self._store.set_aside()}")
        return self._store.load()

    async def _write(self) -> None:
        while self._unwritten:
            told = self._unwritten[0]
            await trio.to_thread.run_sync(self._store.write, told)
            del self._unwritten[0]

    def _failed(self, error: Exception) -> NoAnswer:
        """Note why there is no answer. A damaged log is not written to any more."""
        if is_damage(error):
            self._damage, self._quorum, self._unwritten = str(error), None, []
        if self.stuck is None:
            self._log.error("witness_does_not_vote", reason=str(error))
        self.stuck = f"its log can't be used: {error}"
        return NoAnswer(self.stuck)
