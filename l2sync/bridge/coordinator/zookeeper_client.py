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

_TIMEOUT_S = 5.0
_RESTART_INTERVAL_S = 5.0
_FORGET_ZXID_S = 10.0
"""After so long without a connection, the client also accepts a server that is behind what it has seen."""
_POLL_INTERVAL_S = 0.1
_CLOSE_TIMEOUT_S = 1.0
_MAX_PENDING = 32
"""The most requests that wait for a connection. kazoo keeps all, and blocks the caller's thread after some hundred."""
_EXPECTED_ERRORS = (NoNodeError, NodeExistsError, BadVersionError)
"""Errors that callers expect."""


class Login(NamedTuple):
    """Credentials for ZooKeeper. With them, others may read this host's znodes, but not change them."""

    user: str
    password: str
    sasl: bool = False
    """By SASL (DIGEST-MD5), which ZooKeeper's administrator sets up. Otherwise by its own scheme `digest`."""


class ZookeeperClient:
    """A trio wrapper of kazoo's client, which reconnects by itself.

    ``hosts``: addresses with ports. ``session_s``: how long the session lasts without a connection.
    """

    def __init__(self, hosts: Sequence[str], session_s: float, login: Login | None = None) -> None:
        self._hosts, self._session_s, self._login = hosts, session_s, login
        self._client: Any = None
        self._started_at = self._connected_at = -math.inf
        self._pending: list[Any] = []
        self._refused = False
        """Whether ZooKeeper has refused the login, and has answered nothing since."""

    @asynccontextmanager
    async def session(self) -> AsyncIterator[None]:
        """Keep the session. At its end, all its ephemeral nodes go."""
        self._start()
        try:
            yield
        finally:
            with trio.move_on_after(_CLOSE_TIMEOUT_S) as scope:
                scope.shield = True
                await trio.to_thread.run_sync(self._client.stop, abandon_on_cancel=True)

    def _start(self) -> None:
        """Connect, in the background, until a server answers."""
        logger = logging.getLogger("l2sync.kazoo")
        logger.setLevel(logging.CRITICAL)  # what matters is reported by `Unavailable`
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
        self._started_at = self._connected_at = trio.current_time()
        self._client = KazooClient(
            ",".join(self._hosts),
            timeout=self._session_s,
            connection_retry=KazooRetry(max_tries=-1, delay=0.1, max_delay=1.0),
            logger=logger,
            **options,
        )
        self._client.start_async()

    @property
    def session_id(self) -> int:
        """The session's id. Ephemeral nodes have it as their owner."""
        known = self._client.client_id
        return known[0] if known else 0

    async def call(self, start: Callable[[Any], Any], within_s: float = _TIMEOUT_S) -> Any:
        """Call an asynchronous method of the client, and wait for its result.

        Raises Unavailable, and kazoo's errors about a node that is not there, is there already, or was changed.
        """
        token, done = trio.lowlevel.current_trio_token(), trio.Event()
        self._check_connection()
        try:
            with trio.move_on_after(within_s):
                await self._wait_for_capacity()
                result = start(self._client)
                self._pending.append(result)
                result.rawlink(lambda _: wake(token, done))
                await done.wait()
                self._refused &= not result.successful()
                return result.get_nowait()
        except _EXPECTED_ERRORS:
            raise
        except NoAuthError:
            reason = "zookeeper_user may not write there" if self._login else "it requires zookeeper_user to be set"
            raise Unavailable(f"ZooKeeper refuses this host's entries: {reason}") from None
        except KazooException as error:
            if isinstance(error, AuthFailedError | ConnectionClosedError):
                # Only a request that was pending gets AuthFailedError. Later ones find that kazoo has closed itself.
                self._refused |= isinstance(error, AuthFailedError) or self._login is not None
                self._restart()
                if self._refused:
                    raise Unavailable("ZooKeeper refuses zookeeper_user, or its password") from None
            raise Unavailable(f"ZooKeeper at {', '.join(self._hosts)} can't be reached ({_describe(error)})") from None
        raise Unavailable(f"ZooKeeper at {', '.join(self._hosts)} does not answer, or has no majority")

    def _check_connection(self) -> None:
        """Let the client reconnect to a ZooKeeper that has lost its data.

        A server refuses clients that have seen a later transaction (zxid) than it has, and kazoo would try for ever.
        Unlike a new client, this keeps the session if the servers return with their data.
        """
        if self._client.connected:
            self._connected_at = trio.current_time()
        elif trio.current_time() > self._connected_at + _FORGET_ZXID_S:
            self._client.last_zxid = 0

    async def _wait_for_capacity(self) -> None:
        while True:
            self._pending = [one for one in self._pending if not one.ready()]
            if len(self._pending) < _MAX_PENDING or self._client.connected:
                return
            await trio.sleep(_POLL_INTERVAL_S)

    def _restart(self) -> None:
        """Replace the client, because kazoo gives up after a refused login, which the administrator may fix."""
        if trio.current_time() > self._started_at + _RESTART_INTERVAL_S:
            with suppress(KazooException):
                self._client.stop()
                self._client.close()
            self._start()

    async def transact(self, fill: Callable[[Any], None], within_s: float = _TIMEOUT_S) -> bool:
        """Run a transaction; returns whether it was committed. A majority has agreed in both cases."""

        def start(client: Any) -> Any:
            transaction = client.transaction()
            fill(transaction)
            return transaction.commit_async()

        results = await self.call(start, within_s)
        return not any(isinstance(one, Exception) for one in results)

    async def ensure_node(self, path: str, value: bytes) -> None:
        """Create a persistent znode and its parents, unless it exists."""
        with suppress(NodeExistsError):
            await self.call(lambda client: client.create_async(path, value, makepath=True))


def wake(token: trio.lowlevel.TrioToken, event: trio.Event) -> None:
    """Set an event from a thread of kazoo."""
    with suppress(trio.RunFinishedError):
        token.run_sync_soon(event.set)


def _describe(error: Exception) -> str:
    return str(error) or type(error).__name__
