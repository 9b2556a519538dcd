"""Carries out a node's effects in order: what has to be durable is written before the next effect begins."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

import structlog
import trio

from l2sync.base.wakeups import Wake
from l2sync.cluster import BanRecord
from l2sync.consensus import Envelope
from l2sync.link import FrameTooLong, LinkDown
from l2sync.node import api
from l2sync.node.api.effects import CallReceived
from l2sync.store import Paused, is_damage

from .backpressure import Backpressure
from .interfaces import SocketLink
from .tree_executor import TreeExecutor

_RETRY_S = 1.0
SLOW = frozenset({api.Persist, api.RememberIds, api.RememberBans, api.RememberJoin, api.ReplaceReplicaId})
"""Effects that must be durable before the next effect is carried out (decision 32)."""


def any_slow(effects: Sequence[api.Effect]) -> bool:
    """Whether one of the effects is in `SLOW`."""
    return not SLOW.isdisjoint(map(type, effects))


class EffectHandlers(NamedTuple):
    """The handlers of effects that concern neither the link nor a tree. Those that save run in a thread."""

    save_registry: Callable[[dict[str, int]], None]
    save_bans: Callable[[tuple[BanRecord, ...]], None]
    save_join_mark: Callable[[api.RememberJoin], None]
    departed: Callable[[str, str], None]
    """Called with the name of a node that will not return, and the node where that was ordered."""
    quorum_message: Callable[[Envelope, int], None]
    """Called with each message from a peer's member of the quorum, and its size in bytes."""
    quorum_peer_lost: Callable[[str], None]
    """Called with the name of a peer that is offline."""


