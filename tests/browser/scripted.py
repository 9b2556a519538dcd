"""An agent that tells what a test wants, for situations that real ones are seldom in. The gate before it is real."""

from __future__ import annotations

import contextlib
import socketserver
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec

from l2sync.schema.events import EventsTold, SubscribeQuery
from l2sync.schema.quorum import SettingsInfo, SettingsQuery
from l2sync.schema.requests import (
    ChangesTold,
    ConflictsQuery,
    LogQuery,
    Query,
    Reply,
    StatusQuery,
    VersionsQuery,
    decode_query,
    encode_line,
    failure,
    success,
)
from l2sync.schema.status import Status


class ScriptedAgent:
    """Answers each kind of request with what ``answers`` has for it, which may be a function of the request."""

    def __init__(self, socket: Path) -> None:
        self.socket = socket
        self.reset()

    def reset(self) -> None:
        """Forget all answers and requests of earlier tests."""
        self.answers: dict[type, object] = {
            StatusQuery: Status(),
            LogQuery: ChangesTold(()),
            ConflictsQuery: [],
            VersionsQuery: [],
            SubscribeQuery: EventsTold(),
        }
        self.asked: list[Query] = []
        """All requests but those that a gate sends by itself."""

    def tell(self, status: Status) -> None:
        """Have this status from now on."""
        self.answers[StatusQuery] = status

    def answer(self, line: bytes) -> Reply:
        query = decode_query(line)
        if type(query) not in self.answers:
            return failure("failed", f"nobody has told this agent what to say to {type(query).__name__}")
        if not isinstance(query, StatusQuery | LogQuery | SubscribeQuery):
            self.asked.append(query)
        answer = self.answers[type(query)]
        if callable(answer):
            answer = answer(query)
        if isinstance(query, SettingsQuery) and isinstance(answer, SettingsInfo) and query.after == answer.revision:
            time.sleep(query.wait_s)  # nothing has changed
        return answer if isinstance(answer, Reply) else success(answer)

    @contextlib.contextmanager
    def running(self) -> Iterator[ScriptedAgent]:
        """Answer at the socket meanwhile."""
        agent = self

        class Conversation(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                with contextlib.suppress(OSError):
                    for line in self.rfile:
                        self.wfile.write(encode_line(agent.answer(line)))

        class Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
            daemon_threads = True

        with Server(str(self.socket), Conversation) as server:
            thread = threading.Thread(target=server.serve_forever, args=(0.05,))
            thread.start()
            try:
                yield self
            finally:
                server.shutdown()
                thread.join()
                self.socket.unlink()


def as_of_now(status: Status, then: float, now: float) -> Status:
    """The same status, with all its times moved from ``then`` to ``now`` (seconds since 1970)."""

    def moved(value: object, name: str = "") -> object:
        if isinstance(value, dict):
            return {key: moved(one, key) for key, one in value.items()}
        if isinstance(value, list | tuple):
            return [moved(one) for one in value]
        return int(value + now - then) if name.endswith("since") and isinstance(value, int) and value else value

    return msgspec.convert(moved(msgspec.to_builtins(status)), Status)
