"""Lease renewal: a state machine without I/O. `blocking_lease` and `trio_lease` drive it."""

from __future__ import annotations

from dataclasses import dataclass

from l2sync.base.held_lock import HeldLock
from l2sync.base.time_units import SECOND


@dataclass(frozen=True, slots=True)
class RenewalPolicy:
    """The timing of a lease's renewals (ns)."""

    grace: int = 0
    """What runs under the lease is stopped so long before the lease ends."""
    retry: int = SECOND // 2
    """The delay after a failed renewal."""
    max_interval: int = 1 << 62
    """A held lease is renewed after a third of its time, or after this if it is shorter."""
    max_wait: int = 1 << 62
    """The renewal of a queued request waits for the grant for a third of the lease's time, or for this."""


class Lease:
    """A lock or a message that is granted for a time, or a queued request for one. Times are of `boot_time` (ns).

    A renewal counts from when it was sent, so the lease ends here before it ends at the server.
    """

    def __init__(self, lock: HeldLock, policy: RenewalPolicy, held: bool = True) -> None:
        self.lock, self.token, self.policy = lock, lock.token, policy
        self.held = held
        """Whether it is granted. If not, it is queued, or has ended."""
        self.ended = False
        """Whether the server has dropped it, so that others may have it already."""
        self.problem = ""
        """Why the last renewal has failed."""
        self.sent_at: int | None = None
        """When the renewal in flight was sent."""
        self._retry_at = 0

    @property
    def ends_at(self) -> int:
        """When it expires without a renewal."""
        return self.lock.ends_at

    @property
    def stop_at(self) -> int:
        """When to stop what runs under it, without a renewal."""
        return self.deadline(self.policy.grace)

    def deadline(self, margin: int) -> int:
        """The time ``margin`` before it expires. Once it has ended, each deadline is in the past."""
        return self.lock.asked_at if self.ended else self.lock.stop_at(margin)

    @property
    def renew_at(self) -> int:
        """When the next renewal is due. A queued request always has one in flight, whose reply reports the grant."""
        due = min(self.lock.renew_at, self.lock.asked_at + self.policy.max_interval) if self.held else 0
        return max(due, self._retry_at)

    @property
    def wait_s(self) -> float:
        """How long the server may delay its reply to the next renewal, to wait for the grant."""
        return 0 if self.held else min(self.lock.time // 3, self.policy.max_wait) / SECOND

    def on_reply(self, held: bool | None) -> None:
        """Handle the reply to the renewal in flight: the lease is held, is queued, or (None) has ended."""
        self.ended |= held is None
        self.held = bool(held) and not self.ended
        if self.sent_at is not None and not self.ended:
            self.lock.renewed(self.sent_at)
        self.sent_at, self.problem = None, ""

    def on_failure(self, problem: str, now: int) -> None:
        """Handle a renewal that was refused, or got no reply."""
        self.sent_at, self.problem, self._retry_at = None, problem, now + self.policy.retry
