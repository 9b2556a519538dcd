"""The server of the control socket: takes clients' requests, and has the control service answer them."""

from __future__ import annotations

import contextlib
import math
import os
import resource
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from typing import get_args

import msgspec
import structlog
import trio
from msgspec.structs import replace

from l2sync.agent.host.local_socket import listen
from l2sync.agent.runtime.worker import Ending
from l2sync.base.display_path import printable_text
from l2sync.process.rights import peer_rights
from l2sync.schema.events import SubscribeQuery
from l2sync.schema.queues import QueueQuery, ReceiveMessageQuery
from l2sync.schema.quorum import LeaseQuery, QuorumStartQuery, SetSettingQuery
from l2sync.schema.requests import (
    MAX_LINE,
    OVERLOADED,
    BanQuery,
    DecideQuery,
    FlushQuery,
    ForgetQuery,
    HooksQuery,
    LockQuery,
    Query,
    ReloadQuery,
    Reply,
    ResolveQuery,
    RestoreQuery,
    StatusQuery,
    UnlockQuery,
    WhyQuery,
    decode_query,
    encode_line,
    failure,
    size_refusal,
    success,
)

from .path_names import Refusal
from .request_rights import rights_refusal, settings_for, status_for
from .service import ControlService

_LONG_LINES = 2
LONG_LINE_WAIT_S = 30.0
"""How long a long line waits for its turn: the clients that have the turns may stall."""
_TOO_MANY_LARGE = failure(OVERLOADED, "too many large requests wait for the agent: try again")
MOST_CLIENTS = 1024
"""The most connections at a time. They never take more than three quarters of the agent's file descriptors."""
KEPT_FOR_ROOT = 32
"""How many more clients there may be if they are root's. So nobody else can keep root out."""
_SHORT = 65536
"""A client that has sent no more bytes than this beyond its last answer is never disconnected for lack of memory."""
MOST_UNANSWERED = 96 << 20
"""The most bytes of all requests that are not answered yet."""
MOST_UNSENT = 96 << 20
"""The most bytes of all answers that their clients have not taken yet. Only root's, and short ones, are sent beyond."""
_START_S = 60.0
"""How long a request without a time-out of its own waits for an agent that is starting (s)."""
_NOT_REPEATED = (
    *get_args(QueueQuery),
    BanQuery,
    ForgetQuery,
    DecideQuery,
    ResolveQuery,
    RestoreQuery,
    UnlockQuery,
    QuorumStartQuery,
    LeaseQuery,
    SetSettingQuery,
    HooksQuery,
)
"""Requests that are not repeated in the agent's next session, because they may be half done."""


