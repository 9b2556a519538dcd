"""Lease renewal and retry, on a virtual clock."""

from __future__ import annotations

import pytest
import trio

from l2sync.base.held_lock import HeldLock
from l2sync.base.time_units import SECOND
from l2sync.client import trio_lease
from l2sync.client.errors import NoAgent
from l2sync.client.lease import Lease, RenewalPolicy
from l2sync.client.retry import retry
from l2sync.client.trio_lease import TrioLease


def test_a_renewal_counts_from_when_it_was_sent_and_a_failed_one_not_at_all() -> None:
    lease = Lease(HeldLock(7, 90, 0), RenewalPolicy(grace=10, retry=5))
    lease.sent_at = lease.renew_at
    lease.on_failure("away", 40)
    assert (lease.renew_at, lease.stop_at, lease.problem) == (45, 80, "away")
    lease.sent_at = 45
    lease.on_reply(True)
    assert (lease.renew_at, lease.stop_at, lease.ends_at, lease.problem) == (75, 125, 135, "")


def test_a_lease_that_has_ended_has_no_time_left_and_never_comes_back() -> None:
    lease = Lease(HeldLock(7, 90, 20), RenewalPolicy(grace=10))
    for held in (None, True):
        lease.sent_at = 50
        lease.on_reply(held)
        assert (lease.ended, lease.held, lease.stop_at, lease.deadline(0)) == (True, False, 20, 20)


@pytest.mark.parametrize("hangs", [False, True])
async def test_the_holder_learns_at_the_deadline_that_renewals_fail(
    hangs: bool, autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(token: int, wait_s: float, timeout_s: float) -> bool:
        await trio.sleep(timeout_s if hangs else 0)
        raise NoAgent("away")

    async def grant(token: int, wait_s: float, timeout_s: float) -> bool:
        return True

    monkeypatch.setattr(trio_lease, "boot_time", lambda: round(trio.current_time() * SECOND))
    lease = TrioLease(HeldLock(7, 30 * SECOND, 0), RenewalPolicy(grace=SECOND, retry=3 * SECOND))
    while lease.check():
        assert not await lease.renew(fail)
    assert trio.current_time() == pytest.approx(29)
    assert await lease.renew(grant)
    assert lease.valid


async def test_retry_repeats_only_after_errors_of_the_agent(autojump_clock: object) -> None:
    errors = [ValueError("a bug"), NoAgent("away"), NoAgent("away")]

    async def attempt() -> str:
        if errors:
            raise errors.pop()
        return "reply"

    with pytest.raises(ValueError, match="a bug"):
        await retry(attempt, 2)
    assert (await retry(attempt, 2), trio.current_time()) == ("reply", 4)
