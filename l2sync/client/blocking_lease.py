"""Drives a `Lease` from a ``select`` loop."""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod

from l2sync.base.held_lock import HeldLock
from l2sync.base.time_units import SECOND
from l2sync.process.boot_clock import boot_time
from l2sync.schema.requests import Query

from .blocking import Client
from .errors import AgentError, NoAgent
from .lease import Lease, RenewalPolicy

_MAX_GRACE = 5 * SECOND
"""A command has this time between SIGTERM and SIGKILL, but at most a third of the lease's time (ns)."""
_ELECTION = 10 * SECOND
"""The reply about a queued request may come this much later (ns): the quorum may have to elect a master first."""


class BlockingLease(Lease, ABC):
    """A lease with a connection of its own. Only `release` waits for the agent.

    The caller calls `renew_if_due` after `timeout_s`, and `read_reply` when `fileno` is readable.
    """

    what = "the lock"
    """Its name in messages."""

    def __init__(self, client: Client, token: int, time_s: float, asked_at: int, held: bool = True) -> None:
        """``asked_at``: when the request was sent, or the last renewal."""
        lock = HeldLock(token, int(time_s * SECOND), asked_at)
        super().__init__(lock, RenewalPolicy(grace=min(_MAX_GRACE, lock.time // 3)), held)
        self._connect = client.another
        self._client: Client | None = client

    @abstractmethod
    def _renew_query(self) -> Query:
        """The request that renews it."""

    @abstractmethod
    def _release_query(self) -> Query:
        """The request that ends it."""

    @abstractmethod
    def _receive(self, client: Client) -> bool | None:
        """Receive the reply to a renewal, for `on_reply`. Raises AgentError."""

    @property
    def lost(self) -> bool:
        """Whether it has ended, or is about to."""
        return self.ended or boot_time() >= self._lost_at

    @property
    def _lost_at(self) -> int:
        # Nothing runs under a queued request, so only the quorum ends it. A new master gives it its whole time again.
        return self.stop_at if self.held else self.ends_at + (0 if self.problem else _ELECTION)

    @property
    def ready(self) -> bool:
        """Whether it is held, and no renewal is due: something may begin to run under it."""
        return self.held and boot_time() < self.lock.renew_at

    def fileno(self) -> int | None:
        """The descriptor on which a reply comes; None while the agent can't be reached."""
        return None if self._client is None else self._client.fileno()

    def timeout_s(self) -> float:
        """The time until a renewal is due, or the lease is lost."""
        at = self._lost_at if self.sent_at is not None else min(self.renew_at, self._lost_at)
        return max(0.0, (at - boot_time()) / SECOND)

    def renew_if_due(self) -> None:
        """Send a renewal if one is due."""
        if self.sent_at is not None or self.ended or boot_time() < self.renew_at:
            return
        try:
            self._client = self._client or self._connect()
            self.sent_at = boot_time()
            self._client.send(self._renew_query())
        except NoAgent as error:
            self._fail(error)

    def read_reply(self) -> None:
        """Read the reply to the renewal."""
        assert self._client is not None
        try:
            self.on_reply(self._receive(self._client))
        except AgentError as error:
            self._fail(error)

    def _fail(self, error: AgentError) -> None:
        self.on_failure(str(error), boot_time())
        if isinstance(error, NoAgent) and self._client is not None:
            self._client.close()
            self._client = None

    def release(self) -> None:
        """Release it, or withdraw the request. If that fails, it expires."""
        with contextlib.suppress(AgentError), self._connect() as client:
            client.request(self._release_query())
        if self._client is not None:
            self._client.close()