class EffectRunner:
    """Carries out effects: sends frames, writes what must be durable, and gives disk work to the tree's executor.

    Invariant: nothing is sent before all earlier effects in `SLOW` are durable.
    """

    def __init__(
        self,
        link: SocketLink,
        backpressure: Backpressure,
        tree_executors: Mapping[str, TreeExecutor],
        handlers: EffectHandlers,
        answered: Callable[[api.Answer], None],
        called: Callable[[CallReceived], None],
        contain: Callable[[Exception, str | None], None],
    ) -> None:
        """``answered`` is called with each answer to a user's request, and ``called`` with each call of a peer.

        ``contain`` is called with an error that no repetition mends, and with the tree whose index can't be written.
        """
        self.stuck: str | None = None
        """The reason why the next effects wait, if an index can't be written."""
        self.backpressure = backpressure
        self._link = link
        self._tree_executors = tree_executors
        self._handlers = handlers
        self._answered = answered
        self._called = called
        self._contain = contain
        self._log = structlog.get_logger()

    @contextmanager
    def quorum_contained(self) -> Iterator[None]:
        """Contain an error of the quorum: it ends neither the session nor the work on a tree. Messages may get lost."""
        try:
            yield
        except Exception as error:
            self._log.error("quorum_error", reason=str(error), exc_info=error)

    async def carry_out(self, effects: list[api.Effect]) -> None:
        """Carry out effects in order. Only reads of content begin early, while the index is being written.

        Reads change nothing, and their content is needed next.
        """
        overlapped = api.Persist in map(type, effects)
        ahead = [effect for effect in effects if isinstance(effect, api.ReadChunks)] if overlapped else []
        for effect in effects:
            if isinstance(effect, api.Send | api.SendRun):
                await self._send(effect)
            elif isinstance(effect, api.Persist):
                await self._persist(effect, ahead)
                ahead = []
            elif not (overlapped and isinstance(effect, api.ReadChunks)):
                await self._carry_out_one(effect)

    async def _carry_out_one(self, effect: api.Effect) -> None:
        match effect:
            case api.RememberIds(registry):
                save = self._handlers.save_registry
                await self._until_durable(None, lambda: trio.to_thread.run_sync(save, dict(registry)))
            case api.RememberBans(records):
                await self._until_durable(None, lambda: trio.to_thread.run_sync(self._handlers.save_bans, records))
            case api.RememberJoin():
                await self._until_durable(None, lambda: trio.to_thread.run_sync(self._handlers.save_join_mark, effect))
            case api.ReplaceReplicaId(tree):
                await self._until_durable(tree, lambda: self._tree_executors[tree].replace_replica_id(effect))
            case _:
                self.carry_out_now(effect)

    def carry_out_now(self, effect: api.Effect) -> api.Effect | None:
        """Carry out an effect that isn't in `SLOW`. Frames for which the link has no room are returned."""
        match effect:
            case api.Send() | api.SendRun():
                return self._send_now(effect)
            case api.Notify(event, level, fields):
                getattr(self._log, level)(event, **fields)
            case api.Hear(sessions):
                self._hear(sessions)
            case api.ForgetNode(name, by):
                self._handlers.departed(name, by)
            case api.QuorumMessage(envelope, size):
                with self.quorum_contained():
                    self._handlers.quorum_message(envelope, size)
            case api.QuorumPeerLost(name):
                with self.quorum_contained():
                    self._handlers.quorum_peer_lost(name)
            case CallReceived():
                self._called(effect)
            case api.Answer():
                self._answered(effect)
            case api.Persist() | api.RememberIds() | api.RememberBans() | api.RememberJoin() | api.ReplaceReplicaId():
                raise RuntimeError("this has to be waited for")
            case _:
                self._tree_executors[effect.tree].carry_out(effect)
        return None

    def _hear(self, sessions: frozenset[int]) -> None:
        try:
            self._link.hear(sessions)
        except OSError as error:
            # Frames of unknown sessions are then dropped here instead of in the kernel, which only costs time.
            self._log.warning("filter_not_set", sessions=len(sessions), reason=str(error))

    def _send_now(self, effect: api.Send | api.SendRun) -> api.Send | api.SendRun | None:
        """Send frames; returns those for which the link had no room, or None."""
        try:
            if isinstance(effect, api.Send):
                if not self._link.send(effect.frame, effect.address):
                    return effect
            elif (taken := self._link.send_run(effect.frames, effect.address)) < len(effect.frames):
                if taken:
                    self.backpressure.reset()
                return api.SendRun(effect.frames[taken:], effect.address)
        except FrameTooLong as error:
            self._log.warning("frame_too_long", reason=str(error))
        except LinkDown, trio.ClosedResourceError:
            pass  # the frames are lost, as can happen on any segment; reliable messages are sent again
        self.backpressure.reset()
        return None

    async def _send(self, effect: api.Send | api.SendRun) -> None:
        """Send frames, and wait for room. Those that the interface keeps refusing are lost, as on any segment."""
        while (left := self._send_now(effect)) is not None and await self.backpressure.wait():
            effect = left

    async def _persist(self, effect: api.Persist, ahead: Sequence[api.ReadChunks]) -> None:
        """Write entries to a tree's index, and wait until they are durable. The reads in ``ahead`` are only begun."""

        async def persist() -> None:
            nonlocal ahead
            # The reads begin before the write, so that the content can be sent together with its announcement.
            for read in ahead:
                self._tree_executors[read.tree].read_chunks(read, Wake.READ_AHEAD.urgency)
            ahead = ()
            await self._tree_executors[effect.tree].persist(effect)

        await self._until_durable(effect.tree, persist)

    async def _until_durable(self, tree: str | None, write: Callable[[], Awaitable[object]]) -> None:
        """Repeat a write to a tree's index, or to the files about other nodes (``tree`` is None), until it succeeds.

        No later effect is carried out before, because nothing may be announced that isn't durable (decision 32). If the
        write can never succeed, the work on that tree ends, and its write counters are not used again.
        """
        while True:
            try:
                await write()
                break
            except Exception as error:
                if not _passes(error):
                    self._contain(error, tree)
                    break
                what = "the state about other nodes" if tree is None else f"the index of {tree}"
                if self.stuck is None:
                    self._log.error("index_not_writable", tree=tree, reason=str(error))
                self.stuck = f"{what} cannot be written: {error}"
                await trio.sleep(_RETRY_S)
        self.stuck = None


def _passes(error: Exception) -> bool:
    """Whether an error may pass, so that the write is worth repeating: the disk is full or fails, not the index."""
    if isinstance(error, Paused):
        return not (isinstance(error.__cause__, Exception) and is_damage(error.__cause__))
    return isinstance(error, OSError)
