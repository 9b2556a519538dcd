"""A session with ZooKeeper for trio. kazoo keeps the connection in threads of its own."""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

import trio
from kazoo.client import KazooClient
from kazoo.exceptions import (
    AuthFailedError,
    BadVersionError,
    ConnectionClosedError,
    KazooException,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
)
from kazoo.retry import KazooRetry
from kazoo.security import make_acl, make_digest_acl

from .registry import Unavailable

_PATIENCE_S = 5.0
_NEW_CLIENT_S = 5.0
_LOOK_S = 0.1
_CLOSE_S = 1.0
_MOST_WAITING = 32
"""The most requests that wait for a connection. kazoo keeps all, and blocks the caller's thread after some hundred."""
_MEANT = (NoNodeError, NodeExistsError, BadVersionError)
"""Errors that callers expect."""


class Login(NamedTuple):
    """How this host proves to ZooKeeper who it is. Others may read its entries then, and change none."""

    user: str
    password: str
    sasl: bool = False
    """By SASL (DIGEST-MD5), which ZooKeeper's administrator sets up. Otherwise by its own scheme `digest`."""


class ZookeeperClient:
    """``hosts``: addresses with ports. ``session_s``: how long the session lasts without a connection."""

    def __init__(self, hosts: Sequence[str], session_s: float, login: Login | None = None) -> None:
        self._hosts, self._session_s, self._login = hosts, session_s, login
        self._client: Any = None
        self._made_at = -math.inf
        self._waiting: list[Any] = []
        self._refused = False
        """Whether ZooKeeper has refused the login, and has answered nothing since."""

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """Keep the session. At its end, all its ephemeral nodes go."""
        self._begin()
        try:
            yield
        finally:
            with trio.move_on_after(_CLOSE_S) as scope:
                scope.shield = True
                await trio.to_thread.run_sync(self._client.stop, abandon_on_cancel=True)

    def _begin(self) -> None:
        """Connect, in the background, until a server answers."""
        logger = logging.getLogger("l2sync.kazoo")
        logger.setLevel(logging.CRITICAL)  # what matters is told by `Unavailable`
        options: dict[str, Any] = {}
        if self._login is not None:
            user, password, sasl = self._login
            if sasl:
                options["sasl_options"] = {"mechanism": "DIGEST-MD5", "username": user, "password": password}
                own = make_acl("sasl", user, all=True)
            else:
                options["auth_data"] = [("digest", f"{user}:{password}")]
                own = make_digest_acl(user, password, all=True)
            options["default_acl"] = [own, make_acl("world", "anyone", read=True)]
        self._made_at = trio.current_time()
        self._client = KazooClient(
            ",".join(self._hosts),
            timeout=self._session_s,
            connection_retry=KazooRetry(max_tries=-1, delay=0.1, max_delay=1.0),
            logger=logger,
            **options,
        )
        self._client.start_async()

    @property
    def session(self) -> int:
        """The session's id. Ephemeral nodes have it as their owner."""
        known = self._client.client_id
        return known[0] if known else 0

    async def ask(self, begin: Callable[[Any], Any], within_s: float = _PATIENCE_S) -> Any:
        """Call an asynchronous method of the client, and wait for its result.

        Raises Unavailable, and kazoo's errors about a node that is not there, is there already, or was changed.
        """
        token, done = trio.lowlevel.current_trio_token(), trio.Event()
        try:
            with trio.move_on_after(within_s):
                await self._until_room()
                answer = begin(self._client)
                self._waiting.append(answer)
                answer.rawlink(lambda _: wake(token, done))
                await done.wait()
                self._refused &= not answer.successful()
                return answer.get_nowait()
        except _MEANT:
            raise
        except NoAuthError:
            told = "zookeeper_user may not write there" if self._login else "it wants a zookeeper_user"
            raise Unavailable(f"ZooKeeper refuses this host's entries: {told}") from None
        except KazooException as error:
            if isinstance(error, AuthFailedError | ConnectionClosedError):
                self._refused |= isinstance(error, AuthFailedError)
                self._begin_again()
                if self._refused:
                    raise Unavailable("ZooKeeper refuses zookeeper_user, or its password") from None
            raise Unavailable(f"ZooKeeper at {', '.join(self._hosts)} can't be reached ({_named(error)})") from None
        raise Unavailable(f"ZooKeeper at {', '.join(self._hosts)} does not answer, or has no majority")

    async def _until_room(self) -> None:
        while True:
            self._waiting = [one for one in self._waiting if not one.ready()]
            if len(self._waiting) < _MOST_WAITING or self._client.connected:
                return
            await trio.sleep(_LOOK_S)

    def _begin_again(self) -> None:
        """kazoo gives up after such an error. The administrator may mend it."""
        if trio.current_time() > self._made_at + _NEW_CLIENT_S:
            with suppress(KazooException):
                self._client.stop()
                self._client.close()
            self._begin()

    async def change(self, fill: Callable[[Any], None], within_s: float = _PATIENCE_S) -> bool:
        """Make several changes, or none; returns whether they were made. A majority has agreed in both cases."""

        def begin(client: Any) -> Any:
            transaction = client.transaction()
            fill(transaction)
            return transaction.commit_async()

        results = await self.ask(begin, within_s)
        return not any(isinstance(one, Exception) for one in results)

    async def make(self, path: str, value: bytes) -> None:
        """Make a persistent node, with all above it, unless it is there."""
        with suppress(NodeExistsError):
            await self.ask(lambda client: client.create_async(path, value, makepath=True))


def wake(token: trio.lowlevel.TrioToken, event: trio.Event) -> None:
    """Set an event from a thread of kazoo."""
    with suppress(trio.RunFinishedError):
        token.run_sync_soon(event.set)


def _named(error: Exception) -> str:
    return str(error) or type(error).__name__