class ControlServer:
    """Listens at a path for the whole life of the agent, also between two sessions of its node.

    While there is no control service, requests wait if the agent will answer soon. Otherwise they fail.
    """

    def __init__(self, path: Path, group: int | None, reload: Callable[[], list[str]]) -> None:
        self.path = path
        self.group = group
        self.control_service: ControlService | None = None
        self.why = "the agent is starting"
        """The reason why there is no control service now."""
        self.soon = True
        """Whether there will be one shortly, without anybody's help."""
        self._changed = trio.Event()
        self._asking: set[trio.CancelScope] = set()
        self._conversations: set[_Conversation] = set()
        self.long_lines = trio.Semaphore(_LONG_LINES)
        """One is taken for each line that is longer than `MAX_LINE`, so that the gate can't use up the memory."""
        self.unanswered = 0
        """The bytes of all requests that are not answered yet."""
        self.unsent = 0
        """The bytes of all answers that are being sent."""
        self._turn = trio.Lock()
        self.reload = reload
        """Reloads the configuration; returns the lines that say what was not applied. Raises Refusal if nothing was."""
        self._log = structlog.get_logger()

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Answer requests until cancelled. Raises ConfigError if the socket can't be created."""
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(listen(self.path, self.group)))
        own = os.lstat(self.path).st_ino
        try:
            async with trio.open_nursery() as nursery:
                task_status.started()
                await trio.serve_listeners(self.attend, [listener], handler_nursery=nursery)
        finally:
            with contextlib.suppress(FileNotFoundError):
                if os.lstat(self.path).st_ino == own:
                    self.path.unlink()

    def open(self, control_service: ControlService) -> None:
        """Let this service answer from now on."""
        self.control_service = control_service
        self._tell()

    def shut(self, why: str, soon: bool = True) -> None:
        """Answer no requests for now, and cancel those that run. ``why``, ``soon``: see the attributes."""
        self.control_service, self.why, self.soon = None, why, soon
        for scope in self._asking:
            scope.cancel()
        for conversation in list(self._conversations):
            conversation.lose()
        self._tell()

    def _tell(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def opened(self, patience: float, anyway: bool = False) -> ControlService | None:
        """Wait for the control service, up to ``patience`` seconds; returns None if there is none then.

        ``anyway``: wait even if the service won't be there soon.
        """
        with trio.move_on_after(max(0.0, patience)):
            while self.control_service is None and (self.soon or anyway):
                await self._changed.wait()
        return self.control_service

    async def ask(self, control_service: ControlService, query: Query, locks: list[tuple[str, int]]) -> Reply | None:
        """Let the service answer a request; returns None if the session ended before. Raises Refusal."""
        with trio.CancelScope() as scope:
            self._asking.add(scope)
            try:
                reply = await control_service.answer(query, locks)
                if not (scope.cancel_called and locks):
                    return reply
                locks.clear()  # they were granted as the session ended, and the client would not learn of their loss
            finally:
                self._asking.discard(scope)
        return None

    async def turn(self) -> None:
        """Wait until the agent has done other work since the last request. Else many clients could hold it up."""
        async with self._turn:
            await trio.lowlevel.checkpoint()

    async def attend(self, stream: trio.SocketStream) -> None:
        """Answer one client until it disconnects, or loses its locks."""
        async with stream:
            roots = is_root(stream)
            limit = min(MOST_CLIENTS, resource.getrlimit(resource.RLIMIT_NOFILE)[0] * 3 // 4)
            if len(self._conversations) >= limit + KEPT_FOR_ROOT * roots:
                text = f"the agent has {limit} clients already: end some commands that wait, and try again"
                with contextlib.suppress(trio.BrokenResourceError):
                    await stream.send_all(encode_line(failure(OVERLOADED, text)))
                return
            conversation = _Conversation(stream, self, roots)
            self._conversations.add(conversation)
            try:
                await conversation.hold()
            except trio.BrokenResourceError, trio.ClosedResourceError:
                pass
            except Exception as error:
                self._log.error("control_request_failed", exc_info=error)
            finally:
                self._conversations.discard(conversation)


class _Conversation:
    """The connection of one client. Its locks are released when it ends."""

    def __init__(self, stream: trio.SocketStream, server: ControlServer, is_root: bool) -> None:
        self._stream = stream
        self._is_root = is_root
        self._rights = peer_rights(stream.socket)
        self._server = server
        self._locks: list[tuple[str, int]] = []
        self._control_service: ControlService | None = None
        self._busy: trio.CancelScope | None = None
        self._scope = trio.CancelScope()
        self._unanswered = 0
        self._last_reply: Reply | None = None
        """Tells the client why no more is read."""

    def lose(self) -> None:
        """End the connection if the client holds locks: the agent's session has ended, and the locks with it."""
        if self._locks:
            self._locks.clear()
            self._scope.cancel()

    async def hold(self) -> None:
        """Answer until the client disconnects, or has lost its locks."""
        with self._scope:
            # A cancellation releases nothing: the agent ends, the commands still run, and peers have to keep the grace.
            try:
                await self._hold()
            except Exception:
                self._release_locks()
                raise
            self._release_locks()

    def _release_locks(self) -> None:
        if self._control_service is not None:
            self._control_service.locks.release(self._locks)

    async def _hold(self) -> None:
        send, receive = trio.open_memory_channel[bytes](16)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._read, send)
                async for line in receive:
                    try:
                        if not self._is_root:
                            await self._server.turn()
                        reply = await self._answer(line)
                        try:
                            await self._send(encode_line(reply))
                        except BaseException:
                            self._not_taken(line, reply)
                            raise
                    finally:
                        self._done(line)
                if self._last_reply is not None:
                    await self._send(encode_line(self._last_reply))
                nursery.cancel_scope.cancel()
        except* trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        finally:
            with contextlib.suppress(trio.WouldBlock, trio.EndOfChannel):
                while True:
                    self._done(receive.receive_nowait())
            self._count(-self._unanswered)

    async def _read(self, lines: trio.MemorySendChannel[bytes]) -> None:
        """Pass on line after line. When the client disconnects, its running request is cancelled.

        A long line takes one of the server's few turns. Whoever answers it gives the turn back.
        """
        rest, has_turn = bytearray(), False
        try:
            async with lines:
                while received := await self._stream.receive_some(65536):
                    rest += received
                    self._count(len(received))
                    *whole, rest = rest.split(b"\n") if b"\n" in received else [rest]
                    first = whole[0] if whole else rest  # only this one can be long
                    self._last_reply = size_refusal(first) or self._memory_refusal()
                    if self._last_reply is not None:
                        break
                    if not has_turn and len(first) > MAX_LINE:
                        with trio.move_on_after(LONG_LINE_WAIT_S):
                            await self._server.long_lines.acquire()
                            has_turn = True
                        if not has_turn:
                            self._last_reply = _TOO_MANY_LARGE
                            break
                    for line in whole:
                        await lines.send(bytes(line))
                        has_turn = False
        finally:
            if has_turn:
                self._server.long_lines.release()
            if self._busy is not None:
                self._busy.cancel()

    def _memory_refusal(self) -> Reply | None:
        if self._unanswered > _SHORT and self._server.unanswered > MOST_UNANSWERED:
            return _TOO_MANY_LARGE
        return None

    async def _send(self, answer: bytes) -> None:
        """Send an answer, or say that too many wait for clients that don't take them."""
        server = self._server
        if len(answer) > _SHORT and not self._is_root and server.unsent + len(answer) > MOST_UNSENT:
            answer = encode_line(failure("busy", "too many clients are not reading their replies: try again"))
        server.unsent += len(answer)
        try:
            await self._stream.send_all(answer)
        finally:
            server.unsent -= len(answer)

    def _not_taken(self, line: bytes, reply: Reply) -> None:
        """The client has gone before it got this answer. A message that it has received is given back."""
        service = self._server.control_service
        if reply.ok and service is not None and isinstance(decode_query(line), ReceiveMessageQuery):
            service.queues.not_taken(reply)

    def _count(self, size: int) -> None:
        self._unanswered += size
        self._server.unanswered += size

    def _done(self, line: bytes) -> None:
        """Forget an answered line, and give back its turn if it was long."""
        self._count(-len(line) - 1)
        if len(line) > MAX_LINE:
            self._server.long_lines.release()

    async def _answer(self, line: bytes) -> Reply:
        try:
            query = decode_query(line)
        except msgspec.DecodeError as error:
            return failure("bad_request", f"not a request that this agent understands: {error}")
        if (forbidden := rights_refusal(query, self._rights)) is not None:
            return forbidden
        if isinstance(query, StatusQuery):
            service = self._server.control_service
            reply = None if service is None else await self._server.ask(service, query, [])
            if reply is not None:
                return status_for(reply, self._rights)
            return failure("starting" if self._server.soon else "waiting", self._server.why)
        if isinstance(query, HooksQuery) and not self._is_root:
            return failure("refused", "only root can report the state of the hooks")
        with trio.CancelScope() as self._busy:
            try:
                if isinstance(query, ReloadQuery):
                    return await self._reload()
                return settings_for(query, await self._work(query), self._rights)
            except Refusal as refusal:
                return failure(refusal.code, str(refusal))
            except Ending:
                return failure("failed", "the agent is stopping, or restarting this tree: try again")
            except Exception as error:
                structlog.get_logger().error("control_request_failed", exc_info=error)
                return failure("internal_error", f"an error in the agent stopped the request; see its log: {error!r}")
            finally:
                self._busy = None
        return failure("gone", "the client has disconnected")

    async def _reload(self) -> Reply:
        """Reload the configuration, and answer when the new settings are in force."""
        not_applied = self._server.reload()
        with trio.move_on_after(_START_S):
            if (control_service := await self._server.opened(_START_S)) is not None:
                await control_service.be_done()
        return failure("not_reloaded", printable_text(not_applied)) if not_applied else success()

    async def _work(self, query: Query) -> Reply:
        """Answer a request. If the agent's session ends meanwhile, the request is repeated in the next one."""
        timed = isinstance(query, FlushQuery | LockQuery)
        end = trio.current_time() + _patience(query)
        while True:
            control_service = await self._server.opened(end - trio.current_time(), anyway=timed)
            if control_service is None:
                return failure("timeout" if timed else "starting", self._server.why)
            if self._control_service not in (None, control_service):
                # The locks ended with the earlier session.
                self._locks.clear()
            self._control_service = control_service
            query = await control_service.repeatable(query)
            reply = await self._server.ask(control_service, _within(query, end - trio.current_time()), self._locks)
            if reply is not None:
                return reply
            if isinstance(query, _NOT_REPEATED):
                return failure(
                    "gone", "the agent has rejoined the cluster meanwhile; see l2sync status, and repeat the command"
                )


def is_root(client: trio.SocketStream) -> bool:
    """Whether root has opened this connection."""
    _, user, _ = struct.unpack("3i", client.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return bool(user == 0)


def _patience(query: Query) -> float:
    """How long the client waits for the answer (s)."""
    match query:
        case FlushQuery(timeout_s=patience) | LockQuery(wait_s=patience):
            return math.inf if patience is None else patience
        case WhyQuery(timeout_s=patience):
            return patience
        case SubscribeQuery(wait_s=patience):
            return max(patience, _START_S)
    return _START_S


def _within(query: Query, left: float) -> Query:
    """The same request with ``left`` seconds as its time-out."""
    rest = None if left == math.inf else max(0.0, left)
    match query:
        case FlushQuery():
            return replace(query, timeout_s=rest)
        case LockQuery():
            return replace(query, wait_s=rest)
        case SubscribeQuery(wait_s=patience):
            return replace(query, wait_s=max(0.0, patience + left - _patience(query)))
    return query
