"""Drives a `Lease` from a trio task."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

import trio

from l2sync.base.time_units import SECOND
from l2sync.process.boot_clock import boot_time

from .errors import AgentError
from .lease import Lease

Renew = Callable[[int, float, float], Awaitable[bool | None]]
"""Sends a renewal, given the token, `Lease.wait_s` and a timeout (s). The result is for `Lease.on_reply`."""


class TrioLease(Lease):
    """A lease whose holder calls `renew` in a loop."""

    valid = False
    """Whether something may run under it, as of the last `check`. If so, `renew` returns by `stop_at`."""

    def check(self) -> bool:
        """Update `valid`, and return it."""
        self.valid = self.held and boot_time() < self.stop_at
        return self.valid

    async def renew(self, send: Renew, on: type[Exception] = AgentError) -> bool:
        """Wait until a renewal is due, and try it once. Returns whether there was a reply, and no error ``on``.

        A lease that has expired here becomes valid again if the server still renews it.
        """
        limit = self.stop_at if self.valid else math.inf
        await trio.sleep(max(0.0, (min(self.renew_at, limit) - boot_time()) / SECOND))
        try:
            if max(now := boot_time(), self.renew_at) >= limit:
                return False
            self.sent_at = now
            # There may be another route to the server, so one attempt does not get all the time that is left.
            timeout_s = min(self.lock.time / 2 / SECOND + self.wait_s, (limit - now) / SECOND)
            self.on_reply(await send(self.token, self.wait_s, timeout_s))
            return True
        except on as error:
            self.on_failure(str(error), boot_time())
            return False
        finally:
            self.check()
