"""An agent's journal for hooks, behind a socket, as the real one answers."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from pathlib import Path

from l2sync.schema.events import Event, EventsTold, SubscribeQuery
from l2sync.schema.requests import HooksQuery, decode_query, encode_line, failure, success
from l2sync.schema.status import HookInfo


class JournalAgent:
    """Keeps ``most`` events. ``hooks``: what was told of the hooks last. ``reports``: all that was told."""

    def __init__(self, path: Path, most: int = 1000) -> None:
        self.path, self.most = path, most
        self.events: list[Event] = []
        self.last = 0
        self.hooks: tuple[HookInfo, ...] = ()
        self.reports: list[HookInfo] = []
        self._changed = threading.Condition()
        self._connections: set[socket.socket] = set()
        self.start()

    def start(self) -> None:
        self.path.unlink(missing_ok=True)
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(str(self.path))
        self._listener.listen(100)
        threading.Thread(target=self._serve, args=(self._listener,), daemon=True).start()

    def stop(self) -> None:
        """End like an agent that is killed. The journal stays."""
        self.path.unlink()
        with self._changed:
            # It also ends a thread that waits for a connection, as closing does not.
            self._listener.shutdown(socket.SHUT_RDWR)
            self._listener.close()
            for connection in self._connections:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)

    def add(self, *paths: bytes, tree: str = "www", kind: str = "batch", **more: object) -> int:
        """Something happens; returns its number."""
        with self._changed:
            self.last += 1
            event = Event(self.last, int(time.time() * 1000), kind, tree=tree, paths=paths, **more)
            self.events = [*self.events, event][-self.most :]
            self._changed.notify_all()
        return self.last

    def _serve(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection, _ = listener.accept()
                with self._changed:
                    if listener.fileno() < 0:
                        connection.close()
                        return
                    self._connections.add(connection)
                threading.Thread(target=self._attend, args=(connection,), daemon=True).start()

    def _attend(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError), connection, connection.makefile("rb") as lines:
            for line in lines:
                query = decode_query(line)
                if isinstance(query, SubscribeQuery):
                    connection.sendall(encode_line(success(self._tell(query))))
                elif isinstance(query, HooksQuery):
                    self.reports += query.hooks
                    self.hooks = query.hooks
                else:
                    connection.sendall(encode_line(failure("bad_request", "this agent knows events only")))
        with self._changed:
            self._connections.discard(connection)

    def _tell(self, query: SubscribeQuery) -> EventsTold:
        end = time.monotonic() + query.wait_s
        with self._changed:
            if query.after is None:
                return EventsTold(last=self.last)
            while True:
                unknown = query.after > self.last
                found = tuple(
                    event
                    for event in self.events
                    if event.number > (0 if unknown else query.after)
                    and (not query.kinds or event.kind in query.kinds)
                    and (not query.tree or event.tree == query.tree)
                )
                missed = unknown or (self.last > query.after and self.events[0].number > query.after + 1)
                if found or missed or not self._changed.wait(max(0.0, end - time.monotonic())):
                    return EventsTold(found, self.last, missed)
