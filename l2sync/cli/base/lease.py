"""What the quorum grants this process for a time: it is renewed in time, or what runs under it is ended."""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod

from l2sync.base.time_units import SECOND
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError, NoAgent, RequestFailed
from l2sync.process.boot_clock import boot_time
from l2sync.replicated import HeldLock
from l2sync.schema.requests import Query

from .exit_codes import Code, Failure

_GRACE = 5 * SECOND
"""A command has this time between SIGTERM and SIGKILL, but at most a third of the lease's time (ns)."""
_AGAIN = SECOND // 2
"""A renewal that has failed is repeated after this time (ns)."""


class LeaseLost(Failure):
    """The lease, or the request that was queued for it, has ended because it wasn't renewed in time."""

    def __init__(self, what: str, problem: str, code: Code = Code.TIMEOUT) -> None:
        super().__init__(f"{what}: {problem or 'it was not renewed in time'}", code)


class Lease(ABC):
    """A lock or a message. Only `release` waits for the agent.

    The caller calls `turn` when `rest` is over, and `answered` when `fileno` is readable. Others can be granted the
    same from `ends_at` on. All times are those of `boot_time`.
    """

    what = "the lock"
    """What it is, for people."""

    def __init__(self, client: Client, token: int, time_s: float, asked_at: int) -> None:
        """``client``: a connection of its own. ``asked_at``: when the request was sent, or the last renewal."""
        self._reach = client.another
        self._client: Client | None = client
        self._lock = HeldLock(token, int(time_s * SECOND), asked_at)
        self.held = True
        """Whether it is granted. If not, it is queued."""
        self.ended = False
        """Whether others may have the same already."""
        self.problem = ""
        """Why the last renewal has failed."""
        self._sent_at: int | None = None
        """When the renewal was sent that has no answer yet."""
        self._again_at = 0

    @abstractmethod
    def _renewal(self) -> Query:
        """The request that renews it."""

    @abstractmethod
    def _end(self) -> Query:
        """The request that ends it."""

    @abstractmethod
    def _take(self, client: Client) -> None:
        """Receive the answer to a renewal. Raises RequestFailed, NoAgent."""

    @property
    def token(self) -> int:
        """The fencing token."""
        return self._lock.token

    @property
    def ends_at(self) -> int:
        """When it ends, if it isn't renewed before."""
        return self._lock.ends_at

    @property
    def stop_at(self) -> int:
        """When to end what runs under it, if it isn't renewed before."""
        return self._lock.stop_at(min(_GRACE, self._lock.time // 3))

    @property
    def lost(self) -> bool:
        """Whether it has ended, or is about to."""
        return self.ended or boot_time() >= self._lost_at

    @property
    def _lost_at(self) -> int:
        return self.stop_at

    @property
    def ready(self) -> bool:
        """Whether it is held, and no renewal is due: something may begin to run under it."""
        return self.held and boot_time() < self._lock.renew_at

    def fileno(self) -> int | None:
        """The descriptor on which an answer comes; None while the agent can't be reached."""
        return None if self._client is None else self._client.fileno()

    def rest(self) -> float:
        """The time until `turn` has to be called (s)."""
        if self._sent_at is not None:
            return max(0.0, (self._lost_at - boot_time()) / SECOND)
        due = self._lock.renew_at if self.held else 0
        return max(0.0, (max(due, self._again_at) - boot_time()) / SECOND)

    def turn(self) -> None:
        """Send a renewal if it is due. A queued lock always has one on its way: its answer tells when it is held."""
        if self._sent_at is not None or self.rest() > 0 or self.ended:
            return
        try:
            self._client = self._client or self._reach()
            self._sent_at = boot_time()
            self._client.send(self._renewal())
        except NoAgent as error:
            self._failed(str(error))
            self._client = None

    def answered(self) -> None:
        """Take the answer to the renewal. Call this when the descriptor is readable."""
        assert self._client is not None
        try:
            self._take(self._client)
        except RequestFailed as error:
            self._failed(str(error))
        except NoAgent as error:
            self._failed(str(error))
            self._client.close()
            self._client = None
        else:
            if self._sent_at is not None and not self.ended:
                self._lock.renewed(self._sent_at)
            self._sent_at, self.problem = None, ""

    def _failed(self, problem: str) -> None:
        self._sent_at, self.problem = None, problem
        self._again_at = boot_time() + _AGAIN

    def release(self) -> None:
        """Release it, or withdraw the request. If that fails, it ends by itself."""
        with contextlib.suppress(AgentError), self._reach() as client:
            client.request(self._end())
        if self._client is not None:
            self._client.close()
